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
use covey_runtime::error::{Failure, chain};
use covey_state::Timestamp;
use covey_state::registry::VersionId;

use super::labeled_days::{LABELED_PERCENT_MIN, LabeledDay};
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
    /// The held-out scores of each version, if it has any.
    holdouts: BTreeMap<VersionId, Arc<Option<LabeledScores>>>,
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
    /// Adds the holdouts of a span's versions to the labeled days before it. If one is not readable, the span is not cached.
    pub(super) async fn load(
        context: &Context,
        caller: &Caller,
        span: &mut SpanRows,
        days: Vec<Arc<LabeledDay>>,
    ) -> Self {
        let versions: Vec<VersionId> = span.tasks.keys().cloned().collect();
        let mut holdouts = BTreeMap::new();
        for version in versions {
            let scores = holdout(context, caller, &version)
                .await
                .unwrap_or_else(|failure| {
                    tracing::warn!(%version, error = chain(&failure), "held-out scores not readable");
                    span.valid_until = Timestamp::MIN;
                    Arc::new(None)
                });
            holdouts.insert(version, scores);
        }
        Self { days, holdouts }
    }

    /// Fits the calibration of a version.
    pub(super) fn estimator(&self, version: &VersionId, task: Option<&ModelTask>) -> Estimator {
        if let Some(reason) = task.map_or(Some("the version is deleted or not readable"), not_estimable) {
            return Estimator(Err(reason.to_owned()));
        }
        let live = LabeledScores::concat(self.days.iter().filter_map(|day| day.versions.get(version)));
        let (source, labeled) = match self.holdouts.get(version).map(|scores| &**scores) {
            Some(Some(holdout)) if live.events() < holdout.events().min(LIVE_EVENTS_ENOUGH) => {
                ("holdout", holdout)
            }
            Some(_) | None => ("labels", &live),
        };
        if labeled.events() < CALIBRATION_EVENTS_MIN {
            return Estimator(Err(format!(
                "the scores are not calibrated: that needs {CALIBRATION_EVENTS_MIN} labels of each class, from training with \
                `holdout_fraction`, or from earlier mature days on which {LABELED_PERCENT_MIN}% of this version's predictions have a label"
            )));
        }
        let (fitted, labels) = (Calibrator::fit(labeled), labeled.rows());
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
                (basis.source, basis.labels) = (calibration.source.to_owned(), calibration.labels);
                calibration
                    .calibrator
                    .calibrate(&rows.scores)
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

/// The held-out scores of a version, from the cache if possible.
async fn holdout(
    context: &Context,
    caller: &Caller,
    version: &VersionId,
) -> Result<Arc<Option<LabeledScores>>, Failure> {
    let stored = match registry::version(context, caller, &version.model, version.number).await {
        Ok(stored) => stored,
        Err(Failure::NotFound { .. }) => return Ok(Arc::new(None)),
        Err(failure) => return Err(failure),
    };
    let key = format!("holdout/{version}/{:?}", stored.spec.lineage.job);
    if let Some(cached) = context.results.get::<Option<LabeledScores>>(&key) {
        return Ok(cached);
    }
    let scores = report::holdout_scores(context, &stored).await?;
    let bytes = scores.as_ref().map_or(0, LabeledScores::memory_bytes);
    let scores = Arc::new(scores);
    context.results.insert(key, Arc::clone(&scores), bytes);
    Ok(scores)
}
