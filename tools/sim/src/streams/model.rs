//! The oracle: which writes each view must still have. It shares no code with the derivation or the recovery.
//!
//! An event is a list of versions, in the order in which its stream stored them. A [`Copies`] next to each group's state lists the
//! versions that the group is known to have: the stream's group has what it has applied, and a view's group what was acknowledged or
//! read. Backups, splits and losses treat it like the state. So after any loss, the remaining copies say what must survive.
//!
//! For example, payment 7 has the versions 0 and 1, both acknowledged. Its stream's group returns to a backup with version 0, but the
//! group of its card still lists version 1. [`recount`] then rejects any result in which that view has returned to version 0.

pub(super) mod recount;

use std::collections::{BTreeMap, BTreeSet};

use covey_state::entity::EntityKey;

use super::schema::{Field, View, Write};

/// The position of a version in its event's list.
pub(super) type Version = usize;

/// For each view, the newest version of an event that it must have.
pub(super) type Floors = BTreeMap<View, Version>;

/// The newest version that each entity of a group is known to have seen, by event and view.
#[derive(Debug, Clone, Default)]
pub(super) struct Copies(BTreeMap<(i64, View, EntityKey), Version>);

/// All writes of a run.
#[derive(Debug, Default)]
pub(super) struct Model {
    /// The writes that clients have sent, by their amounts.
    pub(super) sent: Vec<Write>,
    pub(super) events: BTreeMap<i64, Event>,
    /// The newest version of each event whose acknowledgment covers a view. A restore returns it to the time of the backup.
    pub(super) acknowledged: BTreeMap<(i64, View), Version>,
    /// The cards whose erasure has begun.
    pub(super) erased_cards: BTreeSet<u64>,
    /// For two events whose rows had equal times, whether the one with the lower ID came last.
    pub(super) tie_order: BTreeMap<(i64, i64), bool>,
}

/// The history of one event.
#[derive(Debug, Default)]
pub(super) struct Event {
    pub(super) versions: Vec<Write>,
    /// How often its stream's group has been replaced by a state without its last version.
    pub(super) losses: u32,
    /// Set if it ever had an erased card. Clients no longer write to it.
    pub(super) erasure: Option<Erasure>,
    /// The last version, if the view of cards had it under another card when an erasure began, and no group was lost since.
    pub(super) survivor: Option<Version>,
}

/// What an erasure has done to an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Erasure {
    /// Views may lack the event until it ends.
    InProgress,
    /// Only earlier versions had the card.
    Versions,
    /// Its last row had the card.
    Whole,
    /// The stream had lost versions by then, so the erasure may have seen an outdated state, or a copy without the card.
    Uncertain,
}

impl Copies {
    pub(super) fn add(&mut self, event: i64, view: View, entity: EntityKey, version: Version) {
        let known = self.0.entry((event, view, entity)).or_default();
        *known = version.max(*known);
    }

    pub(super) fn get(&self, event: i64, view: View, entity: &EntityKey) -> Option<Version> {
        self.0.get(&(event, view, entity.clone())).copied()
    }

    /// Those of the entities that a group owns.
    pub(super) fn of_entities(&self, owns: impl Fn(&EntityKey) -> bool) -> Self {
        let mut own = self.clone();
        own.0.retain(|(_, _, entity), _| owns(entity));
        own
    }

    /// Forgets that derived views have these events.
    pub(super) fn forget_derived(&mut self, events: &BTreeSet<i64>) {
        self.0
            .retain(|(event, view, _), _| *view == View::Payments || !events.contains(event));
    }

    /// Forgets the copies in derived views that are newer than `newest` returns for their event and view.
    pub(super) fn limit(&mut self, newest: impl Fn(i64, View) -> Option<Version>) {
        self.0.retain(|(event, view, _), version| {
            *view == View::Payments || Some(*version) <= newest(*event, *view)
        });
    }

    /// The floors of an event, given the copies of all groups.
    pub(super) fn floors<'a>(all: impl Iterator<Item = &'a Self>, event: i64) -> Floors {
        let mut floors = Floors::new();
        let first = (event, View::Payments, EntityKey(Vec::new()));
        for copies in all {
            let own = copies.0.range(&first..).take_while(|((id, ..), _)| *id == event);
            for ((_, view, _), version) in own {
                let floor = floors.entry(*view).or_default();
                *floor = (*version).max(*floor);
            }
        }
        floors
    }
}

impl Model {
    /// The write with this amount, if a client has sent one.
    pub(super) fn write(&self, amount: i64) -> Option<&Write> {
        self.sent.get(usize::try_from(amount).ok()?)
    }

    /// Records that the stream has stored a write as a new version.
    pub(super) fn store(&mut self, write: Write) -> Version {
        let event = self.events.entry(write.event).or_default();
        event.versions.push(write);
        event.versions.len() - 1
    }

