//! Converts between the consensus library's values and Covey's own stable formats.
//!
//! On disk every value is one version byte and a protobuf message. An unknown version is an error, never skipped.

mod membership;
mod message;
mod position;

use bytes::{BufMut as _, Bytes, BytesMut};
use covey_proto::peer::v1 as wire;
use openraft::EntryPayload;
use prost::Message;

use crate::consensus::{Entry, LogId, Request, SnapshotMeta, StoredMembership, Vote};
use crate::error::Error;

pub(crate) use membership::{member, peer, stored_membership, stored_membership_from};
pub(crate) use message::{
    append, append_from, append_reply, append_reply_from, transfer, transfer_from, transfer_reply,
    transfer_reply_from, vote_reply, vote_reply_from, vote_request, vote_request_from,
};
pub(crate) use position::{log_id, log_id_from, vote, vote_from};

/// The version of every stored form that this code writes.
const STORED_VERSION: u8 = 1;

/// Prefixes the version byte.
fn seal(message: &impl Message) -> Bytes {
    let mut bytes = BytesMut::with_capacity(1 + message.encoded_len());
    bytes.put_u8(STORED_VERSION);
    message.encode(&mut bytes).expect("BytesMut grows as needed");
    bytes.freeze()
}

/// Checks and removes the version byte.
fn open<M: Message + Default>(what: &'static str, bytes: &Bytes) -> Result<M, Error> {
    match bytes.first() {
        Some(&STORED_VERSION) => M::decode(bytes.slice(1..)).map_err(|error| Error::decode(what, error)),
        Some(version) => Err(Error::decode(
            what,
            format!("its version {version} is newer than this binary supports"),
        )),
        None => Err(Error::decode(what, "it is empty")),
    }
}

/// Unwraps a field that this version of the format always contains.
fn required<T>(what: &'static str, field: &'static str, value: Option<T>) -> Result<T, Error> {
    value.ok_or_else(|| Error::decode(what, format!("its field `{field}` is missing")))
}

/// Converts an entry to its wire form.
pub(crate) fn entry(entry: Entry) -> wire::Entry {
    let payload = match entry.payload {
        EntryPayload::Blank => wire::entry::Payload::Blank(wire::Blank {}),
        EntryPayload::Normal(Request::Entry(bytes)) => wire::entry::Payload::Request(bytes),
        EntryPayload::Normal(Request::Mark) => wire::entry::Payload::Mark(wire::Mark {}),
        EntryPayload::Normal(Request::Held(bytes)) => wire::entry::Payload::Held(bytes),
        EntryPayload::Normal(Request::Skipped(bytes)) => wire::entry::Payload::Skipped(bytes),
        EntryPayload::Membership(members) => {
            wire::entry::Payload::Membership(membership::membership(&members))
        }
    };
    wire::Entry {
        log_id: Some(log_id(&entry.log_id)),
        payload: Some(payload),
    }
}

/// Converts an entry from its wire form.
pub(crate) fn entry_from(entry: wire::Entry) -> Result<Entry, Error> {
    let log_id = log_id_from(required("entry", "log_id", entry.log_id)?);
    let payload = match required("entry", "payload", entry.payload)? {
        wire::entry::Payload::Blank(wire::Blank {}) => EntryPayload::Blank,
        wire::entry::Payload::Request(bytes) => EntryPayload::Normal(Request::Entry(bytes)),
        wire::entry::Payload::Mark(wire::Mark {}) => EntryPayload::Normal(Request::Mark),
        wire::entry::Payload::Held(bytes) => EntryPayload::Normal(Request::Held(bytes)),
        wire::entry::Payload::Skipped(bytes) => EntryPayload::Normal(Request::Skipped(bytes)),
        wire::entry::Payload::Membership(members) => {
            EntryPayload::Membership(membership::membership_from(members)?)
        }
    };
    Ok(Entry { log_id, payload })
}

/// Encodes an entry for storage.
pub(crate) fn store_entry(value: Entry) -> Bytes {
    seal(&entry(value))
}

/// Decodes a stored entry.
pub(crate) fn load_entry(bytes: &Bytes) -> Result<Entry, Error> {
    entry_from(open("stored entry", bytes)?)
}

/// Encodes a vote for storage.
pub(crate) fn store_vote(value: &Vote) -> Bytes {
    seal(&vote(value))
}

/// Decodes a stored vote.
pub(crate) fn load_vote(bytes: &Bytes) -> Result<Vote, Error> {
    Ok(vote_from(open("stored vote", bytes)?))
}

/// Encodes a log id for storage.
pub(crate) fn store_log_id(value: &LogId) -> Bytes {
    seal(&log_id(value))
}

/// Decodes a stored log id.
pub(crate) fn load_log_id(bytes: &Bytes) -> Result<LogId, Error> {
    Ok(log_id_from(open("stored log id", bytes)?))
}

