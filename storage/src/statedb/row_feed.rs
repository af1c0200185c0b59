//! Reports which current rows of a view have changed, so that data derived from them can follow.
//!
//! Invariant: while a group is tracked, each changed row is listed from before its commit returns until it is acknowledged.
//! Whatever cannot be listed row by row ends the tracking, and the consumer must then read the whole group again.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use covey_state::entity::EntityKey;
use covey_state::topology::split::Cut;
use covey_state::{GroupId, Key, ViewId};
use parking_lot::{Mutex, MutexGuard, RwLock};

use crate::error::Error;

/// Maximum number of unacknowledged rows per feed.
const CHANGES_MAX: usize = 32_768;

/// The changed rows of one view, in the groups that its consumer tracks.
pub struct RowFeed {
    view: ViewId,
    changes: Mutex<Changes>,
    notify: Box<dyn Fn() + Send + Sync>,
}

/// A row that was written or deleted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RowChange {
    pub group: GroupId,
    pub entity: EntityKey,
    sequence: u64,
}

#[derive(Default)]
struct Changes {
    sequence: u64,
    /// The sequence number of each row's last change, for every tracked group.
    groups: BTreeMap<GroupId, BTreeMap<EntityKey, u64>>,
    /// See [`RowFeed::cuts`]. There is at most one per group.
    cuts: Vec<(Cut, bool)>,
}

/// The feeds of a database.
#[derive(Default)]
pub(super) struct RowFeeds(RwLock<Vec<Weak<RowFeed>>>);

impl RowFeed {
    /// Starts listing a group's changes. Reads that begin afterwards see all earlier ones.
    pub fn track(&self, group: GroupId) {
        self.lock().groups.entry(group).or_default();
    }

    /// Stops listing a group's changes.
    pub fn untrack(&self, group: GroupId) {
        self.lock().untrack(group);
    }

    /// Whether all changes of the group since [`Self::track`] were listed.
    pub fn is_tracked(&self, group: GroupId) -> bool {
        self.lock().groups.contains_key(&group)
    }

    /// The number of unacknowledged changes.
    pub fn backlog(&self) -> usize {
        self.lock().len()
    }

    /// Up to `limit` unacknowledged changes in these groups; `None` if one of them is not tracked.
    pub fn changes(&self, groups: &[GroupId], limit: usize) -> Option<Vec<RowChange>> {
        let changes = self.lock();
        let mut listed = Vec::new();
        for group in groups {
            let rows = changes.groups.get(group)?.iter().take(limit - listed.len());
            listed.extend(rows.map(|(entity, sequence)| RowChange {
                group: *group,
                entity: entity.clone(),
                sequence: *sequence,
            }));
        }
        Some(listed)
    }

    /// Removes changes whose rows were read after they were listed. A row that has changed again stays listed.
    pub fn acknowledge(&self, handled: &[RowChange]) {
        let mut changes = self.lock();
        for change in handled {
            if let Some(rows) = changes.groups.get_mut(&change.group)
                && rows.get(&change.entity) == Some(&change.sequence)
            {
                rows.remove(&change.entity);
            }
        }
    }

    /// The unacknowledged cuts of tracked groups, oldest first. Each has whether the child took over its parent's tracking. A cut is
    /// listed before any call that follows a read of its result.
    pub fn cuts(&self) -> Vec<(Cut, bool)> {
        self.lock().cuts.clone()
    }

    /// Removes a cut that the consumer has followed.
    pub fn acknowledge_cut(&self, cut: Cut) {
        self.lock().cuts.retain(|(listed, _)| *listed != cut);
    }

    pub(super) const fn view(&self) -> ViewId {
        self.view
    }

    /// Lists the view's current rows among the keys of a commit.
    pub(super) fn record(&self, group: GroupId, keys: &[Key]) {
        let of_view = keys.iter().filter_map(|key| match key {
            Key::Latest(entity, view) if *view == self.view => Some(entity),
            _ => None,
        });
        let mut entities = of_view.peekable();
        if entities.peek().is_none() {
            return;
        }
        let mut changes = self.lock();
        changes.sequence += 1;
        let sequence = changes.sequence;
        let Some(rows) = changes.groups.get_mut(&group) else {
            return;
        };
        rows.extend(entities.map(|entity| (entity.clone(), sequence)));
        if changes.len() > CHANGES_MAX {
            changes.untrack(group);
        }
        drop(changes);
        (self.notify)();
    }

    /// Ends the tracking of a group in which any row may have changed.
    pub(super) fn reset(&self, group: GroupId) {
        self.untrack(group);
        (self.notify)();
    }

    fn lock(&self) -> MutexGuard<'_, Changes> {
        self.changes.lock()
    }
}

impl Changes {
    fn untrack(&mut self, group: GroupId) {
        self.groups.remove(&group);
        for (cut, is_listed) in &mut self.cuts {
            *is_listed &= cut.child != group;
        }
    }

