//! Settles the lost versions of a stream's events, and rebuilds the rows that have every column; see [`covey_state::rows::last_copies`].

use std::collections::BTreeSet;

use covey_state::catalog::InstalledView;
use covey_state::entity::EntityKey;
use covey_state::id::ViewId;
use covey_state::key::Key;
use covey_state::machine::state_reader::Fault;
use covey_state::machine::validation::{ROWS_MAX, check_limit};
use covey_state::partial::ColumnSet;
use covey_state::row::Row;
use covey_state::rows::event::EventVersion;
use covey_state::rows::last_copies::{LostEvent, MergedVersion, Outcome};
use covey_state::value::Value;

use super::{EventChanges, EventId, EventUpdate, load_events, write_events};
use crate::draft::{Draft, PlanError};
use crate::rows::last_copies::{delete_rows, require_stream};
use crate::rows::{Batch, derivation, put_rows};

/// Settles events, and lists in the outbox those that have lost versions. The cluster is in this `history`.
pub(in crate::rows) fn settle(
    draft: &mut Draft<'_>,
    stream: ViewId,
    history: u128,
    events: &[EntityKey],
) -> Result<(), PlanError> {
    check_limit(events.len(), ROWS_MAX, "events that are settled at once")?;
    let head = require_stream(draft, stream)?;
    derivation::check_owned(draft, events.iter())?;
    let mut batch = Batch {
        entities: BTreeSet::from_iter(events).into_iter().cloned().collect(),
        rows: Vec::new(),
    };
    let keys: Vec<Key> = batch
        .entities
        .iter()
        .map(|id| Key::Latest(id.clone(), stream))
        .collect();
    let current = draft.get_many::<Row>(&keys)?;
    let ids: Vec<EventId> = (0..keys.len()).map(|it| (it, EntityKey(Vec::new()))).collect();
    let mut updates = load_events(draft, &head, &batch, &current, ids.iter(), &[])?;
    let mut settlement = Settlement {
        head: &head,
        columns: head.columns().map(|(position, _)| position).collect(),
        history,
        ordinal: 0,
    };
    let mut settled = Vec::new();
    for (update, id) in updates.iter_mut().zip(&batch.entities) {
        if settlement.settle(draft, id, update)? {
            settled.push(id.clone());
        }
    }
    let mut changes = EventChanges::default();
    let ordinal = settlement.ordinal;
    write_events(
        draft,
        stream,
        updates.into_iter(),
        ordinal,
        &mut batch,
        &mut changes,
    )?;
    derivation::enqueue(draft, stream, settled, std::mem::take(&mut changes.dropped));
    put_rows(draft, &head, keys, current, batch, &changes)
}

/// What the events of one command share.
struct Settlement<'a> {
    head: &'a InstalledView,
    /// The stream's declared columns.
    columns: ColumnSet,
    history: u128,
    /// The next unused ordinal of the log entry.
    ordinal: u32,
}

impl Settlement<'_> {
    /// Decides the outcome of an event. Returns `false` if it has no lost versions, or is rebuilt already.
    fn settle(
        &mut self,
        draft: &mut Draft<'_>,
        id: &EntityKey,
        update: &mut EventUpdate,
    ) -> Result<bool, Fault> {
        if update.event.is_rebuilt() {
            return Ok(false);
        }
        let Some(lost) = LostEvent::read(draft.view(), self.head.id, id, &update.event, update.oldest)?
        else {
            return Ok(false);
        };
        let outcome = match lost.last(update.event.current()) {
            None => Outcome::Rewritten,
            Some(last) if self.is_complete(last) => Outcome::Rebuilt {
                history: self.history,
            },
            Some(_) => Outcome::Kept,
        };
        update.event.notes.get_or_insert_default().outcome = Some(outcome);
        if update.event.is_rebuilt() {
            self.rebuild(draft, id, update, &lost);
        } else {
            draft.put(update.key.clone(), update.event.clone());
        }
        Ok(true)
    }

    /// Makes the complete versions the stream's own. Earlier ones that lack a column remain lost, so that views keep their history.
    fn rebuild(&mut self, draft: &mut Draft<'_>, id: &EntityKey, update: &mut EventUpdate, lost: &LostEvent) {
        let mut rebuilt = BTreeSet::new();
        let mut incomplete = BTreeSet::new();
        for version in &lost.versions {
            if !self.is_complete(version) {
                incomplete.insert(version.row);
                continue;
            }
            rebuilt.insert(version.row);
            // The last one is always written, so that the event's state is later than that of any view.
            let is_last = lost.versions.last() == Some(version);
            if is_last || !self.is_stored(update, version) {
                let row = self.row(draft, version);
                update.event.insert(EventVersion {
                    row: row.version(),
                    deleted: version.values.is_none(),
                });
                update.new.push(row);
            }
        }
        let notes = update.event.notes.get_or_insert_default();
        notes.rebuilt_at.get_or_insert(draft.position.index);
        let (obsolete, mut remaining): (Vec<_>, Vec<_>) = std::mem::take(&mut notes.lost)
            .into_iter()
            .partition(|it| rebuilt.contains(&it.row));
        delete_rows(draft, self.head.id, id, &obsolete);
        for version in remaining.iter_mut().filter(|it| incomplete.contains(&it.row)) {
            // Otherwise the rebuilt versions would count as later writes, and win over it.
            version.state = draft.position.index;
        }
        remaining.sort_by_key(|it| (it.state, it.row.created_time));
        notes.lost = remaining;
    }

    fn is_complete(&self, version: &MergedVersion) -> bool {
        version.values.as_ref().is_none_or(|it| it.covers(&self.columns))
    }

    /// Whether the stream's last version with this created time is the same.
    fn is_stored(&self, update: &EventUpdate, version: &MergedVersion) -> bool {
        let mut newest_first = update.event.versions().iter().rev();
        let Some(stored) = newest_first.find(|it| it.row.created_time == version.row.created_time) else {
            return false;
        };
        let Some(values) = &version.values else {
            return stored.deleted;
        };
        update.row_of(stored).is_some_and(|row| {
            let is_same = |position| row.value(position).same_bits(values.value(position));
            row.event_time == version.row.event_time && self.columns.positions().all(is_same)
        })
    }

    fn row(&mut self, draft: &Draft<'_>, version: &MergedVersion) -> Row {
        let mut values = version
            .values
            .as_ref()
            .map(|it| it.values.clone())
            .unwrap_or_default();
        values.resize(self.head.stored().columns.len(), Value::Null);
        self.head.narrow(&mut values);
        self.ordinal += 1;
        Row {
            schema_version: self.head.schema_version,
            event_time: version.row.event_time,
            created_time: version.row.created_time,
            log_index: draft.position.index,
            ordinal: self.ordinal - 1,
            values,
            ..Row::default()
        }
    }
}
