//! Orders the rows of a derived view that their [ranks](covey_state::rows::tie_rank) alone leave unordered.
//!
//! For example, payments 5 and 9 of a card have equal times and equal ranks, and 9 is stored first. The entry that brings 5 finds 9 in its
//! slot, and stores a copy of each, in the order of their IDs. A copy is a new version with the same created time. It takes precedence,
//! except in reads at earlier log positions. A row without a rank is copied likewise, once another row has its times.
//!
//! A version is *effective* if a read at the newest log position can see it: it is the last of its event with its created time.
//!
//! Invariant, once [`repair`] has covered the rows from before cluster version 5: the effective rows of a slot ascend by ID, and an
//! effective row without a rank is the only one with its times.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use covey_state::catalog::InstalledView;
use covey_state::entity::EntityKey;
use covey_state::id::ViewId;
use covey_state::key::Key;
use covey_state::machine::output::CommandOutput;
use covey_state::machine::state_reader::{Fault, StateReader};
use covey_state::machine::validation::{ROWS_MAX, check_limit, ensure};
use covey_state::record::Record;
use covey_state::row::{Columns, Row, RowVersion};
use covey_state::rows::event::{EventVersion, Replacement, VERSIONS_MAX};
use covey_state::rows::history;
use covey_state::rows::read::event_of;
use covey_state::rows::tie_rank::{COLLISIONS_MAX, Ranker, Slot};
use covey_state::topology::split::ShardState;

use super::{EventChanges, EventId, EventUpdate, load_events, write_events};
use crate::draft::{Draft, PlanError, PlanResult};
use crate::rows::derivation::require_head;
use crate::rows::{Batch, load, put_rows};

/// The maximum number of rows that are read from one slot, including earlier copies.
const SLOT_ROWS_MAX: usize = COLLISIONS_MAX * VERSIONS_MAX;

/// A slot of the entity at this position in the batch.
type EntitySlot = (usize, Slot);

/// The stored rows of a batch's entities.
pub(super) struct Ties<'a> {
    draft: &'a Draft<'a>,
    head: &'a InstalledView,
    batch: &'a Batch,
    /// Each entity's current row and last replacement.
    current: &'a [Option<Row>],
    replacements: Vec<Option<Replacement>>,
    /// The positions of the event key's columns.
    positions: Vec<usize>,
    ranker: Ranker,
}

#[derive(Clone, Copy)]
enum Table {
    History,
    Replaced,
}

/// Orders the stored rows of these events, each given with its entity. Returns the number of events that got a copy.
pub(in crate::rows) fn repair(
    draft: &mut Draft<'_>,
    view: ViewId,
    events: &BTreeSet<(EntityKey, EntityKey)>,
) -> PlanResult {
    check_limit(events.len(), ROWS_MAX, "events that are ordered at once")?;
    let head = require_head(draft, view)?;
    ensure(head.is_derived(), "view", || {
        format!("`{}` is not derived from a stored stream", head.definition.name)
    })?;
    load::check_open(draft, &head)?;
    let shard = ShardState::read(draft.view())?;
    let mut batch = Batch::default();
    let mut ids = Vec::new();
    for (entity, event) in events {
        // The child of a split repairs the entities that it has taken.
        if shard.as_ref().is_some_and(|it| !it.shard.owns(entity)) {
            continue;
        }
        if batch.entities.last() != Some(entity) {
            batch.entities.push(entity.clone());
        }
        ids.push((batch.entities.len() - 1, event.clone()));
    }
    let latest = |entity: &EntityKey| Key::Latest(entity.clone(), view);
    let keys: Vec<Key> = batch.entities.iter().map(latest).collect();
    let current = draft.get_many::<Row>(&keys)?;
    let ties = Ties::new(draft, &head, &batch, &current)?;
    let mut updates = ties.load(ids.iter())?;
    let unranked = ties.unranked(&updates)?;
    ties.order(&mut updates, |_, _| true, unranked, 0)?;
    let changed = updates.iter().filter(|it| it.is_changed()).count();
    let mut changes = EventChanges::default();
    write_events(draft, view, updates.into_iter(), 0, &mut batch, &mut changes)?;
    put_rows(draft, &head, keys, current, batch, &changes)?;
    Ok(CommandOutput::Number(changed as u64))
}

