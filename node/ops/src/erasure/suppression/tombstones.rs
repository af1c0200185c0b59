//! Writes the tombstones of erased events; see [`covey_state::rows::suppression::events`].

use std::collections::BTreeMap;

use covey_cluster::Consistency;
use covey_features::suppression::{header, replicate};
use covey_runtime::error::Failure;
use covey_state::access::project::project_of;
use covey_state::catalog::InstalledView;
use covey_state::entity::EntityKey;
use covey_state::rows::suppression::Suppression;
use covey_state::rows::suppression::events::tombstone_hash;
use covey_state::{GroupId, Value};

use super::{add_entries, internal};
use crate::erasure::Run;

/// Copies the entry of each entity to its events. `events` has their IDs by the entity's join keys, in the order of the request.
pub(in crate::erasure) async fn write(
    run: &Run<'_>,
    stream: &InstalledView,
    events: &BTreeMap<Vec<String>, Vec<EntityKey>>,
) -> Result<(), Failure> {
    let groups = &run.ctx.groups;
    let target = run.target;
    let list = header(run.ctx, run.caller, GroupId::CONTROL)
        .await?
        .unwrap_or_default();
    let listed = target.listed_names(&target.names);
    let mut tombstones = Vec::new();
    let names = if target.owns(stream) { &target.names } else { &listed };
    let project = project_of(&stream.definition.entity);
    for (entity, ids) in events {
        let values: Vec<Value> = entity.iter().cloned().map(Value::String).collect();
        let keys = list.entry_keys(project, &listed, &values);
        let records = groups
            .get_many(run.caller, GroupId::CONTROL, keys, Consistency::Linearizable)
            .await?;
        for (key, record) in list.keys.iter().zip(records) {
            let entry = record.and_then(|it| Suppression::try_from(it).ok());
            // A finished erasure has written its tombstones. Its repetition in a recovered group also finds events that have moved since.
            let Some(entry) = entry.filter(|it| it.is_active() && it.is_pending) else {
                continue;
            };
            for id in ids {
                let id: Vec<Value> = id.0.iter().map(Value::from).collect();
                tombstones.push((tombstone_hash(key, project, stream, names, &id), entry));
            }
        }
    }
    add_entries(run.ctx, &internal(run.caller), &list.keys, &tombstones).await?;
    let roots: Vec<GroupId> = stream.span.roots().collect();
    replicate(run.ctx, &internal(run.caller), roots).await
}
