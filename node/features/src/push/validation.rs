//! Inspects rows before they are proposed, for callers that must write all of them or none.

use std::collections::BTreeMap;

use covey_cluster::Consistency;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::entity::EntityKey;
use covey_state::rows::checks::row_error;
use covey_state::{GroupId, Key, Timestamp};
use futures::future::try_join_all;

use super::view_write::ViewWrite;
use super::{Prepared, entity_key};

impl Prepared {
    /// Whether a row may correct a stored event. True if in doubt, such as during a split. The rows of a bulk push cannot be inspected.
    pub async fn may_correct(&self, ctx: &Context, caller: &Caller) -> Result<bool, Failure> {
        let catalog = ctx.control.current();
        let mut keys = BTreeMap::<GroupId, Vec<Key>>::new();
        for ViewWrite { view, parts, .. } in &self.writes {
            let Some(positions) = view.stored().event_positions() else {
                continue;
            };
            for row in parts.iter().flat_map(|part| &part.rows) {
                let entity = entity_key(row.key.iter(), view.join_keys.iter().map(|key| key.data_type));
                let event: Option<_> = positions
                    .iter()
                    .map(|it| row.values.get(*it)?.key_part())
                    .collect();
                let Some((entity, event)) = entity.zip(event) else {
                    return Ok(true);
                };
                let group = catalog.slots.group_of_entity(view.span, &entity);
                keys.entry(group)
                    .or_default()
                    .push(Key::Event(entity, view.id, EntityKey(event)));
            }
        }
        let mut reads = Vec::with_capacity(keys.len());
        for (group, keys) in keys {
            reads.push(
                ctx.groups
                    .get_owned(caller, group, keys, Consistency::Linearizable),
            );
        }
        let found = ctx
            .groups
            .unless_moved(caller, &catalog.slots, try_join_all(reads).await)
            .await?;
        Ok(found.is_none_or(|groups| groups.iter().flatten().any(Option::is_some)))
    }

    /// Fails if a row would become a dead letter at time `now`, or deletes an event. The push must not be a bulk push.
    pub fn reject_invalid_rows(&self, now: Timestamp) -> Result<(), Failure> {
        for write in &self.writes {
            let error_of = row_error(&write.view, now);
            let metadata = &write.metadata;
            let rows = write
                .parts
                .iter()
                .flat_map(|part| part.origins.iter().zip(&part.rows));
            for (number, row) in rows {
                let reason = if metadata.deleted.contains(number) {
                    Some("it deletes an event; push it instead".to_owned())
                } else {
                    metadata.faults.get(number).cloned().or_else(|| error_of(row))
                };
                if let Some(reason) = reason {
                    let view = &write.view.definition.name;
                    return Err(Failure::invalid(
                        "rows",
                        format!("row {number}, for view `{view}`: {reason}"),
                    ));
                }
            }
        }
        Ok(())
    }
}
