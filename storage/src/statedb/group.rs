//! Public interface to one group's state.

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use covey_state::GroupId;

use super::batch::GroupBatch;
use super::export::{Export, SnapshotManifest};
use super::view::GroupView;
use super::{Shared, compaction, dropped, install};
use crate::error::Error;

/// The state of one group. Clones share it. Only one caller at a time may write: batches and installs of the same group must not
/// overlap. Any number of callers may read. After the group is erased, a handle from before can still read, but its writes are
/// rejected, so that no data from before the erasure gets into the new state.
#[derive(Clone)]
pub struct GroupState {
    pub(super) shared: Arc<Shared>,
    group: GroupId,
    /// The group's erasure count when this handle was created.
    pub(super) erasures: u64,
}

impl fmt::Debug for GroupState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GroupState")
            .field("group", &self.group)
            .finish_non_exhaustive()
    }
}

impl GroupState {
    pub(super) fn new(shared: Arc<Shared>, group: GroupId) -> Self {
        let erasures = shared.erasures(group);
        Self {
            shared,
            group,
            erasures,
        }
    }

    /// The group.
    pub fn id(&self) -> GroupId {
        self.group
    }

    /// The marker written with the last batch or install, if there was one.
    pub fn applied(&self) -> Result<Option<Bytes>, Error> {
        self.read().applied()
    }

    /// A new batch of changes on top of the current state.
    pub fn batch(&self) -> GroupBatch {
        GroupBatch::new(Arc::clone(&self.shared), self.group, self.erasures)
    }

    /// A view of the current state. While a snapshot is being installed, all reads of the view fail with
    /// [`Error::InstallUnfinished`].
    pub fn read(&self) -> GroupView {
        self.shared.view(self.group)
    }

    /// The group's approximate size on disk, excluding unflushed writes.
    pub fn bytes_in_files(&self) -> u64 {
        self.shared.bytes_in_files(self.group)
    }

    /// Exports the group's current state and applied marker to a directory. Every value is verified, so corrupt data is never
    /// exported.
    pub fn export(&self, into: &Path) -> Result<SnapshotManifest, Error> {
        self.begin_export(self.read(), into)?.finish()
    }

    /// Starts exporting a view of this group, which may be from an earlier point in time.
    pub fn begin_export(&self, view: GroupView, into: &Path) -> Result<Export, Error> {
        Export::begin(&self.shared, view, into)
    }

    /// Replaces the group's data with an exported snapshot. The files are verified and then ingested without copying, so they
    /// must not be modified afterwards; `from` may be removed. An interrupted install is finished at the next start or superseded
    /// by the next install. Until then, reads of this group fail. Other groups are unaffected.
    pub fn install(&self, manifest: &SnapshotManifest, from: &Path) -> Result<(), Error> {
        let _feed = self.shared.control_feed.begin_write_all(self.group);
        let _guard = self.shared.hot.begin_write_all(self.group);
        let installed = install::install(&self.shared, self.group, self.erasures, manifest, from);
        self.shared.reset_scan_hints(self.group);
        self.shared.row_feeds.reset(self.group);
        // A snapshot has no deleted data. The next read reports an unreadable clock.
        installed.and_then(|()| self.mark_reclaimed(self.deleted().ok().flatten()))
    }

    /// The log index through which erased data has been compacted away, or 0 if none has.
    pub fn compacted_through(&self) -> Result<u64, Error> {
        compaction::compacted_through(&self.shared, self.group)
    }

    /// Compacts the group's files to physically remove the data that was erased up to `through`, and records that as the compacted index.
    /// This includes the copies that splits have made of that data. Data visible to an older view remains (see
    /// [`super::StateDb::has_view_before`]), and so do the leftovers of a split (see [`Self::finish_purge`]). Returns the bytes written.
    pub fn compact(&self, through: u64) -> Result<u64, Error> {
        let mut bytes = 0;
        let purged = self.compacted_through()?;
        let mut has_leftovers = false;
        if let Some(state) = self.shard_state()? {
            has_leftovers = state.children.iter().any(|cut| cut.index > purged);
            let later = state.children.iter().filter(|cut| cut.index > through);
            for child in later.map(|cut| cut.child).chain(state.pending) {
                bytes += compaction::compact_files(&self.shared, child)?;
            }
        }
        let deleted = self.deleted()?;
        // The rows of a deleted view can have the erased values under any key.
        let is_whole = has_leftovers || purged >= through || self.unreclaimed_estimate()? > 0;
        let ranges = if is_whole {
            None
        } else {
            self.shared.erased_keys.ranges(self.group, purged, through)
        };
        let ranges = ranges.unwrap_or_else(|| compaction::whole(self.group));
        self.refresh_dropped()?;
        let reclaims = is_whole && dropped::is_removable(&self.shared, self.group);
        bytes += compaction::compact(&self.shared, self.group, self.erasures, through, ranges)?;
        if reclaims && deleted.is_some_and(|it| it.index <= through) {
            self.mark_reclaimed(deleted)?;
        }
        Ok(bytes)
    }

    /// Erases all data of the group, durably. To write to the group afterwards, get its state from the database again.
    pub fn clear(&self) -> Result<(), Error> {
        let _feed = self.shared.control_feed.begin_write_all(self.group);
        let _guard = self.shared.hot.begin_write_all(self.group);
        let cleared = install::clear(&self.shared, self.group);
        self.shared.reset_scan_hints(self.group);
        self.shared.row_feeds.reset(self.group);
        cleared
    }
}