/// Encodes the applied marker, which is stored with the state: the last applied log id and the membership.
pub(crate) fn store_applied(last: Option<&LogId>, membership: &StoredMembership) -> Bytes {
    seal(&wire::Applied {
        log_id: last.map(log_id),
        membership: Some(stored_membership(membership)),
    })
}

/// Decodes the applied marker. An empty state has none: nothing has been applied to it.
pub(crate) fn load_applied(bytes: Option<&Bytes>) -> Result<(Option<LogId>, StoredMembership), Error> {
    let Some(bytes) = bytes else {
        return Ok((None, StoredMembership::default()));
    };
    let applied: wire::Applied = open("applied marker", bytes)?;
    let membership = required("applied marker", "membership", applied.membership)?;
    Ok((
        applied.log_id.map(log_id_from),
        stored_membership_from(membership)?,
    ))
}

/// Builds a snapshot record from its last log id, membership and manifest.
pub(crate) fn snapshot_record(meta: &SnapshotMeta, manifest: Bytes) -> wire::SnapshotRecord {
    wire::SnapshotRecord {
        meta: Some(snapshot_meta(meta)),
        manifest,
    }
}

/// Splits a snapshot record into metadata and manifest.
pub(crate) fn snapshot_record_from(record: wire::SnapshotRecord) -> Result<(SnapshotMeta, Bytes), Error> {
    let meta = required("snapshot record", "meta", record.meta)?;
    Ok((snapshot_meta_from(meta)?, record.manifest))
}

pub(crate) fn snapshot_meta(meta: &SnapshotMeta) -> wire::SnapshotMeta {
    wire::SnapshotMeta {
        last_log_id: meta.last_log_id.as_ref().map(log_id),
        last_membership: Some(stored_membership(&meta.last_membership)),
    }
}

pub(crate) fn snapshot_meta_from(meta: wire::SnapshotMeta) -> Result<SnapshotMeta, Error> {
    let membership = required("snapshot record", "last_membership", meta.last_membership)?;
    Ok(SnapshotMeta {
        last_log_id: meta.last_log_id.map(log_id_from),
        last_membership: stored_membership_from(membership)?,
    })
}

/// A snapshot record on disk, as release 77fd508 wrote it.
#[cfg(test)]
pub(crate) fn store_snapshot_record(record: &wire::SnapshotRecord) -> Bytes {
    seal(record)
}

/// Decodes a stored snapshot record.
pub(crate) fn load_snapshot_record(bytes: &Bytes) -> Result<wire::SnapshotRecord, Error> {
    open("snapshot record", bytes)
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::*;
    use crate::consensus::{Address, LeaderId, Membership};

    fn id(term: u64, leader: u64, index: u64) -> LogId {
        LogId::new(
            LeaderId {
                term,
                node_id: leader,
            },
            index,
        )
    }

    fn members() -> Membership {
        let address = |node| Address {
            peer: format!("h{node}:1"),
            api: "a:2".to_owned(),
        };
        let nodes: BTreeMap<u64, Address> = (1..=4).map(|node| (node, address(node))).collect();
        Membership::new(vec![BTreeSet::from([1, 2]), BTreeSet::from([2, 3])], nodes).unwrap()
    }

    #[test]
    fn entries_round_trip() {
        for payload in [
            EntryPayload::Blank,
            EntryPayload::Normal(Request::Entry(Bytes::from_static(b"row"))),
            EntryPayload::Normal(Request::Mark),
            EntryPayload::Normal(Request::Held(Bytes::from_static(b"row"))),
            EntryPayload::Normal(Request::Skipped(Bytes::from_static(b"row"))),
            EntryPayload::Membership(members()),
        ] {
            let entry = Entry {
                log_id: id(0, 7, 0),
                payload,
            };
            assert_eq!(load_entry(&store_entry(entry.clone())).unwrap(), entry);
        }
    }

    #[test]
    fn markers_round_trip() {
        for committed in [false, true] {
            let vote = Vote {
                leader_id: LeaderId { term: 3, node_id: 2 },
                committed,
            };
            assert_eq!(load_vote(&store_vote(&vote)).unwrap(), vote);
        }
        let membership = StoredMembership::new(Some(id(1, 1, 0)), members());
        for last in [None, Some(id(2, 1, 9))] {
            let stored = store_applied(last.as_ref(), &membership);
            assert_eq!(load_applied(Some(&stored)).unwrap(), (last, membership.clone()));
        }
        assert_eq!(load_applied(None).unwrap(), (None, StoredMembership::default()));
    }

    #[test]
    fn an_unknown_version_is_an_error() {
        let mut bytes = store_vote(&Vote::new(1, 1)).to_vec();
        bytes[0] = STORED_VERSION + 1;
        assert!(load_vote(&Bytes::from(bytes)).is_err());
        assert!(load_vote(&Bytes::new()).is_err());
    }
}
