//! Compares both versions on one request: one serves it, and the other then scores the same features.
//!
//! Invariant: only requests that succeed on the stable version count, so an invalid request or a store failure never counts
//! against the candidate.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use covey_features::consistency::Freshness;
use covey_ml::Output;
use covey_proto::node::v1::deployment_replicas::Tried;
use covey_registry::scorer::Scorer;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::rows::TableRows;
use covey_state::rollout::WHOLE;
use tokio::time::Instant;

use super::split::Split;
use super::{Asked, Side};
use crate::fitting::fit;
use crate::prepared::prepare;
use crate::query::{PredictQuery, Prediction};
use crate::question::{Answered, Question};
use crate::replica_table::ServedDeployment;
use crate::seat::Seat;

/// The upper bound on the second version's timeout.
const AGAIN_WITHIN: Duration = Duration::from_secs(5);

/// A pending comparison of both versions on one request. Dropping it releases its slot.
pub(super) struct Pair {
    split: Arc<Split>,
    /// The version that serves the request.
    side: Side,
}

/// One version's result for a request.
struct Outcome {
    /// The prediction for each row; `None` if the request failed.
    predictions: Option<Vec<f64>>,
    took: Duration,
}

/// The candidate's comparison statistics.
#[derive(Debug, Default)]
pub(super) struct Counts {
    asked: AtomicU64,
    failed: AtomicU64,
    rows: AtomicU64,
    difference: AtomicU64,
    micros: AtomicU64,
}

impl Pair {
    pub(super) const fn new(split: Arc<Split>, side: Side) -> Self {
        Self { split, side }
    }

    /// Serves a request. The other version runs afterwards in the background, so the caller does not wait for it.
    pub(super) async fn answer(self, asked: Asked<'_>, query: &PredictQuery) -> Result<Prediction, Failure> {
        let (begun, patience) = (Instant::now(), asked.caller.remaining().min(AGAIN_WITHIN));
        let answer = asked.ask(self.side, &query.with_features()).await;
        let first = Outcome {
            predictions: answer
                .as_ref()
                .ok()
                .map(|answer| answer.answers.predictions.clone()),
            took: begun.elapsed(),
        };
        let features = answer.as_ref().ok().and_then(|answer| answer.features.clone());
        let (context, local, query_again) = (asked.context.clone(), Arc::clone(asked.local), query.clone());
        tokio::spawn(async move {
            let again = (&query_again, features);
            self.compare(&context, &local, (first, patience), again).await;
        });
        answer.map(|answer| Prediction {
            features: answer.features.filter(|_| query.return_features),
            ..answer
        })
    }

    /// Runs the other version and records both outcomes.
    async fn compare(
        self,
        context: &Context,
        local: &ServedDeployment,
        (first, patience): (Outcome, Duration),
        (query, features): (&PredictQuery, Option<TableRows>),
    ) {
        let named = self.split.named(self.side.other(), local);
        // Skip the comparison if the queue is full.
        let Some(seat) = Seat::beside(context, named) else {
            return;
        };
        let caller = Caller::internal("rollout").by_deadline(Instant::now() + patience);
        let (begun, loaded) = (Instant::now(), Arc::clone(&seat.loaded));
        let second = again(context, &caller, (query, features), seat).await;
        let second = Outcome {
            predictions: second.ok().map(|answered| answered.answers.predictions),
            took: begun.elapsed(),
        };
        let (new, before) = match self.side {
            Side::New => (first, second),
            Side::Before => (second, first),
        };
        if let Some(right) = before.predictions {
            self.split.counts.add(&new, &right, are_numbers(&loaded.model));
        }
    }
}

impl Drop for Pair {
    fn drop(&mut self) {
        self.split.pairs.fetch_sub(1, Ordering::AcqRel);
    }
}

