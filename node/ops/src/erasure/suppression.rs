//! Maintains the suppression list (`docs/internals/design/privacy.md`): writes its entries, updates the groups' copies and exports it.
//!
//! Invariant: the groups enforce an entry before its entity's rows are erased.

pub(crate) mod confirmation;
mod enforcement;
mod removal;
mod search;
pub(super) mod tombstones;

use std::collections::{BTreeMap, BTreeSet};

use covey_auth::Visibility;
use covey_features::suppression::{header, list, replicate};
use covey_membership::admin::fresh_catalog;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_runtime::rows::TableRows;
use covey_state::access::ObjectKind;
use covey_state::access::project::{DEFAULT_PROJECT, project_of};
use covey_state::catalog::Entity;
use covey_state::machine::output::CommandOutput;
use covey_state::rows::suppression::{
    HashKey, SUPPRESSION_BATCH_MAX, Suppression, SuppressionCommand, SuppressionLevel,
};
use covey_state::topology::Cluster;
use covey_state::{ClusterFeature, Command, Digest, GroupId, RequestId, Timestamp, Value};
use ring::rand::{SecureRandom as _, SystemRandom};
use uuid::Uuid;

pub(super) use self::enforcement::Cutoffs;
pub use self::enforcement::import;
pub(crate) use self::enforcement::repeat_since;
pub use self::removal::remove;
use super::{Target, erased_project};

/// The kinds of objects that a change of entries needs the permission to alter.
const ALTERED_KINDS: [ObjectKind; 2] = [ObjectKind::Entity, ObjectKind::View];
/// The size of an exported chunk.
const CHUNK_BYTES: usize = 1 << 20;
/// The maximum number of entities per request, and per erasure of an import.
const ENTITIES_MAX: usize = 1_000;

/// The hashes of entities, by project.
type ProjectHashes<'a> = BTreeMap<&'a str, BTreeSet<Digest>>;

/// Adds entities to the list, and returns their hashes once the groups of their projects enforce them.
pub(super) async fn record(
    ctx: &Context,
    caller: &Caller,
    catalog: &ControlState,
    target: &Target,
    level: SuppressionLevel,
) -> Result<Vec<Digest>, Failure> {
    let internal = internal(caller);
    let key = own_key(ctx, &internal).await?;
    let mut hashes = ProjectHashes::new();
    // An erasure is audited through the data that it erases.
    let caller = if level == SuppressionLevel::Pushes { caller } else { &internal };
    for (entity, keys) in &target.entities {
        let project = project_of(&entity.name);
        let names = target.listed_names(&key_names(entity));
        let hashes = hashes.entry(project).or_default();
        for parts in keys {
            let values: Vec<Value> = parts.0.iter().map(Value::from).collect();
            hashes.insert(key.hash(project, &names, &values));
        }
    }
    // A backup may hold the entities of a project that no longer declares them, or that was deleted.
    if target.covers_all_projects {
        for project in all_projects(catalog) {
            hashes.entry(project).or_insert_with(|| {
                let values = |key: &Vec<String>| Vec::from_iter(key.iter().cloned().map(Value::String));
                target
                    .given
                    .iter()
                    .map(|it| key.hash(project, &target.listed_names(&target.names), &values(it)))
                    .collect()
            });
        }
    }
    set(ctx, caller, &hashes, level).await?;
    Ok(hashes.into_values().flatten().collect())
}

/// Records that the entities with these hashes have been erased. `catalog` is from before the erasure began.
///
/// It is also [confirmed](confirmation) in the data groups.
pub(super) async fn complete(
    ctx: &Context,
    caller: &Caller,
    catalog: &ControlState,
    hashes: &[Digest],
) -> Result<(), Failure> {
    let caller = &internal(caller);
    if catalog.version().supports(ClusterFeature::StreamRecovery) {
        // A group that was recovered meanwhile may lack the erasure. Its repair repeats those that are pending.
        let history = |catalog: &ControlState| catalog.cluster.as_ref().map(Cluster::history);
        let current = ctx.groups.sync_catalog(caller).await?;
        if history(&current) != history(catalog) {
            return Ok(());
        }
        confirmation::confirm(ctx, caller, &current, hashes).await?;
    }
    for batch in hashes.chunks(SUPPRESSION_BATCH_MAX) {
        let command = SuppressionCommand::Complete(batch.iter().copied().collect());
        propose(ctx, caller, command).await?;
    }
    Ok(())
}

/// Adds entities of the request's projects to the list so that their old rows are also dropped from pushes. It erases nothing.
pub async fn suppress_pushes(
    ctx: &Context,
    caller: &Caller,
    entities: &TableRows,
    visibility: &Visibility,
) -> Result<(), Failure> {
    let project = erased_project(caller, visibility, &ALTERED_KINDS)?;
    let catalog = fresh_catalog(ctx, caller).await?;
    let target = Target::resolve(&catalog, entities, project)?;
    super::qualifier::check_unambiguous(&catalog, &target)?;
    record(ctx, caller, &catalog, &target, SuppressionLevel::Pushes)
        .await
        .map(drop)
}

/// The list as the chunks of a file.
pub async fn export(ctx: &Context, caller: &Caller) -> Result<Vec<v1::SuppressionListChunk>, Failure> {
    let all = list(ctx, caller).await?;
    let content = ctx.compute.run(move || all.encode()).await;
    // The file is ASCII, so any byte is a character boundary.
    let chunk = |bytes: &[u8]| v1::SuppressionListChunk {
        content: String::from_utf8_lossy(bytes).into_owned(),
    };
    Ok(content.as_bytes().chunks(CHUNK_BYTES).map(chunk).collect())
}

