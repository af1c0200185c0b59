//! Comparisons of two model versions on labels.

use covey_state::serving::comparison::Comparison;

use crate::v1;

impl From<Comparison> for v1::QualityComparison {
    fn from(comparison: Comparison) -> Self {
        let estimates = comparison.estimates;
        let coverage = comparison.coverage.unwrap_or_default();
        Self {
            metric: comparison.metric,
            outcome: comparison.outcome.name().to_owned(),
            reason: comparison.reason,
            labels: comparison.rows,
            candidate: estimates.map(|estimates| estimates.candidate.get()),
            baseline: estimates.map(|estimates| estimates.baseline.get()),
            lower: estimates.map(|estimates| estimates.lower.get()),
            upper: estimates.map(|estimates| estimates.upper.get()),
            labels_needed: comparison.rows_needed,
            required_improvement: estimates.map(|estimates| estimates.required.get()),
            days: coverage.days,
            entities: coverage.entities,
            days_needed: coverage.days_needed,
            entities_needed: coverage.entities_needed,
        }
    }
}
