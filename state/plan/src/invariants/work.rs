//! Invariants for jobs and pipeline runs.

use std::collections::{BTreeMap, BTreeSet};

use covey_state::jobs::job::JobState;
use covey_state::key::Key;
use covey_state::machine::state_reader::MemoryState;
use covey_state::record::Record;

use crate::invariants::ensure;

/// A job has a coordinator if and only if it has an epoch, and always while running. A training job has one loss per step; a
/// batch prediction has none.
pub(super) fn job_epochs(view: &MemoryState) -> Result<(), String> {
    for (_, record) in view.entries() {
        let Record::Job(job) = record else { continue };
        let id = &job.id;
        ensure(job.coordinator.is_some() == (job.epoch > 0), || {
            format!("{id}: epoch {} and no node", job.epoch)
        })?;
        let is_valid = match &job.state {
            JobState::Pending => job.epoch == 0,
            JobState::Running | JobState::Succeeded { .. } | JobState::Failed { .. } => job.epoch > 0,
            JobState::Cancelled => true,
        };
        ensure(is_valid, || {
            format!("{id}: {:?} in epoch {}", job.state, job.epoch)
        })?;
        let losses = if job.spec.is_training() { job.step } else { 0 };
        ensure(job.losses.len() as u64 == losses, || {
            format!("{id}: {} losses after {} steps", job.losses.len(), job.step)
        })?;
    }
    Ok(())
}

/// A pipeline's retained runs are numbered without gaps, and only retests and the newest run may be open.
pub(super) fn one_open_pipeline_run(view: &MemoryState) -> Result<(), String> {
    let mut before: BTreeMap<&String, (u64, bool)> = BTreeMap::new();
    for (key, record) in view.entries() {
        let (Key::PipelineRun(name, number), Record::PipelineRun(run)) = (key, record) else {
            continue;
        };
        let (last, ended) = before
            .insert(name, (*number, run.stage.is_final() || run.retest().is_some()))
            .unwrap_or((number - 1, true));
        ensure(*number == last + 1, || {
            format!("{name}: run {number} comes after run {last}")
        })?;
        ensure(ended, || {
            format!("{name}: run {last} is open although there is run {number}")
        })?;
    }
    Ok(())
}

/// The open work indexes contain exactly the unfinished jobs and runs.
pub(super) fn open_work_is_indexed(view: &MemoryState) -> Result<(), String> {
    let mut open = BTreeSet::new();
    let mut indexed = BTreeSet::new();
    for (key, record) in view.entries() {
        match (key, record) {
            (Key::Job(id), Record::Job(job)) if !job.state.is_final() => {
                open.insert(Key::OpenJob(id.clone()));
            }
            (Key::PipelineRun(name, number), Record::PipelineRun(run)) if !run.stage.is_final() => {
                open.insert(Key::OpenRun(name.clone(), *number));
            }
            (Key::OpenJob(_) | Key::OpenRun(..), _) => {
                indexed.insert(key.clone());
            }
            (_, _) => {}
        }
    }
    ensure(open == indexed, || {
        format!("{open:?} is open, {indexed:?} is indexed")
    })
}
