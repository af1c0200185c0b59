//! The log of one group for the consensus library, stored in `covey-storage`'s log database.
//!
//! Votes, entries, truncations and purges of a group go through one first-in-first-out queue into the committer, so
//! they reach the disk in submission order. Invariant: an entry is purged only after the state
//! it led to has been flushed.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use covey_proto::retry::RetryPolicy;
use covey_storage::{Error as StorageError, GroupLog, LogEntry, WriteCallback};
use futures::Stream;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{LogState, OptionalSend, RaftLogReader};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::blocking::blocking;
use crate::codec;
use crate::consensus::{Entry, LogId, TypeConfig, Vote};
use crate::stores::corruption::CorruptionTracker;
use crate::stores::flush::StateFlush;

/// Bytes per read when reading a whole range.
const READ_BYTES_MAX: usize = 4 << 20;

/// Retry delay when the committer's queue is full.
const BUSY_RETRY: RetryPolicy = RetryPolicy::constant(Duration::from_millis(5));

/// The log of one group. Clones share it.
#[derive(Clone)]
pub(crate) struct LogStore {
    log: GroupLog,
    flush: StateFlush,
    corruption: CorruptionTracker,
    append_bytes_max: usize,
}

impl LogStore {
    pub(crate) fn new(
        log: GroupLog,
        flush: StateFlush,
        corruption: CorruptionTracker,
        append_bytes_max: usize,
    ) -> Self {
        Self {
            log,
            flush,
            corruption,
            append_bytes_max,
        }
    }

    fn io_error(&self, error: &StorageError) -> io::Error {
        self.corruption.io_error(error)
    }

    /// Reads entries from `start` on: recent ones from memory, others from disk on a blocking thread. `None` if the entry at
    /// `start` is no longer in the log.
    async fn read(&self, start: u64, end: u64, bytes_max: usize) -> io::Result<Option<Vec<Entry>>> {
        let in_memory = self.log.read_memory(start..end, bytes_max);
        let stored = match in_memory.map_err(|error| self.io_error(&error))? {
            Some(stored) => stored,
            None => {
                let log = self.log.clone();
                let read = blocking(move || log.read(start..end, bytes_max)).await;
                match read.map_err(io::Error::other)? {
                    Err(StorageError::Purged { .. }) => return Ok(None),
                    read => read.map_err(|error| self.io_error(&error))?,
                }
            }
        };
        // The log may have been purged before the read began.
        if stored.first().is_none_or(|first| first.index != start) {
            return Ok(None);
        }
        let entries = stored.iter().map(|entry| codec::load_entry(&entry.bytes));
        Ok(Some(entries.collect::<Result<_, _>>()?))
    }

    /// Like [`Self::read`], but a missing entry is an error.
    async fn read_all(&self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let read = self.read(start, end, READ_BYTES_MAX).await?;
        read.ok_or_else(|| {
            let group = self.log.id();
            io::Error::other(format!(
                "entry {start} of group {group} was removed while it was read"
            ))
        })
    }

