//! Erases a card. It sends the commands of `node/ops/src/erasure/streams.rs` in the same order, because that code needs a whole node.
//!
//! Drains, reads of events, comparisons and the decisions about each event are production code. Change both files together.

pub(super) mod suppression;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use covey_state::entity::EntityKey;
use covey_state::governance::erasure::Erasure;
use covey_state::row::{Row, RowVersion};
use covey_state::rows::derivation::StreamCommand;
use covey_state::rows::event::Event;
use covey_state::{Command, GroupId, Key, Record, Rejection, Timestamp, Value, ViewId};
use covey_streams::erased::found::{Departures, Events, Found, OwnCopy};
use covey_streams::outbox::{self, OutboxId};
use covey_streams::{Catalog as _, Error, Groups as _, StreamEvent, backfill, erased, read_some};

use self::suppression::Tombstone;
use super::group::{Control, Group};
use super::network::Access;
use super::schema::{Field, View, card_name};

/// One attempt to erase a card.
struct Run<'a> {
    access: &'a Access,
    control: Arc<Control>,
    card: u64,
    /// The only data group to change, in the repair of that group.
    only: Option<GroupId>,
}

/// A row of the stream with the card: its event ID, and whether it is the current one.
type Match = (EntityKey, Row, bool);

/// An operator's request.
pub(super) async fn erase(access: &Access, card: u64) -> Result<(), Error> {
    let history = access.fresh().sync_control().await?.cluster_record().history();
    suppression::record(access, card).await?;
    Run::new(access, card, None).await?.erase().await?;
    suppression::complete(access, card, history).await
}

/// Repeats the erasures that are pending or began after a time, in all groups or in one that lacks their end.
pub(super) async fn repeat(access: &Access, only: Option<GroupId>, since: Timestamp) -> Result<(), Error> {
    let history = access.fresh().sync_control().await?.cluster_record().history();
    suppression::replicate(access, |group| only.is_none_or(|it| it == group)).await?;
    let cards = access.sim.lock().model.erased_cards.clone();
    for card in cards {
        let entry = suppression::entry(access, GroupId::CONTROL, card).await?;
        if let Some(group) = only
            && entry.is_some_and(|it| !it.is_pending)
            && suppression::entry(access, group, card).await? == entry
        {
            continue;
        }
        if entry.is_some_and(|it| it.is_pending || it.revision >= since) {
            access
                .sim
                .lock()
                .note("repeated erasures", format_args!("c{card} in {only:?}"));
            Run::new(access, card, only).await?.erase().await?;
            if only.is_none() {
                suppression::complete(access, card, history).await?;
            }
        }
    }
    Ok(())
}

impl<'a> Run<'a> {
    async fn new(access: &'a Access, card: u64, only: Option<GroupId>) -> Result<Self, Error> {
        Ok(Self {
            access,
            control: access.fresh().sync_control().await?,
            card,
            only,
        })
    }

    async fn erase(&self) -> Result<(), Error> {
        let departures = self.departures().await?;
        let lost = self.suppress_lost().await?;
        for view in self.card_views() {
            self.erase_rows(view).await?;
        }
        self.drain().await?;
        let found = self.search(&lost, &departures).await?;
        let is_empty = found.ids().is_empty();
        self.erase_found(found).await?;
        if self.control.awaits_reconciliation() && !is_empty {
            self.erase_found(self.search(&BTreeSet::new(), &departures).await?)
                .await?;
        }
        if self.only.is_none() {
            erased::erase_lost_versions(self.access, &*self.control, self.control.stream()).await?;
        }
        Ok(())
    }

    async fn erase_found(&self, mut found: Found) -> Result<(), Error> {
        if found.ids().is_empty() {
            return Ok(());
        }
        let history = self.control.cluster_record().history();
        if self
            .access
            .fresh()
            .sync_control()
            .await?
            .cluster_record()
            .history()
            != history
        {
            return Err(Error::ViewChanging);
        }
        let erased = found.versions.keys().filter(|id| !found.survivors.contains(id));
        self.write_tombstones(&erased.map(|id| (id.clone(), None)).collect())
            .await?;
        let withhold = |versions: Vec<(EntityKey, BTreeSet<RowVersion>)>| Erasure::Withhold {
            view: self.stream(),
            history,
            versions: versions.into_iter().collect(),
        };
        self.commit_in_owners(Vec::from_iter(found.versions.clone()), withhold)
            .await?;
        let latest = self.fence().await?;
        for event in self.read_events(Vec::from_iter(found.ids())).await? {
            found.add_rows(&event);
        }
        self.erase_withheld(&latest, &found).await?;
        let whole = found.whole.iter().map(|id| (id.clone(), EntityKey(Vec::new())));
        self.erase_events(self.stream(), &Events::from_iter(whole))
            .await?;
        self.erase_versions(&found).await?;
        if self.control.awaits_reconciliation() {
            self.erase_in_views(&*self.fence().await?, &found).await?;
            self.erase_versions(&found).await?;
        }
        self.drain().await
    }

