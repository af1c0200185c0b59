//! Recognizes repeated deletions that have no created time.
//!
//! Such a deletion has no values to compare. If rows that delete and recreate an event are pushed twice, the recreation is skipped as
//! a duplicate, so the deletion must be skipped too.

use std::collections::BTreeSet;

use covey_state::entity::EntityKey;
use covey_state::row::Row;
use covey_state::rows::read::event_of;

use super::{EventUpdate, Events};
use crate::rows::identity::{Relation, RowIdentity};
use crate::rows::{Batch, PushInput, ValidRow};

/// The ordinals of the deletions after which the batch repeats a version that already follows a deletion.
pub(super) fn deletions(
    events: &Events,
    batch: &Batch,
    incoming: &PushInput<'_>,
    identity: &RowIdentity,
    positions: &[usize],
) -> BTreeSet<u32> {
    let mut repeated = BTreeSet::new();
    if incoming.deleted.is_empty() || incoming.is_partial {
        return repeated;
    }
    let mut recreated: BTreeSet<(usize, EntityKey)> = BTreeSet::new();
    for ValidRow { entity, row } in batch.rows.iter().rev() {
        if incoming.marks.has_created_time(row) {
            continue;
        }
        let event = event_of(row, Some(positions)).unwrap_or(EntityKey(Vec::new()));
        let key = (*entity, event);
        if incoming.deleted.contains(&row.ordinal) {
            repeated.extend(recreated.contains(&key).then_some(row.ordinal));
        } else if events
            .get(&key)
            .is_some_and(|it| it.has_after_deletion(identity, row))
        {
            recreated.insert(key);
        }
    }
    repeated
}

impl EventUpdate {
    fn has_after_deletion(&self, identity: &RowIdentity, row: &Row) -> bool {
        let mut later = self.event.versions().iter().skip_while(|it| !it.deleted);
        row.event_time >= self.oldest
            && later.any(|version| {
                self.stored.iter().any(|it| {
                    it.version() == version.row
                        && it.event_time == row.event_time
                        && identity.compare(it, row) == Relation::Same
                })
            })
    }
}
