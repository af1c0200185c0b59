//! Reads records for a peer: by key, or a page of one kind of key.

use bytes::Bytes;
use covey_cluster::ReadPoint;
use covey_proto::node::v1 as node_v1;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::error::Failure;
use covey_runtime::group_client::{
    BATCH_GROUPS_MAX, GroupClient, PAGE_RECORDS_MAX, collect, consistency_of, decode, encode, encode_record,
    same_kind,
};
use covey_runtime::peers::MESSAGE_BYTES_MAX;
use covey_state::{Fault, GroupId, Key, StateReader};
use covey_storage::GroupView;
use futures::future::join_all;

/// An upper bound on the framing of one key, record or reply.
const FRAMING_BYTES: usize = 64;

/// The records to read.
enum RecordQuery {
    Keys(Vec<Key>),
    Page(Key, usize),
}

/// Serves a read, or a batch of them, from the local replicas. In a batch, the reply to a read that fails or that does not fit into
/// the message is empty.
pub(super) async fn read(
    groups: &GroupClient,
    caller: &Caller,
    request: node_v1::ReadRecordsRequest,
) -> Result<node_v1::ReadRecordsReply, Failure> {
    if request.batch.is_empty() {
        return read_group(groups, caller, request).await;
    }
    let mut reads = Vec::new();
    for request in request.batch.into_iter().take(BATCH_GROUPS_MAX) {
        reads.push(read_group(groups, caller, request));
    }
    let mut free_bytes = MESSAGE_BYTES_MAX - BATCH_GROUPS_MAX * FRAMING_BYTES;
    let mut fit = |reply: node_v1::ReadRecordsReply| {
        let parts = reply.keys.iter().chain(&reply.records);
        free_bytes = free_bytes.checked_sub(parts.map(|part| part.len() + FRAMING_BYTES).sum())?;
        Some(reply)
    };
    let replies = join_all(reads).await.into_iter();
    Ok(node_v1::ReadRecordsReply {
        batch: replies
            .map(|reply| reply.ok().and_then(&mut fit).unwrap_or_default())
            .collect(),
        ..Default::default()
    })
}

async fn read_group(
    groups: &GroupClient,
    caller: &Caller,
    request: node_v1::ReadRecordsRequest,
) -> Result<node_v1::ReadRecordsReply, Failure> {
    let group = GroupId::new(request.group);
    let consistency = consistency_of(group, request.consistency.as_ref());
    let query = parse_query(&request)?;
    let numbered = request.numbered;
    let (view, point) = groups.view_for_peer(group, consistency, caller.deadline).await?;
    let read = covey_runtime::blocking::spawn(move || find(&view, &query, numbered)).await;
    let (keys, records) =
        read.map_err(|error| Failure::internal("reading the state of a group", error))??;
    Ok(node_v1::ReadRecordsReply {
        keys,
        records,
        read_point: Some(wire_point(point)),
        batch: Vec::new(),
    })
}

fn parse_query(request: &node_v1::ReadRecordsRequest) -> Result<RecordQuery, Failure> {
    if request.scan_from.is_empty() {
        let keys: Result<Vec<Key>, Failure> = request.keys.iter().map(|key| decode(key)).collect();
        return Ok(RecordQuery::Keys(keys?));
    }
    let limit = usize::try_from(request.limit)
        .unwrap_or(usize::MAX)
        .min(PAGE_RECORDS_MAX);
    Ok(RecordQuery::Page(decode(&request.scan_from)?, limit))
}

/// Keys and records, encoded.
type EncodedRecords = (Vec<Bytes>, Vec<Bytes>);

fn find(view: &GroupView, query: &RecordQuery, numbered: bool) -> Result<EncodedRecords, Fault> {
    match query {
        RecordQuery::Keys(keys) => {
            let found = view.get_many(keys)?;
            let records = found.iter().map(|record| match record {
                Some(record) => encode_record(record, numbered),
                None => Bytes::new(),
            });
            Ok((Vec::new(), records.collect()))
        }
        RecordQuery::Page(from, limit) => {
            let found = collect(view, from, same_kind, *limit)?;
            Ok(found
                .iter()
                .map(|(key, record)| (encode(key), encode_record(record, numbered)))
                .unzip())
        }
    }
}

fn wire_point(point: ReadPoint) -> v1::ReadPoint {
    v1::ReadPoint {
        positions: vec![v1::LogPosition {
            cluster: 0,
            group: point.group.get(),
            index: point.index,
        }],
        staleness_micros: u64::try_from(point.staleness.as_micros()).unwrap_or(u64::MAX),
        incomplete_views: Vec::new(),
        input_lag_micros: None,
    }
}
