//! Public interface to one group's log.
//!
//! Every write holds the group's lock to validate, submit to the committer and, if the job is accepted, update memory. A rejected
//! write therefore changes nothing, and job order matches the order of in-memory updates.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use covey_state::GroupId;
use parking_lot::{Mutex, MutexGuard};

use super::job::{Job, Operation};
use super::layout::{self, Kind};
use super::memory::LogMemory;
use super::{Backlog, Handle, LogBounds, LogEntry, WriteCallback, recovery};
use crate::error::{DataLocation, Error};
use crate::files;
use crate::planted::{Bug, is_planted};

/// The part of a group's log that its handles and the committer share.
#[derive(Debug)]
pub(super) struct GroupCell {
    pub(super) group: GroupId,
    memory: Mutex<LogMemory>,
}

impl GroupCell {
    pub(super) fn new(group: GroupId, memory: LogMemory) -> Self {
        Self {
            group,
            memory: Mutex::new(memory),
        }
    }

    /// A group that was never written.
    pub(super) fn empty(group: GroupId) -> Self {
        Self::new(group, LogMemory::default())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.memory.lock().is_empty()
    }

    /// Records that the committer has written a job.
    pub(super) fn mark_written(&self, sequence: u64, tail_bytes_max: usize) {
        self.memory.lock().mark_written(sequence, tail_bytes_max);
    }

    /// Corruption detected when the database was opened.
    pub(super) fn corruption(&self) -> Option<Error> {
        self.memory.lock().corruption.clone()
    }

    /// The entries that were found on disk when the log was opened, as long as nothing has been written to it.
    pub(super) fn entries_on_disk(&self) -> Option<Range<u64>> {
        let memory = self.memory.lock();
        (memory.recovered_end > 0).then(|| memory.first_index()..memory.recovered_end)
    }

    /// The approximate size of the entries.
    pub(super) fn bytes(&self) -> u64 {
        self.memory.lock().sizes.bytes()
    }

    /// Locks the in-memory state, or fails if the log is corrupt.
    fn lock_checked(&self) -> Result<MutexGuard<'_, LogMemory>, Error> {
        let memory = self.memory.lock();
        match &memory.corruption {
            Some(corruption) => Err(corruption.clone()),
            None => Ok(memory),
        }
    }
}

/// The log of one group. Clones share it. A rejected job never calls its callback.
#[derive(Clone)]
pub struct GroupLog {
    handle: Arc<Handle>,
    cell: Arc<GroupCell>,
}

impl fmt::Debug for GroupLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GroupLog")
            .field("group", &self.cell.group)
            .finish_non_exhaustive()
    }
}

impl GroupLog {
    pub(super) fn new(handle: Arc<Handle>, cell: Arc<GroupCell>) -> Self {
        Self { handle, cell }
    }

    /// The group.
    pub fn id(&self) -> GroupId {
        self.cell.group
    }

    /// The write backlog across all groups.
    pub fn backlog(&self) -> Backlog {
        self.handle.shared.queue.backlog()
    }

    /// Where the log begins and ends.
    pub fn bounds(&self) -> Result<LogBounds, Error> {
        Ok(self.cell.lock_checked()?.bounds())
    }

    /// The approximate size of the entries in bytes: never less than on disk.
    pub fn bytes(&self) -> u64 {
        self.cell.bytes()
    }

    /// The index to purge through so that at most about `keep` bytes remain, or `None` if no purge is needed.
    pub fn purge_index(&self, keep: u64) -> Option<u64> {
        self.cell.memory.lock().sizes.purge_index(keep)
    }

    /// Announces an imminent [`GroupLog::append`], so that the appends of other groups briefly wait to share its sync.
    pub fn announce_append(&self) {
        self.handle.shared.queue.announce(self.cell.group);
    }

    /// Adds entries to the end. They are readable when this returns; `done` is called when they are durable. Entries
    /// that would leave a gap are rejected with [`Error::Gap`].
    pub fn append(&self, entries: Vec<LogEntry>, done: WriteCallback) -> Result<(), Error> {
        let mut memory = self.cell.lock_checked()?;
        memory.check_append(self.cell.group, &entries)?;
        let operations = entries
            .iter()
            .map(|entry| {
                Operation::Put(
                    layout::entry_key(self.cell.group, entry.index),
                    entry.bytes.clone(),
                )
            })
            .collect();
        self.submit(&mut memory, operations, done)?;
        memory.append(entries);
        Ok(())
    }

    /// Replaces the bytes of an entry that the log has. Nothing else may use the log until `done` is called.
    pub fn replace(&self, entry: LogEntry, done: WriteCallback) -> Result<(), Error> {
        let mut memory = self.cell.lock_checked()?;
        self.check_unpurged(&memory, entry.index)?;
        let group = self.cell.group;
        if entry.index >= memory.end_index() {
            return Err(Error::Gap {
                group,
                expected: memory.end_index(),
                found: entry.index,
            });
        }
        let put = Operation::Put(layout::entry_key(group, entry.index), entry.bytes.clone());
        self.submit(&mut memory, vec![put], done)?;
        memory.replace(entry);
        Ok(())
    }

