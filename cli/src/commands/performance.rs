//! `covey drift performance`: shows live model quality.

use std::collections::BTreeSet;

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Listing, Output, metric_json, number, print_json, timestamp_json, warn};
use covey_client::Client;
use covey_proto::v1;
use covey_state::{TimeSpan, Timestamp};
use serde_json::{Value as Json, json};

use crate::cell;

/// The metrics that have their own fields in every response, and come first in the table.
const FIRST_METRICS: [&str; 2] = ["auc", "log_loss"];

/// The arguments of `covey drift performance`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    covey drift performance flight-delay\n  \
    covey drift performance flight-delay --metric precision_at_0.8,recall_at_0.8 --intervals\n  \
    covey drift performance flight-delay --metric auc --estimate\n  \
    covey drift performance flight-delay --segment origin --from 2013-04-01 --window 7d\n\n\
    Lists the windows that have labels, or all with --estimate. JSON output always includes intervals and calibration bins.")]
pub struct Performance {
    /// Name of the deployment
    deployment: String,
    /// Metrics to report, instead of the monitor's and the defaults for the model's task
    #[arg(long = "metric", value_name = "NAME", value_delimiter = ',')]
    metrics: Vec<String>,
    /// Only include windows that end after this event time
    #[arg(long, value_name = "TIME", value_parser = cell::parse_timestamp)]
    from: Option<Timestamp>,
    /// Only include windows that start before this event time
    #[arg(long, value_name = "TIME", value_parser = cell::parse_timestamp)]
    until: Option<Timestamp>,
    /// Logged join key or feature to segment by [default: the monitor's segments]
    #[arg(long, value_name = "COLUMN")]
    segment: Option<String>,
    /// Logged join key or feature whose equal values form a query, for NDCG [default: the monitor's]
    #[arg(long, value_name = "COLUMN")]
    query: Option<String>,
    /// Window length [default: the monitor's, or 1d]
    #[arg(long, value_name = "LENGTH")]
    window: Option<TimeSpan>,
    /// Show one row per metric, with its 95% confidence interval or the reason why it has no value
    #[arg(long)]
    intervals: bool,
    /// Show the calibration bins of a binary classifier
    #[arg(long, conflicts_with_all = ["intervals", "metrics"])]
    calibration: bool,
    /// Show a binary classifier's quality as estimated without labels, next to the measured quality
    #[arg(long, conflicts_with_all = ["intervals", "calibration", "segment"])]
    estimate: bool,
}

/// A window, or one of its segments.
struct Part<'a> {
    window: &'a v1::Performance,
    /// `COLUMN=VALUE`; `None` for the whole window.
    segment: Option<String>,
    quality: &'a v1::QualitySummary,
}

impl Performance {
    pub(crate) async fn run(self, client: &Client, output: Output) -> Result<(), CliError> {
        let windows = self.fetch(client).await?;
        self.check_segments(&windows)?;
        if output == Output::Json {
            print_json(&windows.iter().map(window_json).collect());
            return Ok(());
        }
        let mut parts: Vec<Part<'_>> = windows.iter().flat_map(parts).collect();
        parts.retain(|part| !self.estimate || part.segment.is_none());
        let listing = match (self.intervals, self.calibration) {
            (true, _) => per_metric(&parts),
            (_, true) => per_bin(&parts),
            (false, false) if self.estimate => per_estimate(&parts),
            (false, false) => overview(&parts),
        };
        listing.print(output);
        if self.estimate {
            for note in estimate_notes(&parts) {
                warn(&note);
            }
        } else if !self.intervals {
            for reason in missing_reasons(&parts, self.calibration) {
                warn(&reason);
            }
        }
        if let Some(share) = windows.iter().filter_map(|it| it.log_sample).reduce(f64::min) {
            warn(&format!(
                "counts and metrics describe a sample of the predictions, with `log_sample` {share} or higher"
            ));
        }
        let whole = parts.iter().filter(|part| part.segment.is_none());
        let invalid: u64 = whole.map(|part| part.quality.invalid_labels).sum();
        if invalid > 0 {
            warn(&format!(
                "{invalid} labels are not classes of their model version; replace them with `covey label push --correct`"
            ));
        }
        Ok(())
    }

