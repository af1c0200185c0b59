//! Handles the run lifecycle.

use covey_state::key::Key;
use covey_state::machine::expiry::Expiry;
use covey_state::machine::output::CommandOutput;
use covey_state::machine::rejection::Rejection;
use covey_state::machine::validation::{abbreviate, check_token, ensure, wrong_state};
use covey_state::registry::tracking::{
    NAME_CHARS_MAX, Run, RunChange, RunCounts, RunPart, RunSpec, RunStatus, RunUpdate,
    SOFT_DELETE_RETENTION_MICROS,
};

use crate::draft::{Draft, PlanError, PlanResult};
use crate::registry::tracking::edit::RunEditor;
use crate::registry::tracking::experiment::check_restorable;
use crate::registry::tracking::{check_length, check_title};

/// The object kind used in rejections.
const KIND: &str = "run";

/// Creates a run, leaving an existing one unchanged.
pub(super) fn create(draft: &mut Draft<'_>, spec: &RunSpec) -> PlanResult {
    check_id(&spec.id)?;
    check_title("name", &spec.name)?;
    check_length("user", &spec.user, NAME_CHARS_MAX)?;
    check_length("model_type", &spec.model_type, NAME_CHARS_MAX)?;
    if let Some(source) = &spec.source {
        check_token("source", source)?;
    }
    if draft
        .get::<Run>(&Key::Run(spec.id.clone(), RunPart::Head))?
        .is_some()
    {
        return Ok(CommandOutput::Done);
    }
    let run = Run {
        id: spec.id.clone(),
        kind: spec.kind,
        experiment: spec.experiment,
        name: spec.name.clone(),
        user: spec.user.clone(),
        status: RunStatus::Running,
        started_at: spec.started_at.unwrap_or(draft.now),
        ended_at: None,
        created_at: draft.now,
        updated_at: draft.now,
        deleted_at: None,
        source: spec.source.clone(),
        model_type: spec.model_type.clone(),
        counts: RunCounts::default(),
        files_at: spec.files_at.clone(),
    };
    let mut edit = RunEditor::new(draft, run);
    edit.mark_head(true);
    edit.log(&spec.logged)?;
    edit.store();
    Ok(CommandOutput::Done)
}

/// Changes a run.
pub(super) fn change(draft: &mut Draft<'_>, id: &str, change: &RunChange) -> PlanResult {
    let run: Run = draft.require(&Key::Run(id.to_owned(), RunPart::Head), KIND, id)?;
    let mut edit = RunEditor::new(draft, run);
    match (edit.run.deleted_at, change) {
        (None, RunChange::Restore) | (Some(_), RunChange::Delete) => return Ok(CommandOutput::Done),
        (Some(_), RunChange::Restore) | (None, _) => {}
        (Some(_), _) => return Err(wrong_state(KIND, id, "deleted", "restore it first").into()),
    }
    match change {
        RunChange::Log(batch) => edit.log(batch)?,
        RunChange::Update(update) => edit.update(update)?,
        RunChange::RemoveTag(name) => edit.remove_tag(name)?,
        RunChange::Link(links) => edit.link(links)?,
        RunChange::PutFile(path, content) => edit.put_file(path, content)?,
        RunChange::RemoveFile(path) => edit.remove_file(path)?,
        RunChange::Delete => edit.delete(),
        RunChange::Restore => edit.restore()?,
    }
    edit.store();
    Ok(CommandOutput::Done)
}

impl RunEditor<'_, '_> {
    fn update(&mut self, update: &RunUpdate) -> Result<(), Rejection> {
        self.mark_head(false);
        if let Some(name) = &update.name {
            check_title("name", name)?;
            self.run.name.clone_from(name);
        }
        self.run.status = update.status.unwrap_or(self.run.status);
        self.run.ended_at = update.ended_at.or(self.run.ended_at);
        self.mark_head(true);
        Ok(())
    }

    fn remove_tag(&mut self, name: &str) -> Result<(), PlanError> {
        let part = RunPart::Tag(name.to_owned());
        let text: String = self.draft.require(&self.key(part.clone()), "tag", name)?;
        self.remove_part(part, &text.into());
        self.run.counts.tags -= 1;
        Ok(())
    }

    fn delete(&mut self) {
        let now = self.draft.now;
        self.run.deleted_at = Some(now);
        self.draft.schedule_deletion(
            SOFT_DELETE_RETENTION_MICROS,
            Expiry::Run(self.run.id.clone(), now),
        );
    }

    fn restore(&mut self) -> Result<(), Rejection> {
        check_restorable(KIND, &self.run.id, self.run.deleted_at, self.draft.now)?;
        self.run.deleted_at = None;
        Ok(())
    }
}

/// Validates a run id, which is also used in paths.
fn check_id(id: &str) -> Result<(), Rejection> {
    let has_valid_chars = id
        .chars()
        .all(|c| c.is_ascii_alphanumeric() || c == '-' || c == '_');
    let has_valid_start = id.starts_with(|first: char| first.is_ascii_alphanumeric());
    ensure(
        has_valid_chars && has_valid_start && id.len() <= NAME_CHARS_MAX,
        "id",
        || {
            format!(
                "`{}` must start with a letter or digit, go on with letters, digits, `-` and `_`, and have at most \
             {NAME_CHARS_MAX} characters",
                abbreviate(id).escape_debug()
            )
        },
    )
}