    async fn fence(&self) -> Result<Arc<Control>, Error> {
        let barrier = Command::Stream(StreamCommand::Barrier);
        self.access.fresh().commit(GroupId::CONTROL, barrier).await?;
        let latest = self.access.fresh().sync_control().await?;
        for view in latest.stream_views().derived {
            if !self.control.views.contains_key(&view.definition.name) {
                let install = Command::InstallSchema(view.clone());
                self.access.broadcast(&install, |it| self.includes(it)).await?;
            }
            let raise = Command::Stream(StreamCommand::RaiseFloor(view.id, latest.log_time()));
            self.access.broadcast(&raise, |it| self.includes(it)).await?;
        }
        Ok(latest)
    }

    /// Gives tombstones to what only the card's own views link to it, and returns those whose groups are included.
    async fn suppress_lost(&self) -> Result<BTreeSet<Tombstone>, Error> {
        let control = &self.control;
        let group = control.group_of(&self.entity());
        let mut lost = BTreeSet::new();
        if !self.includes(group) || (self.only.is_none() && !control.awaits_reconciliation()) {
            return Ok(lost);
        }
        for view in self.card_views() {
            let mut states = BTreeMap::new();
            for (id, event) in self.own_copies(group, view).await? {
                let source = control.group_of(&id);
                let is_skipped = !self.includes(source);
                match OwnCopy::new(&event, Timestamp::MAX) {
                    OwnCopy::Current(state) if !is_skipped => drop(states.insert(id, state)),
                    OwnCopy::Current(_) if !self.has_lost_writes(group) => drop(lost.insert((id, None))),
                    OwnCopy::Earlier(times) if is_skipped || self.has_lost_writes(source) => {
                        lost.extend(times.into_iter().map(|it| (id.clone(), Some(it))));
                    }
                    OwnCopy::Current(_) | OwnCopy::Earlier(_) => {}
                }
            }
            for event in self.read_events(states.keys().cloned().collect()).await? {
                let written = event.versions.iter().map(|(it, _)| it.row.log_index).max();
                if written < states.get(&event.id).copied() {
                    lost.insert((event.id, None));
                }
            }
        }
        if !lost.is_empty() {
            self.write_tombstones(&lost).await?;
        }
        lost.retain(|(id, _)| self.includes(control.group_of(id)));
        Ok(lost)
    }

    /// The events that have left the card. A node reads them only if the stream may lack versions.
    async fn departures(&self) -> Result<Departures, Error> {
        let group = self.control.group_of(&self.entity());
        let mut departures = Departures::new();
        if !self.includes(group) {
            return Ok(departures);
        }
        for view in self.card_views() {
            for (id, event) in self.own_copies(group, view).await? {
                if let OwnCopy::Earlier(_) = OwnCopy::new(&event, Timestamp::MAX) {
                    departures.insert(id, event.derived_from.unwrap_or_default().index);
                }
            }
        }
        Ok(departures)
    }

    /// The card's events in a view of cards.
    async fn own_copies(&self, group: GroupId, view: ViewId) -> Result<BTreeMap<EntityKey, Event>, Error> {
        let card = self.entity();
        let from = Key::Event(card.clone(), view, EntityKey(Vec::new()));
        let is_own = |key: &Key| matches!(key, Key::Event(entity, id, _) if *entity == card && *id == view);
        let request = self.access.fresh();
        let records = request.read(group, |data| Ok(data.scan(&from, is_own, usize::MAX)));
        let mut copies = BTreeMap::new();
        for entry in records.await? {
            if let (Key::Event(_, _, id), Record::Event(event)) = entry {
                copies.insert(id, event);
            }
        }
        Ok(copies)
    }

