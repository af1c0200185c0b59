//! Owned snapshots of the whole database, which readers can keep and move between threads.
//!
//! A snapshot pins the data it sees, so hold it only for one request or export.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use covey_state::GroupId;
use covey_state::topology::split::Shard;

use super::hot_cache::HotCacheView;
use super::owned_snapshot::OwnedSnapshot;
use super::view::GroupView;
use crate::error::Error;

/// One consistent view over all groups. Clones share it; it is `Send`, `Sync` and borrows nothing.
#[derive(Clone)]
pub struct StateSnapshot {
    inner: (Arc<OwnedSnapshot>, HotCacheView),
    unfinished: BTreeSet<GroupId>,
    /// The shard of each group that may still store entities outside it.
    leftovers: BTreeMap<GroupId, Shard>,
}

impl StateSnapshot {
    pub(super) fn new(
        inner: (Arc<OwnedSnapshot>, HotCacheView),
        unfinished: BTreeSet<GroupId>,
        leftovers: BTreeMap<GroupId, Shard>,
    ) -> Self {
        Self {
            inner,
            unfinished,
            leftovers,
        }
    }

    pub fn group(&self, group: GroupId) -> GroupView {
        GroupView::new(self.inner.clone(), group, self.unfinished.contains(&group))
            .restricted_to(self.leftovers.get(&group).copied())
    }

    /// The group's applied marker in this snapshot.
    pub fn applied(&self, group: GroupId) -> Result<Option<Bytes>, Error> {
        self.group(group).applied()
    }
}
