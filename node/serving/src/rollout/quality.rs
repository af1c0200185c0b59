//! Evaluates a rollout's quality limits on labeled predictions.

use covey_ml::comparison::{Criterion, Looks};
use covey_ml::dependence::Dependence;
use covey_ml::quality::{Metric, Sample};
use covey_ml::{Error, Output};
use covey_registry::comparison::record;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::ClusterFeature;
use covey_state::registry::VersionId;
use covey_state::serving::comparison::{Comparison, Coverage, Outcome, PAIRS_MAX};
use covey_state::serving::deployment::Deployment;
use covey_state::serving::rollout::{ActiveRollout, Limits, PPM_SCALE};

use super::labeled::{self, LabelEncoding, Labeled, Scored};
use super::limits::{ModelKind, NOT_LOGGED, parse_metric};

/// The maximum length of a comparison's reason, in bytes.
const REASON_BYTES_MAX: usize = 1_000;

/// A rollout in progress, with its deployment.
pub(super) struct RolloutSubject {
    pub(super) spec: Deployment,
    pub(super) stable: u64,
    pub(super) current: ActiveRollout,
}

/// Compares the versions on each quality limit. Also returns the number of rows read.
pub(super) async fn assess(
    context: &Context,
    caller: &Caller,
    subject: &RolloutSubject,
) -> Result<(Vec<Comparison>, u64), Failure> {
    let limits = subject.current.plan.limits.clone();
    if !subject.spec.log_predictions {
        return Ok((unavailable(&limits, NOT_LOGGED), 0));
    }
    let version = VersionId {
        model: subject.spec.model.clone(),
        number: subject.current.version,
    };
    let Some(task) = covey_drift::model_task(context, caller, &version).await? else {
        return Ok((unavailable(&limits, "the new version was deleted"), 0));
    };
    let encoding = LabelEncoding::new(task.output, &task.classes);
    let has_pairs = context
        .control
        .current()
        .version()
        .supports(ClusterFeature::Comparisons);
    let labeled = if has_pairs {
        labeled::paired(context, caller, subject, &encoding).await?
    } else {
        labeled::served(context, caller, subject, &encoding).await?
    };
    let compare_all = move || {
        let model = (task.output, task.classes.as_slice());
        let comparisons = limits
            .tolerances()
            .map(|limit| compare(limit, limits.labels_min, limits.days_min, model, &labeled));
        (comparisons.map(shorten).collect::<Vec<_>>(), labeled.read)
    };
    Ok(context.compute.run(compare_all).await)
}

/// Insufficient evidence on every quality limit, for one cause.
pub(super) fn unavailable(limits: &Limits, cause: &str) -> Vec<Comparison> {
    let comparisons = limits
        .tolerances()
        .map(|(name, _)| Comparison::unavailable(name, 0, cause));
    comparisons.map(shorten).collect()
}

fn compare(
    (name, tolerance): (&str, u64),
    labels_min: u64,
    days_min: Option<u32>,
    model: ModelKind<'_>,
    labeled: &Labeled,
) -> Comparison {
    let metric = match parse_metric(name, Some(model)) {
        Ok(metric) => metric,
        Err(cause) => return Comparison::unavailable(name, 0, &cause),
    };
    // Leaving them out would remove a class, if they use another encoding such as -1 and 1.
    if model.0 == Output::Probability && labeled.invalid > 0 {
        let cause = format!(
            "{} labels are not classes of the model; correct them",
            labeled.invalid
        );
        return Comparison::unavailable(name, 0, &cause);
    }
    let rankings = metric
        .needs_queries()
        .then(|| [labeled.candidate.rankings(), labeled.stable.rankings()]);
    let (candidate, stable) = match &rankings {
        Some([candidate, stable]) => (candidate, stable),
        None => (&labeled.candidate, &labeled.stable),
    };
    let rows = candidate.labels.len().min(stable.labels.len()) as u64;
    let criterion = Criterion {
        metric,
        tolerance: tolerance as f64 / f64::from(PPM_SCALE),
        looks: Looks::Repeated,
        days_min: days_min.unwrap_or(0),
    };
    let candidate = sample(candidate, model);
    let stable = sample(stable, model);
    let waiting = |cause: &str| Comparison {
        coverage: coverage(&criterion, &candidate).map(Box::new),
        ..Comparison::unavailable(name, rows, cause)
    };
    if rows < labels_min {
        return Comparison {
            rows_needed: Some(labels_min - rows),
            ..waiting(&missing_labels(&criterion.metric, rows, labels_min, labeled))
        };
    }
    let result = if labeled.is_paired {
        criterion.paired(&candidate, &stable)
    } else {
        criterion.separate(&candidate, &stable)
    };
    let mut comparison = match result {
        Ok(result) => record(name, &criterion, &result),
        Err(error @ Error::TooFew { .. }) => waiting(&format!("it needs more labels ({error})")),
        Err(error) => Comparison::unavailable(name, rows, &error.to_string()),
    };
    if labeled.is_paired && labeled.read >= PAIRS_MAX && comparison.outcome == Outcome::Insufficient {
        comparison.reason += &format!("; only labels for the first {PAIRS_MAX} compared rows count");
    }
    if comparison
        .coverage
        .as_ref()
        .is_some_and(|it| it.entities.is_none())
    {
        comparison.reason +=
            "; each row counts as its own entity, because no join key or `by` column was recorded";
    }
    comparison
}

