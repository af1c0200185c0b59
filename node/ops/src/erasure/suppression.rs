//! Maintains the suppression list (ADR 0069): records erasures, removes entries, and exports and imports the list.
//!
//! Invariants: the groups enforce an entry before its entity's rows are erased; an entry stays pending until that has ended, so a
//! repeated import finishes an interrupted one.

mod search;
pub(super) mod tombstones;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use covey_auth::Visibility;
use covey_cluster::Consistency;
use covey_features::group::KeyLayout;
use covey_features::suppression::{header, list, replicate};
use covey_membership::admin::fresh_catalog;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_runtime::rows::TableRows;
use covey_state::access::ObjectKind;
use covey_state::access::project::{DEFAULT_PROJECT, Project, Scope, project_of};
use covey_state::catalog::{Entity, InstalledView};
use covey_state::entity::{EntityKey, JoinKey, KeyPart};
use covey_state::machine::output::CommandOutput;
use covey_state::rows::suppression::events::is_tombstone;
use covey_state::rows::suppression::{
    HashKey, ListFile, SUPPRESSION_BATCH_MAX, Suppression, SuppressionCommand, SuppressionLevel,
    SuppressionList, SuppressionScope, qualified_names, snapshot_hash,
};
use covey_state::{
    ClusterFeature, Command, DataType, Digest, GroupId, Rejection, RequestId, StateReader as _, Timestamp,
    Value,
};
use ring::rand::{SecureRandom as _, SystemRandom};
use uuid::Uuid;

use self::search::Wanted;
use super::{Target, authorized_project, erased_project};

/// The kinds of objects that a change of entries needs the permission to alter.
const ALTERED_KINDS: [ObjectKind; 2] = [ObjectKind::Entity, ObjectKind::View];
/// The size of an exported chunk.
const CHUNK_BYTES: usize = 1 << 20;
/// The maximum number of entities per request, and per erasure of an import.
const ENTITIES_MAX: usize = 1_000;

/// The hashes of entities, by project.
type ProjectHashes<'a> = BTreeMap<&'a str, BTreeSet<Digest>>;

/// For an import, the latest event time to erase of each entity, by the names and values of its join keys.
#[derive(Debug, Clone, Default)]
pub(super) struct Cutoffs(BTreeMap<BTreeMap<String, KeyPart>, Timestamp>);

impl Cutoffs {
    /// The time for the entity with these join keys, in any declared order.
    pub(super) fn of(&self, join_keys: &[JoinKey], entity: &EntityKey) -> Option<Timestamp> {
        self.0.get(&named_parts(join_keys, entity)).copied()
    }
}

/// Adds entities to the list, and returns their hashes once the groups of their projects enforce them.
pub(super) async fn record(
    ctx: &Context,
    caller: &Caller,
    catalog: &ControlState,
    target: &Target,
    level: SuppressionLevel,
) -> Result<Vec<Digest>, Failure> {
    let internal = internal(caller);
    let (key, mut hashes) = (own_key(ctx, &internal).await?, ProjectHashes::new());
    // An erasure is audited through the data that it erases.
    let caller = if level == SuppressionLevel::Pushes { caller } else { &internal };
    for (entity, keys) in &target.entities {
        let (project, names) = (project_of(&entity.name), target.listed_names(&key_names(entity)));
        let hashes = hashes.entry(project).or_default();
        for parts in keys {
            let values: Vec<Value> = parts.0.iter().map(Value::from).collect();
            hashes.insert(key.hash(project, &names, &values));
        }
    }
    // A backup may hold the entities of a project that no longer declares them, or that was deleted.
    for project in all_projects(catalog).filter(|_| target.covers_all_projects) {
        hashes.entry(project).or_insert_with(|| {
            let values = |key: &Vec<String>| Vec::from_iter(key.iter().cloned().map(Value::String));
            target
                .given
                .iter()
                .map(|it| key.hash(project, &target.listed_names(&target.names), &values(it)))
                .collect()
        });
    }
    set(ctx, caller, &hashes, level).await?;
    Ok(hashes.into_values().flatten().collect())
}

