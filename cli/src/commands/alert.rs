//! `covey alert`: firing alerts and their rules. Rules are declared with `covey apply`.

use covey_cli_core::clock::now;
use covey_cli_core::error::CliError;
use covey_cli_core::output::{Listing, print_notice, timestamp_json};
use covey_client::Client;
use covey_proto::v1;
use covey_proto::v1::list_alert_rules_reply::Listed;
use covey_state::TimeSpan;

use super::doctor::severity_label;
use crate::access::Access;

/// Subcommands of `covey alert`.
#[derive(Debug, clap::Subcommand)]
pub enum Alert {
    /// List firing alerts
    #[command(after_help = "Examples:\n  covey alert list\n  covey alert list --output json")]
    List,
    /// List alert rules
    #[command(after_help = "Examples:\n  covey alert rules")]
    Rules,
    /// Temporarily silence notifications for an alert rule
    #[command(
        after_help = "Examples:\n  covey alert silence full-disks --for 2h\n  covey alert silence full-disks --for 0s"
    )]
    Silence {
        /// Name of the alert rule
        rule: String,
        /// Duration of the silence. Use 0s to end an active silence
        #[arg(long, value_name = "LENGTH")]
        r#for: TimeSpan,
    },
    /// Remove a rule and its alerts without sending resolved notifications
    #[command(after_help = "Examples:\n  covey alert remove full-disks")]
    Remove {
        /// Name of the alert rule
        rule: String,
    },
}

impl Alert {
    pub(crate) async fn run(self, access: &Access) -> Result<(), CliError> {
        let client = access.connect().await?;
        match self {
            Self::List => alerts_table(&list(&client).await?).print(access.output),
            Self::Rules => rules_table(&list(&client).await?).print(access.output),
            Self::Silence { rule, r#for } => {
                let request = v1::SilenceAlertRuleRequest {
                    name: rule.clone(),
                    until_micros: now().plus_micros(r#for.micros()).micros(),
                };
                client.alerting().silence_alert_rule(request).await?;
                print_notice(&format!(
                    "alert rule `{rule}` is silenced for {for_}",
                    for_ = r#for
                ));
            }
            Self::Remove { rule } => {
                let request = v1::RemoveAlertRuleRequest { name: rule.clone() };
                client.alerting().remove_alert_rule(request).await?;
                print_notice(&format!("alert rule `{rule}` is removed"));
            }
        }
        Ok(())
    }
}

/// Reports a completed backup to the cluster, for its metrics and alerts. A failure does not affect the backup.
pub(crate) async fn report_backup(client: &Client, cluster_id: &str, as_of_micros: i64) {
    let request = v1::ReportRecoveryPointRequest {
        kind: v1::report_recovery_point_request::Kind::Backup.into(),
        as_of_micros,
        cluster_id: cluster_id.to_owned(),
    };
    // Earlier releases do not have this call.
    if let Err(status) = client.alerting().report_recovery_point(request).await
        && status.code() != tonic::Code::Unimplemented
    {
        print_notice(&format!(
            "the cluster's backup age does not include this backup: {}",
            status.message()
        ));
    }
}

/// The rules with their alerts.
pub(crate) async fn list(client: &Client) -> Result<Vec<Listed>, CliError> {
    let request = v1::ListAlertRulesRequest {};
    let reply = client.alerting().list_alert_rules(request).await?;
    Ok(reply.into_inner().rules)
}

/// One row for each alert.
fn alerts_table(rules: &[Listed]) -> Listing {
    let mut listing = Listing::new(&["rule", "severity", "subject", "what", "since", "ended", "id"]);
    for entry in rules {
        let rule = entry.rule.clone().unwrap_or_default();
        for alert in &entry.raised {
            listing.row([
                rule.name.clone().into(),
                severity_label(rule.severity()).into(),
                alert.subject.clone().into(),
                alert.what.clone().into(),
                timestamp_json(alert.since_micros),
                timestamp_json(alert.ended_micros),
                alert.id.clone().into(),
            ]);
        }
    }
    listing
}

fn rules_table(rules: &[Listed]) -> Listing {
    let mut listing = Listing::new(&[
        "rule",
        "watches",
        "of",
        "severity",
        "receivers",
        "alerts",
        "silent until",
        "metric",
    ]);
    for entry in rules {
        let rule = entry.rule.clone().unwrap_or_default();
        let is_silent = entry.silent_until_micros > now().micros();
        listing.row([
            rule.name.clone().into(),
            rule.watch.clone().into(),
            rule.of.clone().into(),
            severity_label(rule.severity()).into(),
            rule.receivers.clone().into(),
            entry.raised.len().into(),
            timestamp_json(if is_silent { entry.silent_until_micros } else { 0 }),
            rule.metric.clone().into(),
        ]);
    }
    listing
}
