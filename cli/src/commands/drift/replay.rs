//! `covey drift replay`: shows which past windows a monitor would have alerted on.

use std::path::PathBuf;

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Listing, Output, print_notice, timestamp_json};
use covey_client::Client;
use covey_definitions::{Object, parse_versioned_name};
use covey_proto::v1;
use covey_state::Timestamp;
use covey_state::monitoring::monitor::{
    DRIFT_SHARE_DEFAULT, JS_THRESHOLD_DEFAULT, PSI_THRESHOLD_DEFAULT, ROWS_MIN_DEFAULT,
};
use covey_state::time_span::DAY;

use super::{drifted_segments, per_feature, text};
use crate::cell;

/// Arguments of `covey drift replay`.
#[derive(Debug, clap::Args)]
pub struct Replay {
    /// Name of the deployment
    deployment: String,
    /// YAML file or directory with a monitor of the deployment [default: its current monitor, or the default settings]
    #[arg(short, long, value_name = "PATH")]
    file: Option<PathBuf>,
    /// Score this training set, instead of using the rows that the deployment has served
    #[arg(long, value_name = "NAME[@VERSION]", value_parser = parse_versioned_name)]
    dataset: Option<(String, u64)>,
    /// Only windows that start at or after this time, in RFC 3339 or as a date
    #[arg(long, value_name = "TIME", value_parser = cell::parse_timestamp)]
    from: Option<Timestamp>,
    /// Only windows that start before this time, in RFC 3339 or as a date
    #[arg(long, value_name = "TIME", value_parser = cell::parse_timestamp)]
    until: Option<Timestamp>,
    /// Show a result for each feature in each window
    #[arg(long)]
    features: bool,
}

impl Replay {
    pub(super) async fn run(self, client: &Client, output: Output) -> Result<(), CliError> {
        let monitor = Some(self.monitor(client).await?);
        let (dataset, dataset_version) = self.dataset.unwrap_or_default();
        let request = v1::ReplayDriftRequest {
            monitor,
            from_micros: self.from.map(Timestamp::micros),
            until_micros: self.until.map(Timestamp::micros),
            dataset,
            dataset_version,
        };
        let reports = client
            .monitoring()
            .replay_drift(request)
            .await?
            .into_inner()
            .reports;
        let listing = if self.features { per_feature(&reports, output) } else { per_window(&reports) };
        listing.print(output);
        print_notice(&summary(&reports));
        let differing = reports.iter().filter(|it| it.differs_from_stored).count();
        if differing > 0 {
            print_notice(&format!(
                "the stored result differs for {differing} of them: it had other settings, or the rows of other versions or windows have changed since"
            ));
        }
        Ok(())
    }

    async fn monitor(&self, client: &Client) -> Result<v1::Monitor, CliError> {
        let name = &self.deployment;
        if let Some(path) = &self.file {
            let objects = covey_definitions::load(std::slice::from_ref(path))?;
            let monitors = objects.into_iter().filter_map(|object| match object {
                Object::Monitor(monitor) if monitor.deployment == *name => Some(monitor),
                _ => None,
            });
            return monitors
                .min_by_key(|monitor| monitor.name.clone())
                .ok_or_else(|| {
                    let message = format!("`{}` has no monitor of deployment `{name}`", path.display());
                    CliError::usage(message, "add one, or omit --file")
                });
        }
        let reply = client
            .monitoring()
            .list_monitors(v1::ListMonitorsRequest {})
            .await?;
        let current = reply
            .into_inner()
            .monitors
            .into_iter()
            .find(|it| it.deployment == *name);
        Ok(current.unwrap_or_else(|| v1::Monitor {
            name: name.clone(),
            deployment: name.clone(),
            window_micros: DAY,
            rows_min: ROWS_MIN_DEFAULT,
            psi_threshold: PSI_THRESHOLD_DEFAULT,
            js_threshold: JS_THRESHOLD_DEFAULT,
            drift_share: DRIFT_SHARE_DEFAULT,
            defaults: Some(v1::MonitorDefaults {
                thresholds: true,
                drift_share: true,
            }),
            ..v1::Monitor::default()
        }))
    }
}

fn summary(reports: &[v1::DriftReport]) -> String {
    if reports.is_empty() {
        return "no rows in this period; choose another, or a training set with --dataset".to_owned();
    }
    let alerts = reports.iter().filter(|report| would_alert(report)).count();
    let summary = format!("{alerts} of {} windows would have alerted", reports.len());
    let is_undecided =
        |report: &&v1::DriftReport| report.preliminary || !(report.drifted || report.status == "stable");
    match reports.iter().filter(is_undecided).count() {
        0 => summary,
        undecided => format!("{summary}; {undecided} had no final result"),
    }
}

const fn would_alert(report: &v1::DriftReport) -> bool {
    report.drifted && !report.preliminary
}

fn per_window(reports: &[v1::DriftReport]) -> Listing {
    let mut listing = Listing::new(&[
        "window", "model", "version", "rows", "alert", "status", "features", "faults", "segments", "differs",
    ]);
    for report in reports {
        listing.row([
            timestamp_json(report.window_start_micros),
            report.model.clone().into(),
            report.version.into(),
            report.rows.into(),
            would_alert(report).into(),
            text(&report.status),
            report.drifted_features.clone().into(),
            report.faults.clone().into(),
            drifted_segments(&report.segments),
            report.differs_from_stored.into(),
        ]);
    }
    listing
}
