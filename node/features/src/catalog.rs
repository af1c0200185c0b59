//! Declares objects of the catalog, and reads the catalog.

use covey_cluster::Consistency;
use covey_runtime::caller::Caller;
use covey_runtime::catalog_sync::{self, wait_for_propagation};
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_runtime::group_client::same_kind;
use covey_state::access::{Object, ObjectKind};
use covey_state::catalog::stream;
use covey_state::catalog::{Entity, FeatureService, InstalledView, Phase, Removable};
use covey_state::governance::lifecycle::{Declarations, LifecycleCommand};
use covey_state::machine::output::CommandOutput;
use covey_state::{Command, GroupId, Key, Record};
use futures::future::BoxFuture;

/// The catalog, as stored by the control group.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct StoredCatalog {
    /// Entities by name.
    pub entities: Vec<Entity>,
    /// Views by name.
    pub views: Vec<InstalledView>,
    /// Services by name.
    pub services: Vec<FeatureService>,
}

/// An object after its declaration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AppliedObject {
    /// `entity`, `view` or `service`.
    pub kind: &'static str,
    pub name: String,
    /// The schema version of a view; 0 for other objects.
    pub version: u64,
}

/// Declares the objects in order, stops at the first rejection, and waits until the views are active. A stored stream and its views change
/// together.
pub async fn apply(
    ctx: &Context,
    caller: &Caller,
    declared: Declarations,
) -> Result<Vec<AppliedObject>, Failure> {
    let mut together = stream::declared_together(declared.views.iter());
    let entities = declared
        .entities
        .into_iter()
        .map(|it| (ObjectKind::Entity, it.name.clone(), Command::PutEntity(it)));
    let views = declared
        .views
        .into_iter()
        .map(|it| (ObjectKind::View, it.name.clone(), Command::PutView(it)));
    let services = declared
        .services
        .into_iter()
        .map(|it| (ObjectKind::Service, it.name.clone(), Command::PutService(it)));
    let mut applied = Vec::new();
    let mut through = 0;
    for (kind, name, command) in entities.chain(views).chain(services) {
        if kind == ObjectKind::View && !together.is_empty() {
            let declared = Declarations {
                views: std::mem::take(&mut together),
                ..Declarations::default()
            };
            ctx.groups
                .propose_unique(
                    caller,
                    GroupId::CONTROL,
                    Command::Lifecycle(LifecycleCommand::Apply(declared)),
                )
                .await?;
        }
        let caller = caller.for_object(Object::named(kind, name.clone()));
        let kind = kind.name();
        let response = ctx.groups.propose_unique(&caller, GroupId::CONTROL, command);
        let response = response
            .await
            .map_err(|failure| failure.with_object(kind, &name))?;
        through = through.max(response.position.index);
        let version = match response.response {
            CommandOutput::View(_, version) => u64::from(version),
            CommandOutput::Done
            | CommandOutput::Node(_)
            | CommandOutput::Receipt(_)
            | CommandOutput::Combined(_)
            | CommandOutput::SequenceClaim(_)
            | CommandOutput::Fragment(..)
            | CommandOutput::Number(_)
            | CommandOutput::Rows { .. }
            | CommandOutput::Labels { .. } => 0,
        };
        applied.push(AppliedObject { kind, name, version });
    }
    wait_until_active(ctx, caller, &applied, through).await?;
    Ok(applied)
}

/// Declares all objects or none, and waits until the views are active.
pub async fn apply_atomically(
    ctx: &Context,
    caller: &Caller,
    declared: Declarations,
) -> Result<Vec<AppliedObject>, Failure> {
    let objects: Vec<Object> = declared.objects().map(|(object, _)| object).collect();
    let command = Command::Lifecycle(LifecycleCommand::Apply(declared));
    let through = ctx
        .groups
        .propose_unique(caller, GroupId::CONTROL, command)
        .await?
        .position
        .index;
    let catalog = ctx
        .control
        .wait_for(|catalog| catalog.index >= through, caller.deadline)
        .await?;
    let describe = |object: Object| {
        let name = object.name.unwrap_or_default();
        let view = if object.kind == ObjectKind::View { catalog.views.get(&name) } else { None };
        AppliedObject {
            kind: object.kind.name(),
            name,
            version: view.map_or(0, |view| view.schema_version.into()),
        }
    };
    let applied: Vec<AppliedObject> = objects.into_iter().map(describe).collect();
    wait_until_active(ctx, caller, &applied, through).await?;
    Ok(applied)
}

/// Waits until the nodes have applied the log up to the entry `through`, and the views are active.
async fn wait_until_active(
    ctx: &Context,
    caller: &Caller,
    applied: &[AppliedObject],
    through: u64,
) -> Result<(), Failure> {
    let wanted: Vec<&AppliedObject> = applied.iter().filter(|it| it.kind == "view").collect();
    let is_active = |view: &InstalledView, version: u64| {
        let found = u64::from(view.schema_version);
        found > version || (found == version && view.phase == Phase::Active)
    };
    let applied = |snapshot: &ControlState| {
        let is_ready = |it: &&AppliedObject| {
            let view = snapshot.views.get(&it.name);
            view.is_some_and(|view| is_active(view, it.version))
        };
        snapshot.index >= through && wanted.iter().all(is_ready)
    };
    let Err(failure) = wait_for_propagation(ctx, caller, applied).await else {
        return Ok(());
    };
    let catalog = ctx.control.current();
    let mut views = wanted.iter().filter_map(|it| catalog.views.get(&it.name));
    match (
        failure,
        views.find(|it| it.is_derived() && it.phase == Phase::Installing),
    ) {
        (Failure::DeadlineExceeded { .. }, Some(view)) => {
            let what = format!(
                "the backfill of view `{}`, which continues (apply again to wait for it)",
                view.definition.name
            );
            Err(Failure::DeadlineExceeded { what })
        }
        (failure, _) => Err(failure),
    }
}

/// Reads the catalog with linearizable consistency.
pub fn read<'a>(ctx: &'a Context, caller: &'a Caller) -> BoxFuture<'a, Result<StoredCatalog, Failure>> {
    Box::pin(async move {
        let scan = async |from: Key| {
            let groups = &ctx.groups;
            groups
                .scan_all(
                    caller,
                    GroupId::CONTROL,
                    from,
                    same_kind,
                    Consistency::Linearizable,
                )
                .await
        };
        let mut declared = StoredCatalog::default();
        for start in [
            Key::Entity(String::new()),
            Key::View(String::new()),
            Key::Service(String::new()),
        ] {
            for (_, record) in scan(start).await? {
                match record {
                    Record::Entity(entity) => declared.entities.push(entity),
                    Record::View(view) => declared.views.push(*view),
                    Record::Service(service) => declared.services.push(service),
                    other => {
                        return Err(Failure::internal(
                            "reading the catalog",
                            format!("{other:?} is not a catalog record"),
                        ));
                    }
                }
            }
        }
        Ok(declared)
    })
}

pub async fn remove_service(ctx: &Context, caller: &Caller, name: String) -> Result<(), Failure> {
    catalog_sync::commit(ctx, caller, Command::Remove(Removable::Service, name)).await
}
