//! The temporary views of replays. One is derived from a stored stream like any view, if a proposed feature needs a key or a column that
//! no stored view has.
//!
//! Invariant: such a view outlives its job by seconds at most, however the job ends.

use std::time::Duration;

use covey_runtime::caller::Caller;
use covey_runtime::catalog_sync;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_state::access::project::{project_of, qualify};
use covey_state::catalog::{Entity, FeatureView, InstalledView, Phase};
use covey_state::governance::lifecycle::{Declarations, Deletion, LifecycleCommand};
use covey_state::jobs::replay::Replay;
use covey_state::serving::receipt::digest;
use covey_state::{Command, GroupId};
use futures::future::BoxFuture;

use super::NAME;

/// Begins the description of a temporary view and of its entity. The job's ID and the proposed view's name follow.
const MARKER: &str = "Temporary, for the replay ";
/// How often the views of ended jobs are looked for.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(2);

/// The name of the temporary view and entity that stand for a proposed view.
pub(super) fn name_of(job: &str, view: &str) -> String {
    qualify(
        project_of(view),
        &format!("replay_{:016x}", digest(&(job, view)) as u64),
    )
}

/// Declares a job's temporary views, and waits until they have all events.
pub(super) async fn derive(context: &Context, job: &str, replay: &Replay) -> Result<(), Failure> {
    let catalog = context.control.current().with_proposal(replay);
    let mut declared = Declarations::default();
    for name in replay.proposed_views.keys().filter(|it| replay.is_temporary(it)) {
        let (entity, view) = declaration(&catalog, job, &catalog.views[name])?;
        declared.entities.push(entity);
        declared.views.push(view);
    }
    if declared.views.is_empty() {
        return Ok(());
    }
    let names: Vec<String> = declared.views.iter().map(|it| it.name.clone()).collect();
    if names.iter().any(|it| !catalog.views.contains_key(it)) {
        let command = Command::Lifecycle(LifecycleCommand::Apply(declared));
        catalog_sync::commit(context, &Caller::internal(NAME), command).await?;
    }
    let is_ready = |catalog: &ControlState| {
        let mut views = names.iter().filter_map(|it| catalog.views.get(it));
        views.all(|it| it.phase == Phase::Active)
    };
    loop {
        match context
            .control
            .wait_for(is_ready, Caller::internal(NAME).deadline)
            .await
        {
            Err(Failure::DeadlineExceeded { .. }) => {}
            ended => return ended.map(drop),
        }
    }
}

/// Deletes a job's temporary views.
pub(super) async fn remove(context: &Context, job: &str) -> Result<(), Failure> {
    let catalog = context.control.current();
    for entity in catalog.entities.values().filter(|it| job_of(it) == Some(job)) {
        let mut deletions = vec![Deletion::Entity(entity.name.clone())];
        if catalog.views.contains_key(&entity.name) {
            deletions.insert(0, Deletion::View(entity.name.clone()));
        }
        for deletion in deletions {
            let command = Command::Lifecycle(LifecycleCommand::Delete(deletion));
            catalog_sync::commit(context, &Caller::internal(NAME), command).await?;
        }
    }
    Ok(())
}

/// Deletes the temporary views of the jobs that have failed or were cancelled, while this node leads the control group.
pub fn run_cleanup(context: Context) -> BoxFuture<'static, ()> {
    let task = context.periodic("replay views", CLEANUP_INTERVAL);
    task.run(context, |context| Box::pin(clean_up(context)))
}

async fn clean_up(context: &Context) -> Result<(), Failure> {
    let catalog = context.control.current();
    if !context.groups.leads(GroupId::CONTROL) || catalog.is_fenced {
        return Ok(());
    }
    for job in catalog.entities.values().filter_map(job_of) {
        match covey_training::job(context, &Caller::internal(NAME), job).await {
            Ok(found) if !found.state.is_final() => {}
            Ok(_) | Err(Failure::NotFound { .. }) => remove(context, job).await?,
            Err(failure) => return Err(failure),
        }
    }
    Ok(())
}

/// The job of a temporary entity.
fn job_of(entity: &Entity) -> Option<&str> {
    let (job, view) = entity.description.strip_prefix(MARKER)?.split_once(" of ")?;
    (entity.name == name_of(job, view)).then_some(job)
}

fn declaration(
    catalog: &ControlState,
    job: &str,
    proposed: &InstalledView,
) -> Result<(Entity, FeatureView), Failure> {
    let declared = &proposed.definition;
    let stream_name = declared.stream.clone().unwrap_or_default();
    let stream = catalog.views.get(&stream_name);
    let entity = stream.and_then(|it| catalog.entities.get(&it.definition.entity));
    let namespace = &entity
        .ok_or_else(|| Failure::not_found("view", stream_name))?
        .namespace;
    let name = name_of(job, &declared.name);
    let description = format!("{MARKER}{job} of {}", declared.name);
    let entity = Entity {
        name: name.clone(),
        description: description.clone(),
        join_keys: proposed.join_keys.clone(),
        namespace: namespace.clone(),
        annotations: Default::default(),
        events: None,
    };
    let mut view = FeatureView {
        name: name.clone(),
        entity: name,
        description,
        indexes: Vec::new(),
        ..declared.clone()
    };
    view.columns.iter_mut().for_each(|it| it.model_readers.clear());
    Ok((entity, view))
}
