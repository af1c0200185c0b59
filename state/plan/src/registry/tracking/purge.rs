//! Permanently deletes experiments and runs whose restore window has passed.

use std::ops::ControlFlow;

use covey_state::id::Timestamp;
use covey_state::key::Key;
use covey_state::machine::expiry::Expiry;
use covey_state::machine::state_reader::Fault;
use covey_state::registry::tracking::{Experiment, Run, RunPart};

use crate::draft::Draft;
use crate::registry::tracking::edit::RunEditor;

/// Maximum number of run parts deleted per entry.
const PARTS_PER_REQUEST: usize = 500;

/// Deletes an experiment that has been deleted since `since`. Its runs follow: see `node/tracking/src/sweep.rs`.
pub(crate) fn purge_experiment(draft: &mut Draft<'_>, id: u64, since: Timestamp) -> Result<(), Fault> {
    let experiment: Option<Experiment> = draft.get(&Key::Experiment(id))?;
    if let Some(experiment) = experiment.filter(|experiment| experiment.deleted_at == Some(since)) {
        draft.delete(Key::ExperimentName(experiment.name));
        draft.delete(Key::Experiment(id));
    }
    Ok(())
}

/// Purges a run that was soft-deleted at `since`, a batch of parts per entry.
pub(crate) fn purge_run(draft: &mut Draft<'_>, id: String, since: Timestamp) -> Result<(), Fault> {
    let run: Option<Run> = draft.get(&Key::Run(id.clone(), RunPart::Head))?;
    let Some(run) = run.filter(|run| run.deleted_at == Some(since)) else {
        return Ok(());
    };
    let mut parts = Vec::new();
    let mut more = false;
    draft.scan(
        &Key::Run(id.clone(), RunPart::Param(String::new())),
        &mut |key, record| match key {
            Key::Run(run_id, part) if run_id == id => {
                more = parts.len() == PARTS_PER_REQUEST;
                if more {
                    return ControlFlow::Break(());
                }
                parts.push((part, record));
                ControlFlow::Continue(())
            }
            _ => ControlFlow::Break(()),
        },
    )?;
    let mut edit = RunEditor::new(draft, run);
    for (part, record) in parts {
        edit.remove_part(part, &record);
    }
    if more {
        edit.store_index();
        // Continue with the next entry.
        draft.schedule_deletion(1, Expiry::Run(id, since));
        return Ok(());
    }
    edit.remove();
    let next = format!("{id}\0");
    draft.delete_range(
        Key::RunFile(id.clone(), String::new()),
        Key::RunFile(next.clone(), String::new()),
    );
    draft.delete_range(Key::first_point(id), Key::first_point(next));
    Ok(())
}