    /// The half-open range of indexes that the log could have.
    fn clamp(&self, range: &impl RangeBounds<u64>) -> io::Result<(u64, u64)> {
        let bounds = self.log.bounds().map_err(|error| self.io_error(&error))?;
        let start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(start) => start.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(end) => end.saturating_add(1),
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        };
        let last_end = bounds
            .last
            .map_or(bounds.first_index, |last| last.index.saturating_add(1));
        Ok((start.max(bounds.first_index), end.min(last_end)))
    }

    /// Submits a job, retrying while the committer's queue is full, and waits until it is durable.
    async fn submit_durably(
        &self,
        submit: impl Fn(WriteCallback) -> Result<(), StorageError>,
    ) -> io::Result<()> {
        loop {
            let (done, finished) = callback_channel();
            if self.await_durable(submit(done), finished).await? {
                return Ok(());
            }
        }
    }

    /// Waits until a job is durable; false if the committer's queue was full and the job has to be submitted again.
    async fn await_durable(
        &self,
        submitted: Result<(), StorageError>,
        finished: oneshot::Receiver<Result<(), StorageError>>,
    ) -> io::Result<bool> {
        match submitted {
            Ok(()) => {
                let outcome = finished.await;
                let outcome = outcome.map_err(|_| io::Error::other("the log committer has stopped"))?;
                outcome.map(|()| true).map_err(|error| self.io_error(&error))
            }
            Err(StorageError::Busy { .. }) => {
                // sleep: the disk is behind; waiting here is the back-pressure.
                tokio::time::sleep(BUSY_RETRY.delay(0)).await;
                Ok(false)
            }
            Err(error) => Err(self.io_error(&error)),
        }
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<R>(&mut self, range: R) -> io::Result<Vec<Entry>>
    where
        R: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (mut next, end) = self.clamp(&range)?;
        let mut entries = Vec::new();
        while next < end {
            let part = self.read_all(next, end).await?;
            let Some(last) = part.last() else { break };
            next = last.log_id.index + 1;
            entries.extend(part);
        }
        Ok(entries)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        // Entries are not purged while they are sent to a follower, so they can be missing only for a stream that belongs to an
        // ended leadership. An error here would stop the replica. After an empty result the library checks again and finds that
        // the leadership has ended.
        let read = self.read(start, end, self.append_bytes_max).await?;
        Ok(read.unwrap_or_default())
    }

    async fn entries_stream<R>(&mut self, range: R) -> impl Stream<Item = io::Result<Entry>> + OptionalSend
    where
        R: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        // Read in chunks, so that a replica that is far behind does not buffer the whole range.
        let parts = self.clamp(&range).map(|(start, end)| (self.clone(), start, end));
        let (first, failed) = match parts {
            Ok(parts) => (Some(parts), None),
            Err(error) => (None, Some(Err(error))),
        };
        let parts = futures::stream::unfold(first, |parts| async move {
            let (store, next, end) = parts?;
            if next >= end {
                return None;
            }
            match store.read_all(next, end).await {
                Ok(part) => {
                    let next = part.last().map_or(end, |last| last.log_id.index + 1);
                    let items: Vec<io::Result<Entry>> = part.into_iter().map(Ok).collect();
                    Some((futures::stream::iter(items), Some((store, next, end))))
                }
                Err(error) => Some((futures::stream::iter(vec![Err(error)]), None)),
            }
        });
        let entries = futures::StreamExt::flatten(parts);
        futures::StreamExt::chain(futures::stream::iter(failed), entries)
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        let vote = self.log.vote().map_err(|error| self.io_error(&error))?;
        Ok(vote.as_ref().map(codec::load_vote).transpose()?)
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let bounds = self.log.bounds().map_err(|error| self.io_error(&error))?;
        let purged = bounds.purged.as_ref().map(codec::load_log_id).transpose()?;
        let last = bounds
            .last
            .map(|last| codec::load_entry(&last.bytes))
            .transpose()?;
        let last = last.map(|entry| entry.log_id).or(purged);
        Ok(LogState {
            last_purged_log_id: purged,
            last_log_id: last,
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let bytes = codec::store_vote(vote);
        self.submit_durably(|done| self.log.save_vote(bytes.clone(), done))
            .await
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        match committed {
            // The marker is written with the next batch. If it is lost, a restarted replica has to learn again from the leader
            // what is committed.
            Some(committed) => self
                .log
                .save_committed(codec::store_log_id(&committed))
                .map_err(|error| self.io_error(&error)),
            None => Ok(()),
        }
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        let stored = self.log.committed().map_err(|error| self.io_error(&error))?;
        let Some(committed) = stored.as_ref().map(codec::load_log_id).transpose()? else {
            return Ok(None);
        };
        // The marker may refer to entries that did not reach the disk; then it is ignored.
        let last = self.get_log_state().await?.last_log_id;
        Ok(last.filter(|last| *last >= committed).map(|_| committed))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<LogEntry> = entries
            .into_iter()
            .map(|entry| LogEntry {
                index: entry.log_id.index,
                bytes: codec::store_entry(entry),
            })
            .collect();
        // A rejected job drops its callback without calling it, so the library's callback is kept until a job is accepted.
        let callback = Arc::new(Mutex::new(Some(callback)));
        loop {
            let waiting = Arc::clone(&callback);
            let corruption = self.corruption.clone();
            let done: WriteCallback = Box::new(move |outcome| {
                let callback = waiting.lock().take();
                if let Some(callback) = callback {
                    callback.io_completed(outcome.map_err(|error| corruption.io_error(&error)));
                }
            });
            match self.log.append(entries.clone(), done) {
                Ok(()) => return Ok(()),
                // sleep: the disk is behind; waiting here is the back-pressure.
                Err(StorageError::Busy { .. }) => tokio::time::sleep(BUSY_RETRY.delay(0)).await,
                Err(error) => return Err(self.io_error(&error)),
            }
        }
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let index = last.map(|last| last.index);
        loop {
            let (done, finished) = callback_channel();
            // Finding the last entry that stays may need a read from the disk.
            let log = self.log.clone();
            let submitted = blocking(move || log.truncate_after(index, done)).await;
            if self
                .await_durable(submitted.map_err(io::Error::other)?, finished)
                .await?
            {
                return Ok(());
            }
        }
    }

    async fn purge(&mut self, through: LogId) -> io::Result<()> {
        self.flush.flush().await?;
        let marker: Bytes = codec::store_log_id(&through);
        self.submit_durably(|done| self.log.purge(through.index, marker.clone(), done))
            .await
    }
}

/// A callback for a job, and the receiver of the job's outcome.
fn callback_channel() -> (WriteCallback, oneshot::Receiver<Result<(), StorageError>>) {
    let (done, finished) = oneshot::channel();
    // The receiver may be gone if the group is being closed.
    (Box::new(move |outcome| drop(done.send(outcome))), finished)
}
