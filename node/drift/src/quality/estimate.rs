//! Estimated quality: chooses the labels that calibrate each version, and adds its estimates to a window's metrics.
//!
//! Invariant: without a calibration there is a reason, and no estimate.

use std::collections::BTreeMap;
use std::sync::Arc;

use covey_ml::Output;
use covey_ml::quality::{CALIBRATION_EVENTS_MIN, CalibratedScores, Calibrator, LabeledScores, Metric};
use covey_proto::v1;
use covey_registry::registry::{self, report};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::registry::VersionId;

use super::labeled_days::{LABELED_PERCENT_MIN, LabeledDay};
use super::origins::Origin;
use super::rows::{SpanRows, WindowRows};
use crate::model_task::ModelTask;

/// From this many labels of each class, live labels replace even a larger holdout, because they are more recent.
const LIVE_EVENTS_ENOUGH: u64 = 500;

const CAVEAT: &str = "an estimate assumes that each score still has the same outcome rate, so it cannot detect concept drift, \
    or a broken input that leaves the scores plausible";

/// The calibration of a version, or the reason why it has none.
pub(super) struct Estimator(Result<Calibration, String>);

/// The labels that may calibrate the versions of a span.
pub(super) struct CalibrationSources {
    days: Vec<Arc<LabeledDay>>,
    training: BTreeMap<VersionId, Arc<Training>>,
}

/// What a version's report says about its training set. An imported version has neither field.
#[derive(Default)]
struct Training {
    holdout: Option<LabeledScores>,
    /// The first and last event time, in microseconds.
    period: Option<(i64, i64)>,
}

struct Calibration {
    calibrator: Calibrator,
    source: &'static str,
    labels: u64,
}

/// Why the quality of a model can never be estimated, if that is so.
pub fn not_estimable(task: &ModelTask) -> Option<&'static str> {
    (task.output != Output::Probability)
        .then_some("an estimate needs a binary classifier that returns probabilities")
}

impl CalibrationSources {
    /// Adds the holdouts of a span's versions to the labeled days before it.
    pub(super) async fn load(
        context: &Context,
        caller: &Caller,
        span: &mut SpanRows,
        days: Vec<Arc<LabeledDay>>,
    ) -> Result<Self, Failure> {
        if let Some(failure) = span.task_failure.take() {
            return Err(failure);
        }
        let versions: Vec<VersionId> = span.tasks.keys().cloned().collect();
        let mut training = BTreeMap::new();
        for version in versions {
            let found = read_training(context, caller, &version).await?;
            training.insert(version, found);
        }
        Ok(Self { days, training })
    }

    /// Fits the calibration of a version.
    pub(super) fn estimator(&self, version: &VersionId, task: Option<&ModelTask>) -> Estimator {
        let (Some(task), Some(training)) = (task, self.training.get(version)) else {
            return Estimator(Err("the version was deleted".to_owned()));
        };
        if let Some(reason) = not_estimable(task) {
            return Estimator(Err(reason.to_owned()));
        }
        let unseen = self.days.iter().filter(|day| {
            training
                .period
                .is_none_or(|(first, last)| day.span.end.micros() <= first || last < day.span.start.micros())
        });
        let live = LabeledScores::concat(unseen.filter_map(|day| day.versions.get(version)));
        let (source, labeled) = match &training.holdout {
            Some(holdout) if live.events() < holdout.events().min(LIVE_EVENTS_ENOUGH) => ("holdout", holdout),
            Some(_) | None => ("labels", &live),
        };
        if labeled.events() < CALIBRATION_EVENTS_MIN {
            return Estimator(Err(format!(
                "the scores are not calibrated: that needs {CALIBRATION_EVENTS_MIN} labels of each class, from training with \
                `holdout_fraction`, or from earlier mature days on which {LABELED_PERCENT_MIN}% of this version's predictions have a label, \
                outside its training period and without a broken input"
            )));
        }
        let fitted = Calibrator::fit(labeled);
        let labels = labeled.rows();
        let calibration = fitted.map(|calibrator| Calibration {
            calibrator,
            source,
            labels,
        });
        Estimator(calibration.map_err(|error| error.to_string()))
    }
}

impl Estimator {
    /// Adds the estimates to the summary of a window.
    pub(super) fn annotate(&self, summary: &mut v1::QualitySummary, rows: &WindowRows) {
        let mut basis = v1::EstimateBasis::default();
        let scores = match &self.0 {
            Err(reason) => Err(reason.clone()),
            Ok(_) if rows.has_expired() => {
                Err("predictions of the window have expired from the log".to_owned())
            }
            Ok(calibration) => {
                basis.source = calibration.source.to_owned();
                basis.labels = calibration.labels;
                let (entities, times) = Origin::columns(rows.origins.iter().copied().map(Some));
                calibration
                    .calibrator
                    .calibrate_clustered(&rows.scores, &entities, &times)
                    .map_err(|error| error.to_string())
            }
        };
        match &scores {
            Ok(_) => basis.caveat = CAVEAT.to_owned(),
            Err(reason) => basis.reason.clone_from(reason),
        }
        for metric in &mut summary.metrics {
            metric.estimate = Some(match &scores {
                Ok(scores) => estimate(scores, &metric.name),
                Err(reason) => missing(reason.clone()),
            });
        }
        summary.estimate_basis = Some(basis);
    }
}

fn estimate(scores: &CalibratedScores<'_>, name: &str) -> v1::EstimatedMetric {
    match name.parse::<Metric>().and_then(|metric| scores.estimate(&metric)) {
        Ok(estimate) => v1::EstimatedMetric {
            value: Some(estimate.value),
            lower: Some(estimate.lower),
            upper: Some(estimate.upper),
            reason: String::new(),
        },
        Err(error) => missing(error.to_string()),
    }
}

fn missing(reason: String) -> v1::EstimatedMetric {
    v1::EstimatedMetric {
        reason,
        ..v1::EstimatedMetric::default()
    }
}

/// Reads a version's report, from the cache if possible.
async fn read_training(
    context: &Context,
    caller: &Caller,
    version: &VersionId,
) -> Result<Arc<Training>, Failure> {
    let stored = match registry::version(context, caller, &version.model, version.number).await {
        Ok(stored) => stored,
        Err(Failure::NotFound { .. }) => return Ok(Arc::new(Training::default())),
        Err(failure) => return Err(failure),
    };
    let key = format!("holdout/{version}/{:?}", stored.spec.lineage.job);
    if let Some(cached) = context.results.get::<Training>(&key) {
        return Ok(cached);
    }
    let found = report::read(context, &stored).await?;
    let training = Arc::new(found.map_or_else(Training::default, |it| Training {
        holdout: it.holdout_scores,
        period: it.training_period,
    }));
    let bytes = training.holdout.as_ref().map_or(0, LabeledScores::memory_bytes);
    context.results.insert(key, Arc::clone(&training), bytes);
    Ok(training)
}
