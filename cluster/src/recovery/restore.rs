//! Restarts a group with a single member, from a state that was restored or salvaged.
//!
//! Invariant: the replica behaves as if the group never had another member. Its log is empty and continues after the state's
//! position, and every later leader has a higher term than that position.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc;

use bytes::Bytes;
use covey_proto::peer::v1 as wire;
use covey_state::topology::split::{Cut, ShardState};
use covey_state::{Change, GroupId, Key};
use covey_storage::{Error as StorageError, GroupState, RaftDb, StateDb, WriteCallback};

use crate::codec;
use crate::consensus::{LogId, Membership, StoredMembership, Vote};
use crate::error::Error;
use crate::identity::Peer;

/// The earliest log position at which a group continues.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Restart {
    pub(crate) term: u64,
    pub(crate) index: u64,
}

impl Restart {
    /// The new position of a state that ends at `last`, and its applied marker with `me` as the only member.
    pub(crate) fn position(self, last: Option<LogId>, me: &Peer) -> Result<(LogId, Bytes), Error> {
        let (term, index) = last.map_or((0, 0), |last| (last.leader_id.term, last.index));
        let position = codec::log_id_from(wire::LogId {
            term: self.term.max(term + 1),
            leader: me.node.get(),
            index: self.index.max(index + 1),
        });
        Ok((
            position,
            codec::store_applied(Some(&position), &single_member(&position, me)?),
        ))
    }
}

/// Makes `me` the only member of a group whose state is in `statedb`, and applies `changes`. Its log continues after `index` or
/// later, so that no position that the former members handed out means another entry. No host may use the stores.
///
/// # Errors
/// When the state is empty, or the stores cannot be read or written. The call may be repeated.
pub fn reinitialize(
    raftdb: &RaftDb,
    statedb: &StateDb,
    group: GroupId,
    me: &Peer,
    index: u64,
    changes: Vec<Change>,
) -> Result<(), Error> {
    let state = statedb.group(group);
    let applied = state
        .applied()
        .map_err(Error::storage("read the position", group))?;
    let (last, _) = codec::load_applied(applied.as_ref())?;
    if last.is_none() {
        return Err(Error::decode("state", format!("the state of {group} is empty")));
    }
    let (last, applied) = Restart { term: 0, index }.position(last, me)?;
    let mut batch = state.batch();
    for change in changes {
        batch.stage(change);
    }
    let written = state
        .settle_through(last.index)
        .and_then(|()| batch.commit(applied));
    let written = written.and_then(|()| statedb.flush());
    written.map_err(Error::storage("write the state", group))?;

    let log = raftdb.group(group);
    let vote = own_vote(last.leader_id.term, me);
    submit_durably(group, |done| log.save_vote(codec::store_vote(&vote), done))?;
    let marker: Bytes = codec::store_log_id(&last);
    submit_durably(group, |done| log.purge(last.index, marker, done))
}

/// A node's vote for itself, after which it can only lead in a later term.
pub(crate) fn own_vote(term: u64, me: &Peer) -> Vote {
    codec::vote_from(wire::Vote {
        term,
        node: me.node.get(),
        committed: false,
    })
}

/// The applied marker of a state that has no entry yet.
pub fn first_position() -> Bytes {
    codec::store_applied(None, &StoredMembership::default())
}

/// Applies those of a group's cuts that its state lacks, oldest first. Each comes with whether to create its child's state.
/// Returns the children that have one afterwards.
///
/// # Errors
/// When the state cannot be read or written.
pub fn apply_missed_cuts(state: &GroupState, cuts: &[(Cut, bool)]) -> Result<Vec<GroupId>, StorageError> {
    let mut created = Vec::new();
    for (cut, keeps_child) in cuts {
        let before = state.shard_state()?;
        if before.as_ref().is_some_and(|it| it.children.contains(cut)) {
            continue;
        }
        let mut batch = state.batch();
        batch.stage(Change::Put(Key::Shard, ShardState::after(before, *cut).into()));
        if *keeps_child {
            created.push(cut.child);
        } else {
            batch.skip_child();
        }
        batch.commit(state.applied()?.unwrap_or_else(first_position))?;
    }
    Ok(created)
}

/// Erases a group that the restored cluster does not have. No host may use the stores.
///
/// # Errors
/// When the stores cannot be written. The call may be repeated.
pub fn erase(raftdb: &RaftDb, statedb: &StateDb, group: GroupId) -> Result<(), Error> {
    submit_durably(group, |done| {
        raftdb.drop_group(group, done);
        Ok(())
    })?;
    let cleared = statedb.group(group).clear();
    cleared.map_err(Error::storage("erase the state", group))
}

fn single_member(last: &LogId, me: &Peer) -> Result<StoredMembership, Error> {
    let node = me.node.get();
    let addresses = BTreeMap::from([(node, me.clone().into())]);
    let membership = Membership::new(vec![BTreeSet::from([node])], addresses);
    let membership = membership.map_err(|error| Error::decode("membership", error))?;
    Ok(StoredMembership::new(Some(*last), membership))
}

/// Submits a write to the log and waits until it is durable.
fn submit_durably(
    group: GroupId,
    submit: impl FnOnce(WriteCallback) -> Result<(), StorageError>,
) -> Result<(), Error> {
    let (done, finished) = mpsc::channel();
    // The receiver is in this function.
    let callback: WriteCallback = Box::new(move |outcome| drop(done.send(outcome)));
    submit(callback).map_err(Error::storage("write the log", group))?;
    match finished.recv() {
        Ok(outcome) => outcome.map_err(Error::storage("write the log", group)),
        Err(_) => Err(Error::Stopped {
            group,
            reason: "the log committer has stopped".to_owned(),
        }),
    }
}
