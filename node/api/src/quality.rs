//! Handles `Monitoring.GetPerformance`: live quality, with PII masked.

use std::collections::btree_map::{BTreeMap, Entry};

use covey_auth::{HiddenInModel, PiiPolicy};
use covey_proto::v1;
use covey_registry::registry;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::access::ObjectKind;
use covey_state::catalog::is_lookup_key;
use covey_state::governance::lineage::{Owner, Provenance};
use covey_state::monitoring::monitor::Monitor;

/// The live quality of a deployment, as the caller may see it.
pub(crate) async fn performance(
    context: &Context,
    caller: &Caller,
    request: v1::ListDriftRequest,
    pii_policy: &PiiPolicy,
) -> Result<v1::GetPerformanceReply, Failure> {
    let has_range = request.from_micros.is_some() || request.until_micros.is_some();
    if has_range || request.limit > 0 || !request.segment.is_empty() {
        let reason = "`from_micros`, `until_micros`, `limit` and `segment` select drift reports: use the fields of `quality`";
        return Err(Failure::invalid("request", reason));
    }
    let mut query = request.quality.unwrap_or_default();
    let column = covey_drift::query_column(&context.control.current(), &request.deployment, &query);
    query.query = column.unwrap_or_default();
    let mut reply = covey_drift::performance(context, caller, &request.deployment, &query).await?;
    if pii_policy.is_unrestricted() {
        return Ok(reply);
    }
    let deployment = request.deployment.as_str();
    let log = pii_policy
        .log_provenance(context, caller, deployment, None)
        .await?;
    let mut by_version: BTreeMap<(String, u64), Option<HiddenInModel>> = BTreeMap::new();
    for window in &mut reply.windows {
        let hidden = match by_version.entry((window.model.clone(), window.version)) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(unknown) => {
                let hidden = match registry::version(context, caller, &window.model, window.version).await {
                    Ok(stored) => Some(
                        pii_policy
                            .hidden_in_results(context, caller, deployment, &stored)
                            .await?,
                    ),
                    Err(Failure::NotFound { .. }) => None,
                    Err(failure) => return Err(failure),
                };
                unknown.insert(hidden)
            }
        };
        mask(window, hidden.as_ref(), &log, pii_policy);
        if !query.query.is_empty() && pii_policy.hides(Owner::Stored(&log), &query.query) {
            mask_ranking_metrics(window, &query.query);
        }
    }
    Ok(reply)
}

/// Rejects a monitor that begins to group predictions by a hidden column, because alerts and gauges publish its metrics.
pub(crate) async fn authorize_query(
    context: &Context,
    caller: &Caller,
    monitor: &Monitor,
    pii_policy: &PiiPolicy,
) -> Result<(), Failure> {
    let deployment = monitor.deployment.as_str();
    let request = v1::QualityQuery::default();
    let current = covey_drift::query_column(&context.control.current(), deployment, &request);
    let declared = monitor.quality.as_ref().and_then(|it| it.query.as_deref());
    let Some(column) = declared.filter(|it| current.as_deref() != Some(*it)) else {
        return Ok(());
    };
    let log = pii_policy
        .log_provenance(context, caller, deployment, None)
        .await?;
    // The deployment may begin to log a stored feature later.
    if pii_policy.hides(Owner::Stored(&log), column) || is_lookup_key(column) && pii_policy.could_hide(column)
    {
        return Err(pii_policy.deny_change(ObjectKind::Deployment, deployment, hidden_query(column)));
    }
    Ok(())
}

fn hidden_query(column: &str) -> String {
    format!("the query column `{column}` has personal data; it requires `read` on its PII columns")
}

/// Clears NDCG, which shows which rows have the same value in the query column.
fn mask_ranking_metrics(window: &mut v1::Performance, column: &str) {
    let metrics = summaries(window).flat_map(|summary| &mut summary.metrics);
    for metric in metrics.filter(|metric| metric.name.starts_with("ndcg")) {
        *metric = v1::QualityMetric {
            name: std::mem::take(&mut metric.name),
            reason: hidden_query(column),
            estimate: metric.estimate.take(),
            ..v1::QualityMetric::default()
        };
    }
}

/// The summaries of a window and of its segments.
fn summaries(window: &mut v1::Performance) -> impl Iterator<Item = &mut v1::QualitySummary> {
    let breakdowns = window.breakdowns.iter_mut();
    breakdowns
        .flat_map(|breakdown| &mut breakdown.segments)
        .filter_map(|segment| segment.quality.as_mut())
        .chain(window.quality.as_mut())
}

/// Masks a window like a model report: segments hold values of a column, and class metrics and calibration bins hold values of the
/// label. `hidden` is `None` for a deleted version, whose label may have been PII.
fn mask(
    window: &mut v1::Performance,
    hidden: Option<&HiddenInModel>,
    log: &Provenance,
    pii_policy: &PiiPolicy,
) {
    let hides_label =
        hidden.is_some_and(|hidden| hidden.label.is_some()) || pii_policy.hidden_label(log).is_some();
    for breakdown in &mut window.breakdowns {
        let is_hidden_input = hidden.is_some() && pii_policy.hides_input(hidden, &breakdown.column);
        if hides_label || is_hidden_input || pii_policy.hides(Owner::Stored(log), &breakdown.column) {
            breakdown.segments.clear();
            breakdown.masked = true;
        }
    }
    if !hides_label && hidden.is_some() {
        return;
    }
    for summary in summaries(window) {
        summary.metrics.retain(|metric| !metric.name.contains(':'));
        if hides_label {
            summary.calibration.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The metrics and the number of segments that remain of a multiclass window.
    fn visible(hidden: Option<&HiddenInModel>) -> (Vec<String>, usize) {
        let metric = |name: &str| v1::QualityMetric {
            name: name.to_owned(),
            ..v1::QualityMetric::default()
        };
        let mut window = v1::Performance {
            quality: Some(v1::QualitySummary {
                metrics: vec![metric("accuracy"), metric("recall:diabetes")],
                ..v1::QualitySummary::default()
            }),
            breakdowns: vec![v1::QualityBreakdown {
                column: "town".to_owned(),
                segments: vec![v1::QualitySegment::default()],
                ..v1::QualityBreakdown::default()
            }],
            ..v1::Performance::default()
        };
        mask(
            &mut window,
            hidden,
            &Provenance::default(),
            &PiiPolicy::unrestricted(),
        );
        let breakdown = &window.breakdowns[0];
        assert_eq!(breakdown.masked, breakdown.segments.is_empty());
        let names = window
            .quality
            .unwrap()
            .metrics
            .into_iter()
            .map(|metric| metric.name);
        (names.collect(), breakdown.segments.len())
    }

    #[test]
    fn hidden_label_masks_classes_and_hidden_input_masks_segments() {
        let all = vec!["accuracy".to_owned(), "recall:diabetes".to_owned()];
        assert_eq!(visible(Some(&HiddenInModel::default())), (all.clone(), 1));
        let input = HiddenInModel {
            inputs: vec!["town".to_owned()],
            ..HiddenInModel::default()
        };
        assert_eq!(visible(Some(&input)), (all.clone(), 0));
        let label = HiddenInModel {
            label: Some("diagnosis".to_owned()),
            ..HiddenInModel::default()
        };
        assert_eq!(visible(Some(&label)), (all[..1].to_vec(), 0));
        assert_eq!(visible(None), (all[..1].to_vec(), 1));
    }
}
