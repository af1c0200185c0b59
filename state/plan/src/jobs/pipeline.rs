//! Handles retraining pipeline commands: declarations, starting runs and advancing them.
//!
//! Invariants: a pipeline has at most one open run, except that one more can wait behind a retest; a run's stage only moves
//! forward; open runs are indexed.

mod cooldown;
mod predict;

use std::ops::ControlFlow;

use covey_state::id::Timestamp;
use covey_state::jobs::custom_job::Network;
use covey_state::jobs::pipeline::{
    Cause, FinishGate, GateResult, LEGACY_GATE_METRICS, Pipeline, PipelineRun, Retest, Stage,
};
use covey_state::key::Key;
use covey_state::machine::expiry::{Expiry, FINISHED_WORK_RETENTION_MICROS};
use covey_state::machine::output::CommandOutput;
use covey_state::machine::rejection::Rejection;
use covey_state::machine::validation::{
    check_finite, check_limit, check_name, check_object_name, check_text, check_token, conflict, ensure,
    invalid, wrong_state,
};
use covey_state::machine::version::{ClusterFeature, ClusterVersion};
use covey_state::record::Record;
use covey_state::serving::comparison::Outcome;
use covey_state::time_span::{DAY, format_time_span};
use covey_state::topology::schedule::Cron;

use crate::draft::{Draft, PlanError, PlanResult};
use crate::jobs::job;
use crate::registry::{check_numbers, check_strings};
use crate::serving::comparison;

/// The rank of [`Stage::Gate`].
const GATE_RANK: u8 = 2;
/// Maximum number of excluded features per pipeline.
const EXCLUDED_MAX: usize = 10_000;

/// Declares or changes a pipeline.
pub(crate) fn put(draft: &mut Draft<'_>, pipeline: &Pipeline) -> PlanResult {
    draft.cluster()?;
    check(pipeline, draft.version)?;
    if let Some(predict) = &pipeline.predict
        && !pipeline.is_replay()
    {
        predict::check_views(draft, predict)?;
    }
    let key = Key::Pipeline(pipeline.name.clone());
    let existing = draft.get::<Pipeline>(&key)?;
    let mut pipeline = pipeline.clone();
    pipeline.owner = match (&pipeline.predict, &existing) {
        // Its owner is part of `predict`.
        (Some(_), _) => None,
        (None, Some(existing)) if existing.predict.is_none() => existing.owner.clone(),
        (None, _) => draft.owner.cloned(),
    };
    pipeline.incarnation = match &existing {
        Some(existing) => existing.incarnation,
        None => pipeline.deployment.is_some().then_some(draft.now),
    };
    if existing.as_ref() != Some(&pipeline) {
        draft.put(key, pipeline);
    }
    Ok(CommandOutput::Done)
}

