//! Writes the tombstones of erased events; see [`covey_state::rows::suppression::events`].

use std::collections::{BTreeMap, BTreeSet};

use covey_cluster::Consistency;
use covey_features::suppression::{header, replicate};
use covey_runtime::error::Failure;
use covey_state::access::project::project_of;
use covey_state::catalog::InstalledView;
use covey_state::entity::EntityKey;
use covey_state::rows::suppression::events::{tombstone_hash, version_hash};
use covey_state::rows::suppression::{HashKey, Suppression, SuppressionList};
use covey_state::{Digest, GroupId, Key, Timestamp, Value};

use super::{add_entries, internal};
use crate::erasure::Run;

/// Tombstones by the entity's join keys, in the order of the request.
pub(in crate::erasure) type Tombstones = BTreeMap<Vec<String>, BTreeSet<Tombstone>>;

/// What a tombstone covers.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::erasure) enum Tombstone {
    Event(EntityKey),
    /// The version of an event with this created time.
    Version(EntityKey, Timestamp),
}

impl Tombstone {
    /// Records that an event had left the entity by the stream's write with this log index. It covers no version, because none is that old.
    pub(in crate::erasure) const fn departure(id: EntityKey, write: u64) -> Self {
        Self::Version(
            id,
            Timestamp::from_micros(i64::MIN.saturating_add_unsigned(write)),
        )
    }

    fn hash(&self, run: &Run<'_>, stream: &InstalledView, key: &HashKey) -> Digest {
        let target = run.target;
        let listed = target.listed_names(&target.names);
        let names = if target.owns(stream) { &target.names } else { &listed };
        let id: Vec<Value> = self.id().0.iter().map(Value::from).collect();
        let event = tombstone_hash(key, project_of(&stream.definition.entity), stream, names, &id);
        match self {
            Self::Event(_) => event,
            Self::Version(_, created_time) => version_hash(&event, *created_time),
        }
    }

    /// The event's ID.
    pub(in crate::erasure) const fn id(&self) -> &EntityKey {
        match self {
            Self::Event(id) | Self::Version(id, _) => id,
        }
    }
}

/// Copies the entry of each entity to its tombstones.
pub(in crate::erasure) async fn write(
    run: &Run<'_>,
    stream: &InstalledView,
    tombstones: &Tombstones,
) -> Result<(), Failure> {
    let list = read_list(run).await?;
    let mut entries = Vec::new();
    for (entity, tombstones) in tombstones {
        // A finished erasure has written its tombstones. Its repetition in a recovered group also finds events that have moved since.
        for (key, entry) in pending_entries(run, &list, stream, entity).await? {
            entries.extend(tombstones.iter().map(|it| (it.hash(run, stream, &key), entry)));
        }
    }
    add_entries(run.ctx, &internal(run.caller), &list.keys, &entries).await?;
    let roots: Vec<GroupId> = stream.span.roots().collect();
    replicate(run.ctx, &internal(run.caller), roots).await
}

/// Whether an erasure by the same join keys has written this tombstone.
pub(in crate::erasure) async fn exists(
    run: &Run<'_>,
    stream: &InstalledView,
    tombstone: &Tombstone,
) -> Result<bool, Failure> {
    let list = read_list(run).await?;
    let key = |it| Key::Suppression(tombstone.hash(run, stream, it));
    let keys = list.keys.iter().map(key).collect();
    let groups = &run.ctx.groups;
    let records = groups
        .get_many(run.caller, GroupId::CONTROL, keys, Consistency::Linearizable)
        .await?;
    Ok(records.iter().any(Option::is_some))
}

/// Those of the entities whose erasure has yet to end.
pub(in crate::erasure) async fn pending_entities(
    run: &Run<'_>,
    stream: &InstalledView,
    entities: BTreeSet<Vec<String>>,
) -> Result<BTreeSet<Vec<String>>, Failure> {
    let list = read_list(run).await?;
    let mut pending = BTreeSet::new();
    for entity in entities {
        if !pending_entries(run, &list, stream, &entity).await?.is_empty() {
            pending.insert(entity);
        }
    }
    Ok(pending)
}

async fn read_list(run: &Run<'_>) -> Result<SuppressionList, Failure> {
    let list = header(run.ctx, run.caller, GroupId::CONTROL).await?;
    Ok(list.unwrap_or_default())
}

/// An entity's pending entries, each with its hash key.
async fn pending_entries(
    run: &Run<'_>,
    list: &SuppressionList,
    stream: &InstalledView,
    entity: &[String],
) -> Result<Vec<(HashKey, Suppression)>, Failure> {
    let values: Vec<Value> = entity.iter().cloned().map(Value::String).collect();
    let names = run.target.listed_names(&run.target.names);
    let keys = list.entry_keys(project_of(&stream.definition.entity), &names, &values);
    let groups = &run.ctx.groups;
    let records = groups
        .get_many(run.caller, GroupId::CONTROL, keys, Consistency::Linearizable)
        .await?;
    let mut entries = Vec::new();
    for (key, record) in list.keys.iter().zip(records) {
        let entry = record.and_then(|it| Suppression::try_from(it).ok());
        if let Some(entry) = entry.filter(|it| it.is_active() && it.is_pending) {
            entries.push((*key, entry));
        }
    }
    Ok(entries)
}
