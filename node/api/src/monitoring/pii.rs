//! Masks PII in drift results: the scores and distributions of hidden inputs, and the segments of hidden columns.
//!
//! Results compare with the training data, so a column is also hidden if the version's lineage makes it PII.

use std::collections::BTreeMap;

use covey_auth::{HiddenInModel, PiiPolicy};
use covey_proto::v1;
use covey_registry::registry;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::governance::lineage::Owner;
use covey_state::monitoring::monitor::segment_column;

/// The name under which predictions are scored.
const PREDICTION: &str = "prediction";

/// Masks the drift results of one request.
pub(super) struct DriftMask<'a> {
    context: &'a Context,
    caller: &'a Caller,
    policy: &'a PiiPolicy,
    /// By deployment, model and version; `None` for a deleted version.
    versions: BTreeMap<(String, String, u64), Option<HiddenInModel>>,
    /// Whether the request selects a segment. The results of deleted versions are then left out.
    has_filter: bool,
}

/// The columns that are hidden in the results of one version.
struct Hidden<'a> {
    policy: &'a PiiPolicy,
    in_model: Option<&'a HiddenInModel>,
}

impl<'a> DriftMask<'a> {
    pub(super) const fn new(context: &'a Context, caller: &'a Caller, policy: &'a PiiPolicy) -> Self {
        Self {
            context,
            caller,
            policy,
            versions: BTreeMap::new(),
            has_filter: false,
        }
    }

    /// Rejects a filter on a column that is hidden in any version, whether or not it has that value.
    pub(super) async fn check_filter(&mut self, deployment: &str, segment: &str) -> Result<(), Failure> {
        if segment.is_empty() || self.policy.is_unrestricted() {
            return Ok(());
        }
        self.has_filter = true;
        let column = segment_column(segment);
        let request = v1::ListDriftRequest {
            deployment: deployment.to_owned(),
            ..v1::ListDriftRequest::default()
        };
        let log = self
            .policy
            .log_provenance(self.context, self.caller, deployment, None)
            .await?;
        let mut is_hidden = self.policy.hides(Owner::Stored(&log), column);
        for report in covey_drift::reports(self.context, self.caller, &request).await? {
            if report
                .segments
                .iter()
                .any(|it| segment_column(&it.segment) == column)
            {
                let hidden = self.hidden(deployment, &report.model, report.version).await?;
                is_hidden |= hidden.in_model.is_some() && hidden.includes(column);
            }
        }
        if is_hidden {
            let reason = format!(
                "segment column `{column}` has personal data that you may not see; it requires `read` on its PII columns"
            );
            return Err(Failure::Denied { reason });
        }
        Ok(())
    }

    pub(super) async fn reports(
        &mut self,
        deployment: &str,
        reports: &mut Vec<v1::DriftReport>,
    ) -> Result<(), Failure> {
        if self.policy.is_unrestricted() {
            return Ok(());
        }
        for report in reports.iter_mut() {
            let hidden = self.hidden(deployment, &report.model, report.version).await?;
            for score in report
                .scores
                .iter_mut()
                .filter(|score| hidden.includes(&score.feature))
            {
                *score = v1::FeatureScore {
                    feature: std::mem::take(&mut score.feature),
                    masked: true,
                    ..v1::FeatureScore::default()
                };
            }
            mask_segments(&mut report.segments, |column| hidden.includes(column));
        }
        reports.retain(|report| self.is_listed(deployment, &report.model, report.version));
        Ok(())
    }

    /// Rejects a replay with a hidden input. Its caller chooses the thresholds, so the verdicts would reveal the masked scores.
    pub(super) async fn replay(
        &mut self,
        deployment: &str,
        reports: &mut Vec<v1::DriftReport>,
    ) -> Result<(), Failure> {
        self.reports(deployment, reports).await?;
        let Some(score) = reports
            .iter()
            .flat_map(|report| &report.scores)
            .find(|score| score.masked)
        else {
            return Ok(());
        };
        let reason = format!(
            "input `{}` has personal data that you may not see; a replay requires `read` on its PII columns",
            score.feature
        );
        Err(Failure::Denied { reason })
    }