    /// Erases the card's own rows, in its former owners too.
    async fn erase_rows(&self, view: ViewId) -> Result<(), Error> {
        let entity = self.entity();
        let mut next = Some(self.control.stream().span.root_of_entity(&entity));
        while let Some(group) = next {
            let request = self.access.fresh();
            if self.includes(group) {
                let entity = entity.clone();
                request
                    .commit(group, Command::Erase(Erasure::Rows { view, entity }))
                    .await?;
                request.children(group).await?;
            }
            let control = request.control();
            let cut = control
                .slots
                .cuts_of(group)
                .iter()
                .find(|it| it.shard.owns(&entity));
            next = cut.map(|it| it.child);
        }
        Ok(())
    }

    async fn drain(&self) -> Result<(), Error> {
        if self.only.is_none() {
            let stream = self.stream();
            for group in self.access.control().data_groups() {
                outbox::drain(self.access, OutboxId { stream, group }).await?;
            }
        }
        Ok(())
    }

    async fn search(&self, lost: &BTreeSet<Tombstone>, departures: &Departures) -> Result<Found, Error> {
        let mut rows = self.matching_rows().await?;
        if self.control.awaits_reconciliation() {
            if self.only.is_none() {
                let ids = rows
                    .iter()
                    .map(|(id, ..)| id)
                    .chain(lost.iter().map(|(id, _)| id));
                let ids = ids.cloned().collect();
                backfill::return_copies(self.access, self.stream(), &ids).await?;
                rows = self.matching_rows().await?;
            } else {
                let entry = suppression::entry(self.access, GroupId::CONTROL, self.card).await?;
                if entry.is_some_and(|it| it.is_pending) {
                    rows.retain(|(id, ..)| !self.has_lost_writes(self.control.group_of(id)));
                }
            }
        }
        let named = lost.iter().filter(|(_, version)| version.is_none());
        let mut found = Found::new(named.map(|(id, _)| id.clone()).collect(), departures.clone());
        for (id, row, is_current) in rows {
            found.add_match(id, row, is_current);
        }
        let fields = self.control.stream().key_fields(&[Field::Card.name().to_owned()]);
        let fields = fields.expect("the stream has the card");
        for event in self.read_events(Vec::from_iter(found.ids())).await? {
            found.decide(&event, &fields);
        }
        Ok(found)
    }

    async fn matching_rows(&self) -> Result<Vec<Match>, Error> {
        let mut rows = self.scan_stream(|key| matches!(key, Key::Latest(..))).await?;
        rows.extend(self.scan_stream(|key| matches!(key, Key::Replaced(..))).await?);
        Ok(rows)
    }

    /// The stream's rows with the card under keys of one kind.
    async fn scan_stream(&self, is_wanted: fn(&Key) -> bool) -> Result<Vec<Match>, Error> {
        let card = Value::String(card_name(self.card));
        let scan = |data: &Group| {
            let mut rows = Vec::new();
            for entry in data.state.entries().filter(|(key, _)| is_wanted(key)) {
                if let (Key::Latest(id, view) | Key::Replaced(id, view, _), Record::Row(row)) = entry
                    && *view == self.stream()
                    && row.values.contains(&card)
                {
                    rows.push((id.clone(), row.clone(), matches!(entry.0, Key::Latest(..))));
                }
            }
            Ok(rows)
        };
        let mut rows = Vec::new();
        let mut pending = Vec::from_iter(self.control.stream().span.roots());
        while let Some(group) = pending.pop() {
            let request = self.access.fresh();
            if self.includes(group) {
                rows.extend(request.read(group, scan).await?);
                pending.extend(request.children(group).await?);
            } else {
                pending.extend(request.control().slots.cuts_of(group).iter().map(|cut| cut.child));
            }
        }
        Ok(rows)
    }

    async fn read_events(&self, mut pending: Vec<EntityKey>) -> Result<Vec<StreamEvent>, Error> {
        let mut events = Vec::new();
        while !pending.is_empty() {
            events.extend(read_some(&self.access.fresh(), self.control.stream(), &mut pending).await?);
        }
        Ok(events)
    }

    async fn write_tombstones(&self, events: &BTreeSet<Tombstone>) -> Result<(), Error> {
        suppression::write_tombstones(self.access, self.card, events, |it| self.includes(it)).await
    }