/// Records that the entities with these hashes have been erased.
pub(super) async fn complete(ctx: &Context, caller: &Caller, hashes: &[Digest]) -> Result<(), Failure> {
    let caller = &internal(caller);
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

/// Removes the entries of the request's projects with these join keys, one entity in each row. Returns their number.
pub async fn remove(
    ctx: &Context,
    caller: &Caller,
    entities: &TableRows,
    visibility: &Visibility,
) -> Result<u64, Failure> {
    let project = authorized_project(caller, visibility, &ALTERED_KINDS)?;
    check_size(entities)?;
    let Some(stored) = header(ctx, caller, GroupId::CONTROL).await? else {
        return Ok(0);
    };
    let catalog = fresh_catalog(ctx, caller).await?;
    let projects: BTreeSet<&str> = project.map_or_else(|| all_projects(&catalog).collect(), |it| [it].into());
    let mut hashes = ProjectHashes::new();
    let row = |row: usize| {
        entities
            .columns()
            .iter()
            .map(|column| column[row].clone())
            .collect()
    };
    let mut keys: Vec<Vec<Value>> = (0..entities.len()).map(row).collect();
    let mut names = entities.names().to_vec();
    // An erasure has listed the keys as each entity stores them. An entry can outlive its entity.
    if let Ok(target) = Target::resolve(&catalog, entities, project) {
        names = target.listed_names(&target.names);
        let as_values = |key: &Vec<String>| key.iter().cloned().map(Value::String).collect();
        keys.extend(target.keys.iter().map(as_values));
    }
    for values in &keys {
        for &project in &projects {
            let own = stored.keys.iter().map(|key| key.hash(project, &names, values));
            hashes.entry(project).or_default().extend(own);
        }
    }
    let mut removed = set(ctx, caller, &hashes, SuppressionLevel::Removed).await?;
    for project in projects
        .iter()
        .filter_map(|name| catalog.access.rules.project(name))
    {
        if !project.origins.is_empty() {
            let inherited = inherited(ctx, caller, &stored, project, &names, &keys).await?;
            if !inherited.is_empty() {
                removed += propose(ctx, caller, SuppressionCommand::Override(inherited)).await?;
                update_groups(ctx, caller, &hashes).await?;
            }
        }
    }
    Ok(removed)
}

/// For each of these entities that an origin of the project still suppresses, its hash in the project.
async fn inherited(
    ctx: &Context,
    caller: &Caller,
    list: &SuppressionList,
    project: &Project,
    names: &[String],
    entities: &[Vec<Value>],
) -> Result<BTreeSet<Digest>, Failure> {
    let fresh = ctx
        .groups
        .view(GroupId::CONTROL, Consistency::Linearizable, caller.deadline);
    let (control, _) = fresh.await?;
    let scope = SuppressionScope::new(&project.name, project.suppression_floor, &project.origins);
    let mut found = BTreeSet::new();
    for values in entities {
        let records = control.get_many(&scope.entry_keys(list, names, values));
        let entries = records.and_then(|records| scope.active_entries(&records));
        let entries = entries.map_err(|fault| Failure::internal("reading the suppression list", fault))?;
        let hash = list
            .keys
            .first()
            .map(|key| key.hash(&project.name, names, values));
        found.extend(hash.filter(|_| !entries.is_empty()));
    }
    Ok(found)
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

/// Adds a list, and erases the entities of all pending entries, except for their later rows.
pub async fn import(
    ctx: &Context,
    caller: &Caller,
    file: ListFile,
) -> Result<v1::ImportSuppressionListReply, Failure> {
    let (events, entities): (Vec<_>, Vec<_>) =
        file.entries.into_iter().partition(|(hash, _)| is_tombstone(hash));
    let added = add_entries(ctx, caller, &file.keys, &entities).await?;
    add_entries(ctx, caller, &file.keys, &events).await?;
    let reply = v1::ImportSuppressionListReply {
        added,
        ..v1::ImportSuppressionListReply::default()
    };
    let mut pending = list(ctx, caller).await?;
    pending.entries.retain(|_, entry| entry.is_pending);
    erase_entries(ctx, caller, pending, reply).await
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

/// Repeats the erasures since a time, in the groups that the caller does not skip.
pub(crate) async fn repeat_since(ctx: &Context, caller: &Caller, since: Timestamp) -> Result<(), Failure> {
    let mut recent = list(ctx, caller).await?;
    recent
        .entries
        .retain(|hash, entry| entry.is_pending || (entry.revision >= since && !is_tombstone(hash)));
    let reply = v1::ImportSuppressionListReply::default();
    erase_entries(ctx, caller, recent, reply).await.map(drop)
}

/// Updates the groups' copies of the list, and erases the entities of these entries. Adds the result to `reply`.
async fn erase_entries(
    ctx: &Context,
    caller: &Caller,
    pending: ListFile,
    mut reply: v1::ImportSuppressionListReply,
) -> Result<v1::ImportSuppressionListReply, Failure> {
    let catalog = fresh_catalog(ctx, caller).await?;
    // Prediction logs may be in a namespace without views.
    let namespaces = catalog
        .namespaces
        .values()
        .filter(|namespace| !namespace.is_deleted());
    let mut roots: BTreeSet<GroupId> = namespaces.flat_map(|namespace| namespace.span.roots()).collect();
    roots.extend(ctx.groups.data_groups());
    let roots = created(&catalog, roots);
    replicate(ctx, &internal(caller), roots.clone()).await?;
    if pending.entries.is_empty() {
        return Ok(reply);
    }
    let listed = listed_entities(&catalog);
    let wanted = Arc::new(Wanted {
        inherited: applied_by_restores(ctx, caller, &catalog, &pending).await?,
        list: pending,
        floors: floors(&catalog),
        layouts: listed
            .iter()
            .map(|(entity, names)| KeyLayout {
                names: names.clone(),
                ..layout(&catalog, entity)
            })
            .collect(),
        key_types: listed
            .iter()
            .map(|(entity, _)| entity.join_keys.iter().map(|key| key.data_type).collect())
            .collect(),
    });
    let (found, mut matched) = (search::find(ctx, caller, &wanted, roots).await?, BTreeSet::new());
    for (position, (entity, names)) in listed.iter().enumerate() {
        let mut cutoffs = Vec::new();
        for strings in found.entities.iter().filter(|(layout, _)| *layout == position) {
            let entries = wanted.entries_of(strings);
            if let Some(cutoff) = entity_key(entity, &strings.1).zip(entries.values().copied().max()) {
                cutoffs.push(cutoff);
                matched.extend(entries.into_keys());
            }
        }
        for batch in cutoffs.chunks(ENTITIES_MAX) {
            let erased = erase(ctx, caller, entity, names, batch).await?;
            add_report(&mut reply, erased);
        }
    }
    let hashes: Vec<Digest> = wanted.list.entries.keys().copied().collect();
    (reply.matched, reply.unmatched) = (matched.len() as u64, (hashes.len() - matched.len()) as u64);
    if reply.unmatched > 0 {
        reply.unsearched.push(format!(
            "models and training sets without join keys, for the listed entities that match no stored join key ({})",
            reply.unmatched
        ));
    }
    // Otherwise a later import must search again.
    if found.unreadable.is_empty() && caller.skipped().is_empty() {
        complete(ctx, caller, &hashes).await?;
    }
    reply.left.extend(found.unreadable);
    Ok(reply)
}

/// The entities, once for each form in which the list may name their join keys.
fn listed_entities(catalog: &ControlState) -> Vec<(&Entity, Vec<String>)> {
    let mut listed = Vec::new();
    for entity in catalog.entities.values() {
        listed.push((entity, key_names(entity)));
        if catalog.version().supports(ClusterFeature::StoredStreams) {
            listed.push((entity, qualified_names(&entity.name, &key_names(entity))));
        }
    }
    listed
}

/// Runs the normal erasure in the entity's project.
async fn erase(
    ctx: &Context,
    caller: &Caller,
    entity: &Entity,
    names: &[String],
    batch: &[(EntityKey, Timestamp)],
) -> Result<v1::EraseEntitiesReply, Failure> {
    let (mut columns, mut cutoffs) = (vec![Vec::new(); entity.join_keys.len()], Cutoffs::default());
    for (key, at) in batch {
        cutoffs.0.insert(named_parts(&entity.join_keys, key), *at);
        for (column, part) in columns.iter_mut().zip(&key.0) {
            column.push(Value::from(part));
        }
    }
    let entities = TableRows::new("entities", names.to_vec(), columns)?;
    let mut caller = caller.clone();
    caller.set_scope(Scope::new(project_of(&entity.name)));
    super::erase_listed(ctx, &caller, &entities, cutoffs).await
}

fn add_report(reply: &mut v1::ImportSuppressionListReply, report: v1::EraseEntitiesReply) {
    for item in report.erased {
        let mut known = reply.erased.iter_mut();
        match known.find(|known| known.kind == item.kind && known.name == item.name) {
            Some(known) => known.count += item.count,
            None => reply.erased.push(item),
        }
    }
    let unpurged = report.nodes.into_iter().filter(|node| !node.obstacle.is_empty());
    let unpurged =
        unpurged.map(|node| format!("files on {}, until they are purged: {}", node.node, node.obstacle));
    add_new(&mut reply.left, report.left.into_iter().chain(unpurged));
    add_new(&mut reply.unsearched, report.unsearched);
}

fn add_new(known: &mut Vec<String>, lines: impl IntoIterator<Item = String>) {
    for line in lines {
        if !known.contains(&line) {
            known.push(line);
        }
    }
}

/// Sets the level of entries, and updates the groups with views of these projects. Returns the number of changed entries.
async fn set(
    ctx: &Context,
    caller: &Caller,
    hashes: &ProjectHashes<'_>,
    level: SuppressionLevel,
) -> Result<u64, Failure> {
    let (floors, mut changed) = (floors(&fresh_catalog(ctx, caller).await?), 0);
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
    let (catalog, mut roots) = (fresh_catalog(ctx, caller).await?, BTreeSet::new());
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

/// For each project that was restored under its original's name, those of these entries that its restore has applied already.
async fn applied_by_restores(
    ctx: &Context,
    caller: &Caller,
    catalog: &ControlState,
    pending: &ListFile,
) -> Result<BTreeMap<String, BTreeSet<Digest>>, Failure> {
    let (mut applied, mut all) = (BTreeMap::<String, BTreeSet<Digest>>::new(), None);
    for project in catalog.access.rules.projects() {
        for origin in project.origins.iter().filter(|it| it.project == project.name) {
            let all = match &all {
                Some(all) => all,
                None => &*all.insert(list(ctx, caller).await?),
            };
            let known = pending.entries.iter().filter(|(hash, entry)| {
                let saved = all.entries.get(&snapshot_hash(hash, origin.restored_at));
                saved.is_some_and(|saved| saved.at.plus_micros(1) >= entry.at)
            });
            applied
                .entry(project.name.clone())
                .or_default()
                .extend(known.map(|(hash, _)| *hash));
        }
    }
    Ok(applied)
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
    let (id, command) = (
        RequestId::Unique(Uuid::new_v4().as_u128(), 0),
        Command::Suppress(command),
    );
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
}

/// The groups that exist. The others receive the list with their first schema.
pub(super) fn created(catalog: &ControlState, roots: BTreeSet<GroupId>) -> Vec<GroupId> {
    catalog
        .created_groups()
        .filter(|group| roots.contains(group))
        .collect()
}

fn named_parts(join_keys: &[JoinKey], entity: &EntityKey) -> BTreeMap<String, KeyPart> {
    let names = join_keys.iter().map(|key| key.name.clone());
    names.zip(entity.0.iter().cloned()).collect()
}

fn check_size(entities: &TableRows) -> Result<(), Failure> {
    if entities.is_empty() {
        return Err(Failure::invalid("entities", "it names no entity"));
    }
    if entities.len() > ENTITIES_MAX {
        let (what, limit) = ("entities in one request".to_owned(), ENTITIES_MAX as u64);
        return Err(Failure::Rejected(Rejection::Limit { what, limit }));
    }
    Ok(())
}

fn key_names(entity: &Entity) -> Vec<String> {
    entity.join_keys.iter().map(|key| key.name.clone()).collect()
}

/// The key with these values; `None` if one is not of its declared type.
fn entity_key(entity: &Entity, strings: &[String]) -> Option<EntityKey> {
    let mut parts = Vec::with_capacity(strings.len());
    for (key, text) in entity.join_keys.iter().zip(strings) {
        parts.push(match key.data_type {
            DataType::Int64 => KeyPart::Int64(
                text.parse()
                    .ok()
                    .filter(|number: &i64| number.to_string() == *text)?,
            ),
            _ => KeyPart::String(text.clone()),
        });
    }
    (parts.len() == entity.join_keys.len()).then_some(EntityKey(parts))
}

/// Where the catalog's views and services keep an entity's join keys.
fn layout(catalog: &ControlState, entity: &Entity) -> KeyLayout {
    let is_own =
        |view: &&InstalledView| view.definition.entity == entity.name && view.join_keys == entity.join_keys;
    let views: Vec<&InstalledView> = catalog
        .views
        .values()
        .chain(&catalog.deleted_views)
        .filter(is_own)
        .collect();
    let revisions = catalog.revisions.values().flat_map(BTreeMap::values);
    let services = catalog
        .services
        .values()
        .chain(revisions.map(|revision| &revision.service));
    let names = key_names(entity);
    let mut aliases = BTreeSet::from([names.clone()]);
    for selection in services.flat_map(|service| &service.views) {
        if views.iter().any(|view| view.definition.name == selection.view) {
            aliases.insert(
                names
                    .iter()
                    .map(|name| selection.key_name(name).to_owned())
                    .collect(),
            );
        }
    }
    KeyLayout {
        project: project_of(&entity.name).to_owned(),
        names,
        aliases,
        views: views.iter().flat_map(|view| view.ids()).collect(),
    }
}
