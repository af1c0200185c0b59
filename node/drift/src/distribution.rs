//! The reference and current distribution of one feature in a scored window.

use std::sync::Arc;

use covey_cluster::Consistency;
use covey_ml::ProfileCounts;
use covey_ml::drift::histogram::{Histogram, histogram};
use covey_ml::drift::reference::Reference;
use covey_ml::drift::score::PREDICTION;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::monitoring::monitor::{DriftReport, segment_column};
use covey_state::registry::VersionId;
use covey_state::{Key, Record, Timestamp};

use super::counts::SegmentedCounts;
use super::first_windows::FirstWindows;
use super::listing::stored_reports;
use super::references::{Baseline, BaselineQuery, ProfiledVersion, References};
use super::windows::Windows;
use super::{cached_references, monitor_of, window_micros_of};

/// Handles `Monitoring.GetDriftDistribution`, without masking.
pub async fn distribution(
    context: &Context,
    caller: &Caller,
    request: &v1::GetDriftDistributionRequest,
) -> Result<v1::DriftDistribution, Failure> {
    let name = &request.deployment;
    let feature = &request.feature;
    let (version, start, report) = find_report(context, caller, request).await?;
    let references = cached_references(context).await?;
    let profiled = references.version(context, caller, &version).await?;
    let profiled = profiled.ok_or_else(|| Failure::not_found("reference profile", version.to_string()))?;
    let profile = &profiled.profile;
    if profile.position(feature).is_none() && !profile.vectors.contains(feature) && feature != PREDICTION {
        let reason = format!("`{feature}` is neither `{PREDICTION}` nor an input of {version}");
        return Err(Failure::invalid("feature", reason));
    }
    let group = context.groups.group_of_name(name);
    let consistency = Consistency::Linearizable;
    let key = Key::DriftWindow(name.clone(), start, version.clone());
    let Some(Record::DriftWindow(window)) = context.groups.get(caller, group, key, consistency).await? else {
        return Err(missing(request));
    };
    let segment = Some(request.segment.as_str()).filter(|segment| !segment.is_empty());
    let columns = Vec::from_iter(segment.map(|segment| segment_column(segment).to_owned()));
    let window_micros = window_micros_of(&context.control.current(), name);
    let query = BaselineQuery {
        deployment: name,
        start,
        window_micros: window.window_micros().unwrap_or(window_micros),
        period: report.details.as_ref().and_then(|details| details.period),
        columns: &columns,
        windows: Windows::Stored(consistency),
    };
    let baseline = baseline_of(context, caller, &references, &profiled, query, &report).await?;
    let counts = SegmentedCounts::from_log(profile, &window)?;
    let empty = ProfileCounts::zero(profile);
    let current = counts.of(segment).unwrap_or(&empty);
    let reference = baseline.of(segment).unwrap_or(Reference::Served(&empty));
    let found = histogram(profile, reference, current, feature);
    let found = found.map_err(|error| Failure::internal("reading a drift window", error))?;
    let mut report = v1::DriftReport::from((version, start, report));
    report.scores.retain(|score| score.feature == *feature);
    Ok(v1::DriftDistribution {
        model: report.model,
        version: report.version,
        window_start_micros: report.window_start_micros,
        window_micros: query.window_micros,
        feature: feature.clone(),
        segment: request.segment.clone(),
        status: report.status,
        reference_period: report.reference_period,
        score: report.scores.into_iter().next(),
        ..to_wire(found)
    })
}

/// The rows that a report has compared its window with. A learned baseline leaves out the incidents in its period.
async fn baseline_of(
    context: &Context,
    caller: &Caller,
    references: &References,
    profiled: &ProfiledVersion,
    query: BaselineQuery<'_>,
    report: &DriftReport,
) -> Result<Baseline, Failure> {
    let baseline = references.baseline(context, caller, profiled, query).await?;
    let noise = report.details.as_ref().and_then(|details| details.noise);
    if query.period.is_none() || noise.is_none_or(|noise| !noise.is_learned) {
        return Ok(baseline);
    }
    let monitor = monitor_of(&context.control.current(), query.deployment).cloned();
    let first = FirstWindows::read(context, caller, profiled, query, monitor.as_ref()).await?;
    Arc::new(first).complete(context, baseline, query.start).await
}

/// The newest report that matches the request.
async fn find_report(
    context: &Context,
    caller: &Caller,
    request: &v1::GetDriftDistributionRequest,
) -> Result<(VersionId, Timestamp, DriftReport), Failure> {
    let catalog = context.control.current();
    if !catalog.deployments.contains_key(&request.deployment) {
        return Err(context.control.missing("deployment", &request.deployment));
    }
    let is_any_version = request.model.is_empty() && request.version == 0;
    let list = v1::ListDriftRequest {
        deployment: request.deployment.clone(),
        from_micros: request.window_start_micros,
        until_micros: request.window_start_micros.map(|start| start.saturating_add(1)),
        limit: u32::from(is_any_version),
        segment: request.segment.clone(),
        ..v1::ListDriftRequest::default()
    };
    let mut reports = stored_reports(context, caller, &list).await?;
    reports.retain(|(version, ..)| {
        (request.model.is_empty() || request.model == version.model)
            && [0, version.number].contains(&request.version)
    });
    reports.pop().ok_or_else(|| missing(request))
}

fn missing(request: &v1::GetDriftDistributionRequest) -> Failure {
    let mut parts = vec![request.deployment.clone()];
    if !request.model.is_empty() {
        parts.push(request.model.clone());
    }
    if request.version > 0 {
        parts.push(request.version.to_string());
    }
    parts.extend(request.window_start_micros.map(|start| format!("{start}us")));
    if !request.segment.is_empty() {
        parts.push(request.segment.clone());
    }
    Failure::not_found("scored drift window", parts.join("/"))
}

fn to_wire(histogram: Histogram) -> v1::DriftDistribution {
    let rows: u64 = histogram.bins.iter().map(|bin| bin.rows).sum();
    let reference_rows: u64 = histogram.bins.iter().map(|bin| bin.reference_rows).sum();
    let share = |part: u64, all: u64| part as f64 / all.max(1) as f64;
    let bins = histogram.bins.into_iter().map(|bin| v1::drift_distribution::Bin {
        label: bin.label,
        lower: bin.lower,
        upper: bin.upper,
        reference_rows: bin.reference_rows,
        rows: bin.rows,
        reference_share: share(bin.reference_rows, reference_rows),
        share: share(bin.rows, rows),
    });
    v1::DriftDistribution {
        rows,
        reference_rows,
        bins: bins.collect(),
        new_examples: histogram.new_examples,
        new_distinct: histogram.new_distinct,
        ..v1::DriftDistribution::default()
    }
}