    async fn erase_in_views(&self, control: &Control, found: &Found) -> Result<(), Error> {
        for view in control.stream_views().derived {
            let events = found.events_in(control.stream(), view)?;
            self.erase_events(view.id, &events).await?;
            self.erase_leftovers(view.id, &events).await?;
        }
        Ok(())
    }

    async fn erase_withheld(&self, control: &Control, found: &Found) -> Result<(), Error> {
        let is_available = |group| self.includes(group);
        let is_recovered = |group| !self.includes(group) && self.has_lost_writes(group);
        for view in control.stream_views().derived {
            let views = (control.stream(), view);
            let planned = erased::copies::plan(self.access, views, found, &is_available).await?;
            self.erase_events(view.id, &planned.whole).await?;
            let replaced = |copies: Vec<(EntityKey, (EntityKey, BTreeSet<RowVersion>))>| {
                let versions = copies
                    .into_iter()
                    .map(|(entity, (event, it))| ((entity, event), it));
                Erasure::DerivedVersions {
                    view: view.id,
                    versions: versions.collect(),
                }
            };
            let copies = planned.replaced.into_iter();
            let copies = copies.map(|((entity, event), it)| (entity, (event, it)));
            self.commit_in_owners(copies.collect(), replaced).await?;
            self.erase_leftovers(view.id, &planned.whole).await?;
            erased::copies::erase_outdated(self.access, views, found, &is_recovered).await?;
        }
        Ok(())
    }

    async fn erase_leftovers(&self, view: ViewId, events: &Events) -> Result<(), Error> {
        let card = self.entity();
        if self.card_views().contains(&view) && events.iter().any(|(entity, _)| *entity == card) {
            let leftovers = |_| Erasure::RowsUntil {
                view,
                entity: card.clone(),
                until: Timestamp::MIN,
            };
            self.commit_in_owners(vec![(card.clone(), ())], leftovers).await?;
        }
        Ok(())
    }

    async fn erase_events(&self, view: ViewId, events: &Events) -> Result<(), Error> {
        let erasure = |events: Vec<(EntityKey, EntityKey)>| Erasure::Events {
            view,
            events: events.into_iter().collect(),
        };
        self.commit_in_owners(Vec::from_iter(events.clone()), erasure)
            .await
    }

    async fn erase_versions(&self, found: &Found) -> Result<(), Error> {
        let erasure = |versions: Vec<(EntityKey, BTreeSet<RowVersion>)>| Erasure::Versions {
            view: self.stream(),
            versions: versions.into_iter().collect(),
        };
        self.commit_in_owners(Vec::from_iter(found.single_versions()), erasure)
            .await
    }

    /// Erases items in the groups that own their entities.
    async fn commit_in_owners<T: Clone>(
        &self,
        mut pending: Vec<(EntityKey, T)>,
        erasure: impl Fn(Vec<(EntityKey, T)>) -> Erasure,
    ) -> Result<(), Error> {
        while let Some((first, _)) = pending.first() {
            let request = self.access.fresh();
            let control = request.control();
            let group = control.group_of(first);
            let own = Vec::from_iter(pending.extract_if(.., |(entity, _)| control.group_of(entity) == group));
            if !self.includes(group) {
                continue;
            }
            let result = request.commit(group, Command::Erase(erasure(own.clone()))).await;
            if let Err(Error::Rejected(Rejection::Moved(_))) = result {
                request.follow_split(group, control.last_cut(group)).await?;
                pending.extend(own);
            } else {
                result?;
            }
        }
        Ok(())
    }

    /// The views whose entity is the card.
    fn card_views(&self) -> Vec<ViewId> {
        let is_own = |view: View| view.key() == Field::Card;
        let views = self.control.declared().filter(|(view, _)| is_own(*view));
        views.map(|(_, installed)| installed.id).collect()
    }

    fn has_lost_writes(&self, group: GroupId) -> bool {
        let control = &self.control;
        let views = control.stream_views();
        views
            .lost_since(control.cluster_record(), &control.slots, group)
            .is_some()
    }

    fn includes(&self, group: GroupId) -> bool {
        self.only.is_none_or(|it| it == group)
    }

    fn entity(&self) -> EntityKey {
        EntityKey::text(card_name(self.card))
    }

    fn stream(&self) -> ViewId {
        self.control.stream().id
    }
}
