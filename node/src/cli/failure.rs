//! Converts the error of a restore or a recovery to the CLI's.

use covey_backup::BackupError;
use covey_cli_core::error::CliError;

/// An error of the cluster or of a backup keeps its exit code and hint. Any other gets `hint`.
pub(super) fn to_cli_error(error: anyhow::Error, hint: &str) -> CliError {
    let known = error.downcast_ref::<tonic::Status>().cloned().map(CliError::from);
    let known = known.or_else(|| error.downcast_ref::<BackupError>().cloned().map(CliError::from));
    match known {
        Some(known) if error.chain().nth(1).is_some_and(|it| it.is::<tonic::Status>()) => {
            known.during(&error.to_string())
        }
        Some(known) => known,
        None => CliError::rejected(format!("{error:#}"), hint),
    }
}
