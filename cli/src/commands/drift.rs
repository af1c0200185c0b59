//! `covey drift`: shows drift between serving and training data, and live model performance.

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Card, Listing, Output, metric_json, timestamp_json};
use covey_client::Client;
use covey_proto::v1;
use covey_state::monitor::{FeatureScore, Monitor, STATISTICS, Statistic};
use covey_state::window::format_time_span;
use serde_json::Value as Json;

use crate::access::Access;

/// Subcommands of `covey drift`.
#[derive(Debug, clap::Subcommand)]
pub enum Drift {
    /// List drift results by window
    #[command(
        after_help = "Examples:\n  covey drift list flight-delay\n  covey drift list flight-delay --features"
    )]
    List {
        /// Name of the deployment
        deployment: String,
        /// Show a result for each feature in each window
        #[arg(long)]
        features: bool,
    },
    /// List drift alerts
    #[command(after_help = "Examples:\n  covey drift alerts flight-delay")]
    Alerts {
        /// Name of the deployment
        deployment: String,
    },
    /// List model performance by window, computed from logged predictions and their labels
    #[command(after_help = "Examples:\n  covey drift performance flight-delay")]
    Performance {
        /// Name of the deployment
        deployment: String,
    },
    /// List drift monitors
    #[command(after_help = "Examples:\n  covey drift monitors")]
    Monitors,
    /// Commit buffered drift statistics and evaluate them immediately
    #[command(after_help = "Examples:\n  covey drift flush flight-delay\n\n\
        An open window gets a preliminary result, which does not trigger alerts.")]
    Flush {
        /// Name of the deployment
        deployment: String,
    },
}

impl Drift {
    pub(crate) async fn run(self, access: &Access) -> Result<(), CliError> {
        let client = access.connect().await?;
        let request_for = |deployment| v1::ListDriftRequest { deployment };
        match self {
            Self::List { deployment, features } => {
                let reply = client
                    .monitoring()
                    .list_drift(request_for(deployment))
                    .await?
                    .into_inner();
                let listing = if features {
                    per_feature(&reply.reports, access.output)
                } else {
                    per_window(&reply.reports, access.output)
                };
                listing.print(access.output);
            }
            Self::Alerts { deployment } => {
                let reply = client
                    .monitoring()
                    .list_alerts(request_for(deployment))
                    .await?
                    .into_inner();
                let mut listing = Listing::new(&["at", "monitor", "model", "version", "window", "features"]);
                for alert in reply.alerts {
                    listing.row([
                        timestamp_json(alert.at_micros),
                        alert.monitor.into(),
                        alert.model.into(),
                        alert.version.into(),
                        timestamp_json(alert.window_start_micros),
                        alert.features.into(),
                    ]);
                }
                listing.print(access.output);
            }
            Self::Performance { deployment } => {
                let reply = client
                    .monitoring()
                    .get_performance(request_for(deployment))
                    .await?
                    .into_inner();
                performance(&reply.windows, access.output).print(access.output);
            }
            Self::Monitors => monitors(&client).await?.print(access.output),
            Self::Flush { deployment } => {
                let request = v1::FlushDriftRequest { deployment };
                let reply = client.monitoring().flush_drift(request).await?.into_inner();
                Card::default().with("rows", reply.rows).print(access.output);
            }
        }
        Ok(())
    }
}

fn per_window(reports: &[v1::DriftReport], output: Output) -> Listing {
    let mut listing = Listing::new(&[
        "window",
        "model",
        "version",
        "rows",
        "drifted",
        "features drifted",
        "worst",
        "psi",
        "scored",
        "preliminary",
    ]);
    for report in reports {
        let worst = report.scores.iter().max_by(|a, b| a.psi.total_cmp(&b.psi));
        listing.row([
            timestamp_json(report.window_start_micros),
            report.model.clone().into(),
            report.version.into(),
            report.rows.into(),
            report.drifted.into(),
            report.scores.iter().filter(|score| score.drifted).count().into(),
            worst.map_or(Json::Null, |score| score.feature.clone().into()),
            worst.map_or(Json::Null, |score| metric_json(score.psi, output)),
            timestamp_json(report.scored_at_micros),
            report.preliminary.into(),
        ]);
    }
    listing
}

fn per_feature(reports: &[v1::DriftReport], output: Output) -> Listing {
    let names = STATISTICS.map(|statistic| statistic.name);
    let fixed = ["window", "model", "version", "feature", "drifted"];
    let mut listing = Listing::new(&[&fixed[..], &names].concat());
    for report in reports {
        for wire in &report.scores {
            let score = FeatureScore::from(wire.clone());
            let value = |statistic: Statistic| match (statistic.value)(&score) {
                Some(value) if !wire.masked => metric_json(value, output),
                Some(_) | None => Json::Null,
            };
            let fixed = [
                timestamp_json(report.window_start_micros),
                report.model.clone().into(),
                report.version.into(),
                score.feature.clone().into(),
                if wire.masked {
                    "masked".into()
                } else {
                    score.drifted.into()
                },
            ];
            listing.row(fixed.into_iter().chain(STATISTICS.map(value)));
        }
    }
    listing
}

fn performance(windows: &[v1::Performance], output: Output) -> Listing {
    let mut listing = Listing::new(&["window", "model", "version", "labels", "auc", "log loss"]);
    for window in windows {
        listing.row([
            timestamp_json(window.window_start_micros),
            window.model.clone().into(),
            window.version.into(),
            window.labels.into(),
            metric_json(window.auc, output),
            metric_json(window.log_loss, output),
        ]);
    }
    listing
}

async fn monitors(client: &Client) -> Result<Listing, CliError> {
    let reply = client
        .monitoring()
        .list_monitors(v1::ListMonitorsRequest {})
        .await?
        .into_inner();
    let names = STATISTICS.map(|statistic| statistic.name);
    let (first, last) = (
        ["monitor", "deployment", "window", "rows min"],
        ["share", "watch", "pipeline"],
    );
    let mut listing = Listing::new(&[&first[..], &names, &last].concat());
    for monitor in reply.monitors.into_iter().map(Monitor::from) {
        let threshold = |statistic: Statistic| Json::from((statistic.threshold)(&monitor));
        let thresholds = STATISTICS.map(threshold);
        let first = [
            monitor.name.into(),
            monitor.deployment.into(),
            format_time_span(monitor.window_micros).into(),
            monitor.rows_min.into(),
        ];
        let last = [
            monitor.drift_share.into(),
            monitor.watch.into(),
            monitor.pipeline.unwrap_or_default().into(),
        ];
        listing.row(first.into_iter().chain(thresholds).chain(last));
    }
    Ok(listing)
}