/// Removes a pipeline, unless a monitor starts it.
pub(crate) fn remove(draft: &mut Draft<'_>, name: &str) -> PlanResult {
    let key = Key::Pipeline(name.to_owned());
    draft.require::<Pipeline>(&key, "pipeline", name)?;
    let mut triggering_monitor = None;
    draft.scan(&Key::Monitor(String::new()), &mut |_, record| {
        let Record::Monitor(monitor) = record else {
            return ControlFlow::Break(());
        };
        if monitor.pipeline.as_deref() == Some(name) {
            triggering_monitor = Some(monitor.name);
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    })?;
    if let Some(monitor) = triggering_monitor {
        let state = format!("started by monitor `{monitor}`");
        return Err(wrong_state("pipeline", name, state, "remove the monitor first").into());
    }
    draft.delete(key);
    Ok(CommandOutput::Done)
}

/// Starts a run, unless one is open or the last one is too recent.
pub(crate) fn start(
    draft: &mut Draft<'_>,
    pipeline: &Pipeline,
    trigger: &str,
    as_of: Timestamp,
    cause: Option<Cause>,
) -> PlanResult {
    check(pipeline, draft.version)?;
    check_text("trigger", trigger)?;
    let name = &pipeline.name;
    let last = newest_run(draft, name)?;
    let number = last.as_ref().map_or(0, |last| last.number) + 1;
    if let Some(Cause::Retest(retest)) = cause {
        last.iter().try_for_each(check_ended)?;
        link_retest(draft, name, retest, number)?;
    } else if let Some(last) = last {
        // Retests start automatically, so they must not cost a user or an alert their run. It waits for the retest instead.
        if last.retest().is_none() {
            check_ended(&last)?;
        }
        cooldown::check(draft, last, pipeline, as_of, cause)?;
    }
    let run = PipelineRun {
        pipeline: pipeline.clone(),
        number,
        trigger: trigger.to_owned(),
        as_of,
        stage: Stage::Dataset,
        started_at: draft.now,
        updated_at: draft.now,
        gate: None,
        started_by: (draft.is_from_client && draft.version.supports(ClusterFeature::Approvals))
            .then(|| draft.by.to_owned()),
        cause,
        retested_by: None,
    };
    draft.put(Key::PipelineRun(name.clone(), number), run);
    draft.put(Key::OpenRun(name.clone(), number), Record::Marker);
    Ok(CommandOutput::Number(number))
}

/// Advances a run, if it is still at the expected stage.
pub(crate) fn advance(draft: &mut Draft<'_>, run: (&str, u64), from: u8, stage: &Stage) -> PlanResult {
    enter(draft, run, from, stage, None)
}

/// Ends a run with the result of its gate.
pub(crate) fn finish_gate(draft: &mut Draft<'_>, command: &FinishGate) -> PlanResult {
    let stage = &command.stage;
    let outcome = command.result.comparison.outcome;
    comparison::check("result.comparison", &command.result.comparison)?;
    let is_consistent = match outcome {
        Outcome::Pass => matches!(stage, Stage::Promoted { .. }),
        Outcome::Fail | Outcome::Insufficient => matches!(stage, Stage::Kept { .. }),
    };
    ensure(is_consistent, "stage", || {
        format!(
            "{} does not follow from the outcome `{}`",
            stage_name(stage),
            outcome.name()
        )
    })?;
    let run = (command.name.as_str(), command.number);
    enter(draft, run, GATE_RANK, stage, Some(&command.result))
}

fn enter(
    draft: &mut Draft<'_>,
    (name, number): (&str, u64),
    from: u8,
    stage: &Stage,
    gate: Option<&GateResult>,
) -> PlanResult {
    let key = Key::PipelineRun(name.to_owned(), number);
    let full_name = format!("{name}/{number}");
    let mut run: PipelineRun = draft.require(&key, "pipeline run", &full_name)?;
    if run.stage.is_final() {
        return Err(wrong_state(
            "pipeline run",
            &full_name,
            stage_name(&run.stage),
            "start a new run",
        )
        .into());
    }
    if run.stage.rank() != from {
        let expected = format!("stage {from}");
        let found = format!("stage {}", run.stage.rank());
        return Err(conflict("pipeline run", &full_name, expected, found).into());
    }
    ensure(stage.rank() > from, "stage", || {
        format!(
            "{} does not come after {}",
            stage_name(stage),
            stage_name(&run.stage)
        )
    })?;
    check_stage(stage)?;
    run.stage = stage.clone();
    run.gate = gate.cloned();
    run.updated_at = draft.now;
    if run.stage.is_final() {
        draft.delete(Key::OpenRun(name.to_owned(), number));
        draft.schedule_deletion(
            FINISHED_WORK_RETENTION_MICROS,
            Expiry::PipelineRun(name.to_owned(), number),
        );
    }
    draft.put(key, run);
    Ok(CommandOutput::Done)
}

fn newest_run(draft: &Draft<'_>, name: &str) -> Result<Option<PipelineRun>, PlanError> {
    let mut oldest = None;
    draft.scan(&Key::PipelineRun(name.to_owned(), 0), &mut |key, _| {
        if let Key::PipelineRun(owner, number) = key
            && owner == name
        {
            oldest = Some(number);
        }
        ControlFlow::Break(())
    })?;
    let Some(oldest) = oldest else { return Ok(None) };
    let key_for = |number| Key::PipelineRun(name.to_owned(), number);
    let newest = draft.newest(oldest, key_for)?;
    Ok(draft.get(&key_for(newest))?)
}

/// Links an undecided run to the new run `number`, which tests its candidate again. Each look can be taken only once.
fn link_retest(draft: &mut Draft<'_>, name: &str, retest: Retest, number: u64) -> Result<(), PlanError> {
    let key = Key::PipelineRun(name.to_owned(), retest.of);
    let full_name = format!("{name}/{}", retest.of);
    let mut earlier: PipelineRun = draft.require(&key, "pipeline run", &full_name)?;
    if earlier.next_retest() != Some(retest) {
        let state = "decided or already retested";
        return Err(wrong_state("pipeline run", &full_name, state, "start a new run").into());
    }
    earlier.retested_by = Some(number);
    draft.put(key, earlier);
    Ok(())
}

fn check_ended(last: &PipelineRun) -> Result<(), Rejection> {
    if last.stage.is_final() {
        return Ok(());
    }
    let state = format!("at stage {} of run {}", stage_name(&last.stage), last.number);
    let hint = "wait until the run has ended";
    Err(wrong_state("pipeline", &last.pipeline.name, state, hint))
}

fn check_stage(stage: &Stage) -> Result<(), Rejection> {
    match stage {
        Stage::Promoted {
            evidence: (candidate, champion),
            ..
        }
        | Stage::Kept {
            evidence: (candidate, champion),
            ..
        } => {
            check_finite("stage.evidence", *candidate)?;
            check_finite("stage.evidence", *champion)
        }
        Stage::Failed { reason } => check_text("stage.reason", reason),
        Stage::Training { job, .. } | Stage::Predicting { job } | Stage::Written { job, .. } => {
            check_token("stage.job", job)
        }
        Stage::Dataset | Stage::Gate { .. } => Ok(()),
    }
}

fn stage_name(stage: &Stage) -> &'static str {
    match stage {
        Stage::Dataset => "dataset",
        Stage::Training { .. } => "training",
        Stage::Gate { .. } => "gate",
        Stage::Promoted { .. } => "promoted",
        Stage::Kept { .. } => "kept",
        Stage::Failed { .. } => "failed",
        Stage::Predicting { .. } => "predicting",
        Stage::Written { .. } => "written",
    }
}

