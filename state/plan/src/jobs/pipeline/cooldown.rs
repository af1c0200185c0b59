//! The minimum event time between two runs of a pipeline.
//!
//! A run that could not learn a drift does not delay one that can. For example, with weekly windows and a holdout of one week, the
//! run of the first alert trains only on rows from before the drift. The second alert then starts a run despite the cooldown.

use covey_state::id::Timestamp;
use covey_state::jobs::pipeline::{Cause, Pipeline, PipelineRun, Stage};
use covey_state::key::Key;
use covey_state::machine::validation::wrong_state;
use covey_state::machine::version::ClusterFeature;

use crate::draft::{Draft, PlanError};

/// Maximum consecutive failed runs and retests skipped when finding the run that starts the cooldown.
const SKIPPED_RUNS_MAX: usize = 100;

/// Rejects a new run as of a time within the cooldown. `cause` is `None` below cluster version 5, which has no exceptions.
pub(super) fn check(
    draft: &Draft<'_>,
    newest: PipelineRun,
    pipeline: &Pipeline,
    as_of: Timestamp,
    cause: Option<Cause>,
) -> Result<(), PlanError> {
    let Some(last) = last_completed(draft, newest)? else {
        return Ok(());
    };
    let next = last.as_of.plus_micros(pipeline.cooldown_micros);
    if as_of >= next || cause.is_some_and(|cause| is_exempt(&last, pipeline, as_of, cause)) {
        return Ok(());
    }
    let state = format!("cooling down after run {}", last.number);
    let hint = format!("the next run may be as of {}us or later", next.micros());
    Err(wrong_state("pipeline", &pipeline.name, state, hint).into())
}

/// Since cluster version 2, the newest run that did not fail and is not a retest.
fn last_completed(draft: &Draft<'_>, newest: PipelineRun) -> Result<Option<PipelineRun>, PlanError> {
    if draft.version.lacks(ClusterFeature::Schedules) {
        return Ok(Some(newest));
    }
    let mut run = newest;
    for _ in 0..SKIPPED_RUNS_MAX {
        if !matches!(run.stage, Stage::Failed { .. }) && run.retest().is_none() {
            return Ok(Some(run));
        }
        match draft.get(&Key::PipelineRun(run.pipeline.name, run.number - 1))? {
            Some(earlier) => run = earlier,
            None => break,
        }
    }
    Ok(None)
}

fn is_exempt(last: &PipelineRun, pipeline: &Pipeline, as_of: Timestamp, cause: Cause) -> bool {
    if pipeline.predict.is_some() {
        return false;
    }
    if last.pipeline.incarnation != pipeline.incarnation {
        return true;
    }
    // A run as of a future time has seen no later rows than one as of its start.
    if cause != Cause::User && as_of >= last.started_at.plus_micros(pipeline.cooldown_micros) {
        return true;
    }
    let causes = last.cause.into_iter().chain([cause]);
    let first_missed_drift = causes
        .filter_map(Cause::drift_start)
        .filter(|start| last.training_end() <= *start)
        .min();
    if cause == Cause::User {
        // Without a cooldown, a user may also go back in time, as after an erasure of the newest rows.
        return first_missed_drift.is_some() || pipeline.cooldown_micros == 0;
    }
    // Otherwise an hourly monitor would train every hour until the drift has left the holdout period.
    let elapsed = as_of.micros().saturating_sub(last.as_of.micros());
    let training_end = last.training_end().plus_micros(elapsed);
    first_missed_drift.is_some_and(|start| start < training_end)
}
