//! Turns the result of comparing two model versions into the record that rollouts and pipelines store.

use covey_ml::comparison::{self, Criterion};
use covey_state::registry::tracking::MetricValue;
use covey_state::serving::comparison::{Comparison, Coverage, Estimates, Outcome};

/// The record of a comparison. `metric` is the metric's name as declared.
pub fn record(metric: &str, criterion: &Criterion, result: &comparison::Comparison) -> Comparison {
    Comparison {
        metric: metric.to_owned(),
        outcome: match result.outcome {
            comparison::Outcome::Pass => Outcome::Pass,
            comparison::Outcome::Fail => Outcome::Fail,
            comparison::Outcome::Insufficient => Outcome::Insufficient,
        },
        reason: criterion.describe(result),
        rows: result.rows,
        estimates: Some(Estimates {
            candidate: MetricValue::new(result.candidate),
            baseline: MetricValue::new(result.baseline),
            lower: MetricValue::new(result.lower),
            upper: MetricValue::new(result.upper),
            required: MetricValue::new(-criterion.tolerance),
        }),
        rows_needed: result.rows_needed,
        coverage: Some(Box::new(Coverage {
            days: result.coverage.days,
            entities: result.coverage.entities,
            days_needed: result.days_needed,
            entities_needed: result.entities_needed,
        })),
    }
}