/// Replays a request on the other version, reusing the features if possible.
async fn again(
    context: &Context,
    caller: &Caller,
    (query, features): (&PredictQuery, Option<TableRows>),
    seat: Seat<'_>,
) -> Result<Answered, Failure> {
    let loaded = Arc::clone(&seat.loaded);
    let signature = &loaded.version.spec.signature;
    let has_all = |features: &TableRows| {
        signature
            .iter()
            .all(|field| features.column(&field.name).is_some())
    };
    let given = features.filter(has_all).map(|features| {
        let times = query.as_of.clone();
        PredictQuery::of_rows(&query.deployment, (features, true), times, Freshness::Local)
    });
    let query = fit(context, caller, given.as_ref().unwrap_or(query), &loaded.version).await?;
    let (inputs, _) = prepare(context, caller, &query, &loaded).await?;
    let question = Question {
        inputs: Arc::new(inputs),
        row_by_row: true,
        prepared: Duration::ZERO,
        counted: None,
    };
    seat.ask(caller, question).await
}

/// Whether a model's predictions are continuous.
fn are_numbers(model: &Scorer) -> bool {
    let is_most_probable = model.gives_classes() && model.outputs().len() > 2;
    match model.output() {
        Output::Probability | Output::Number => !is_most_probable,
        Output::Cluster | Output::Class => false,
    }
}

impl Counts {
    /// Records a request for which the stable version predicted `right`.
    fn add(&self, new: &Outcome, right: &[f64], are_numbers: bool) {
        let predictions = new.predictions.as_deref().unwrap_or_default();
        let pairs = predictions.iter().zip(right).filter(|(_, right)| !right.is_nan());
        let (mut rows, mut sum, mut lacks) = (0, 0, new.predictions.is_none());
        for (new, right) in pairs {
            if new.is_nan() {
                lacks = true;
                continue;
            }
            rows += 1;
            sum += difference(*new, *right, are_numbers);
        }
        let micros = u64::try_from(new.took.as_micros()).unwrap_or(u64::MAX);
        for (count, more) in [
            (&self.asked, 1),
            (&self.failed, u64::from(lacks)),
            (&self.rows, rows),
            (&self.difference, sum),
            (&self.micros, micros),
        ] {
            count.fetch_add(more, Ordering::Relaxed);
        }
    }

    /// The counts for the leader of the control group.
    pub(super) fn report(&self) -> Tried {
        let of = |count: &AtomicU64| count.load(Ordering::Relaxed);
        Tried {
            asked: of(&self.asked),
            failed: of(&self.failed),
            rows: of(&self.rows),
            difference: of(&self.difference),
            micros: of(&self.micros),
            ..Tried::default()
        }
    }
}

/// The distance between two predictions, in millionths. Sums stay far below the counter's range.
#[allow(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the value is non-negative and capped"
)]
fn difference(new: f64, before: f64, are_numbers: bool) -> u64 {
    match are_numbers {
        true => ((new - before).abs() * f64::from(WHOLE)).min(1e12).round() as u64,
        false if new.to_bits() == before.to_bits() => 0,
        false => u64::from(WHOLE),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counted(new: Option<&[f64]>, right: &[f64], are_numbers: bool) -> Tried {
        let counts = Counts::default();
        let new = Outcome {
            predictions: new.map(<[f64]>::to_vec),
            took: Duration::from_micros(7),
        };
        counts.add(&new, right, are_numbers);
        counts.report()
    }

    #[test]
    fn differences_are_summed_over_the_rows_that_both_have_answered() {
        let counted = counted(Some(&[0.5, 0.3, 0.9]), &[0.4, f64::NAN, 0.9], true);
        assert_eq!((counted.asked, counted.failed, counted.micros), (1, 0, 7));
        assert_eq!((counted.rows, counted.difference), (2, 100_000));
    }

    #[test]
    fn classes_are_the_same_or_not() {
        assert_eq!(
            counted(Some(&[1.0, 3.0]), &[1.0, 1.0], false).difference,
            1_000_000
        );
    }

    #[test]
    fn a_row_that_only_the_version_before_can_answer_is_a_failure_of_the_new_one() {
        assert_eq!(counted(Some(&[f64::NAN]), &[0.4], true).failed, 1);
        assert_eq!(counted(None, &[0.4], true).failed, 1);
        assert_eq!(counted(Some(&[f64::NAN]), &[f64::NAN], true).failed, 0);
    }
}
