//! Compares the events of a derived view with its stream. A copy that the stream has lost returns to it, and any other that the stream
//! lacks is removed from the view.
//!
//! A stream lacks an event for one of two reasons: its group has lost writes, or the view's group has lost an erasure. If both groups have
//! lost writes, the stream's suppression list decides.
//!
//! Invariant: a copy is removed only after the stream has been offered it, or has been seen to have lost nothing.

use std::collections::BTreeMap;

use covey_state::catalog::completeness::StreamViews;
use covey_state::catalog::{InstalledView, Phase};
use covey_state::entity::EntityKey;
use covey_state::governance::erasure::{ERASURE_BATCH_MAX, Erasure};
use covey_state::machine::planted::{Bug, is_planted};
use covey_state::machine::validation::ROWS_MAX;
use covey_state::rows::derivation::{LogTime, StreamCommand};
use covey_state::rows::last_copies::{Copies, EventCopy, copy_for_stream};
use covey_state::rows::suppression::SuppressionList;
use covey_state::topology::Cluster;
use covey_state::{ClusterFeature, Command, GroupId, Key, Timestamp};

use super::walk::{Page, ScannedEvent};
use crate::groups::propose;
use crate::projection::COMMAND_BYTES_MAX;
use crate::{Catalog, Error, Groups, Projection, StreamEvent, read_some};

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
    /// No version in the stream has its entity, or the stream has none of its versions because the event was erased and pushed again.
    is_unknown: bool,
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
    pub(super) async fn resolve(&self, groups: &dyn Groups, page: &Page) -> Result<(), Error> {
        let mut differing = self.compare(groups, self.owned(groups, page)).await?;
        if differing.is_empty() {
            return Ok(());
        }
        if self.cluster.version.supports(ClusterFeature::StreamRecovery) {
            let copies = differing.iter().map(|(copy, _)| copy);
            let lost = copies.filter(|copy| self.has_lost_writes(self.group_of(&copy.id)));
            self.return_copies(groups, page.group, lost.collect()).await?;
            let copies = differing.into_iter().map(|(copy, _)| copy).collect();
            differing = self.compare(groups, copies).await?;
            differing.retain(|(_, difference)| difference.is_ahead || difference.is_unknown);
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
                        .filter_map(|it| self.projection.entity(&event.id_values, it));
                    let difference = Difference {
                        is_lost: copy.state().index > event.last_stored_write(),
                        is_ahead: copy.state().index > event.last_write(),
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
    async fn return_copies(
        &self,
        groups: &dyn Groups,
        group: GroupId,
        copies: Vec<&ViewCopy<'_>>,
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
            let mut by_group = BTreeMap::<GroupId, Vec<(EntityKey, EventCopy)>>::new();
            for (copy, read) in first.iter().zip(read) {
                let Some(read) = read else { continue };
                let stream = self.views.stream;
                // A backfill passes over an event that lacks one of the new columns.
                let is_filled = is_backfilled && read.read_at >= self.view.changed_at;
                let translated = copy_for_stream(stream, self.view, &copy.scanned.entity, read, is_filled);
                let target = routing.slots().group_of_entity(stream.span, &copy.id);
                by_group
                    .entry(target)
                    .or_default()
                    .push((copy.id.clone(), translated));
            }
            for (target, events) in by_group {
                for events in batches(events) {
                    let copies = Copies {
                        entity_keys: self.catalog.entity_keys(self.views.stream),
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
        // A recovery is recorded before its groups restart. Without a new one, the stream was read with the losses that are known here.
        let current = groups.sync_catalog().await?;
        if current.cluster().map(Cluster::history) != Some(self.cluster.history()) {
            return Err(Error::ViewChanging);
        }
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
