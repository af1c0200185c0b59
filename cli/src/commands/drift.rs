//! `covey drift`: shows drift between serving and training data, and live model performance.

mod replay;

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Card, Listing, Output, metric_json, number, print_notice, timestamp_json};
use covey_client::Client;
use covey_files::format_timestamp;
use covey_proto::v1;
use covey_state::Timestamp;
use covey_state::monitoring::monitor::{DriftReference, FeatureScore, Monitor, STATISTICS, Statistic};
use covey_state::time_span::format_time_span;
use serde_json::Value as Json;

use crate::access::Access;
use crate::cell;

/// The columns that explain the decision on a feature.
const EVIDENCE: [&str; 6] = ["reason", "p value", "excess psi", "effect", "fault", "usual"];

/// Subcommands of `covey drift`.
#[derive(Debug, clap::Subcommand)]
pub enum Drift {
    /// List drift results by window
    #[command(after_help = "Examples:\n  covey drift list flight-delay\n  \
        covey drift list flight-delay --features --limit 1\n  \
        covey drift list flight-delay --features --segment origin=JFK")]
    List {
        #[command(flatten)]
        filter: Filter,
        /// Show a result for each feature in each window
        #[arg(long)]
        features: bool,
        /// Show a result for each segment in each window
        #[arg(long, conflicts_with_all = ["features", "segment"])]
        segments: bool,
    },
    /// Show the reference and current distribution of a feature in one window
    #[command(after_help = "Examples:\n  covey drift show flight-delay prediction\n  \
        covey drift show flight-delay weather__temp --window 2013-07-04 --segment origin=JFK")]
    Show(Show),
    /// List drift alerts
    #[command(after_help = "Examples:\n  covey drift alerts flight-delay")]
    Alerts(Filter),
    /// Show which past windows a monitor would have alerted on, without changing anything
    #[command(
        after_help = "Examples:\n  covey drift replay flight-delay -f monitor.yaml --from 2013-06-01\n  \
        covey drift replay flight-delay --dataset flight_delay"
    )]
    Replay(replay::Replay),
    /// List live model quality by window, version and segment, from logged predictions and their labels
    Performance(super::performance::Performance),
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

/// Selects windows of a deployment.
#[derive(Debug, clap::Args)]
pub struct Filter {
    /// Name of the deployment
    deployment: String,
    /// Only windows that start at or after this time, in RFC 3339 or as a date
    #[arg(long, value_name = "TIME", value_parser = cell::parse_timestamp)]
    from: Option<Timestamp>,
    /// Only windows that start before this time, in RFC 3339 or as a date
    #[arg(long, value_name = "TIME", value_parser = cell::parse_timestamp)]
    until: Option<Timestamp>,
    /// Only this many of the newest results
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    limit: Option<u32>,
    /// Only the results of one segment, such as country=DE
    #[arg(long, value_name = "COLUMN=VALUE")]
    segment: Option<String>,
}

impl From<Filter> for v1::ListDriftRequest {
    fn from(filter: Filter) -> Self {
        Self {
            deployment: filter.deployment,
            from_micros: filter.from.map(Timestamp::micros),
            until_micros: filter.until.map(Timestamp::micros),
            limit: filter.limit.unwrap_or_default(),
            segment: filter.segment.unwrap_or_default(),
            ..Self::default()
        }
    }
}

/// Arguments of `covey drift show`.
#[derive(Debug, clap::Args)]
pub struct Show {
    /// Name of the deployment
    deployment: String,
    /// An input of the model, or `prediction`
    feature: String,
    /// Start of the window, in RFC 3339 or as a date [default: the newest evaluated window]
    #[arg(long, value_name = "TIME", value_parser = cell::parse_timestamp)]
    window: Option<Timestamp>,
    /// Only the rows of one segment, such as country=DE
    #[arg(long, value_name = "COLUMN=VALUE")]
    segment: Option<String>,
    /// The model, if several served in the window
    #[arg(long, value_name = "NAME")]
    model: Option<String>,
    /// The model version, if several served in the window
    #[arg(long, value_name = "NUMBER")]
    model_version: Option<u64>,
}

