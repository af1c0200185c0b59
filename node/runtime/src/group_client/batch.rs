//! Reads the same keys or range from many groups, with one call to each node.
//!
//! Invariant: a batch never fails a read. A group without a complete reply is read on its own, as are the groups of an earlier
//! release, which ignores the batch.

use std::collections::BTreeMap;
use std::time::Duration;

use covey_cluster::Consistency;
use covey_proto::node::v1::{ReadRecordsReply, ReadRecordsRequest};
use covey_state::{GroupId, Key, NodeId, Record};
use futures::future::{BoxFuture, join_all};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::time::Instant;

use super::GroupClient;
use super::read::{LIST_RECORDS_MAX, RangePredicate, list_limit_error};
use super::remote::{build_read_request, decode, decode_record, encode};
use crate::caller::Caller;
use crate::error::{Failure, chain};

/// The maximum number of groups in one call.
pub const BATCH_GROUPS_MAX: usize = 128;
/// The number of records per group that a batch requests. A group with more is read page by page.
const BATCH_RECORDS_MAX: usize = 128;
/// The number of groups that are read on their own at a time.
const CONCURRENT_GROUPS_MAX: usize = 16;
/// The timeout of a batch, unless half of the caller's remaining time is less. The rest is left for the separate reads.
const BATCH_TIMEOUT: Duration = Duration::from_secs(1);

impl GroupClient {
    /// The records at `keys` in each of the groups, in the order of both.
    pub fn get_in_groups<'a>(
        &'a self,
        caller: &'a Caller,
        groups: &'a [GroupId],
        keys: &'a [Key],
        consistency: Consistency,
    ) -> BoxFuture<'a, Result<Vec<Vec<Option<Record>>>, Failure>> {
        Box::pin(async move {
            let request =
                |group| build_read_request(group, consistency, keys.iter().map(encode).collect(), None);
            let mut replies = self.read_batches(caller, groups, consistency, request).await;
            let mut reads = Vec::with_capacity(groups.len());
            for &group in groups {
                let reply = replies.remove(&group);
                reads.push(async move {
                    let Some(reply) = reply else {
                        return self.get_many(caller, group, keys.to_vec(), consistency).await;
                    };
                    let mut records = Vec::with_capacity(keys.len());
                    for bytes in &reply.records {
                        records.push((!bytes.is_empty()).then(|| decode_record(bytes)).transpose()?);
                    }
                    Ok(records)
                });
            }
            stream::iter(reads)
                .buffered(CONCURRENT_GROUPS_MAX)
                .try_collect()
                .await
        })
    }

    /// All records of a range, group by group and in key order. More than `LIST_RECORDS_MAX` records are rejected.
    pub fn scan_groups<'a>(
        &'a self,
        caller: &'a Caller,
        groups: &'a [GroupId],
        from: &'a Key,
        in_range: RangePredicate,
        consistency: Consistency,
    ) -> BoxFuture<'a, Result<Vec<(Key, Record)>, Failure>> {
        Box::pin(async move {
            let request =
                |group| build_read_request(group, consistency, Vec::new(), Some((from, BATCH_RECORDS_MAX)));
            let mut replies = self.read_batches(caller, groups, consistency, request).await;
            let mut records = Vec::new();
            // One group at a time, so that the limit also bounds the memory.
            for &group in groups {
                match replies
                    .remove(&group)
                    .filter(|reply| reply.keys.len() < BATCH_RECORDS_MAX)
                {
                    Some(reply) => records.extend(decode_range(&reply, from, in_range)?),
                    None => records.extend(
                        self.scan_all(caller, group, from.clone(), in_range, consistency)
                            .await?,
                    ),
                }
                if records.len() > LIST_RECORDS_MAX {
                    return Err(list_limit_error());
                }
            }
            Ok(records)
        })
    }

    /// The replies for those groups without a local replica that their nearest node could serve.
    async fn read_batches(
        &self,
        caller: &Caller,
        groups: &[GroupId],
        consistency: Consistency,
        request: impl Fn(GroupId) -> ReadRecordsRequest + Send,
    ) -> BTreeMap<GroupId, ReadRecordsReply> {
        // Separate reads record the staleness for a caller that has fallen back to stale state.
        if caller.has_fallen_back() {
            return BTreeMap::new();
        }
        let deadline = Instant::now() + BATCH_TIMEOUT.min(caller.remaining() / 2);
        let caller = &caller.clone().with_deadline(deadline);
        if super::fallback::may_fall_back(caller, consistency) {
            // Each group decides on its own whether to wait for a quorum.
            return BTreeMap::new();
        }
        let mut by_node: BTreeMap<NodeId, Vec<GroupId>> = BTreeMap::new();
        for &group in groups {
            if !self.serves(group, consistency)
                && let Some(node) = self.nearest(group, consistency).first()
            {
                by_node.entry(*node).or_default().push(group);
            }
        }
        let mut calls = Vec::with_capacity(by_node.len());
        for (node, groups) in &by_node {
            for groups in groups.chunks(BATCH_GROUPS_MAX) {
                let batch = groups.iter().copied().map(&request).collect();
                calls.push(self.read_batch(caller, *node, batch));
            }
        }
        join_all(calls).await.into_iter().flatten().collect()
    }

    async fn read_batch(
        &self,
        caller: &Caller,
        node: NodeId,
        batch: Vec<ReadRecordsRequest>,
    ) -> Vec<(GroupId, ReadRecordsReply)> {
        let groups: Vec<GroupId> = batch.iter().map(|request| GroupId::new(request.group)).collect();
        let request = ReadRecordsRequest {
            batch,
            ..build_read_request(GroupId::CONTROL, Consistency::Local, Vec::new(), None)
        };
        let call = async {
            let mut peer = self.parts.peers.node_peer(node)?;
            let reply = peer.read_records(caller.request(request)).await;
            reply.map_err(|status| Failure::from_peer(node, status))
        };
        match call.await {
            Ok(reply) => {
                let replies = groups.into_iter().zip(reply.into_inner().batch);
                replies.filter(|(_, reply)| reply.read_point.is_some()).collect()
            }
            Err(failure) => {
                tracing::debug!(%node, error = chain(&failure), "a batch of record reads failed");
                Vec::new()
            }
        }
    }
}

/// Decodes a page. The other node knows only where this kind of key ends, so records beyond the range are removed here.
pub(super) fn decode_range(
    reply: &ReadRecordsReply,
    from: &Key,
    in_range: RangePredicate,
) -> Result<Vec<(Key, Record)>, Failure> {
    let mut records = Vec::with_capacity(reply.keys.len());
    for (key, record) in reply.keys.iter().zip(&reply.records) {
        let key: Key = decode(key)?;
        if !in_range(from, &key) {
            break;
        }
        records.push((key, decode_record(record)?));
    }
    Ok(records)
}
