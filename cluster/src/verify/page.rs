//! Requests the checksums of a page from a replica, and a mark from the leader.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use covey_proto::peer::v1 as wire;
use covey_proto::peer::v1::sum_reply::Outcome as Reply;
use covey_proto::peer::v1::sum_request::Split as WireSplit;
use covey_state::{Digest, GroupId, NodeId};
use covey_storage::{Position, RangeChecksum, Split};
use tokio::time::Instant;

use super::{Comparison, Finding};
use crate::config::HostConfig;
use crate::error::chain;
use crate::forward::{LeaderCall, Outcome};
use crate::machine::{Committed, LogPosition};
use crate::replica::Replica;
use crate::service;
use crate::transport::Transport;

/// How long a replica may take to reach a mark and to compute the checksums of a page.
const PAGE_TIMEOUT: Duration = Duration::from_secs(60);

/// The checksums of one page on one replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Page {
    pub(super) ranges: Vec<RangeChecksum>,
    /// The first key, formatted for display.
    pub(super) first: String,
    /// The last entry applied to the state, and the membership at that point, as the state records them.
    pub(super) applied: Bytes,
}

/// The outcome of a request to a replica.
pub(super) enum PageResult {
    Checksums(Page),
    Unavailable(String),
    Corrupt(String),
}

impl PageResult {
    /// The result for a replica that returned no checksums.
    pub(super) fn into_finding(self) -> Finding {
        match self {
            Self::Checksums(_) => Finding::Equal,
            Self::Unavailable(reason) => Finding::NotCompared { reason },
            Self::Corrupt(location) => Finding::Corrupt { location },
        }
    }
}

/// Requests checksums from a replica, which may be the one on this node.
pub(super) async fn fetch_page(
    comparison: &Comparison<'_>,
    position: LogPosition,
    node: NodeId,
    from: &Position,
    split: &Split,
) -> PageResult {
    let inner = comparison.inner;
    let until = comparison.deadline.min(Instant::now() + PAGE_TIMEOUT);
    let request = wire::SumRequest {
        group: position.group.get(),
        term: position.term,
        index: position.index,
        timeout_ms: service::timeout_ms(until),
        from: Bytes::copy_from_slice(from.as_bytes()),
        split: Some(split_into(split)),
    };
    if node == inner.identity.node {
        return decode_reply(service::sum(inner, request).await);
    }
    let mut client = match inner.transport.client(node) {
        Ok(client) => client,
        Err(error) => return PageResult::Unavailable(chain(&error)),
    };
    match tokio::time::timeout_at(until, client.sum(request)).await {
        Ok(Ok(reply)) => decode_reply(reply.into_inner()),
        Ok(Err(status)) => {
            PageResult::Unavailable(format!("node {node} did not respond: {}", status.message()))
        }
        Err(_) => PageResult::Unavailable(format!("node {node} did not respond in time")),
    }
}

fn decode_reply(reply: wire::SumReply) -> PageResult {
    match reply.outcome {
        Some(Reply::Summed(summed)) => match summed.ranges.into_iter().map(range_from).collect() {
            Some(ranges) => PageResult::Checksums(Page {
                ranges,
                first: summed.first,
                applied: summed.applied,
            }),
            None => PageResult::Unavailable("its checksums are not 32 bytes long".to_owned()),
        },
        Some(Reply::Missed(reason)) => PageResult::Unavailable(reason),
        Some(Reply::Damaged(location)) => PageResult::Corrupt(location),
        None => PageResult::Unavailable("its response has no outcome".to_owned()),
    }
}

fn split_into(split: &Split) -> WireSplit {
    match split {
        Split::Every { keys, bytes, ranges } => WireSplit::Every(wire::SumEvery {
            keys: *keys,
            bytes: *bytes,
            ranges: *ranges as u64,
        }),
        Split::At(ends) => WireSplit::At(wire::SumEnds {
            ends: ends
                .iter()
                .map(|end| Bytes::copy_from_slice(end.as_bytes()))
                .collect(),
        }),
    }
}

fn range_from(range: wire::RangeSum) -> Option<RangeChecksum> {
    Some(RangeChecksum {
        end: Position::from_bytes(&range.end),
        keys: range.keys,
        bytes: range.bytes,
        digest: Digest::new((*range.sha256).try_into().ok()?),
    })
}

/// Proposes a mark through the leader.
pub(super) struct MarkCall {
    pub(super) group: GroupId,
}

impl LeaderCall for MarkCall {
    type Response = Committed;

    const NAME: &'static str = "mark";

    fn attempt_timeout(&self, config: &HostConfig) -> Duration {
        config.election_max
    }

    async fn here(&self, replica: Arc<Replica>, _: Instant) -> Outcome<Committed> {
        replica.mark().await
    }

    async fn there(&self, transport: &Transport, to: NodeId, until: Instant) -> Outcome<Committed> {
        let mut client = match transport.client(to) {
            Ok(client) => client,
            Err(error) => return Outcome::Unavailable(error.to_string()),
        };
        let request = wire::MarkRequest {
            group: self.group.get(),
            timeout_ms: service::timeout_ms(until),
        };
        match client.mark(request).await {
            Ok(reply) => service::propose_outcome(self.group, reply.into_inner()),
            Err(status) => service::failed(&status),
        }
    }
}