impl<'a> Ties<'a> {
    pub(super) fn new(
        draft: &'a Draft<'a>,
        head: &'a InstalledView,
        batch: &'a Batch,
        current: &'a [Option<Row>],
    ) -> Result<Self, Fault> {
        let key = |entity: &EntityKey| Key::Replacement(entity.clone(), head.id);
        let keys: Vec<Key> = batch.entities.iter().map(key).collect();
        Ok(Self {
            draft,
            head,
            batch,
            current,
            replacements: draft.get_many(&keys)?,
            positions: head.stored().event_positions().unwrap_or_default(),
            ranker: Ranker::new(draft.position.index, draft.version),
        })
    }

    /// Whether each entity has a [`Replacement`].
    pub(super) fn replaced_entities(&self) -> Vec<bool> {
        self.replacements.iter().map(Option::is_some).collect()
    }

    /// Orders the slots of the new rows. `updates` gains their other events. `unused` is the entry's first position without a row.
    pub(super) fn order_new(&self, updates: &mut Vec<EventUpdate>, unused: u32) -> Result<(), PlanError> {
        let is_new = |update: &EventUpdate, row: RowVersion| update.new.iter().any(|it| it.version() == row);
        self.order(updates, is_new, BTreeSet::new(), unused)
    }

    /// Orders the `contested` slots, and those in which a selected row meets another event.
    fn order(
        &self,
        updates: &mut Vec<EventUpdate>,
        is_selected: impl Fn(&EventUpdate, RowVersion) -> bool,
        mut contested: BTreeSet<EntitySlot>,
        unused: u32,
    ) -> Result<(), PlanError> {
        if !self.ranker.has_ranks() {
            return Ok(());
        }
        let mut slots = Vec::with_capacity(updates.len());
        let mut rivals = BTreeSet::<EventId>::new();
        for update in &*updates {
            let entity = update.entity;
            for row in update.effective().filter(|row| is_selected(update, *row)) {
                let slot = Slot::wanted(row, update.id());
                slots.push((entity, slot));
                for (rival, row) in self.rivals(entity, slot)? {
                    if rival != *update.id() {
                        contested.insert((entity, Slot::wanted(row, &rival)));
                        rivals.insert((entity, rival));
                    }
                }
            }
        }
        slots.sort_unstable();
        let shared = slots.windows(2).filter(|pair| pair[0] == pair[1]);
        contested.extend(shared.map(|pair| pair[0]));
        if contested.is_empty() {
            return Ok(());
        }
        for update in &*updates {
            rivals.remove(&(update.entity, update.id().clone()));
        }
        updates.extend(self.load(rivals.iter())?);
        updates.sort_by(|one, other| (one.entity, one.id()).cmp(&(other.entity, other.id())));
        self.copy_unordered(updates, &contested, unused);
        Ok(())
    }

    /// Copies the effective rows of each of these slots, unless they are in order. `updates` is sorted by ID.
    fn copy_unordered(&self, updates: &mut [EventUpdate], slots: &BTreeSet<EntitySlot>, unused: u32) {
        let mut members = BTreeMap::<EntitySlot, Vec<(usize, RowVersion)>>::new();
        for (index, update) in updates.iter().enumerate() {
            for row in update.effective() {
                let slot = (update.entity, Slot::wanted(row, update.id()));
                if slots.contains(&slot) {
                    members.entry(slot).or_default().push((index, row));
                }
            }
        }
        for ((_, slot), rows) in members {
            let are_ranked = rows.iter().all(|(_, row)| Slot::of(*row) == slot);
            let is_ordered = are_ranked && rows.is_sorted_by_key(|(_, row)| *row);
            if is_ordered || rows.len() > COLLISIONS_MAX {
                continue;
            }
            for (position, (index, row)) in (unused..).zip(rows) {
                updates[index].copy(row, self.ranker, position);
            }
        }
    }

    /// The slots in which the unranked effective rows belong, of those that share their times with another stored row.
    fn unranked(&self, updates: &[EventUpdate]) -> Result<BTreeSet<EntitySlot>, Fault> {
        let mut slots = BTreeSet::new();
        for update in updates {
            for row in update.effective().filter(|row| Slot::of(*row).rank.is_none()) {
                if self.shares_times(update.entity, row)? {
                    slots.insert((update.entity, Slot::wanted(row, update.id())));
                }
            }
        }
        Ok(slots)
    }

