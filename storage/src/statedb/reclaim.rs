//! Tracks the disk space of a group's deleted views, which only a compaction returns.

use covey_state::Key;
use covey_state::machine::clock::{Deleted, GroupClock};
use rocksdb::{ReadOptions, WriteBatch};

use super::layout::{self, Marker};
use super::{GroupState, compaction};
use crate::error::Error;

impl GroupState {
    /// The group's bulk deletions, if it has had any.
    pub fn deleted(&self) -> Result<Option<Deleted>, Error> {
        let view = self.read();
        let clock = view.read_one(&Key::Clock, &view.read_options())?;
        Ok(clock.and_then(|clock| GroupClock::try_from(clock).ok()?.deleted))
    }

    /// An estimate of the deleted bytes that the group's files still hold, before compression.
    pub fn unreclaimed_bytes(&self) -> Result<u64, Error> {
        let Some(deleted) = self.deleted()? else {
            return Ok(0);
        };
        let marker = layout::read_marker(
            &self.shared.db,
            self.id(),
            Marker::Reclaimed,
            &ReadOptions::default(),
        )?;
        let reclaimed = marker.and_then(|bytes| bytes.first_chunk().copied().map(u64::from_be_bytes));
        Ok(deleted.bytes.saturating_sub(reclaimed.unwrap_or(0)))
    }

    /// Rewrites the group's files without the data that `deleted` covers, unless an older view is still open.
    pub fn reclaim(&self, deleted: Option<Deleted>) -> Result<(), Error> {
        compaction::compact_files(&self.shared, self.id())?;
        self.mark_reclaimed(deleted)
    }

    pub(super) fn mark_reclaimed(&self, deleted: Option<Deleted>) -> Result<(), Error> {
        let Some(deleted) = deleted else { return Ok(()) };
        let mut batch = WriteBatch::default();
        layout::put_marker(
            self.id(),
            Marker::Reclaimed,
            &deleted.bytes.to_be_bytes(),
            &mut batch,
        );
        let gate = self.shared.read_gate();
        gate.check_not_erased(self.id(), self.erasures)?;
        let written = self.shared.db.write(batch);
        written.map_err(|source| self.shared.write_failed(source))
    }
}
