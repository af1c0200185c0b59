//! Compares the events of a derived view with its stream. A copy that the stream has lost returns to it, and any other that the stream
//! lacks is removed from the view.
//!
//! A stream lacks an event for one of two reasons: its group has lost writes, or the view's group has lost an erasure. If both groups have
//! lost writes, the stream's suppression list decides.
//!
//! Invariant: a copy is removed only after the stream has been offered it, or has been seen to have lost nothing.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use covey_state::catalog::completeness::StreamViews;
use covey_state::catalog::{InstalledView, Phase};
use covey_state::entity::EntityKey;
use covey_state::governance::erasure::{ERASURE_BATCH_MAX, ERASURE_MICROS_MAX, Erasure};
use covey_state::machine::planted::{Bug, is_planted};
use covey_state::machine::validation::ROWS_MAX;
use covey_state::rows::derivation::{LogTime, StreamCommand};
use covey_state::rows::last_copies::{Copies, EventCopy, copy_for_stream};
use covey_state::rows::suppression::{
    FIRST_ENTRY, SUPPRESSION_BATCH_MAX, SuppressionList, confirmed_erasures,
};
use covey_state::topology::Cluster;
use covey_state::{ClusterFeature, Command, GroupId, Key, Record, Timestamp, ViewId};

use super::walk::{Page, STEP_RECORDS, ScannedEvent, first_place};
use crate::groups::{GroupWalk, propose};
use crate::projection::COMMAND_BYTES_MAX;
use crate::{Catalog, Error, Groups, Projection, Scan, StreamEvent, read_some};

/// The maximum number of confirmed erasures that a command names. The latest are named.
const CONFIRMED_MAX: usize = 100_000;

/// The times of the erasures that are confirmed in each group. They are read once in a history, before the group's copies.
#[derive(Default)]
pub(super) struct Confirmations(BTreeMap<GroupId, BTreeSet<Timestamp>>);

/// A derived view with its stream, in one history of the cluster.
pub(super) struct Comparison<'a> {
    catalog: &'a dyn Catalog,
    cluster: &'a Cluster,
    views: &'a StreamViews<'a>,
    view: &'a InstalledView,
    projection: Projection<'a>,
}

/// An entity's copy of an event.
struct ViewCopy<'a> {
    /// The event's ID in the stream.
    id: EntityKey,
    scanned: &'a ScannedEvent,
}

/// How a copy differs from the stream.
#[derive(Clone, Copy)]
struct Difference {
    /// It follows a later write than the last one that the stream has stored. Other views may have returned the same, with other columns.
    is_lost: bool,
    /// It also follows a later write than the copies that have been returned.
    is_ahead: bool,
    /// It is an earlier state of a kept event, and later than the state that the stream can derive for this view. An old backup has
    /// brought it back, and another entity may have an even earlier one.
    is_intermediate: bool,
    /// No version in the stream has its entity, or the stream has none of its versions because the event was erased and pushed again.
    is_unknown: bool,
}

/// Compares only some events, ahead of the stream's reconciliation. Afterwards, the stream has every surviving version of them.
pub async fn return_copies(
    groups: &dyn Groups,
    stream: ViewId,
    ids: &BTreeSet<EntityKey>,
) -> Result<(), Error> {
    let catalog = groups.renewed().sync_catalog().await?;
    let Some((cluster, stream)) = catalog.cluster().zip(catalog.view_by_id(stream)) else {
        return Ok(());
    };
    let views = StreamViews::new(stream, catalog.views().values());
    if ids.is_empty() || !views.awaits_reconciliation(cluster) {
        return Ok(());
    }
    let mut confirmations = Confirmations::default();
    for view in &views.derived {
        let comparison = Comparison::new(&*catalog, cluster, &views, view)?;
        let is_wanted = |it: &ScannedEvent| {
            let id = stream.event_id(view, &it.entity, &it.key);
            id.is_some_and(|id| ids.contains(&id))
        };
        let mut walk = GroupWalk::of_span(view.span);
        while let Some(group) = walk.current() {
            let mut next = Some(first_place());
            while let Some(from) = next {
                let groups = &*groups.renewed();
                let mut page = Page::read(groups, group, view.id, from, STEP_RECORDS).await?;
                page.events.retain(is_wanted);
                comparison.resolve(groups, &page, &mut confirmations).await?;
                next = page.next;
            }
            walk.advance(&*groups.renewed()).await?;
        }
    }
    Ok(())
}