/// Adds the entries that are newer than the stored ones, and returns their number.
async fn add_entries(
    ctx: &Context,
    caller: &Caller,
    keys: &[HashKey],
    entries: &[(Digest, Suppression)],
) -> Result<u64, Failure> {
    let mut added = 0;
    for batch in entries.chunks(SUPPRESSION_BATCH_MAX) {
        let command = SuppressionCommand::Import(keys.to_vec(), batch.iter().copied().collect());
        added += propose(ctx, caller, command).await?;
    }
    Ok(added)
}

/// Sets the level of entries, and updates the groups with views of these projects. Returns the number of changed entries.
async fn set(
    ctx: &Context,
    caller: &Caller,
    hashes: &ProjectHashes<'_>,
    level: SuppressionLevel,
) -> Result<u64, Failure> {
    let floors = floors(&fresh_catalog(ctx, caller).await?);
    let mut changed = 0;
    let mut by_floor: BTreeMap<Option<Timestamp>, Vec<Digest>> = BTreeMap::new();
    for (project, own) in hashes {
        by_floor
            .entry(floors.get(*project).copied())
            .or_default()
            .extend(own);
    }
    for (floor, all) in by_floor {
        for batch in all.chunks(SUPPRESSION_BATCH_MAX) {
            let batch = batch.iter().copied().collect();
            let command = match floor {
                Some(floor) => SuppressionCommand::SetAfter(batch, level, floor),
                None => SuppressionCommand::Set(batch, level),
            };
            changed += propose(ctx, caller, command).await?;
        }
    }
    update_groups(ctx, caller, hashes).await?;
    Ok(changed)
}

/// Updates the list in the groups with views of these projects.
async fn update_groups(ctx: &Context, caller: &Caller, hashes: &ProjectHashes<'_>) -> Result<(), Failure> {
    // The installer of a view that this catalog lacks reads the list after the change.
    let catalog = fresh_catalog(ctx, caller).await?;
    let mut roots = BTreeSet::new();
    for view in catalog.views.values() {
        if hashes.contains_key(project_of(&view.definition.entity)) {
            roots.extend(view.span.roots());
        }
    }
    replicate(ctx, &internal(caller), created(&catalog, roots)).await
}

/// The names of the current and the deleted projects.
pub(super) fn all_projects(catalog: &ControlState) -> impl Iterator<Item = &str> {
    let rules = &catalog.access.rules;
    let names = rules
        .projects()
        .map(|it| &it.name)
        .chain(rules.former_homes().keys());
    names.map(String::as_str).chain([DEFAULT_PROJECT])
}

/// The suppression floor of each project that has one.
fn floors(catalog: &ControlState) -> BTreeMap<String, Timestamp> {
    let projects = catalog.access.rules.projects();
    projects
        .filter_map(|it| Some((it.name.clone(), it.suppression_floor?)))
        .collect()
}

/// The key for new entries, which the first erasure creates.
async fn own_key(ctx: &Context, caller: &Caller) -> Result<HashKey, Failure> {
    let what = "creating the suppression list's key";
    if header(ctx, caller, GroupId::CONTROL)
        .await?
        .is_none_or(|list| list.keys.is_empty())
    {
        let mut bytes = [0; 32];
        let filled = SystemRandom::new().fill(&mut bytes);
        filled.map_err(|_| Failure::internal(what, "the system has no random numbers"))?;
        propose(ctx, caller, SuppressionCommand::CreateKey(HashKey::new(bytes))).await?;
    }
    let stored = header(ctx, caller, GroupId::CONTROL).await?;
    let key = stored.and_then(|stored| stored.keys.first().copied());
    key.ok_or_else(|| Failure::internal(what, "the control group has not stored it"))
}

/// Proposes a command under a new id, because a repeated request must not get cached responses.
async fn propose(ctx: &Context, caller: &Caller, command: SuppressionCommand) -> Result<u64, Failure> {
    let id = RequestId::Unique(Uuid::new_v4().as_u128(), 0);
    let command = Command::Suppress(command);
    match ctx
        .groups
        .propose(caller, GroupId::CONTROL, id, command)
        .await?
        .response
    {
        CommandOutput::Number(count) => Ok(count),
        other => Err(Failure::internal(
            "changing the suppression list",
            format!("{other:?} is not a number"),
        )),
    }
}

/// A caller for steps that the audit log covers through their request.
pub(super) fn internal(caller: &Caller) -> Caller {
    Caller::internal("erasure")
        .restart(caller.deadline)
        .skipping(caller.skipped())
        .for_maintenance(caller.maintenance())
}

/// The roots of all data groups.
fn all_roots(ctx: &Context, catalog: &ControlState) -> Vec<GroupId> {
    // Prediction logs may be in a namespace without views.
    let namespaces = catalog
        .namespaces
        .values()
        .filter(|namespace| !namespace.is_deleted());
    let mut roots: BTreeSet<GroupId> = namespaces.flat_map(|namespace| namespace.span.roots()).collect();
    roots.extend(ctx.groups.data_groups());
    created(catalog, roots)
}

/// The groups that exist. The others receive the list with their first schema.
pub(super) fn created(catalog: &ControlState, roots: BTreeSet<GroupId>) -> Vec<GroupId> {
    catalog
        .created_groups()
        .filter(|group| roots.contains(group))
        .collect()
}

fn key_names(entity: &Entity) -> Vec<String> {
    entity.join_keys.iter().map(|key| key.name.clone()).collect()
}
