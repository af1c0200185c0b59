//! Owned snapshots of the whole database, which readers can keep and move between threads.
//!
//! A snapshot pins the data it sees, so hold it only for one request or export.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use covey_state::GroupId;

use super::hot_cache::HotCacheView;
use super::owned_snapshot::OwnedSnapshot;
use super::view::GroupView;
use crate::error::Error;

/// One consistent view over all groups. Clones share it; it is `Send`, `Sync` and borrows nothing.
#[derive(Clone)]
pub struct StateSnapshot {
    inner: (Arc<OwnedSnapshot>, HotCacheView),
    unfinished: BTreeSet<GroupId>,
}

impl StateSnapshot {
    pub(super) fn new(inner: (Arc<OwnedSnapshot>, HotCacheView), unfinished: BTreeSet<GroupId>) -> Self {
        Self { inner, unfinished }
    }

    /// A view of one group in this snapshot.
    pub fn group(&self, group: GroupId) -> GroupView {
        GroupView::new(self.inner.clone(), group, self.unfinished.contains(&group))
    }

    /// The group's applied marker in this snapshot.
    pub fn applied(&self, group: GroupId) -> Result<Option<Bytes>, Error> {
        self.group(group).applied()
    }
}
