//! Reads records from another node, for groups without a readable replica on this one.

use bytes::Bytes;
use covey_cluster::Consistency;
use covey_proto::node::v1 as node_v1;
use covey_proto::v1;
use covey_state::{GroupId, Key, Record};
use tokio::time::Instant;

use super::GroupClient;
use super::read::Scan;
use crate::caller::Caller;
use crate::error::Failure;

/// The maximum number of records in a page from another node.
pub const PAGE_RECORDS_MAX: usize = 10_000;

impl GroupClient {
    pub(super) async fn get_remote(
        &self,
        caller: &Caller,
        group: GroupId,
        keys: &[Key],
        consistency: Consistency,
    ) -> Result<Vec<Option<Record>>, Failure> {
        let keys = keys.iter().map(encode).collect();
        let request = build_read_request(group, consistency, keys, None);
        let reply = self.read_from_member(caller, request).await?;
        let records = reply.records.iter();
        records
            .map(
                |bytes| {
                    if bytes.is_empty() { Ok(None) } else { decode_record(bytes).map(Some) }
                },
            )
            .collect()
    }

    /// Reads a range. The other node knows only where this kind of key ends, so records beyond the caller's range are removed
    /// here.
    pub(super) async fn scan_remote(
        &self,
        caller: &Caller,
        group: GroupId,
        scan: &Scan,
        consistency: Consistency,
    ) -> Result<Vec<(Key, Record)>, Failure> {
        let limit = scan.limit.min(PAGE_RECORDS_MAX);
        let request = build_read_request(group, consistency, Vec::new(), Some((&scan.from, limit)));
        let reply = self.read_from_member(caller, request).await?;
        super::batch::decode_range(&reply, &scan.from, scan.in_range)
    }

    /// Sends the request to the replicas, nearest first, until one responds.
    async fn read_from_member(
        &self,
        caller: &Caller,
        request: node_v1::ReadRecordsRequest,
    ) -> Result<node_v1::ReadRecordsReply, Failure> {
        let group = GroupId::new(request.group);
        let consistency = consistency_of(group, request.consistency.as_ref());
        let request = &request;
        let read = |node| async move {
            let started = Instant::now();
            let mut peer = self.parts.peers.node_peer(node)?;
            let reply = peer.read_records(caller.request(request.clone())).await;
            let reply = reply.map_err(|status| Failure::from_peer(node, status))?;
            self.parts.peers.record_latency(node, started.elapsed());
            Ok(reply.into_inner())
        };
        let nodes = self.nearest(group, consistency);
        let reply = self.call_replicas(caller, group, nodes, read).await?;
        if caller.has_fallen_back() {
            let point = reply.read_point.as_ref();
            let micros = point.map_or(u64::MAX, |it| it.staleness_micros);
            caller.record_staleness(std::time::Duration::from_micros(micros));
        }
        Ok(reply)
    }
}

pub(super) fn build_read_request(
    group: GroupId,
    consistency: Consistency,
    keys: Vec<Bytes>,
    scan: Option<(&Key, usize)>,
) -> node_v1::ReadRecordsRequest {
    let (scan_from, limit) = scan.map_or((Bytes::new(), 0), |(from, limit)| (encode(from), limit));
    node_v1::ReadRecordsRequest {
        group: group.get(),
        consistency: Some(wire_consistency(group, consistency)),
        keys,
        scan_from,
        limit: u32::try_from(limit).unwrap_or(u32::MAX),
        numbered: true,
        batch: Vec::new(),
    }
}

/// The consistency for one group as a protocol message.
pub fn wire_consistency(group: GroupId, consistency: Consistency) -> v1::Consistency {
    use v1::consistency::{AtLeast, Kind, Linearizable, Local};
    let kind = match consistency {
        Consistency::Linearizable => Kind::Linearizable(Linearizable {}),
        Consistency::AtLeast(index) => Kind::AtLeast(AtLeast {
            positions: vec![v1::LogPosition {
                cluster: 0,
                group: group.get(),
                index,
            }],
        }),
        Consistency::Bounded(staleness) => {
            Kind::BoundedMs(u64::try_from(staleness.as_millis()).unwrap_or(u64::MAX))
        }
        Consistency::Local => Kind::Local(Local {}),
    };
    v1::Consistency { kind: Some(kind) }
}

/// The consistency that a request specifies for one group; linearizable if it specifies none.
pub fn consistency_of(group: GroupId, wire: Option<&v1::Consistency>) -> Consistency {
    use v1::consistency::Kind;
    match wire.and_then(|consistency| consistency.kind.as_ref()) {
        None | Some(Kind::Linearizable(_)) => Consistency::Linearizable,
        Some(Kind::BoundedMs(millis)) => Consistency::Bounded(std::time::Duration::from_millis(*millis)),
        Some(Kind::Local(_)) => Consistency::Local,
        Some(Kind::AtLeast(at_least)) => {
            let in_group = at_least
                .positions
                .iter()
                .filter(|position| position.group == group.get());
            in_group
                .map(|position| position.index)
                .max()
                .map_or(Consistency::Local, Consistency::AtLeast)
        }
    }
}

/// The first byte of a record with numbered fields. Records of release 0.1 begin with the number of their kind, which is small.
const NUMBERED: u8 = 0xff;

/// Encodes a key or a feature read for another node.
pub fn encode<T: serde::Serialize>(value: &T) -> Bytes {
    Bytes::from(postcard::to_allocvec(value).expect("peer messages are serializable with postcard"))
}

/// The inverse of [`encode`].
pub fn decode<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> Result<T, Failure> {
    postcard::from_bytes(bytes).map_err(|error| Failure::internal("decoding a peer message", error))
}

/// Encodes a record for another node, with numbered fields if that node supports them.
pub fn encode_record(record: &Record, numbered: bool) -> Bytes {
    Bytes::from(if numbered {
        record.encode_numbered(vec![NUMBERED])
    } else {
        record.encode_positional(Vec::new())
    })
}

/// The inverse of [`encode_record`].
pub fn decode_record(bytes: &[u8]) -> Result<Record, Failure> {
    const ACTION: &str = "decoding a record from a peer";
    match bytes.split_first() {
        Some((&NUMBERED, body)) => {
            Record::decode_numbered(body).map_err(|error| Failure::internal(ACTION, error))
        }
        _ => Record::decode_positional(bytes).map_err(|error| Failure::internal(ACTION, error)),
    }
}