    /// Requests all pages, and returns the windows oldest first.
    async fn fetch(&self, client: &Client) -> Result<Vec<v1::Performance>, CliError> {
        if self.window.is_some_and(|window| window.micros() == 0) {
            return Err(CliError::usage("--window is 0", "choose a length from 1m to 90d"));
        }
        let mut query = v1::QualityQuery {
            metrics: self.metrics.clone(),
            from_micros: self.from.map(Timestamp::micros),
            until_micros: self.until.map(Timestamp::micros),
            segment: self.segment.clone().unwrap_or_default(),
            query: self.query.clone().unwrap_or_default(),
            window_micros: self.window.map_or(0, TimeSpan::micros),
            paginate: false,
            estimate: self.estimate,
        };
        let has_options = query != v1::QualityQuery::default();
        query.paginate = true;
        let mut windows = Vec::new();
        loop {
            let request = v1::ListDriftRequest {
                deployment: self.deployment.clone(),
                quality: Some(query.clone()),
                ..v1::ListDriftRequest::default()
            };
            let reply = client.monitoring().get_performance(request).await?.into_inner();
            let is_ignored = |window: &v1::Performance| match &window.quality {
                Some(quality) => self.estimate && quality.estimate_basis.is_none(),
                None => has_options,
            };
            if reply.windows.iter().any(is_ignored) {
                return Err(CliError::rejected(
                    "the node does not support these options",
                    "upgrade the cluster",
                ));
            }
            windows.extend(reply.windows.into_iter().rev());
            let Some(until) = reply.next_until_micros else {
                break;
            };
            query.until_micros = Some(until);
        }
        windows.reverse();
        // An older node reports only the counts and metrics that have their own fields.
        for window in windows.iter_mut().filter(|window| window.quality.is_none()) {
            let metric = |(name, value): (&str, f64)| v1::QualityMetric {
                name: name.to_owned(),
                value: Some(value).filter(|value| value.is_finite()),
                ..v1::QualityMetric::default()
            };
            window.mature = true;
            window.quality = Some(v1::QualitySummary {
                predictions: window.labels,
                labels: window.labels,
                metrics: FIRST_METRICS
                    .into_iter()
                    .zip([window.auc, window.log_loss])
                    .map(metric)
                    .collect(),
                ..v1::QualitySummary::default()
            });
        }
        Ok(windows)
    }

    /// Rejects a segment column that no window has, and warns about masked ones.
    fn check_segments(&self, windows: &[v1::Performance]) -> Result<(), CliError> {
        let mut breakdowns = windows.iter().flat_map(|window| &window.breakdowns);
        if let Some(column) = &self.segment
            && !windows.is_empty()
            && breakdowns.clone().all(|breakdown| breakdown.absent)
        {
            return Err(CliError::rejected(
                format!("the prediction log has no column `{column}`"),
                "choose a join key or a feature; `covey predictions export` shows them",
            ));
        }
        if let Some(masked) = breakdowns.find(|breakdown| breakdown.masked) {
            warn(&format!(
                "the segments of `{}` are hidden, because they contain PII",
                masked.column
            ));
        }
        Ok(())
    }
}