fn check(pipeline: &Pipeline, version: ClusterVersion) -> Result<(), Rejection> {
    check_object_name(version, "name", &pipeline.name)?;
    ensure(!pipeline.paused || pipeline.schedule.is_some(), "paused", || {
        "only a pipeline with a `schedule` can be paused".to_owned()
    })?;
    let Some(predict) = &pipeline.predict else {
        return check_retraining(pipeline, version);
    };
    predict::check(pipeline, predict, version)?;
    check_cooldown(pipeline)?;
    check_schedule(pipeline)
}

fn check_cooldown(pipeline: &Pipeline) -> Result<(), Rejection> {
    let cooldown = pipeline.cooldown_micros;
    ensure(cooldown >= 0, "cooldown_micros", || {
        format!("{cooldown} is below zero")
    })
}

fn check_schedule(pipeline: &Pipeline) -> Result<(), Rejection> {
    let Some(schedule) = &pipeline.schedule else {
        return Ok(());
    };
    Cron::parse(&schedule.cron).map_err(|reason| invalid("schedule.cron", reason))?;
    check_token("schedule.time_zone", &schedule.time_zone)
}

fn check_retraining(pipeline: &Pipeline, version: ClusterVersion) -> Result<(), Rejection> {
    check_object_name(version, "model", &pipeline.model)?;
    check_name("alias", &pipeline.alias)?;
    check_object_name(version, "dataset", &pipeline.dataset)?;
    if let Some(deployment) = &pipeline.deployment {
        check_object_name(version, "deployment", deployment)?;
    }
    if let Some(program) = &pipeline.run {
        let has_no_settings = pipeline.parameters.is_empty() && pipeline.text_parameters.is_empty();
        let is_exclusive = pipeline.algorithm.is_empty() && has_no_settings && pipeline.exclude.is_empty();
        ensure(is_exclusive, "run", || {
            "a pipeline with a program has no `algorithm`, `parameters` or `exclude`".to_owned()
        })?;
        ensure(program.network == Network::Host, "run.network", || {
            "with `none` the program could not register its model".to_owned()
        })?;
        job::check_program(program)?;
    } else {
        check_token("algorithm", &pipeline.algorithm)?;
    }
    check_numbers("parameters", &pipeline.parameters)?;
    check_strings("parameters", &pipeline.text_parameters)?;
    check_limit(
        pipeline.exclude.len(),
        EXCLUDED_MAX,
        "features that a pipeline leaves out",
    )?;
    if let Some(lookback) = pipeline.lookback_micros {
        ensure(lookback > 0, "lookback_micros", || {
            format!("{lookback} is not above zero")
        })?;
    }
    let holdout = pipeline.holdout_micros;
    ensure(holdout > 0, "holdout_micros", || {
        format!("{holdout} is not above zero")
    })?;
    check_cooldown(pipeline)?;
    check_finite("gate_margin", pipeline.gate_margin)?;
    let days = i64::from(pipeline.gate_days_min.unwrap_or(0));
    ensure(days <= (holdout - 1) / DAY + 1, "gate.days_min", || {
        format!(
            "a holdout of {} is shorter than {days} days; lengthen `holdout`",
            format_time_span(holdout)
        )
    })?;
    check_schedule(pipeline)?;
    let maturity = pipeline.label_maturity_micros.unwrap_or_default();
    ensure(maturity >= 0, "label_maturity_micros", || {
        format!("{maturity} is below zero")
    })?;
    let metric = pipeline.gate_metric.as_str();
    if version.supports(ClusterFeature::ScheduledPredictions) {
        ensure(!metric.is_empty(), "gate_metric", || "it is missing".to_owned())?;
        return check_text("gate_metric", metric);
    }
    ensure(LEGACY_GATE_METRICS.contains(&metric), "gate_metric", || {
        format!("`{metric}` is none of {}", LEGACY_GATE_METRICS.join(", "))
    })
}