    fn shares_times(&self, entity: usize, row: RowVersion) -> Result<bool, Fault> {
        let newest = RowVersion {
            created_time: row.created_time,
            ..RowVersion::newest_at(row.event_time)
        };
        let mut is_shared = false;
        for table in [Table::History, Table::Replaced] {
            self.visit(table, entity, newest, &mut |other| {
                if other.version() == row {
                    return ControlFlow::Continue(());
                }
                is_shared |= Slot::of(other.version()).times() == Slot::of(row).times();
                ControlFlow::Break(())
            })?;
        }
        Ok(is_shared)
    }

    /// The stored rows in a slot, and an unranked one with its times that precedes them, each with its event.
    fn rivals(&self, entity: usize, slot: Slot) -> Result<Vec<(EntityKey, RowVersion)>, Fault> {
        let mut found = Vec::new();
        for table in [Table::History, Table::Replaced] {
            if !self.may_have_rivals(table, entity, slot) {
                continue;
            }
            self.visit(table, entity, slot.newest(), &mut |row| {
                let stored = Slot::of(row.version());
                if stored == slot || stored == (Slot { rank: None, ..slot }) {
                    let event = event_of(row, Some(&self.positions));
                    found.extend(event.map(|event| (event, row.version())));
                }
                if stored == slot && found.len() < SLOT_ROWS_MAX {
                    ControlFlow::Continue(())
                } else {
                    ControlFlow::Break(())
                }
            })?;
        }
        Ok(found)
    }

    /// False for rows that arrive in order, so that they cost no scan.
    fn may_have_rivals(&self, table: Table, entity: usize, slot: Slot) -> bool {
        match table {
            Table::History => self.current[entity].as_ref().is_some_and(|row| {
                let newest = Slot::of(row.version());
                slot <= newest || newest == Slot { rank: None, ..slot }
            }),
            // A replaced row is effective only if its event has a version that was created later.
            Table::Replaced => {
                self.replacements[entity].is_some_and(|it| it.created_time > slot.created_time)
            }
        }
    }

    /// Visits an entity's rows up to version `newest`, newest first. Columns other than the event key may be null.
    fn visit(
        &self,
        table: Table,
        entity: usize,
        newest: RowVersion,
        visit: &mut dyn FnMut(&Row) -> ControlFlow<()>,
    ) -> Result<(), Fault> {
        let state: &dyn StateReader = self.draft.view();
        let scope = (&self.batch.entities[entity], self.head.id);
        match table {
            Table::History => history::rows(state, scope, newest, Columns::Only(&self.positions), visit),
            Table::Replaced => {
                let from = Key::Replaced(scope.0.clone(), scope.1, Reverse(newest));
                state.scan_borrowed(&from, &mut |key, record| match (key, record) {
                    (Key::Replaced(owner, view, _), Record::Row(row)) if (owner, *view) == scope => {
                        visit(row)
                    }
                    _ => ControlFlow::Break(()),
                })
            }
        }
    }

    fn load<'i>(
        &self,
        ids: impl Iterator<Item = &'i EventId> + Clone,
    ) -> Result<Vec<EventUpdate>, PlanError> {
        load_events(
            self.draft,
            self.head,
            self.batch,
            self.current,
            ids,
            &self.positions,
        )
    }
}

impl EventUpdate {
    fn id(&self) -> &EntityKey {
        match &self.key {
            Key::Event(_, _, id) => id,
            key => unreachable!("an event is stored under {key:?}"),
        }
    }

    /// The effective versions that have a retained row.
    fn effective(&self) -> impl Iterator<Item = RowVersion> {
        let versions = self.event.versions();
        let by_created_time = versions.chunk_by(|one, other| one.row.created_time == other.row.created_time);
        by_created_time
            .filter_map(<[EventVersion]>::last)
            .filter(|it| !it.deleted && it.row.event_time >= self.oldest)
            .map(|it| it.row)
    }

    /// Adds a ranked copy of a row, at this position of the log entry.
    fn copy(&mut self, row: RowVersion, ranker: Ranker, position: u32) {
        let mut rows = self.new.iter().chain(&self.stored);
        let Some(original) = rows.find(|it| it.version() == row) else {
            return;
        };
        let copy = Row {
            log_index: ranker.log_index(self.id()),
            ordinal: position,
            ..original.clone()
        };
        self.append(copy, false, ranker);
    }
}
