//! Handles `Monitoring.GetPerformance`: live quality, with PII masked.

use std::collections::btree_map::{BTreeMap, Entry};

use covey_auth::{HiddenInModel, PiiPolicy};
use covey_proto::v1;
use covey_registry::registry;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::lineage::{Owner, Provenance};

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
    let has_range = request.from_micros.is_some() || request.until_micros.is_some();
    if has_range || request.limit > 0 || !request.segment.is_empty() {
        let reason =
            "select the time range and segment of live quality in this field; the others are for drift";
        return Err(Failure::invalid("quality", reason));
    }
    let query = request.quality.unwrap_or_default();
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
    }
    Ok(reply)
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
    let segments = window
        .breakdowns
        .iter_mut()
        .flat_map(|breakdown| &mut breakdown.segments);
    let summaries = segments.filter_map(|segment| segment.quality.as_mut());
    for summary in summaries.chain(window.quality.as_mut()) {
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