impl Confirmations {
    async fn of(&mut self, groups: &dyn Groups, group: GroupId) -> Result<&BTreeSet<Timestamp>, Error> {
        let vacant = match self.0.entry(group) {
            Entry::Occupied(known) => return Ok(known.into_mut()),
            Entry::Vacant(vacant) => vacant,
        };
        let mut entries = BTreeMap::new();
        let mut next = Some(FIRST_ENTRY);
        while let Some(from) = next {
            let scan = Scan::of_kind(from, SUPPRESSION_BATCH_MAX + 1);
            let mut page = groups.renewed().scan(group, scan).await?;
            let mut rest = page.split_off(page.len().min(SUPPRESSION_BATCH_MAX));
            next = rest.pop().map(|(key, _)| key);
            for entry in page {
                if let (Key::Suppression(hash), Record::Suppression(entry)) = entry {
                    entries.insert(hash, entry);
                }
            }
        }
        Ok(vacant.insert(confirmed_erasures(&entries)))
    }
}

impl<'a> Comparison<'a> {
    pub(super) fn new(
        catalog: &'a dyn Catalog,
        cluster: &'a Cluster,
        views: &'a StreamViews<'a>,
        view: &'a InstalledView,
    ) -> Result<Self, Error> {
        Ok(Self {
            catalog,
            cluster,
            views,
            view,
            projection: Projection::new(views.stream, view)?,
        })
    }

    /// Returns or removes the copies of a page that differ from the stream.
    pub(super) async fn resolve(
        &self,
        groups: &dyn Groups,
        page: &Page,
        confirmations: &mut Confirmations,
    ) -> Result<(), Error> {
        let mut differing = self.compare(groups, self.owned(groups, page)).await?;
        if differing.is_empty() {
            return Ok(());
        }
        if self.cluster.version.supports(ClusterFeature::StreamRecovery) {
            let lost = differing.iter().filter(|(copy, difference)| {
                let is_needed = difference.is_intermediate && !difference.is_unknown;
                is_needed || self.has_lost_writes(self.group_of(&copy.id))
            });
            let lost = lost.map(|(copy, _)| copy).collect();
            let confirmed = confirmations.of(groups, page.group).await?;
            self.send_copies(groups, page.group, lost, confirmed).await?;
            let copies = differing.into_iter().map(|(copy, _)| copy).collect();
            differing = self.compare(groups, copies).await?;
            differing.retain(|(_, difference)| difference.is_ahead || difference.is_unknown);
            let marks: Vec<_> = differing.extract_if(.., |(copy, it)| copy.is_mark(*it)).collect();
            self.erase_rows(groups, page.group, &marks).await?;
        } else {
            let last_erasure = last_erasure(groups).await?;
            differing
                .retain(|(copy, difference)| difference.is_unknown && self.may_be_erased(copy, last_erasure));
        }
        self.remove(groups, page.group, &differing).await
    }

