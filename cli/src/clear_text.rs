//! Warns before encrypted data is copied in clear text.

use covey_cli_core::output::warn;
use covey_client::Client;
use covey_proto::v1;

/// How to encrypt a new data directory.
pub const ENCRYPT_DIRECTORY: &str = "pass --key-file or --key-command to encrypt it";

/// Warns that `copy`, such as "the backup", is not encrypted, if the contacted node encrypts its data. Returns whether it did.
pub async fn warn_if_encrypted(client: &Client, copy: &str, remedy: &str) -> bool {
    // The command's own requests report an unreachable cluster.
    let status = client.cluster().get_status(v1::GetStatusRequest {}).await;
    let is_encrypted = status.is_ok_and(|status| status.get_ref().encrypted_at_rest);
    if is_encrypted {
        warn_about("the cluster is encrypted at rest", copy, remedy);
    }
    is_encrypted
}

/// Warns that `copy` is not encrypted, although `premise` says that its source is.
pub fn warn_about(premise: &str, copy: &str, remedy: &str) {
    warn(&format!(
        "{premise}, but {copy} will be stored in clear text; {remedy}"
    ));
}