    /// The result of [`GroupLog::read`] if all of it is in memory. The call never waits for the disk.
    pub fn read_memory(&self, range: Range<u64>, bytes_max: usize) -> Result<Option<Vec<LogEntry>>, Error> {
        let plan = self.cell.lock_checked()?.plan_read(range, bytes_max);
        Ok(plan.on_disk.is_empty().then_some(plan.in_memory))
    }

    /// Reads the contiguous entries in `range` that exist when the read starts, up to `bytes_max` but at least one. Entries from
    /// disk are verified. Returns [`Error::Purged`] if the first one is purged concurrently.
    pub fn read(&self, range: Range<u64>, bytes_max: usize) -> Result<Vec<LogEntry>, Error> {
        let start_index = self.cell.lock_checked()?.first_index().max(range.start);
        loop {
            let plan = {
                let memory = self.cell.lock_checked()?;
                self.check_unpurged(&memory, start_index)?;
                memory.plan_read(range.clone(), bytes_max)
            };
            if plan.on_disk.is_empty() {
                return Ok(plan.in_memory);
            }
            fail::fail_point!("raftdb::reading");
            let read = self.read_disk(plan.on_disk.clone(), bytes_max);
            // The lock was released during the read, so a concurrent removal invalidates the result.
            if self.cell.lock_checked()?.removals() != plan.removals {
                continue;
            }
            let mut entries = read?;
            let mut budget = bytes_max.saturating_sub(entries.iter().map(|entry| entry.bytes.len()).sum());
            if entries.len() as u64 == plan.on_disk.end - plan.on_disk.start {
                entries.extend(plan.in_memory.into_iter().take_while(|entry| {
                    let fits = entry.bytes.len() <= budget;
                    budget = budget.saturating_sub(entry.bytes.len());
                    fits
                }));
            }
            return Ok(entries);
        }
    }

    /// Rejects a read that starts before the first entry.
    fn check_unpurged(&self, memory: &LogMemory, index: u64) -> Result<(), Error> {
        let group = self.cell.group;
        let first = memory.first_index();
        if first > index { Err(Error::Purged { group, index, first }) } else { Ok(()) }
    }

    /// Verifies about `bytes_max` of the entries that were on disk at open, starting at `from`; opening does not verify them.
    /// Returns the next index and the bytes read, or `None` when done.
    ///
    /// # Errors
    /// The error that reading the corrupt entry would return.
    pub fn check(&self, from: u64, bytes_max: usize) -> Result<Option<(u64, usize)>, Error> {
        loop {
            let plan = {
                let memory = self.cell.lock_checked()?;
                memory.plan_read(from..memory.recovered_end, 0)
            };
            if plan.on_disk.is_empty() {
                return Ok(None);
            }
            let group = self.cell.group;
            let checked = recovery::check(&self.handle.shared.db, group, plan.on_disk, bytes_max);
            // As in `read`.
            if self.cell.lock_checked()?.removals() == plan.removals {
                return checked.map(Some);
            }
        }
    }

    /// Entries from disk, stopping at `bytes_max`.
    fn read_disk(&self, range: Range<u64>, bytes_max: usize) -> Result<Vec<LogEntry>, Error> {
        let group = self.cell.group;
        let mut entries = Vec::new();
        let mut budget = bytes_max;
        for (expected, result) in
            range
                .clone()
                .zip(recovery::entries(&self.handle.shared.db, group, range.clone()))
        {
            let entry = result?;
            if entry.index != expected {
                break;
            }
            if !entries.is_empty() && entry.bytes.len() > budget {
                return Ok(entries);
            }
            budget = budget.saturating_sub(entry.bytes.len());
            entries.push(entry);
        }
        let next = range.start + entries.len() as u64;
        if next == range.end {
            Ok(entries)
        } else {
            let location = DataLocation::LogEntry { group, index: next };
            Err(Error::Corrupt {
                location,
                reason: "it is missing".to_owned(),
            })
        }
    }

    /// Drops every entry with a larger index than `index`, or all of them.
    pub fn truncate_after(&self, index: Option<u64>, done: WriteCallback) -> Result<(), Error> {
        let mut memory = self.cell.lock_checked()?;
        let from = index.map_or(0, |index| index.saturating_add(1));
        let last_retained = self.last_before(&memory, from)?;
        self.submit(&mut memory, vec![Operation::RemoveEntries(from, None)], done)?;
        memory.truncate(last_retained);
        Ok(())
    }