/// Explains the metrics, or the calibration bins, that no window has.
fn missing_reasons(parts: &[Part<'_>], is_calibration: bool) -> BTreeSet<String> {
    if is_calibration {
        let others = parts.iter().map(|part| part.window);
        let others = others.filter(|window| !window.task.is_empty() && window.task != "binary");
        let reason = |window: &v1::Performance| {
            let version = window.version;
            let task = &window.task;
            format!("calibration needs a binary classifier, and version {version} is a {task} model")
        };
        return others.map(reason).collect();
    }
    let metrics = || parts.iter().flat_map(|part| &part.quality.metrics);
    let present = metrics().filter(|metric| metric.value.is_some());
    let mut seen: BTreeSet<&String> = present.map(|metric| &metric.name).collect();
    let mut reasons = BTreeSet::new();
    for metric in metrics() {
        if !metric.reason.is_empty() && seen.insert(&metric.name) {
            reasons.insert(format!("`{}` has no value: {}", metric.name, metric.reason));
        }
    }
    reasons
}

/// What the estimates cannot detect, and why some are missing.
fn estimate_notes(parts: &[Part<'_>]) -> BTreeSet<String> {
    let mut notes = BTreeSet::new();
    for part in parts {
        notes.extend(
            part.quality
                .estimate_basis
                .as_ref()
                .map(|basis| basis.caveat.clone()),
        );
        let estimates = part
            .quality
            .metrics
            .iter()
            .filter_map(|metric| metric.estimate.as_ref());
        for missing in estimates.filter(|estimate| estimate.value.is_none()) {
            notes.insert(format!(
                "version {} lacks estimates: {}",
                part.window.version, missing.reason
            ));
        }
    }
    notes.remove("");
    notes
}

/// The whole window, followed by its segments.
fn parts(window: &v1::Performance) -> Vec<Part<'_>> {
    let mut named = vec![(None, &window.quality)];
    for breakdown in &window.breakdowns {
        for segment in &breakdown.segments {
            let value = match (&segment.value, segment.other) {
                (Some(value), _) => value.as_str(),
                (None, true) => "(other)",
                (None, false) => "(missing)",
            };
            named.push((Some(format!("{}={value}", breakdown.column)), &segment.quality));
        }
    }
    let mut parts = Vec::new();
    for (segment, quality) in named {
        parts.extend(quality.as_ref().map(|quality| Part {
            window,
            segment,
            quality,
        }));
    }
    parts
}

/// A table whose rows start with the window, the version and the labels of a part, and end with its segment.
fn table(parts: &[Part<'_>], titles: &[&str], rows: impl Fn(&Part<'_>) -> Vec<Vec<Json>>) -> Listing {
    let has_segments = parts.iter().any(|part| part.segment.is_some());
    let mut headers = [&["window", "model", "version", "labels"][..], titles].concat();
    if has_segments {
        headers.push("segment");
    }
    let mut listing = Listing::new(&headers);
    for part in parts {
        for cells in rows(part) {
            let first = [
                timestamp_json(part.window.window_start_micros),
                part.window.model.clone().into(),
                part.window.version.into(),
                part.quality.labels.into(),
            ];
            let segment = has_segments.then(|| Json::from(part.segment.clone()));
            listing.row(first.into_iter().chain(cells).chain(segment));
        }
    }
    listing
}

/// One row per part, with a column for each metric.
fn overview(parts: &[Part<'_>]) -> Listing {
    let mut names: Vec<&str> = Vec::new();
    for metric in parts.iter().flat_map(|part| &part.quality.metrics) {
        if !names.contains(&metric.name.as_str()) {
            names.push(&metric.name);
        }
    }
    names.sort_by_key(|name| !FIRST_METRICS.contains(name));
    let spaced: Vec<String> = names.iter().map(|name| name.replace('_', " ")).collect();
    let titles: Vec<&str> = spaced
        .iter()
        .map(String::as_str)
        .chain(["predictions", "defaulted", "mature"])
        .collect();
    table(parts, &titles, |part| {
        let value = |name: &&str| {
            let metric = part.quality.metrics.iter().find(|metric| metric.name == *name);
            rounded(metric.and_then(|metric| metric.value))
        };
        let counts: [Json; 3] = [
            part.quality.predictions.into(),
            part.quality.defaulted_labels.into(),
            part.window.mature.into(),
        ];
        vec![names.iter().map(value).chain(counts).collect()]
    })
}

fn per_metric(parts: &[Part<'_>]) -> Listing {
    table(
        parts,
        &[
            "mature", "metric", "value", "lower", "upper", "note", "days", "entities",
        ],
        |part| {
            let row = |metric: &v1::QualityMetric| {
                vec![
                    Json::from(part.window.mature),
                    metric.name.clone().into(),
                    rounded(metric.value),
                    rounded(metric.lower),
                    rounded(metric.upper),
                    metric.reason.clone().into(),
                    part.quality.days.into(),
                    part.quality.entities.into(),
                ]
            };
            part.quality.metrics.iter().map(row).collect()
        },
    )
}

fn per_estimate(parts: &[Part<'_>]) -> Listing {
    let titles = [
        "predictions",
        "mature",
        "metric",
        "measured",
        "estimate",
        "lower",
        "upper",
        "calibrated on",
    ];
    table(parts, &titles, |part| {
        let basis = part.quality.estimate_basis.as_ref();
        let row = |metric: &v1::QualityMetric| {
            let estimate = metric.estimate.clone().unwrap_or_default();
            vec![
                Json::from(part.quality.predictions),
                part.window.mature.into(),
                metric.name.clone().into(),
                rounded(metric.value),
                rounded(estimate.value),
                rounded(estimate.lower),
                rounded(estimate.upper),
                basis.map(|basis| basis.source.clone()).into(),
            ]
        };
        part.quality.metrics.iter().map(row).collect()
    })
}

fn per_bin(parts: &[Part<'_>]) -> Listing {
    table(parts, &["rows", "predicted", "observed"], |part| {
        let row = |bin: &v1::ReliabilityBin| {
            vec![
                Json::from(bin.rows),
                rounded(Some(bin.predicted)),
                rounded(Some(bin.observed)),
            ]
        };
        let bins = part.quality.calibration.iter();
        bins.filter(|bin| bin.rows > 0).map(row).collect()
    })
}

fn rounded(value: Option<f64>) -> Json {
    value.map_or(Json::Null, |value| metric_json(value, Output::Table))
}

fn window_json(window: &v1::Performance) -> Json {
    let mut object = json!({
        "window": timestamp_json(window.window_start_micros),
        "model": window.model,
        "version": window.version,
        "labels": window.labels,
        "auc": number(window.auc),
        "log_loss": number(window.log_loss),
        "task": window.task,
        "mature": window.mature,
    });
    if let Some(share) = window.log_sample {
        object["log_sample"] = share.into();
    }
    let mut segments = Vec::new();
    for part in parts(window) {
        match part.segment {
            None => add_quality(&mut object, part.quality),
            Some(name) => {
                let mut segment = json!({"segment": name});
                add_quality(&mut segment, part.quality);
                segments.push(segment);
            }
        }
    }
    object["segments"] = segments.into();
    object
}

fn add_quality(object: &mut Json, quality: &v1::QualitySummary) {
    let metric = |metric: &v1::QualityMetric| {
        let mut fields = json!({
            "value": metric.value,
            "lower": metric.lower,
            "upper": metric.upper,
            "events": metric.events,
            "reason": metric.reason,
        });
        if let Some(it) = &metric.estimate {
            fields["estimate"] =
                json!({"value": it.value, "lower": it.lower, "upper": it.upper, "reason": it.reason});
        }
        (metric.name.clone(), fields)
    };
    let bin = |bin: &v1::ReliabilityBin| json!({"rows": bin.rows, "predicted": bin.predicted, "observed": bin.observed});
    object["labels"] = quality.labels.into();
    object["predictions"] = quality.predictions.into();
    object["defaulted_labels"] = quality.defaulted_labels.into();
    object["invalid_labels"] = quality.invalid_labels.into();
    object["days"] = quality.days.into();
    object["entities"] = quality.entities.into();
    if let Some(it) = &quality.estimate_basis {
        object["estimate_basis"] =
            json!({"source": it.source, "labels": it.labels, "reason": it.reason, "caveat": it.caveat});
    }
    object["metrics"] = Json::Object(quality.metrics.iter().map(metric).collect());
    object["calibration"] = quality.calibration.iter().map(bin).collect();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_metrics_and_calibration_bins_are_explained() {
        let auc = v1::QualityMetric {
            name: "auc".to_owned(),
            reason: "it needs classes".to_owned(),
            ..v1::QualityMetric::default()
        };
        let window = v1::Performance {
            task: "regression".to_owned(),
            quality: Some(v1::QualitySummary {
                metrics: vec![auc],
                ..v1::QualitySummary::default()
            }),
            ..v1::Performance::default()
        };
        let parts = parts(&window);
        assert!(missing_reasons(&parts, false).contains("`auc` has no value: it needs classes"));
        assert!(
            missing_reasons(&parts, true)
                .first()
                .unwrap()
                .contains("a regression model")
        );
    }
}
