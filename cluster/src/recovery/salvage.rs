//! Salvages a group that has lost its majority, from one replica in a stopped node's stores.
//!
//! Invariant: none of the replica's data is discarded. Entries with unknown commit status are treated as committed.

use bytes::Bytes;
use covey_state::{GroupId, NodeId};
use covey_storage::{GroupBatch, LogEntry, RaftDb, StateDb};
use openraft::EntryPayload;

use crate::codec;
use crate::consensus::{LogId, Request, StoredMembership};
use crate::error::Error;
use crate::machine::{LogPosition, StateMachine};

/// Bytes of entries per batch.
const READ_BYTES: usize = 16 << 20;

/// A summary of a replica on disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SurvivingReplica {
    pub group: GroupId,
    /// The index of its last entry.
    pub last: u64,
    /// The term of that entry.
    pub term: u64,
    /// The last persisted commit index.
    pub committed: Option<u64>,
    /// The voters, as this node knew them.
    pub voters: Vec<NodeId>,
}

/// Inspects a replica. Returns `None` if it is empty.
///
/// # Errors
/// When the stores cannot be read.
pub fn inspect(
    raftdb: &RaftDb,
    statedb: &StateDb,
    group: GroupId,
) -> Result<Option<SurvivingReplica>, Error> {
    let log = raftdb.group(group);
    let (applied, membership) = position(statedb, group)?;
    let bounds = log.bounds().map_err(Error::storage("read the log", group))?;
    let in_log = bounds
        .last
        .map(|entry| codec::load_entry(&entry.bytes))
        .transpose()?;
    let Some(last) = in_log.map(|entry| entry.log_id).max(applied) else {
        return Ok(None);
    };
    let committed = log.committed().map_err(Error::storage("read the log", group))?;
    let committed = committed.map(|id| codec::load_log_id(&id)).transpose()?;
    let committed = committed.max(applied).map(|id| id.index);
    Ok(Some(SurvivingReplica {
        group,
        last: last.index,
        term: last.leader_id.term,
        committed,
        voters: membership.membership().voter_ids().map(NodeId::new).collect(),
    }))
}

/// Applies every entry that the log has and the state lacks. No host may use the stores; the call may be repeated.
///
/// # Errors
/// When the stores cannot be read or written, or the log does not begin where the state ends.
pub fn catch_up(
    stores: (&RaftDb, &StateDb),
    group: GroupId,
    machine: &impl StateMachine,
) -> Result<(), Error> {
    catch_up_with(stores, group, machine, &GroupBatch::commit)
}

/// Writes a batch with its applied marker.
type Commit<'a> = &'a dyn Fn(GroupBatch, Bytes) -> Result<(), covey_storage::Error>;

/// Like [`catch_up`], for a closed replica of a running host.
pub(crate) fn catch_up_with(
    (raftdb, statedb): (&RaftDb, &StateDb),
    group: GroupId,
    machine: &dyn StateMachine,
    commit: Commit<'_>,
) -> Result<(), Error> {
    let log = raftdb.group(group);
    let bounds = log.bounds().map_err(Error::storage("read the log", group))?;
    let Some(last) = bounds.last.map(|entry| entry.index) else {
        return Ok(());
    };
    let (applied, mut membership) = position(statedb, group)?;
    let mut next = applied.map_or(0, |applied| applied.index + 1);
    if next <= last && next < bounds.first_index {
        let first = bounds.first_index;
        return Err(Error::decode(
            "log",
            format!("the log of {group} begins at {first}, but its state ends before {next}"),
        ));
    }
    while next <= last {
        let entries = log
            .read(next..last + 1, READ_BYTES)
            .map_err(Error::storage("read the log", group))?;
        let Some(newest) = entries.last().map(|entry| entry.index) else {
            return Err(Error::decode(
                "log",
                format!("the log of {group} ends before entry {next}"),
            ));
        };
        membership = apply(statedb, group, entries, membership, machine, commit)?;
        next = newest + 1;
    }
    Ok(())
}

/// Applies entries in one batch per split. Returns the membership after them.
fn apply(
    statedb: &StateDb,
    group: GroupId,
    entries: Vec<LogEntry>,
    mut membership: StoredMembership,
    machine: &dyn StateMachine,
    commit: Commit<'_>,
) -> Result<StoredMembership, Error> {
    let mut batch = statedb.group(group).batch();
    let mut last = None;
    for entry in entries {
        let entry = codec::load_entry(&entry.bytes)?;
        let id = entry.log_id;
        let position = LogPosition {
            group,
            term: id.leader_id.term,
            index: id.index,
        };
        match entry.payload {
            EntryPayload::Blank | EntryPayload::Normal(Request::Mark) => {}
            EntryPayload::Normal(Request::Entry(entry)) => {
                let applied = machine.apply(position, &entry, &mut batch);
                applied.map_err(Error::storage("apply the log", group))?;
            }
            // An operator has ordered the skip, and no other replica remains that could disagree.
            EntryPayload::Normal(Request::Held(entry) | Request::Skipped(entry)) => {
                let skipped = machine.skip(position, &entry, &mut batch);
                skipped.map_err(Error::storage("apply the log", group))?;
            }
            EntryPayload::Membership(members) => {
                membership = StoredMembership::new(Some(id), members);
            }
        }
        last = Some(id);
        // The child of a split starts with the state at the cut.
        if batch.cut().is_some() {
            let written = commit(batch, codec::store_applied(last.as_ref(), &membership));
            written.map_err(Error::storage("write the state", group))?;
            batch = statedb.group(group).batch();
        }
    }
    let written = commit(batch, codec::store_applied(last.as_ref(), &membership));
    written.map_err(Error::storage("write the state", group))?;
    Ok(membership)
}

/// The last entry that the state includes, and the membership.
fn position(statedb: &StateDb, group: GroupId) -> Result<(Option<LogId>, StoredMembership), Error> {
    let applied = statedb.group(group).applied();
    let applied = applied.map_err(Error::storage("read the position", group))?;
    codec::load_applied(applied.as_ref())
}