impl Show {
    async fn run(self, client: &Client, output: Output) -> Result<(), CliError> {
        let request = v1::GetDriftDistributionRequest {
            deployment: self.deployment,
            feature: self.feature,
            window_start_micros: self.window.map(Timestamp::micros),
            model: self.model.unwrap_or_default(),
            version: self.model_version.unwrap_or_default(),
            segment: self.segment.unwrap_or_default(),
        };
        let found = client
            .monitoring()
            .get_drift_distribution(request)
            .await?
            .into_inner();
        if found.masked {
            print_notice(&format!(
                "`{}` has personal data that you may not see",
                found.feature
            ));
        }
        let mut bins = Listing::new(&["bin", "reference share", "share", "reference rows", "rows"]);
        for bin in found.bins {
            let before = metric_json(bin.reference_share, output);
            let now = metric_json(bin.share, output);
            bins.row([
                bin.label.into(),
                before,
                now,
                bin.reference_rows.into(),
                bin.rows.into(),
            ]);
        }
        let score = found.score.unwrap_or_default();
        let mut card = Card::default()
            .with("window", timestamp_json(found.window_start_micros))
            .with("model", found.model)
            .with("version", found.version)
            .with("status", text(&found.status))
            .with("rows", found.rows)
            .with("reference rows", found.reference_rows)
            .with("new categories", found.new_distinct)
            .with("new examples", found.new_examples);
        for (name, value) in EVIDENCE.into_iter().zip(evidence(&score, output)) {
            card = card.with(name, value);
        }
        match output {
            Output::Json => card.with("bins", bins.json()).print(output),
            Output::Table => {
                card.print(output);
                bins.print(output);
            }
        }
        Ok(())
    }
}

impl Drift {
    pub(crate) async fn run(self, access: &Access) -> Result<(), CliError> {
        let client = access.connect().await?;
        match self {
            Self::List {
                filter,
                features,
                segments,
            } => {
                let request = v1::ListDriftRequest::from(filter);
                let reports = client
                    .monitoring()
                    .list_drift(request)
                    .await?
                    .into_inner()
                    .reports;
                let listing = match (features, segments) {
                    (true, _) => per_feature(&reports, access.output),
                    (_, true) => per_segment(&reports),
                    _ => per_window(&reports, access.output),
                };
                listing.print(access.output);
            }
            Self::Show(show) => show.run(&client, access.output).await?,
            Self::Replay(replay) => replay.run(&client, access.output).await?,
            Self::Alerts(filter) => {
                let request = v1::ListDriftRequest::from(filter);
                let reply = client.monitoring().list_alerts(request).await?.into_inner();
                alerts(reply.alerts).print(access.output);
            }
            Self::Performance(performance) => performance.run(&client, access.output).await?,
            Self::Monitors => monitors(&client, access.output).await?.print(access.output),
            Self::Flush { deployment } => {
                let request = v1::FlushDriftRequest { deployment };
                let reply = client.monitoring().flush_drift(request).await?.into_inner();
                Card::default().with("rows", reply.rows).print(access.output);
            }
        }
        Ok(())
    }
}

fn alerts(alerts: Vec<v1::Alert>) -> Listing {
    let mut listing = Listing::new(&[
        "at",
        "monitor",
        "model",
        "version",
        "window",
        "features",
        "segments",
        "faults",
        "run",
        "skip reason",
    ]);
    for alert in alerts {
        listing.row([
            timestamp_json(alert.at_micros),
            alert.monitor.into(),
            alert.model.into(),
            alert.version.into(),
            timestamp_json(alert.window_start_micros),
            alert.features.into(),
            drifted_segments(&alert.segments),
            alert.faults.into(),
            alert.run.into(),
            text(&alert.skip_reason),
        ]);
    }
    listing
}

fn drifted_segments(segments: &[v1::SegmentDrift]) -> Json {
    let drifted = segments.iter().filter(|segment| segment.drifted);
    drifted.map(|segment| segment.segment.as_str()).collect()
}

/// A string; null if it is empty.
fn text(value: &str) -> Json {
    if value.is_empty() { Json::Null } else { value.into() }
}

/// The values of the columns in [`EVIDENCE`].
fn evidence(score: &v1::FeatureScore, output: Output) -> [Json; 6] {
    let small = |value: f64| match output {
        Output::Table => format!("{value:.1e}").into(),
        Output::Json => number(value),
    };
    [
        text(&score.reason),
        score.p_value.map_or(Json::Null, small),
        score
            .excess_psi
            .map_or(Json::Null, |psi| metric_json(psi, output)),
        score
            .effect
            .map_or(Json::Null, |effect| metric_json(effect, output)),
        text(&score.fault),
        score.usual.into(),
    ]
}