/// The coverage of rows that are too few to compare.
fn coverage(criterion: &Criterion, sample: &Sample<'_>) -> Option<Coverage> {
    let covered = Dependence::new(sample.labels.len(), sample.entities, sample.times)
        .ok()?
        .coverage();
    Some(Coverage {
        days: covered.days,
        entities: covered.entities,
        days_needed: criterion.days_missing(covered),
        entities_needed: None,
    })
}

fn sample<'a>(scored: &'a Scored, (output, classes): (Output, &'a [String])) -> Sample<'a> {
    Sample {
        queries: &scored.requests,
        entities: scored.entities.as_flattened(),
        times: &scored.times,
        classes,
        ..Sample::new(output, &scored.labels, &scored.predictions)
    }
}

fn missing_labels(metric: &Metric, rows: u64, labels_min: u64, labeled: &Labeled) -> String {
    match (labeled.is_paired, labeled.read) {
        (false, _) => format!(
            "{rows} of {labels_min} labels have arrived for each version; below cluster version 3, only predictions that a \
             version has served count"
        ),
        (true, 0) => "no compared request has had prediction ids yet; send `ids` with requests, and record labels for them".to_owned(),
        (true, _) if metric.needs_queries() => {
            format!("{rows} of {labels_min} mature labels have arrived for requests with several labeled rows")
        }
        (true, read) => format!("{rows} of {labels_min} mature labels have arrived for {read} compared rows"),
    }
}

fn shorten(mut comparison: Comparison) -> Comparison {
    comparison
        .reason
        .truncate(comparison.reason.floor_char_boundary(REASON_BYTES_MAX));
    comparison
}

#[cfg(test)]
mod tests {
    use super::*;

    const BINARY: ModelKind<'static> = (Output::Probability, &[]);

    /// Alternating labels that the stable version predicts perfectly, in requests of `request_rows` rows.
    fn labeled(rows: u64, request_rows: u64, candidate: fn(f64) -> f64) -> Labeled {
        let labels: Vec<f64> = (0..rows).map(|row| (row % 2) as f64).collect();
        let stable = Scored {
            labels: labels.clone(),
            predictions: labels.clone(),
            requests: (0..rows).map(|row| row / request_rows).collect(),
            ..Scored::default()
        };
        Labeled {
            candidate: Scored {
                predictions: labels.into_iter().map(candidate).collect(),
                ..stable.clone()
            },
            stable,
            is_paired: true,
            read: rows,
            invalid: 0,
        }
    }

    fn outcome(metric: &str, labeled: &Labeled) -> Outcome {
        compare((metric, 20_000), 200, None, BINARY, labeled).outcome
    }

    #[test]
    fn a_copy_passes_and_an_inverted_model_fails_once_there_are_enough_labels() {
        for metric in ["auc", "accuracy", "ndcg_at_2"] {
            assert_eq!(outcome(metric, &labeled(400, 2, |label| label)), Outcome::Pass);
            assert_eq!(
                outcome(metric, &labeled(400, 2, |label| 1.0 - label)),
                Outcome::Fail
            );
            assert_eq!(
                outcome(metric, &labeled(198, 2, |label| 1.0 - label)),
                Outcome::Insufficient
            );
        }
    }

    #[test]
    fn invalid_binary_labels_prevent_a_pass() {
        let labeled = Labeled {
            invalid: 1,
            ..labeled(400, 2, |label| label)
        };
        assert_eq!(outcome("accuracy", &labeled), Outcome::Insufficient);
    }

    #[test]
    fn single_row_requests_are_no_evidence_for_ndcg() {
        assert_eq!(
            outcome("ndcg", &labeled(4_000, 1, |label| 1.0 - label)),
            Outcome::Insufficient
        );
    }

    #[test]
    fn a_limit_that_cannot_be_evaluated_says_why() {
        for (metric, rows, expected) in [
            ("auc", 0, "send `ids`"),
            ("auc", 10, "10 of 200 mature labels"),
            ("rmse", 400, "does not apply to a binary classifier"),
        ] {
            let comparison = compare(
                (metric, 20_000),
                200,
                None,
                BINARY,
                &labeled(rows, 2, |label| label),
            );
            assert_eq!(comparison.outcome, Outcome::Insufficient);
            assert!(comparison.reason.contains(expected), "{comparison:?}");
        }
    }
}
