//! Handles lifecycle commands: pinning revisions and atomic applies. Backfills and deletions have their own modules.

use covey_state::catalog::InstalledView;
use covey_state::governance::lifecycle::{ATOMIC_OBJECTS_MAX, Declarations, LifecycleCommand};
use covey_state::key::Key;
use covey_state::machine::change::Change;
use covey_state::machine::dry_run::DryRunState;
use covey_state::machine::output::CommandOutput;
use covey_state::machine::validation::{check_limit, conflict, invalid, wrong_state};

use crate::catalog;
use crate::catalog::revisions::pin;
use crate::draft::{Draft, PlanError, PlanResult};
use crate::governance::deletion;
use crate::rows::backfill;

/// Handles a lifecycle command.
pub(crate) fn decide(draft: &mut Draft<'_>, command: &LifecycleCommand) -> PlanResult {
    match command {
        LifecycleCommand::Pin(service) => pin(draft, service).map(CommandOutput::Number),
        LifecycleCommand::Apply(declarations) => apply(draft, declarations),
        LifecycleCommand::Backfill(view, rows) => backfill::step(draft, *view, *rows),
        LifecycleCommand::ReportBackfill {
            view,
            schema_version,
            rows,
            groups,
        } => backfill::report(draft, view, *schema_version, *rows, *groups),
        LifecycleCommand::CountBackfill {
            view,
            schema_version,
            rows,
        } => backfill::count(draft, view, *schema_version, *rows),
        LifecycleCommand::Delete(object) => deletion::delete(draft, object),
        LifecycleCommand::RecordExport(output, location) => {
            crate::jobs::export::record(draft, output, location)
        }
        LifecycleCommand::ClearDropped(view) => crate::rows::clearing::begin(draft, view),
        LifecycleCommand::Purged(view) => deletion::mark_purged(draft, *view),
    }
}

/// Rejects a conditional apply that would overwrite another change of a view, or discard its open load.
fn check_expected_version(draft: &Draft<'_>, declared: &Declarations) -> Result<(), PlanError> {
    let Some(expected) = declared.expected_version else {
        return Ok(());
    };
    for view in &declared.views {
        let name = &view.name;
        let stored: InstalledView = draft.require(&Key::View(name.clone()), "feature view", name)?;
        if stored.schema_version != expected {
            let expected = expected.to_string();
            let found = stored.schema_version.to_string();
            return Err(conflict("schema version of feature view", name, expected, found).into());
        }
        if stored.loads.open.is_some() && stored.definition != *view {
            let hint = "try again when the load has ended, or change the view with `covey apply`, which discards the load";
            return Err(wrong_state("feature view", name, "being loaded", hint).into());
        }
    }
    Ok(())
}

fn apply(draft: &mut Draft<'_>, declared: &Declarations) -> PlanResult {
    check_limit(
        declared.objects().count(),
        ATOMIC_OBJECTS_MAX,
        "objects of an atomic apply",
    )?;
    check_expected_version(draft, declared)?;
    let mut overlay = DryRunState::new(draft.view(), draft.position);
    // A view must fit the new declaration of these services, not the old one.
    overlay.record(
        declared
            .services
            .iter()
            .map(|it| Change::Delete(Key::Service(it.name.clone()))),
    );
    let mut run = |object: String, put: &dyn Fn(&mut Draft<'_>) -> PlanResult| {
        let changes = draft.nested(&overlay, put).map_err(|error| match error {
            PlanError::Rejected(rejection) => invalid(object, rejection.to_string()).into(),
            PlanError::Fault(_) => error,
        })?;
        overlay.record(changes);
        Ok::<_, PlanError>(())
    };
    for it in &declared.entities {
        run(format!("entity `{}`", it.name), &|draft| {
            catalog::put_entity(draft, it)
        })?;
    }
    let (streams, views): (Vec<_>, Vec<_>) = declared.views.iter().partition(|it| it.stores_stream());
    for it in streams.into_iter().chain(views) {
        run(format!("view `{}`", it.name), &|draft| {
            catalog::declare_view(draft, it).map(|_| CommandOutput::Done)
        })?;
    }
    for it in &declared.views {
        run(format!("view `{}`", it.name), &|draft| {
            let view = draft.require(&Key::View(it.name.clone()), "feature view", &it.name)?;
            catalog::stored_stream::check_agreement(draft, &view)?;
            catalog::joined::check_agreement(draft, &view).map(|()| CommandOutput::Done)
        })?;
    }
    for it in &declared.services {
        run(format!("service `{}`", it.name), &|draft| {
            catalog::put_service(draft, it)
        })?;
    }
    overlay
        .into_puts()
        .for_each(|(key, record)| draft.put(key, record));
    Ok(CommandOutput::Done)
}
