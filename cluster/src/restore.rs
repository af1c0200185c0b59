//! Restarts a group with a single member, from state restored from a backup.
//!
//! Invariant: the replica behaves as if the group never had another member. Its log is empty and continues after the state's last
//! entry, and every later leader has a higher term than that entry.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc;

use bytes::Bytes;
use covey_proto::peer::v1 as wire;
use covey_state::{Change, GroupId};
use covey_storage::{Error as StorageError, RaftDb, StateDb, WriteCallback};

use crate::codec;
use crate::consensus::{LogId, Membership, StoredMembership};
use crate::error::Error;
use crate::identity::Peer;

/// Makes `me` the only member of a group whose state is in `statedb`, and applies `changes`. No host may use the stores.
///
/// # Errors
/// When the state is empty, or the stores cannot be read or written. The call may be repeated.
pub fn reinitialize(
    (raftdb, statedb): (&RaftDb, &StateDb),
    group: GroupId,
    me: &Peer,
    changes: Vec<Change>,
) -> Result<(), Error> {
    let state = statedb.group(group);
    let applied = state
        .applied()
        .map_err(Error::storage("read the position", group))?;
    let (last, _) = codec::load_applied(applied.as_ref())?;
    let Some(last) = last else {
        return Err(Error::decode("state", format!("the state of {group} is empty")));
    };
    let mut batch = state.batch();
    for change in changes {
        batch.stage(change);
    }
    let written = batch.commit(codec::store_applied(Some(&last), &single_member(&last, me)?));
    written.map_err(Error::storage("write the state", group))?;

    let log = raftdb.group(group);
    // It has voted for itself in the term of the last entry, so it can only lead in a later one.
    let vote = codec::vote_from(wire::Vote {
        term: last.leader_id.term,
        node: me.node.get(),
        committed: false,
    });
    submit_durably(group, |done| log.save_vote(codec::store_vote(&vote), done))?;
    let marker: Bytes = codec::store_log_id(&last);
    submit_durably(group, |done| log.purge(last.index, marker, done))
}

/// Erases a group that the restored cluster does not have. No host may use the stores.
///
/// # Errors
/// When the stores cannot be written. The call may be repeated.
pub fn erase((raftdb, statedb): (&RaftDb, &StateDb), group: GroupId) -> Result<(), Error> {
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
