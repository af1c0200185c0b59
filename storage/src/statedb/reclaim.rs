//! Tracks the disk space of a group's deleted views, which only a compaction returns.

use covey_state::Key;
use covey_state::machine::clock::{Deleted, GroupClock};
use rocksdb::{ReadOptions, WriteBatch};

use super::layout::{self, Marker};
use super::{GroupState, compaction, dropped, usage};
use crate::error::Error;

/// The keys of each table from which the size of the dropped rows is estimated.
const SAMPLED_KEYS: usize = 4_096;

impl GroupState {
    /// The group's bulk deletions, if it has had any.
    pub fn deleted(&self) -> Result<Option<Deleted>, Error> {
        let view = self.read();
        let clock = view.read_one(&Key::Clock, &view.read_options())?;
        Ok(clock.and_then(|clock| GroupClock::try_from(clock).ok()?.deleted))
    }

    /// An estimate of the deleted bytes that the group's files still hold, before compression.
    pub fn unreclaimed_bytes(&self) -> Result<u64, Error> {
        let estimate = self.unreclaimed_estimate()?;
        if estimate == 0 {
            return Ok(0);
        }
        Ok(estimate.saturating_add(self.dropped_bytes()?))
    }

    /// The size of the dropped rows, from a sample that is taken once for each deletion.
    fn dropped_bytes(&self) -> Result<u64, Error> {
        let deleted = self.deleted()?.unwrap_or_default().bytes;
        if let Some((measured_at, bytes)) = self.shared.dropped_bytes.lock().get(&self.id())
            && *measured_at == deleted
        {
            return Ok(*bytes);
        }
        let ids = self.read().dropped_ids()?;
        let mut bytes = 0;
        if !ids.is_empty() {
            let (start, end) = layout::group_bounds(self.id());
            let usage = usage::estimate(&self.shared.db, (&start, &end), SAMPLED_KEYS, &|| true)?;
            let views = usage.unwrap_or_default().views;
            bytes = ids.iter().filter_map(|id| views.get(id)).sum();
        }
        self.shared
            .dropped_bytes
            .lock()
            .insert(self.id(), (deleted, bytes));
        Ok(bytes)
    }

    /// The state machine's part of [`Self::unreclaimed_bytes`]. It is 0 only if nothing remains.
    pub(super) fn unreclaimed_estimate(&self) -> Result<u64, Error> {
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

    /// Rewrites the group's files without the data that `deleted` covers, unless an older view is still open. Returns the bytes written.
    pub fn reclaim(&self, deleted: Option<Deleted>) -> Result<u64, Error> {
        self.refresh_dropped()?;
        let is_removable = dropped::is_removable(&self.shared, self.id());
        let bytes = compaction::compact_files(&self.shared, self.id())?;
        if is_removable {
            self.mark_reclaimed(deleted)?;
        }
        Ok(bytes)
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