    pub(super) async fn alerts(&mut self, alerts: &mut Vec<v1::Alert>) -> Result<(), Failure> {
        for alert in alerts.iter_mut() {
            if !alert.segments.is_empty() && !self.policy.is_unrestricted() {
                let hidden = self
                    .hidden(&alert.deployment, &alert.model, alert.version)
                    .await?;
                mask_segments(&mut alert.segments, |column| hidden.includes(column));
            }
        }
        alerts.retain(|alert| self.is_listed(&alert.deployment, &alert.model, alert.version));
        Ok(())
    }

    /// The distribution of predictions shows that of the label, so it is hidden with it.
    pub(super) async fn distribution(
        &mut self,
        deployment: &str,
        found: &mut v1::DriftDistribution,
    ) -> Result<(), Failure> {
        if self.policy.is_unrestricted() {
            return Ok(());
        }
        let hidden = self.hidden(deployment, &found.model, found.version).await?;
        let hides_label = hidden.in_model.is_none_or(|model| model.label.is_some());
        if hidden.includes(&found.feature) || (found.feature == PREDICTION && hides_label) {
            found.masked = true;
            found.score = None;
            found.bins.clear();
            found.new_examples.clear();
            found.new_distinct = 0;
        }
        Ok(())
    }

    fn is_listed(&self, deployment: &str, model: &str, number: u64) -> bool {
        !self.has_filter
            || self
                .versions
                .get(&(deployment.to_owned(), model.to_owned(), number))
                .is_some_and(Option::is_some)
    }

    async fn hidden(&mut self, deployment: &str, model: &str, number: u64) -> Result<Hidden<'_>, Failure> {
        let key = (deployment.to_owned(), model.to_owned(), number);
        if !self.versions.contains_key(&key) {
            let hidden = match registry::version(self.context, self.caller, model, number).await {
                Ok(version) => Some(
                    self.policy
                        .hidden_in_results(self.context, self.caller, deployment, &version)
                        .await?,
                ),
                Err(Failure::NotFound { .. }) => None,
                Err(failure) => return Err(failure),
            };
            self.versions.insert(key.clone(), hidden);
        }
        Ok(Hidden {
            policy: self.policy,
            in_model: self.versions.get(&key).and_then(Option::as_ref),
        })
    }
}

impl Hidden<'_> {
    fn includes(&self, column: &str) -> bool {
        self.policy.hides_input(self.in_model, column)
    }
}

/// Replaces all segments of a hidden column with one entry, which only tells whether any of them drifted and in which features.
fn mask_segments(segments: &mut Vec<v1::SegmentDrift>, is_hidden: impl Fn(&str) -> bool) {
    let mut masked: BTreeMap<String, v1::SegmentDrift> = BTreeMap::new();
    segments.retain(|segment| {
        let column = segment_column(&segment.segment);
        if !is_hidden(column) {
            return true;
        }
        let summary = masked
            .entry(column.to_owned())
            .or_insert_with(|| v1::SegmentDrift {
                segment: format!("{column}=(masked)"),
                masked: true,
                ..v1::SegmentDrift::default()
            });
        if segment.drifted {
            summary.drifted = true;
            summary.status.clone_from(&segment.status);
            summary.features.extend(segment.features.iter().cloned());
            summary.features.sort();
            summary.features.dedup();
        }
        false
    });
    segments.extend(masked.into_values());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn segments_of_a_hidden_column_lose_their_values_and_sizes() {
        let segment = |name: &str, drifted: bool| v1::SegmentDrift {
            segment: name.to_owned(),
            rows: 300,
            drifted,
            features: if drifted { vec!["amount".to_owned()] } else { Vec::new() },
            ..v1::SegmentDrift::default()
        };
        let visible = segment("channel=web", false);
        let mut segments = vec![
            segment("payee=ann", true),
            visible.clone(),
            segment("payee=bo", false),
        ];
        mask_segments(&mut segments, |column| column == "payee");
        let masked = v1::SegmentDrift {
            rows: 0,
            masked: true,
            ..segment("payee=(masked)", true)
        };
        assert_eq!(segments, [visible, masked]);
    }
}