    /// The copies of a page, without those that its group has given away in a split.
    fn owned<'p>(&self, groups: &dyn Groups, page: &'p Page) -> Vec<ViewCopy<'p>> {
        let routing = groups.catalog();
        let mut copies = Vec::new();
        for scanned in &page.events {
            if routing.slots().group_of_entity(self.view.span, &scanned.entity) == page.group
                && let Some(id) = self
                    .views
                    .stream
                    .event_id(self.view, &scanned.entity, &scanned.key)
            {
                copies.push(ViewCopy { id, scanned });
            }
        }
        copies
    }

    /// Reads the stream, and returns the copies that differ from it.
    async fn compare<'p>(
        &self,
        groups: &dyn Groups,
        copies: Vec<ViewCopy<'p>>,
    ) -> Result<Vec<(ViewCopy<'p>, Difference)>, Error> {
        let mut by_id = BTreeMap::<EntityKey, Vec<ViewCopy<'p>>>::new();
        for copy in copies {
            by_id.entry(copy.id.clone()).or_default().push(copy);
        }
        let mut pending: Vec<EntityKey> = by_id.keys().cloned().collect();
        let mut differing = Vec::new();
        while !pending.is_empty() {
            for event in read_some(groups, self.views.stream, &mut pending).await? {
                for copy in by_id.remove(&event.id).unwrap_or_default() {
                    let mut entities = event
                        .rows()
                        .filter_map(|(at, it)| self.projection.entity(event.row(at, it)));
                    let difference = Difference {
                        is_lost: copy.state().index > event.last_stored_write(),
                        is_ahead: copy.state().index > event.last_write(),
                        is_intermediate: self.is_intermediate(&copy, &event),
                        is_unknown: !entities.any(|it| it == copy.scanned.entity)
                            || self.predates(&copy, &event),
                    };
                    if difference.is_lost || difference.is_unknown {
                        differing.push((copy, difference));
                    }
                }
            }
        }
        Ok(differing)
    }

    fn is_intermediate(&self, copy: &ViewCopy<'_>, event: &StreamEvent) -> bool {
        let state = copy.state().index;
        event.kept_row().is_some() && self.projection.state(event) < state && state < event.last_write()
    }

    /// Whether a recovered group's copy is older than every version of an event that has lost none. It can be derived again in full.
    fn predates(&self, copy: &ViewCopy<'_>, event: &StreamEvent) -> bool {
        let mut writes = event.versions.iter().map(|(version, _)| version.row.log_index);
        if !writes.all(|it| it > copy.state().index)
            || self.cluster.version.lacks(ClusterFeature::StreamRecovery)
        {
            return false;
        }
        let group = self
            .catalog
            .slots()
            .group_of_entity(self.view.span, &copy.scanned.entity);
        self.has_lost_writes(group) && !self.has_lost_writes(self.group_of(&copy.id)) && event.lost.is_none()
    }

    /// Reads copies from the view's group, and sends them to the groups of the stream.
    async fn send_copies(
        &self,
        groups: &dyn Groups,
        group: GroupId,
        copies: Vec<&ViewCopy<'_>>,
        confirmed: &BTreeSet<Timestamp>,
    ) -> Result<(), Error> {
        let is_backfilled = self.view.phase == Phase::Active && !self.has_lost_writes(group);
        let mut pending = copies.as_slice();
        while !pending.is_empty() {
            let keys = pending
                .iter()
                .map(|it| (it.scanned.entity.clone(), it.scanned.key.clone()));
            let read = groups.read_copies(group, self.view.id, keys.collect()).await?;
            let (first, rest) = pending.split_at(read.len().clamp(1, pending.len()));
            pending = rest;
            let routing = groups.catalog();
            // After another recovery, the group may lack the confirmed erasures. Every node knows of it before the group serves reads.
            if routing.cluster().map(Cluster::history) != Some(self.cluster.history()) {
                return Err(Error::ViewChanging);
            }
            let mut by_group = BTreeMap::<(GroupId, bool), Vec<(EntityKey, EventCopy)>>::new();
            for (copy, read) in first.iter().zip(read) {
                let Some(read) = read else { continue };
                let stream = self.views.stream;
                // A backfill passes over an event that lacks one of the new columns.
                let is_filled = is_backfilled && read.read_at >= self.view.changed_at;
                let is_unrepaired = self.is_unrepaired(read.read_at);
                let translated = copy_for_stream(stream, self.view, &copy.scanned.entity, read, is_filled);
                let target = routing.slots().group_of_entity(stream.span, &copy.id);
                by_group
                    .entry((target, is_unrepaired))
                    .or_default()
                    .push((copy.id.clone(), translated));
            }
            for ((target, is_unrepaired), events) in by_group {
                for events in batches(events) {
                    let copies = Copies {
                        entity_keys: self.catalog.entity_keys(self.views.stream),
                        confirmed: if is_unrepaired { BTreeSet::new() } else { relevant(confirmed, &events) },
                        events,
                    };
                    let command = StreamCommand::Return(self.views.stream.id, Box::new(copies));
                    propose(groups, target, command).await?;
                }
            }
        }
        Ok(())
    }

    /// Erases copies from the view. Those that the stream has are then derived again.
    async fn remove(
        &self,
        groups: &dyn Groups,
        group: GroupId,
        copies: &[(ViewCopy<'_>, Difference)],
    ) -> Result<(), Error> {
        if copies.is_empty() {
            return Ok(());
        }
        self.check_history(groups).await?;
        for copies in copies.chunks(ERASURE_BATCH_MAX) {
            let keys = copies
                .iter()
                .map(|(it, _)| (it.scanned.entity.clone(), it.scanned.key.clone()));
            let erasure = Erasure::Events {
                view: self.view.id,
                events: keys.collect(),
            };
            groups.propose(group, Command::Erase(erasure)).await?;
        }
        Ok(())
    }

    /// Erases the rows of copies, and keeps their records.
    async fn erase_rows(
        &self,
        groups: &dyn Groups,
        group: GroupId,
        copies: &[(ViewCopy<'_>, Difference)],
    ) -> Result<(), Error> {
        let mut versions = Vec::new();
        for (copy, _) in copies {
            let ScannedEvent {
                entity, key, record, ..
            } = copy.scanned;
            let rows = record.versions().iter().filter(|it| !it.deleted);
            let rows: BTreeSet<_> = rows.map(|it| it.row).collect();
            if !rows.is_empty() {
                versions.push(((entity.clone(), key.clone()), rows));
            }
        }
        if !versions.is_empty() {
            self.check_history(groups).await?;
        }
        for batch in versions.chunks(ERASURE_BATCH_MAX) {
            let erasure = Erasure::DerivedVersions {
                view: self.view.id,
                versions: batch.iter().cloned().collect(),
            };
            groups.propose(group, Command::Erase(erasure)).await?;
        }
        Ok(())
    }

    /// A recovery is recorded before its groups restart. Without a new one, the stream was read with the losses that are known here.
    async fn check_history(&self, groups: &dyn Groups) -> Result<(), Error> {
        let current = groups.sync_catalog().await?;
        if current.cluster().map(Cluster::history) != Some(self.cluster.history()) {
            return Err(Error::ViewChanging);
        }
        Ok(())
    }

    /// Before [`ClusterFeature::StreamRecovery`], no group checks the suppression list for a copy. So a view keeps those that it
    /// derived after the last erasure, or after the time to which the lost groups have returned.
    fn may_be_erased(&self, copy: &ViewCopy<'_>, last_erasure: Option<Timestamp>) -> bool {
        let derived_at = copy.state().time;
        let lost_since = self
            .view
            .derived_in
            .and_then(|it| self.cluster.complete_until(it));
        last_erasure.is_some_and(|it| derived_at <= it) && lost_since.is_none_or(|it| derived_at <= it)
    }

    /// Whether a copy with this time was derived from a group before its repair. It may have reached the view after a confirmed erasure.
    fn is_unrepaired(&self, read_at: Timestamp) -> bool {
        let recoveries = &self.cluster.recoveries;
        let finished = recoveries.finished_repairs.iter().map(|it| &it.since);
        recoveries
            .repairs
            .values()
            .chain(finished)
            .any(|it| *it == read_at)
    }

    fn group_of(&self, id: &EntityKey) -> GroupId {
        self.catalog.slots().group_of_entity(self.views.stream.span, id)
    }

    fn has_lost_writes(&self, group: GroupId) -> bool {
        if is_planted(Bug::DeleteLastCopies) {
            return false;
        }
        self.views
            .lost_since(self.cluster, self.catalog.slots(), group)
            .is_some()
    }
}

impl ViewCopy<'_> {
    /// Whether it only shows that the event has left an entity that the stream does not know. A later recovery may bring back a version of
    /// that entity, which this mark then ends.
    fn is_mark(&self, difference: Difference) -> bool {
        let has_left = self.scanned.record.current().is_some_and(|it| it.deleted);
        has_left && difference.is_lost && !difference.is_ahead
    }

    fn state(&self) -> LogTime {
        self.scanned.record.derived_from.unwrap_or_default()
    }
}

/// When the cluster last erased an entity.
async fn last_erasure(groups: &dyn Groups) -> Result<Option<Timestamp>, Error> {
    let list = groups.get(GroupId::CONTROL, Key::SuppressionList).await?;
    let list = list.and_then(|it| SuppressionList::try_from(it).ok());
    Ok(list.and_then(|it| it.newest))
}

/// The confirmed erasures that the stream would otherwise apply to copies that were pushed after them.
fn relevant(confirmed: &BTreeSet<Timestamp>, events: &[(EntityKey, EventCopy)]) -> BTreeSet<Timestamp> {
    let last_read = events.iter().map(|(_, copy)| copy.read_at).max();
    let until = last_read.unwrap_or_default().plus_micros(ERASURE_MICROS_MAX);
    confirmed
        .range(..=until)
        .rev()
        .take(CONFIRMED_MAX)
        .copied()
        .collect()
}

/// Divides copies into the contents of commands.
fn batches(events: Vec<(EntityKey, EventCopy)>) -> Vec<Vec<(EntityKey, EventCopy)>> {
    let mut batches = Vec::new();
    let mut batch = Vec::new();
    let mut versions = 0;
    let mut bytes = 0;
    for (id, copy) in events {
        if bytes >= COMMAND_BYTES_MAX || versions + copy.versions.len() > ROWS_MAX {
            batches.push(std::mem::take(&mut batch));
            versions = 0;
            bytes = 0;
        }
        versions += copy.versions.len();
        bytes += copy.bytes();
        batch.push((id, copy));
    }
    batches.push(batch);
    batches
}