    /// The events that clients have ever sent with this card.
    pub(super) fn events_of(&self, card: u64) -> BTreeSet<i64> {
        let writes = self.sent.iter().filter(|it| it.card == card && !it.is_deletion);
        writes.map(|it| it.event).collect()
    }

    pub(super) fn is_erased(&self, write: &Write) -> bool {
        !write.is_deletion && self.erased_cards.contains(&write.card)
    }

    /// `floors` are those of the card's events.
    pub(super) fn begin_erasure(&mut self, card: u64, floors: &BTreeMap<i64, Floors>) {
        self.erased_cards.insert(card);
        for (id, floors) in floors {
            let event = self.events.entry(*id).or_default();
            let is_kept = |version: &Version| {
                let write = &event.versions[*version];
                event.is_last(*version) && !write.is_deletion && !self.erased_cards.contains(&write.card)
            };
            event.survivor = floors.get(&View::ByCard).copied().filter(is_kept);
            event.erasure = Some(Erasure::InProgress);
        }
    }

    pub(super) fn end_erasure(&mut self, card: u64) {
        for id in self.events_of(card) {
            let event = &self.events[&id];
            let last_row = event.versions.iter().rfind(|it| !it.is_deletion);
            let erasure = if event.is_exposed() {
                Erasure::Uncertain
            } else if last_row.is_none_or(|it| self.is_erased(it)) {
                Erasure::Whole
            } else {
                Erasure::Versions
            };
            self.events.entry(id).or_default().erasure = Some(erasure);
        }
    }

    /// Checks what a read of one entity has returned of an event, if the read was not reported as incomplete. `own` is the entity's
    /// copy, and `shown` the amount of the row.
    pub(super) fn check_read(
        &self,
        id: i64,
        (view, entity): (View, &EntityKey),
        floors: &Floors,
        own: Option<Version>,
        shown: Option<i64>,
    ) -> Result<(), String> {
        let event = &self.events[&id];
        let acknowledged = self.acknowledged.get(&(id, view)).copied();
        let stored = floors.get(&View::Payments).copied();
        // After a loss, the stream may have a later version without ever having had the acknowledged one.
        let in_stream = if event.is_exposed() && stored > acknowledged {
            None
        } else {
            acknowledged.min(stored)
        };
        let in_views = acknowledged
            .filter(|it| event.is_last(*it) && event.merges_copies() && covers(floors, *it, view));
        let Some(required) = own.max(in_stream).max(in_views) else {
            return Ok(());
        };
        let amount_here =
            |write: &Write| (write.entity(view).as_ref() == Some(entity)).then_some(write.amount);
        let allowed = &event.versions[required..];
        // Until the reconciliation, a stream cannot reach the entities that only its lost versions name.
        let may_remain = event.is_exposed() && amount_here(&allowed[0]).is_none();
        if may_remain || allowed.iter().any(|it| amount_here(it) == shown) {
            return Ok(());
        }
        Err(format!(
            "{view:?} of {entity:?} shows amount {shown:?} for event {id}, but needs version {required} of {}",
            event.describe()
        ))
    }
}

impl Event {
    /// Whether its stream has ever lost its last version.
    pub(super) const fn is_exposed(&self) -> bool {
        self.losses > 0
    }

    /// Whether the columns of its copies must be combined. After a second loss, some may follow the original write and some the rebuilt
    /// row, and the stream cannot know that these are the same.
    const fn merges_copies(&self) -> bool {
        self.losses <= 1
    }

    pub(super) const fn is_last(&self, version: Version) -> bool {
        version + 1 == self.versions.len()
    }

    /// The first version that a write has added. It adds another if it is retried after its group has lost the response.
    pub(super) fn first_version(&self, amount: i64) -> Option<Version> {
        self.versions.iter().position(|it| it.amount == amount)
    }

    pub(super) fn last_version(&self, amount: i64) -> Option<Version> {
        self.versions.iter().rposition(|it| it.amount == amount)
    }

    fn describe(&self) -> String {
        let describe = |(version, write): (Version, &Write)| {
            if write.is_deletion {
                return format!("{version}: deleted");
            }
            let merchant = write
                .merchant
                .map_or_else(|| "null".to_owned(), |it| format!("m{it}"));
            format!("{version}: {} c{} {merchant}", write.amount, write.card)
        };
        let versions: Vec<String> = self.versions.iter().enumerate().map(describe).collect();
        format!("[{}]", versions.join(", "))
    }
}

/// Whether the views that have a version know all fields of `view` between them.
fn covers(floors: &Floors, version: Version, view: View) -> bool {
    let holders = floors.iter().filter(|(_, floor)| **floor == version);
    let known: BTreeSet<Field> = holders.flat_map(|(holder, _)| holder.fields()).collect();
    view.fields().all(|it| known.contains(&it))
}
