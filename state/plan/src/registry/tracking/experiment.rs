//! Handles experiments, which live in the control group.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use covey_state::id::Timestamp;
use covey_state::key::Key;
use covey_state::machine::expiry::Expiry;
use covey_state::machine::output::CommandOutput;
use covey_state::machine::rejection::Rejection;
use covey_state::machine::validation::{check_limit, wrong_state};
use covey_state::registry::tracking::{
    EXPERIMENT_TAGS_MAX, EXPERIMENTS_MAX, Experiment, ExperimentChange, SOFT_DELETE_RETENTION_MICROS,
};

use crate::access::project;
use crate::draft::{Draft, PlanError, PlanResult};
use crate::registry::tracking::{check_length, check_tag, check_title};

/// The object kind used in rejections.
const KIND: &str = "experiment";
/// Maximum length of an external artifact location, as in MLflow.
const LOCATION_CHARS_MAX: usize = 2048;

/// Creates an experiment.
pub(super) fn create(
    draft: &mut Draft<'_>,
    name: &str,
    tags: &BTreeMap<String, String>,
    files_at: Option<&str>,
) -> PlanResult {
    draft.cluster()?;
    check_title("name", name)?;
    check_length(
        "artifact_location",
        files_at.unwrap_or_default(),
        LOCATION_CHARS_MAX,
    )?;
    tags.iter().try_for_each(|(name, text)| check_tag(name, text))?;
    check_limit(tags.len(), EXPERIMENT_TAGS_MAX, "tags of an experiment")?;
    project::check_experiment(draft, name, name)?;
    check_name_available(draft, name)?;
    check_limit(count(draft)? + 1, EXPERIMENTS_MAX, "experiments")?;
    let id = draft
        .get::<u64>(&Key::NextExperiment)?
        .unwrap_or(Experiment::DEFAULT + 1);
    let experiment = Experiment {
        id,
        name: name.to_owned(),
        tags: tags.clone(),
        files_at: files_at.map(str::to_owned),
        ..Experiment::initial(draft.now)
    };
    draft.put(Key::NextExperiment, id + 1);
    draft.put(Key::ExperimentName(name.to_owned()), id);
    draft.put(Key::Experiment(id), experiment);
    Ok(CommandOutput::Number(id))
}

/// Changes an experiment.
pub(super) fn change(draft: &mut Draft<'_>, id: u64, change: &ExperimentChange) -> PlanResult {
    let mut experiment = require_experiment(draft, id)?;
    match (experiment.deleted_at, change) {
        (None, ExperimentChange::Restore) | (Some(_), ExperimentChange::Delete) => {
            return Ok(CommandOutput::Done);
        }
        (Some(_), ExperimentChange::Restore) | (None, _) => {}
        (Some(_), _) => return Err(wrong_state(KIND, &experiment.name, "deleted", "restore it first").into()),
    }
    let is_default = id == Experiment::DEFAULT;
    if is_default && matches!(change, ExperimentChange::Rename(_) | ExperimentChange::Delete) {
        let state = "there in every cluster under this name";
        return Err(wrong_state(KIND, &experiment.name, state, "make one of your own for this").into());
    }
    match change {
        ExperimentChange::Rename(name) => rename(draft, &mut experiment, name)?,
        ExperimentChange::SetTag(name, text) => set_tag(&mut experiment, name, text.as_ref())?,
        ExperimentChange::Delete => {
            experiment.deleted_at = Some(draft.now);
            draft.schedule_deletion(SOFT_DELETE_RETENTION_MICROS, Expiry::Experiment(id, draft.now));
        }
        ExperimentChange::Restore => {
            project::check_experiment(draft, &experiment.name, &experiment.name)?;
            restore(draft.now, &mut experiment)?;
        }
    }
    experiment.updated_at = draft.now;
    draft.put(Key::Experiment(id), experiment);
    Ok(CommandOutput::Done)
}

fn require_experiment(draft: &Draft<'_>, id: u64) -> Result<Experiment, PlanError> {
    let cluster = draft.cluster()?;
    match draft.get(&Key::Experiment(id))? {
        Some(experiment) => Ok(experiment),
        None if id == Experiment::DEFAULT => Ok(Experiment::initial(cluster.created_at)),
        None => Err(Rejection::NotFound {
            kind: KIND.to_owned(),
            name: id.to_string(),
        }
        .into()),
    }
}

fn rename(draft: &mut Draft<'_>, experiment: &mut Experiment, name: &str) -> Result<(), PlanError> {
    check_title("name", name)?;
    if experiment.name == name {
        return Ok(());
    }
    project::check_experiment(draft, &experiment.name, name)?;
    check_name_available(draft, name)?;
    draft.put(Key::ExperimentName(name.to_owned()), experiment.id);
    let before = std::mem::replace(&mut experiment.name, name.to_owned());
    draft.delete(Key::ExperimentName(before));
    Ok(())
}

fn set_tag(experiment: &mut Experiment, name: &str, text: Option<&String>) -> Result<(), Rejection> {
    let Some(text) = text else {
        let missing = || Rejection::NotFound {
            kind: "tag".to_owned(),
            name: name.to_owned(),
        };
        return experiment.tags.remove(name).map(drop).ok_or_else(missing);
    };
    check_tag(name, text)?;
    experiment.tags.insert(name.to_owned(), text.clone());
    check_limit(
        experiment.tags.len(),
        EXPERIMENT_TAGS_MAX,
        "tags of an experiment",
    )
}

fn restore(now: Timestamp, experiment: &mut Experiment) -> Result<(), Rejection> {
    check_restorable(KIND, &experiment.name, experiment.deleted_at, now)?;
    experiment.deleted_at = None;
    Ok(())
}

/// Rejects restoring an object that is being permanently deleted.
pub(super) fn check_restorable(
    kind: &str,
    name: &str,
    deleted_at: Option<Timestamp>,
    now: Timestamp,
) -> Result<(), Rejection> {
    match deleted_at {
        Some(at) if at.plus_micros(SOFT_DELETE_RETENTION_MICROS) <= now => {
            Err(wrong_state(kind, name, "deleted for good", "make a new one"))
        }
        Some(_) | None => Ok(()),
    }
}

fn check_name_available(draft: &Draft<'_>, name: &str) -> Result<(), PlanError> {
    let is_taken = name == Experiment::DEFAULT_NAME
        || draft.get::<u64>(&Key::ExperimentName(name.to_owned()))?.is_some();
    if is_taken {
        Err(Rejection::Exists {
            kind: KIND.to_owned(),
            name: name.to_owned(),
        }
        .into())
    } else {
        Ok(())
    }
}

fn count(draft: &Draft<'_>) -> Result<usize, PlanError> {
    let mut count = 0;
    draft.scan(&Key::ExperimentName(String::new()), &mut |key, _| match key {
        Key::ExperimentName(_) => {
            count += 1;
            ControlFlow::Continue(())
        }
        _ => ControlFlow::Break(()),
    })?;
    Ok(count)
}
