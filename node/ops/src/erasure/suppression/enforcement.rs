//! Erases the stored entities that entries of the list match, after an import or a recovery.
//!
//! Invariant: an entry stays pending until its erasure has ended, so a repeated import finishes an interrupted one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use covey_cluster::Consistency;
use covey_features::group::KeyLayout;
use covey_features::suppression::{list, replicate};
use covey_membership::admin::fresh_catalog;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_runtime::rows::TableRows;
use covey_state::access::project::{Scope, project_of};
use covey_state::catalog::{Entity, InstalledView};
use covey_state::entity::{EntityKey, JoinKey, KeyPart};
use covey_state::rows::suppression::events::is_tombstone;
use covey_state::rows::suppression::{
    ListFile, SUPPRESSION_BATCH_MAX, Suppression, qualified_names, snapshot_hash,
};
use covey_state::{ClusterFeature, DataType, Digest, GroupId, Key, Timestamp, Value};

use super::search::{self, Wanted};
use super::{ENTITIES_MAX, add_entries, all_roots, complete, floors, internal, key_names};
use crate::erasure::{erase_listed, skipped};

/// For an import, the latest event time to erase of each entity, by the names and values of its join keys.
#[derive(Debug, Clone, Default)]
pub(in crate::erasure) struct Cutoffs(BTreeMap<BTreeMap<String, KeyPart>, Timestamp>);

impl Cutoffs {
    /// The time for the entity with these join keys, in any declared order.
    pub(in crate::erasure) fn of(&self, join_keys: &[JoinKey], entity: &EntityKey) -> Option<Timestamp> {
        self.0.get(&named_parts(join_keys, entity)).copied()
    }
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

/// Repeats the erasures since a time in a recovered group, except those that are confirmed there. The caller skips the other data groups.
pub(crate) async fn repeat_since(
    ctx: &Context,
    caller: &Caller,
    group: GroupId,
    since: Timestamp,
) -> Result<(), Failure> {
    let mut recent = list(ctx, caller).await?;
    recent
        .entries
        .retain(|hash, entry| entry.is_pending || (entry.revision >= since && !is_tombstone(hash)));
    if ctx
        .control
        .current()
        .version()
        .supports(ClusterFeature::StreamRecovery)
    {
        for hash in ended_in(ctx, caller, group, &recent).await? {
            recent.entries.remove(&hash);
        }
    }
    let reply = v1::ImportSuppressionListReply::default();
    erase_entries(ctx, caller, recent, reply).await.map(drop)
}

/// The entries whose erasures have ended in the cluster, and are confirmed in a group.
async fn ended_in(
    ctx: &Context,
    caller: &Caller,
    group: GroupId,
    list: &ListFile,
) -> Result<Vec<Digest>, Failure> {
    let entries: Vec<_> = list.entries.iter().filter(|(_, it)| !it.is_pending).collect();
    let mut ended = Vec::new();
    for batch in entries.chunks(SUPPRESSION_BATCH_MAX) {
        let keys = batch.iter().map(|(hash, _)| Key::Suppression(**hash)).collect();
        let copies = ctx
            .groups
            .get_many(caller, group, keys, Consistency::Linearizable)
            .await?;
        for (&(hash, entry), copy) in batch.iter().zip(copies) {
            if copy.and_then(|it| Suppression::try_from(it).ok()) == Some(*entry) {
                ended.push(*hash);
            }
        }
    }
    Ok(ended)
}

/// Updates the groups' copies of the list, and erases the entities of these entries. Adds the result to `reply`.
async fn erase_entries(
    ctx: &Context,
    caller: &Caller,
    pending: ListFile,
    mut reply: v1::ImportSuppressionListReply,
) -> Result<v1::ImportSuppressionListReply, Failure> {
    let catalog = fresh_catalog(ctx, caller).await?;
    let roots = all_roots(ctx, &catalog);
    replicate(ctx, &internal(caller), roots.clone()).await?;
    if pending.entries.is_empty() {
        return Ok(reply);
    }
    skipped::erase_all(ctx, caller, &catalog).await?;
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
    let found = search::find(ctx, caller, &wanted, roots).await?;
    let mut matched = BTreeSet::new();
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
    reply.matched = matched.len() as u64;
    reply.unmatched = (hashes.len() - matched.len()) as u64;
    if reply.unmatched > 0 {
        reply.unsearched.push(format!(
            "models and training sets without join keys, for the listed entities that match no stored join key ({})",
            reply.unmatched
        ));
    }
    // Otherwise a later import must search again.
    if found.unreadable.is_empty() && caller.skipped().is_empty() {
        complete(ctx, caller, &catalog, &hashes).await?;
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
    let mut columns = vec![Vec::new(); entity.join_keys.len()];
    let mut cutoffs = Cutoffs::default();
    for (key, at) in batch {
        cutoffs.0.insert(named_parts(&entity.join_keys, key), *at);
        for (column, part) in columns.iter_mut().zip(&key.0) {
            column.push(Value::from(part));
        }
    }
    let entities = TableRows::new("entities", names.to_vec(), columns)?;
    let mut caller = caller.clone();
    caller.set_scope(Scope::new(project_of(&entity.name)));
    erase_listed(ctx, &caller, &entities, cutoffs).await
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

/// For each project that was restored under its original's name, those of these entries that its restore has applied already.
async fn applied_by_restores(
    ctx: &Context,
    caller: &Caller,
    catalog: &ControlState,
    pending: &ListFile,
) -> Result<BTreeMap<String, BTreeSet<Digest>>, Failure> {
    let mut applied = BTreeMap::<String, BTreeSet<Digest>>::new();
    let mut all = None;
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

fn named_parts(join_keys: &[JoinKey], entity: &EntityKey) -> BTreeMap<String, KeyPart> {
    let names = join_keys.iter().map(|key| key.name.clone());
    names.zip(entity.0.iter().cloned()).collect()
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
        if selection.element.is_none() && views.iter().any(|view| view.definition.name == selection.view) {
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
