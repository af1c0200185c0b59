//! Erases a card. It sends the commands of `node/ops/src/erasure/streams.rs` in the same order, because that code needs a whole node.
//!
//! Drains, reads of events and projections are production code. Change both files together.

pub(super) mod suppression;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use covey_state::catalog::InstalledView;
use covey_state::entity::EntityKey;
use covey_state::governance::erasure::Erasure;
use covey_state::row::RowVersion;
use covey_state::rows::derivation::StreamCommand;
use covey_state::{Command, GroupId, Key, Record, Rejection, Timestamp, Value, ViewId};
use covey_streams::outbox::{self, OutboxId};
use covey_streams::{Catalog as _, Error, Groups as _, Projection, StreamEvent, erased, read_some};

use super::group::{Control, Group};
use super::network::Access;
use super::schema::{Field, View, card_name};

/// Events of a view, each by its entity and its event key.
type Events = BTreeSet<(EntityKey, EntityKey)>;

/// One attempt to erase a card.
struct Run<'a> {
    access: &'a Access,
    control: Arc<Control>,
    card: u64,
    /// The only data group to change, in the repair of that group.
    only: Option<GroupId>,
}

/// The events that refer to the card.
#[derive(Default)]
struct Found {
    /// Those whose current version does.
    current: BTreeSet<EntityKey>,
    /// The replaced versions that do, by event.
    replaced: BTreeMap<EntityKey, BTreeSet<RowVersion>>,
    tombstones: BTreeSet<EntityKey>,
    /// All rows of those events, each with its ID.
    rows: Vec<(EntityKey, Vec<Value>)>,
}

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
        self.erase_found().await?;
        if self.only.is_none() {
            erased::erase_lost_versions(self.access, &*self.control, self.control.stream()).await?;
        }
        Ok(())
    }

    async fn erase_found(&self) -> Result<(), Error> {
        let lost = self.suppress_lost().await?;
        for view in self.card_views() {
            self.erase_rows(view).await?;
        }
        self.drain().await?;
        let found = self.search(lost).await?;
        if found.current.is_empty() && found.replaced.is_empty() {
            return Ok(());
        }
        self.write_tombstones(&found.tombstones).await?;
        for view in self.control.stream_views().derived {
            self.erase_derived(view, &found).await?;
        }
        let current = found.current.iter().map(|id| (id.clone(), EntityKey(Vec::new())));
        self.erase_events(self.stream(), &Events::from_iter(current))
            .await?;
        self.erase_versions(&found).await?;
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
            self.erase_derived(view, &found).await?;
        }
        self.erase_versions(&found).await?;
        self.drain().await
    }

    /// Gives tombstones to the events that only the card's own views name, and returns those whose groups are included.
    async fn suppress_lost(&self) -> Result<BTreeSet<EntityKey>, Error> {
        let control = &self.control;
        let group = control.group_of(&self.entity());
        let mut lost = BTreeSet::new();
        if !self.includes(group) || (self.only.is_none() && !control.awaits_reconciliation()) {
            return Ok(lost);
        }
        let views = control.stream_views();
        let is_current = views
            .lost_since(control.cluster_record(), &control.slots, group)
            .is_none();
        for view in self.card_views() {
            let mut states = self.current_events(group, view).await?;
            let skipped = states.extract_if(.., |id, _| !self.includes(control.group_of(id)));
            let skipped = Vec::from_iter(skipped.map(|(id, _)| id));
            if is_current {
                lost.extend(skipped);
            }
            for event in self.read_events(states.keys().cloned().collect()).await? {
                let written = event.versions.iter().map(|(it, _)| it.row.log_index).max();
                if written < states.get(&event.id).copied() {
                    lost.insert(event.id);
                }
            }
        }
        if !lost.is_empty() {
            self.write_tombstones(&lost).await?;
        }
        lost.retain(|id| self.includes(control.group_of(id)));
        Ok(lost)
    }

    /// The events that the card has now in a view, each with the state of the stream that it follows.
    async fn current_events(&self, group: GroupId, view: ViewId) -> Result<BTreeMap<EntityKey, u64>, Error> {
        let card = self.entity();
        let from = Key::Event(card.clone(), view, EntityKey(Vec::new()));
        let is_own = |key: &Key| matches!(key, Key::Event(entity, id, _) if *entity == card && *id == view);
        let request = self.access.fresh();
        let records = request.read(group, |data| Ok(data.scan(&from, is_own, usize::MAX)));
        let mut states = BTreeMap::new();
        for entry in records.await? {
            if let (Key::Event(_, _, id), Record::Event(event)) = entry
                && event.current().is_some_and(|it| !it.deleted)
            {
                states.insert(id, event.derived_from.unwrap_or_default().index);
            }
        }
        Ok(states)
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

    async fn search(&self, lost: BTreeSet<EntityKey>) -> Result<Found, Error> {
        let mut found = Found {
            current: lost,
            ..Found::default()
        };
        let mut rows = Vec::new();
        for (id, _, values) in self.scan_stream(|key| matches!(key, Key::Latest(..))).await? {
            found.current.insert(id.clone());
            rows.push((id, values));
        }
        for (id, version, values) in self.scan_stream(|key| matches!(key, Key::Replaced(..))).await? {
            found.replaced.entry(id.clone()).or_default().insert(version);
            rows.push((id, values));
        }
        found.tombstones.extend(rows.iter().map(|(id, _)| id.clone()));
        found.replaced.retain(|id, _| !found.current.contains(id));
        let ids = Vec::from_iter(found.current.iter().chain(found.replaced.keys()).cloned());
        for event in self.read_events(ids).await? {
            rows.extend(event.rows().map(|values| (event.id.clone(), values.clone())));
            let stored = event.versions.iter().rfind(|(_, values)| values.is_some());
            let last = event.kept_row().or(stored.map(|(version, _)| version.row));
            let erased = found.replaced.get(&event.id);
            if last
                .zip(erased)
                .is_some_and(|(last, erased)| !erased.contains(&last))
            {
                found.tombstones.remove(&event.id);
            } else if event.kept_row().is_some() {
                found.replaced.remove(&event.id);
                found.current.insert(event.id);
            }
        }
        found.rows = rows;
        Ok(found)
    }

    /// The stream's rows with the card under keys of one kind, each with its event ID and version.
    async fn scan_stream(
        &self,
        is_wanted: fn(&Key) -> bool,
    ) -> Result<Vec<(EntityKey, RowVersion, Vec<Value>)>, Error> {
        let card = Value::String(card_name(self.card));
        let scan = |data: &Group| {
            let mut rows = Vec::new();
            for entry in data.state.entries().filter(|(key, _)| is_wanted(key)) {
                if let (Key::Latest(id, view) | Key::Replaced(id, view, _), Record::Row(row)) = entry
                    && *view == self.stream()
                    && row.values.contains(&card)
                {
                    rows.push((id.clone(), row.version(), row.values.clone()));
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

    async fn write_tombstones(&self, events: &BTreeSet<EntityKey>) -> Result<(), Error> {
        suppression::write_tombstones(self.access, self.card, events, |it| self.includes(it)).await
    }

    async fn erase_derived(&self, view: &InstalledView, found: &Found) -> Result<(), Error> {
        let projection = Projection::new(self.control.stream(), view)?;
        let mut events = Events::new();
        for (id, values) in &found.rows {
            let id = Vec::from_iter(id.0.iter().map(Value::from));
            events.extend(
                projection
                    .entity(&id, values)
                    .map(|it| (it, projection.event(&id))),
            );
        }
        self.erase_events(view.id, &events).await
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
        self.commit_in_owners(Vec::from_iter(found.replaced.clone()), erasure)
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
