//! `covey doctor`: reports current and imminent cluster problems, with suggested fixes.

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Listing, Output, print_line, print_notice};
use covey_proto::v1;
use covey_proto::v1::Severity;

use crate::access::Access;

/// Options of `covey doctor`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    covey doctor\n  \
    covey doctor --strict\n  \
    covey doctor --output json\n\n\
    Checks nodes, disks, clocks, open files, memory, certificates, versions and replicas, and detects\n\
    conflicting node settings and definitions with settings that have no effect.\n\n\
    Exit codes: 0 healthy, 1 problems found, 3 no node reachable")]
pub struct Doctor {
    /// Report advice about definitions, such as settings without effect, as warnings, and exit with 1 if there is any
    #[arg(long)]
    strict: bool,
}

impl Doctor {
    pub(crate) async fn run(self, access: &Access) -> Result<(), CliError> {
        let client = access.connect().await?;
        let findings = client.cluster().examine(v1::ExamineRequest {}).await?;
        let mut findings = findings.into_inner().findings;
        // Set in both modes, because nodes of release 0.3 report advice as a warning.
        let severity = if self.strict { Severity::Warning } else { Severity::Notice };
        for finding in findings.iter_mut().filter(|it| is_advice(it)) {
            finding.set_severity(severity);
        }
        findings.sort_by_key(|finding| std::cmp::Reverse(finding.severity));
        match access.output {
            Output::Json => listing(&findings).print(access.output),
            Output::Table if findings.is_empty() => print_line("nothing is wrong"),
            Output::Table => findings
                .iter()
                .for_each(|finding| print_line(&format_finding(finding))),
        }
        check_findings(&findings)
    }
}

/// The findings as rows.
pub(crate) fn listing(findings: &[v1::Finding]) -> Listing {
    let mut listing = Listing::new(&["severity", "topic", "subject", "what", "next"]);
    for finding in findings {
        listing.row([
            severity_label(finding.severity()).into(),
            finding.topic.clone().into(),
            finding.subject.clone().into(),
            finding.what.clone().into(),
            finding.next.clone().into(),
        ]);
    }
    listing
}

/// Whether a finding is about one valid definition. The subject `cluster` only reports that the check was incomplete.
fn is_advice(finding: &v1::Finding) -> bool {
    finding.topic == "definitions" && finding.subject != "cluster"
}

/// Formats a finding on two lines, like an error.
fn format_finding(finding: &v1::Finding) -> String {
    let severity = severity_label(finding.severity());
    let subject = &finding.subject;
    format!(
        "{severity}: {subject}: {}\n  next: {}",
        finding.what, finding.next
    )
}

pub(crate) const fn severity_label(severity: Severity) -> &'static str {
    match severity {
        Severity::Critical => "critical",
        Severity::Warning => "warning",
        Severity::Notice | Severity::Unspecified => "notice",
    }
}

/// An error if anything is worse than a notice, for the exit code.
fn check_findings(findings: &[v1::Finding]) -> Result<(), CliError> {
    let problems = findings
        .iter()
        .filter(|finding| finding.severity() > Severity::Notice);
    match (problems.count(), findings.len()) {
        (0, 0) => Ok(()),
        (0, _) => {
            print_notice("nothing is wrong");
            Ok(())
        }
        (problems, _) => Err(CliError::rejected(
            format!("findings that need attention: {problems}"),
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
        assert_eq!(check_findings(&[]), Ok(()));
        assert_eq!(check_findings(&[finding(Severity::Notice)]), Ok(()));
        let error = check_findings(&[finding(Severity::Notice), finding(Severity::Warning)]).unwrap_err();
        assert_eq!(error.exit_code(), ExitCode::from(1));
        assert_eq!(
            format_finding(&finding(Severity::Critical)),
            "critical: node/n1: its disk is full\n  next: make room"
        );
    }
}
