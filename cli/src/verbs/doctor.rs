//! `covey doctor`: reports current and imminent cluster problems, with suggested fixes.

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Listing, Output, remark, say};
use covey_proto::v1;
use covey_proto::v1::Severity;

use crate::access::Access;

/// Options of `covey doctor`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    covey doctor\n  \
    covey doctor --output json\n\n\
    Checks nodes, disks, clocks, open files, memory, certificates, versions and replicas, and detects\n\
    conflicting settings.\n\n\
    Exit codes: 0 healthy, 1 problems found, 3 no node reachable")]
pub struct Doctor {}

impl Doctor {
    pub(crate) async fn run(self, access: &Access) -> Result<(), CliError> {
        let client = access.connect().await?;
        let found = client.cluster().examine(v1::ExamineRequest {}).await?;
        let found = found.into_inner().findings;
        match access.output {
            Output::Json => listing(&found).print(access.output),
            Output::Table if found.is_empty() => say("nothing is wrong"),
            Output::Table => found.iter().for_each(|finding| say(&told(finding))),
        }
        conclude(&found)
    }
}

/// The findings as rows.
pub(crate) fn listing(found: &[v1::Finding]) -> Listing {
    let mut listing = Listing::new(&["severity", "topic", "subject", "what", "next"]);
    for finding in found {
        listing.row([
            word(finding.severity()).into(),
            finding.topic.clone().into(),
            finding.subject.clone().into(),
            finding.what.clone().into(),
            finding.next.clone().into(),
        ]);
    }
    listing
}

/// Formats a finding on two lines, like an error.
fn told(finding: &v1::Finding) -> String {
    let (severity, subject) = (word(finding.severity()), &finding.subject);
    format!(
        "{severity}: {subject}: {}\n  next: {}",
        finding.what, finding.next
    )
}

pub(crate) const fn word(severity: Severity) -> &'static str {
    match severity {
        Severity::Critical => "critical",
        Severity::Warning => "warning",
        Severity::Notice | Severity::Unspecified => "notice",
    }
}

/// An error if anything is worse than a notice, for the exit code.
fn conclude(found: &[v1::Finding]) -> Result<(), CliError> {
    let wrong = found
        .iter()
        .filter(|finding| finding.severity() > Severity::Notice);
    match (wrong.count(), found.len()) {
        (0, 0) => Ok(()),
        (0, _) => {
            remark("nothing is wrong");
            Ok(())
        }
        (wrong, _) => Err(CliError::refused(
            format!("findings that need attention: {wrong}"),
            "follow the advice for each finding, then run `covey doctor` again",
        )),
    }
}

#[cfg(test)]
mod tests {
    use std::process::ExitCode;

    use super::*;

    #[test]
    fn only_warnings_and_worse_make_the_command_fail() {
        let finding = |severity: Severity| v1::Finding {
            severity: severity.into(),
            topic: "disk".to_owned(),
            subject: "node/n1".to_owned(),
            what: "its disk is full".to_owned(),
            next: "make room".to_owned(),
        };
        assert_eq!(conclude(&[]), Ok(()));
        assert_eq!(conclude(&[finding(Severity::Notice)]), Ok(()));
        let refused = conclude(&[finding(Severity::Notice), finding(Severity::Warning)]).unwrap_err();
        assert_eq!(refused.exit_code(), ExitCode::from(1));
        assert_eq!(
            told(&finding(Severity::Critical)),
            "critical: node/n1: its disk is full\n  next: make room"
        );
    }
}