fn per_segment(reports: &[v1::DriftReport]) -> Listing {
    let columns = [
        "window",
        "model",
        "version",
        "segment",
        "rows",
        "reference rows",
        "status",
        "features",
    ];
    let mut listing = Listing::new(&columns);
    for report in reports {
        for segment in &report.segments {
            let rows = |rows: u64| Json::from((!segment.masked).then_some(rows));
            listing.row([
                timestamp_json(report.window_start_micros),
                report.model.clone().into(),
                report.version.into(),
                segment.segment.clone().into(),
                rows(segment.rows),
                rows(segment.reference_rows),
                text(&segment.status),
                segment.features.clone().into(),
            ]);
        }
    }
    listing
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
        "status",
        "segments drifted",
        "faults",
        "noise",
        "effective rows",
    ]);
    for report in reports {
        let change = |score: &v1::FeatureScore| score.excess_psi.unwrap_or(score.psi);
        let worst = report
            .scores
            .iter()
            .max_by(|a, b| change(a).total_cmp(&change(b)));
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
            text(&report.status),
            drifted_segments(&report.segments),
            report.faults.clone().into(),
            text(&report.noise),
            report.effective_rows.into(),
        ]);
    }
    listing
}

fn per_feature(reports: &[v1::DriftReport], output: Output) -> Listing {
    let names = STATISTICS.map(|statistic| statistic.name);
    let fixed = ["window", "model", "version", "feature", "drifted"];
    let mut listing = Listing::new(&[&fixed[..], &names, &EVIDENCE].concat());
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
                if wire.masked { "masked".into() } else { score.drifted.into() },
            ];
            let values = STATISTICS.map(value).into_iter().chain(evidence(wire, output));
            listing.row(fixed.into_iter().chain(values));
        }
    }
    listing
}

fn describe_reference(reference: Option<DriftReference>) -> String {
    let time = |at: Timestamp| format_timestamp(at.micros());
    match reference {
        None => "training".to_owned(),
        Some(DriftReference::Period { from, until }) => format!("{} until {}", time(from), time(until)),
        Some(DriftReference::Previous { offset_micros }) => {
            format!("{} earlier", format_time_span(offset_micros))
        }
    }
}

/// A monitor's threshold for a statistic. Tables leave out the stored ones that the default rule replaces.
fn threshold(monitor: &Monitor, statistic: Statistic, output: Output) -> Option<f64> {
    let is_replaced = monitor.defaults.thresholds && matches!(statistic.name, "psi" | "js");
    if is_replaced && output != Output::Json {
        return None;
    }
    (statistic.threshold)(monitor)
}

async fn monitors(client: &Client, output: Output) -> Result<Listing, CliError> {
    let reply = client
        .monitoring()
        .list_monitors(v1::ListMonitorsRequest {})
        .await?
        .into_inner();
    let names = STATISTICS.map(|statistic| statistic.name);
    let first = ["monitor", "deployment", "window", "rows min"];
    let last = ["share", "watch", "pipeline", "segments", "reference", "rule"];
    let mut listing = Listing::new(&[&first[..], &names, &last].concat());
    for monitor in reply.monitors.into_iter().map(Monitor::from) {
        let thresholds = STATISTICS.map(|statistic| Json::from(threshold(&monitor, statistic, output)));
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
            monitor.segments.into(),
            describe_reference(monitor.reference).into(),
            Json::from(if monitor.defaults.thresholds { "default" } else { "thresholds" }),
        ];
        listing.row(first.into_iter().chain(thresholds).chain(last));
    }
    Ok(listing)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_omits_the_thresholds_that_the_default_rule_replaces() {
        let mut monitor = Monitor::from(v1::Monitor {
            psi_threshold: 0.25,
            js_threshold: 0.2,
            ks_threshold: Some(0.3),
            ..v1::Monitor::default()
        });
        let shown = |monitor: &Monitor, output: Output| STATISTICS.map(|it| threshold(monitor, it, output));
        let all = [Some(0.25), Some(0.2), Some(0.3), None];
        assert_eq!(shown(&monitor, Output::Table), all);
        monitor.defaults.thresholds = true;
        assert_eq!(shown(&monitor, Output::Table), [None, None, Some(0.3), None]);
        assert_eq!(shown(&monitor, Output::Json), all);
    }
}
