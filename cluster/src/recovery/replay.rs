//! Reads committed entries from a host and replays them onto an offline state. Used for mirroring and point-in-time recovery (ADR
//! 0044).
//!
//! Invariant: the resulting state matches that of every replica at the same index.

use std::ops::Range;

use bytes::Bytes;
use covey_state::{GroupId, PlanFn, Request, Timestamp};
use covey_storage::{Error as StorageError, GroupState};
use openraft::EntryPayload;

use crate::codec;
use crate::consensus::{self, Entry};
use crate::error::Error;
use crate::host::Host;
use crate::machine::{LogPosition, StateMachine as _};
use crate::plan_machine::PlanMachine;

impl Host {
    /// Reads encoded entries from a locally applied range, up to `bytes_max` but at least one. Returns `None` if the log no
    /// longer has them. Blocks on disk I/O.
    ///
    /// # Errors
    /// When the log cannot be read.
    pub fn log(
        &self,
        group: GroupId,
        applied: Range<u64>,
        bytes_max: usize,
    ) -> Result<Option<Vec<Bytes>>, Error> {
        if applied.is_empty() {
            return Ok(Some(Vec::new()));
        }
        let log = self.inner.stores.raftdb.group(group);
        let bounds = log.bounds().map_err(Error::storage("read the log", group))?;
        // A log that ends earlier has been superseded by a snapshot, and its entries may never have been committed.
        if bounds.last.is_none_or(|last| last.index + 1 < applied.end) {
            return Ok(None);
        }
        let first = applied.start;
        let entries = match log.read(applied, bytes_max) {
            Err(StorageError::Purged { .. }) => return Ok(None),
            read => read.map_err(Error::storage("read the log", group))?,
        };
        let is_available = entries.first().is_some_and(|entry| entry.index == first);
        Ok(is_available.then(|| entries.into_iter().map(|entry| entry.bytes).collect()))
    }
}

/// The request in a stored entry; `None` for one that only concerns consensus.
///
/// # Errors
/// When the entry cannot be decoded.
pub fn request_of(stored: &Bytes) -> Result<Option<Request>, Error> {
    let entry = codec::load_entry(stored)?;
    let request = content(&entry)?.map(|content| match content {
        Content::Applied(bytes) => Request::decode(bytes),
        Content::Skipped(bytes) => Request::skipping(bytes),
    });
    request.transpose().map_err(|error| Error::decode("entry", error))
}

/// The index of the entry that a state needs next; `None` if it is empty.
///
/// # Errors
/// When the state cannot be read.
pub fn next_index(state: &GroupState) -> Result<Option<u64>, Error> {
    let applied = state
        .applied()
        .map_err(Error::storage("read the position", state.id()))?;
    Ok(codec::load_applied(applied.as_ref())?
        .0
        .map(|last| last.index + 1))
}

/// Applies stored entries in one batch per split, stopping at the first one proposed after `until` and skipping those already applied.
/// Returns whether it reached the end.
///
/// # Errors
/// When an entry is missing, corrupt or from a newer release, or the state cannot be read or written. Nothing after the last
/// split is applied then.
pub fn replay(plan: PlanFn, state: &GroupState, entries: &[Bytes], until: Timestamp) -> Result<bool, Error> {
    let group = state.id();
    let applied = state
        .applied()
        .map_err(Error::storage("read the position", group))?;
    let (before, membership) = codec::load_applied(applied.as_ref())?;
    let mut batch = state.batch();
    let mut last = before;
    let mut is_complete = true;
    for stored in entries {
        let entry = codec::load_entry(stored)?;
        let id = entry.log_id;
        let next = last.map_or(0, |last| last.index + 1);
        if id.index < next {
            continue;
        }
        if id.index > next {
            return Err(Error::decode(
                "log",
                format!("entry {next} of {group} is missing"),
            ));
        }
        if let Some(content) = content(&entry)? {
            let (Content::Applied(request) | Content::Skipped(request)) = content;
            if Request::time_of(request).map_err(|error| Error::decode("entry", error))? > until {
                is_complete = false;
                break;
            }
            let position = LogPosition {
                group,
                term: id.leader_id.term,
                index: id.index,
            };
            let machine = PlanMachine::new(plan);
            let result = match content {
                Content::Applied(_) => machine.apply(position, request, &mut batch),
                Content::Skipped(_) => machine.skip(position, request, &mut batch),
            };
            result.map_err(Error::storage("apply an entry", group))?;
        }
        last = Some(id);
        // The child of a split starts with the state at the cut.
        if batch.cut().is_some() {
            let written = batch.commit(codec::store_applied(last.as_ref(), &membership));
            written.map_err(Error::storage("write the state", group))?;
            batch = state.batch();
        }
    }
    if last != before {
        // Keep the membership. Restoring a cluster from this state replaces it.
        let written = batch.commit(codec::store_applied(last.as_ref(), &membership));
        written.map_err(Error::storage("write the state", group))?;
    }
    Ok(is_complete)
}

/// The request in an entry, and what the replicas have done with it.
#[derive(Clone, Copy)]
enum Content<'a> {
    Applied(&'a Bytes),
    Skipped(&'a Bytes),
}

fn content(entry: &Entry) -> Result<Option<Content<'_>>, Error> {
    match &entry.payload {
        EntryPayload::Normal(consensus::Request::Entry(bytes)) => Ok(Some(Content::Applied(bytes))),
        EntryPayload::Normal(consensus::Request::Skipped(bytes)) => Ok(Some(Content::Skipped(bytes))),
        EntryPayload::Normal(consensus::Request::Held(_)) => Err(Error::decode(
            "entry",
            "it is held for a skip that is not decided",
        )),
        EntryPayload::Normal(consensus::Request::Mark)
        | EntryPayload::Blank
        | EntryPayload::Membership(_) => Ok(None),
    }
}