    /// Hands the changes of the moved entities to the child, if the cut has created its state here.
    fn split(&mut self, cut: Cut, has_child: bool) {
        // A consumer that tracks the child already has read something other than the parent's rows at the cut.
        let is_listed = self.groups.remove(&cut.child).is_none() && has_child;
        let Some(rows) = self.groups.get_mut(&cut.parent) else {
            return;
        };
        let (moved, kept): (BTreeMap<_, _>, BTreeMap<_, _>) = std::mem::take(rows)
            .into_iter()
            .partition(|(entity, _)| cut.shard.owns(entity));
        *rows = kept;
        if is_listed {
            self.groups.insert(cut.child, moved);
        }
        self.cuts.push((cut, is_listed));
    }

    fn len(&self) -> usize {
        self.groups.values().map(BTreeMap::len).sum()
    }
}

impl RowFeeds {
    /// Adds a feed, which ends when it is dropped.
    pub(super) fn add(&self, view: ViewId, notify: Box<dyn Fn() + Send + Sync>) -> Arc<RowFeed> {
        let feed = Arc::new(RowFeed {
            view,
            changes: Mutex::default(),
            notify,
        });
        let mut feeds = self.0.write();
        feeds.retain(|feed| feed.strong_count() > 0);
        feeds.push(Arc::downgrade(&feed));
        feed
    }

    /// The feeds that have a consumer.
    pub(super) fn active(&self) -> Vec<Arc<RowFeed>> {
        let feeds = self.0.read();
        feeds.iter().filter_map(Weak::upgrade).collect()
    }

    /// Runs the write of a cut while the feeds are locked, so that no consumer takes a moved row for a deleted one.
    pub(super) fn split(
        &self,
        cut: Cut,
        has_child: bool,
        write: impl FnOnce() -> Result<(), Error>,
    ) -> Result<(), Error> {
        let feeds = self.active();
        let locked: Vec<_> = feeds.iter().map(|feed| feed.lock()).collect();
        write()?;
        for mut changes in locked {
            changes.split(cut, has_child);
        }
        for feed in self.active() {
            if feeds.iter().any(|known| Arc::ptr_eq(known, &feed)) {
                (feed.notify)();
            } else {
                feed.reset(cut.parent);
                feed.reset(cut.child);
            }
        }
        Ok(())
    }

    /// Wakes all consumers.
    pub(super) fn notify(&self) {
        for feed in self.active() {
            (feed.notify)();
        }
    }

    /// Ends the tracking of a group in all feeds.
    pub(super) fn reset(&self, group: GroupId) {
        for feed in self.active() {
            feed.reset(group);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(entity: usize, view: u32) -> Key {
        Key::Latest(EntityKey::text(entity.to_string()), ViewId::new(view))
    }

    #[test]
    fn a_row_that_changes_while_it_is_handled_stays_listed() {
        let feeds = RowFeeds::default();
        let group = GroupId::new(1);
        let feed = feeds.add(ViewId::new(1), Box::new(|| ()));
        assert_eq!(feed.changes(&[group], 10), None);
        feed.track(group);
        feed.record(group, &[key(1, 1), key(2, 1), key(3, 2)]);
        let listed = feed.changes(&[group], 10).unwrap();
        assert_eq!(listed.len(), 2);
        feed.record(group, &[key(2, 1)]);
        feed.acknowledge(&listed);
        let remaining = feed.changes(&[group], 10).unwrap();
        assert_eq!(remaining.len(), 1);
        assert_eq!(remaining[0].entity, EntityKey::text("2"));
    }

    #[test]
    fn a_child_takes_over_the_changes_of_its_entities() {
        let (_, shard) = covey_state::topology::split::Shard::ALL.halves().unwrap();
        let parent = GroupId::new(1);
        let child = GroupId::new(2);
        let index = 9;
        let cut = Cut {
            parent,
            child,
            shard,
            index,
        };
        for has_child in [false, true] {
            let feeds = RowFeeds::default();
            let feed = feeds.add(ViewId::new(1), Box::new(|| ()));
            feed.track(parent);
            let keys: Vec<Key> = (0..20).map(|entity| key(entity, 1)).collect();
            feed.record(parent, &keys);
            let before = feed.changes(&[parent], 20).unwrap();
            feeds.split(cut, has_child, || Ok(())).unwrap();
            assert_eq!(feed.cuts(), [(cut, has_child)]);
            // These may have been read after the cut, when the parent no longer had the moved rows.
            feed.acknowledge(&before);
            let moved = before.iter().filter(|change| shard.owns(&change.entity)).count();
            let listed = feed.changes(&[parent, child], 20).map(|changes| changes.len());
            assert!(moved > 0 && feed.is_tracked(parent));
            assert_eq!(listed, has_child.then_some(moved));
            feeds.reset(child);
            assert_eq!(feed.cuts(), [(cut, false)]);
            feed.acknowledge_cut(cut);
            assert!(feed.cuts().is_empty());
        }
    }

    #[test]
    fn overflow_and_reset_end_the_tracking_of_one_group() {
        let feeds = RowFeeds::default();
        let one = GroupId::new(1);
        let other = GroupId::new(2);
        let feed = feeds.add(ViewId::new(1), Box::new(|| ()));
        feed.track(one);
        feed.track(other);
        let keys: Vec<Key> = (0..=CHANGES_MAX).map(|entity| key(entity, 1)).collect();
        feed.record(one, &keys);
        assert!(!feed.is_tracked(one) && feed.is_tracked(other));
        feeds.reset(other);
        assert!(!feed.is_tracked(other));
    }
}