    /// The last entry before `end` that the log has.
    fn last_before(&self, memory: &LogMemory, end: u64) -> Result<Option<LogEntry>, Error> {
        let end = end.min(memory.end_index());
        if end <= memory.first_index() {
            return Ok(None);
        }
        match memory.entry(end - 1) {
            Some(entry) => Ok(Some(entry)),
            // Entries outside the tail are on disk, and the lock prevents their removal.
            None => Ok(self.read_disk(end - 1..end, usize::MAX)?.pop()),
        }
    }

    /// Drops every entry up to `through`, which may be beyond the end, and keeps `marker` in their place. Purging
    /// less than was purged before changes nothing.
    pub fn purge(&self, through: u64, marker: Bytes, done: WriteCallback) -> Result<(), Error> {
        let mut memory = self.cell.lock_checked()?;
        if memory
            .purged
            .as_ref()
            .is_some_and(|(before, _)| *before > through)
        {
            return self.submit(&mut memory, Vec::new(), done);
        }
        let mut payload = through.to_be_bytes().to_vec();
        payload.extend_from_slice(&marker);
        let key = layout::marker_key(self.cell.group, Kind::Purged);
        let operations = vec![
            Operation::Put(key, Bytes::from(payload)),
            Operation::RemoveEntries(0, Some(through.saturating_add(1))),
        ];
        self.submit(&mut memory, operations, done)?;
        memory.purge(through, marker);
        Ok(())
    }

    /// Compacts the log to physically remove purged entries.
    pub fn compact(&self) -> Result<(), Error> {
        let start = layout::group_start(self.cell.group);
        let end = layout::group_end(self.cell.group);
        let shared = &self.handle.shared;
        shared
            .db
            .compact_range_opt(Some(start), Some(end), &files::full_compaction_options());
        // Compaction returns no error; a failure stops the database instead.
        shared.queue.failure().map_or(Ok(()), Err)
    }

    /// Stores the vote.
    pub fn save_vote(&self, vote: Bytes, done: WriteCallback) -> Result<(), Error> {
        let mut memory = self.cell.lock_checked()?;
        let key = layout::marker_key(self.cell.group, Kind::Vote);
        let mut operations = vec![Operation::Put(key, vote.clone())];
        if is_planted(Bug::ForgetVote) {
            operations.clear();
        }
        self.submit(&mut memory, operations, done)?;
        memory.vote = Some(vote);
        Ok(())
    }

    /// The most recently stored vote.
    pub fn vote(&self) -> Result<Option<Bytes>, Error> {
        Ok(self.cell.lock_checked()?.vote.clone())
    }

    /// Stores the condition that a re-created replica has to meet before it may vote.
    pub fn save_probation(&self, probation: Bytes, done: WriteCallback) -> Result<(), Error> {
        let mut memory = self.cell.lock_checked()?;
        let key = layout::marker_key(self.cell.group, Kind::Probation);
        self.submit(&mut memory, vec![Operation::Put(key, probation.clone())], done)?;
        memory.probation = Some(probation);
        Ok(())
    }

    /// The latest value passed to [`GroupLog::save_probation`].
    pub fn probation(&self) -> Result<Option<Bytes>, Error> {
        Ok(self.cell.lock_checked()?.probation.clone())
    }

    /// Stores the commit marker with the next batch of any group; it costs no sync of its own and may be lost.
    pub fn save_committed(&self, committed: Bytes) -> Result<(), Error> {
        let mut memory = self.cell.lock_checked()?;
        self.handle
            .shared
            .committed
            .lock()
            .insert(self.cell.group, committed.clone());
        memory.committed = Some(committed);
        Ok(())
    }

    /// The most recently stored commit marker.
    pub fn committed(&self) -> Result<Option<Bytes>, Error> {
        Ok(self.cell.lock_checked()?.committed.clone())
    }

    /// See [`super::RaftDb::drop_group`]. Also clears a corrupt log.
    pub(super) fn clear(&self, done: WriteCallback) {
        let mut memory = self.cell.memory.lock();
        let job = Job::new(
            &self.cell,
            memory.next_sequence(),
            vec![Operation::RemoveAll],
            done,
        );
        if let Err(rejected) = self.handle.shared.queue.push(job) {
            drop(memory);
            return rejected.job.finish(Err(rejected.error));
        }
        memory.mark_submitted();
        self.handle.shared.committed.lock().remove(&self.cell.group);
        memory.clear();
    }

    fn submit(
        &self,
        memory: &mut LogMemory,
        operations: Vec<Operation>,
        done: WriteCallback,
    ) -> Result<(), Error> {
        let job = Job::new(&self.cell, memory.next_sequence(), operations, done);
        match self.handle.shared.queue.push(job) {
            Ok(()) => {
                memory.mark_submitted();
                Ok(())
            }
            Err(rejected) => {
                self.handle.shared.metrics.rejected.inc();
                Err(rejected.error)
            }
        }
    }
}
