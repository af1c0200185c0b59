//! Computes checksums of a replica's state at a mark, for the comparison of replicas.

use std::sync::Arc;

use bytes::Bytes;
use covey_proto::peer::v1 as wire;
use covey_proto::peer::v1::sum_reply::Outcome as Reply;
use covey_proto::peer::v1::sum_request::Split as WireSplit;
use covey_state::GroupId;
use covey_storage::{Error as StorageError, GroupView, Position, RangeChecksum, RangeChecksums, Split};
use futures::future::BoxFuture;
use tokio::time::Instant;

use super::deadline_after;
use crate::blocking::blocking_in_bulk;
use crate::error::{Error, chain};
use crate::host::Inner;
use crate::machine::LogPosition;
use crate::read::wait_applied;
use crate::stores::corruption::is_replica_corruption;

/// Ranges of keys in one request.
const RANGES_MAX: usize = 64;

/// Computes the requested checksums, marking the replica if its store is corrupt.
pub(crate) fn sum(inner: &Arc<Inner>, request: wire::SumRequest) -> BoxFuture<'_, wire::SumReply> {
    Box::pin(async move {
        let outcome = match checksum_at_mark(inner, request).await {
            Ok(summed) => Reply::Summed(summed),
            Err(ChecksumError::Unavailable(reason)) => Reply::Missed(reason),
            Err(ChecksumError::Corrupt(location)) => Reply::Damaged(location),
        };
        wire::SumReply {
            outcome: Some(outcome),
        }
    })
}

/// Why checksums could not be computed.
enum ChecksumError {
    Unavailable(String),
    Corrupt(String),
}

impl From<Error> for ChecksumError {
    fn from(error: Error) -> Self {
        match error {
            Error::Corrupt { reason, .. } => Self::Corrupt(reason),
            other => Self::Unavailable(chain(&other)),
        }
    }
}

async fn checksum_at_mark(
    inner: &Arc<Inner>,
    request: wire::SumRequest,
) -> Result<wire::Summed, ChecksumError> {
    let group = GroupId::new(request.group);
    let position = LogPosition {
        group,
        term: request.term,
        index: request.index,
    };
    let until = deadline_after(request.timeout_ms);
    let replica = inner.hosted(group)?;
    wait_applied(&replica, position.index, until).await?;
    let view = inner.pinned.view(position, Instant::now()).ok_or_else(|| {
        ChecksumError::Unavailable(format!(
            "its view of entry {} has expired, or it skipped that entry by installing a snapshot",
            position.index
        ))
    })?;
    let split = split_from(request.split).map_err(ChecksumError::Unavailable)?;
    let from = Position::from_bytes(&request.from);
    let Ok(Ok(permit)) = tokio::time::timeout_at(until, inner.checksum_permits.acquire()).await else {
        return Err(ChecksumError::Unavailable(
            "it is busy with other comparisons".to_owned(),
        ));
    };
    let work = blocking_in_bulk(inner.config.bulk.as_ref(), move || {
        checksum_view(&view, &from, &split)
    })
    .await;
    drop(permit);
    match work {
        Ok(Ok(summed)) => Ok(summed),
        Ok(Err(error)) if is_replica_corruption(&error) => {
            let location = chain(&error);
            replica.mark_corrupt(&location);
            Err(ChecksumError::Corrupt(location))
        }
        Ok(Err(error)) => Err(ChecksumError::Unavailable(chain(&error))),
        Err(panic) => Err(ChecksumError::Unavailable(panic.to_string())),
    }
}

fn checksum_view(view: &GroupView, from: &Position, split: &Split) -> Result<wire::Summed, StorageError> {
    let RangeChecksums { ranges, first } = view.checksums(from, split)?;
    Ok(wire::Summed {
        ranges: ranges.into_iter().map(range).collect(),
        first: first.map(|location| location.to_string()).unwrap_or_default(),
        applied: view.applied()?.unwrap_or_default(),
    })
}

fn range(range: RangeChecksum) -> wire::RangeSum {
    wire::RangeSum {
        end: Bytes::copy_from_slice(range.end.as_bytes()),
        keys: range.keys,
        bytes: range.bytes,
        sha256: Bytes::copy_from_slice(range.digest.as_bytes()),
    }
}

fn split_from(split: Option<WireSplit>) -> Result<Split, String> {
    let limited = |ranges: usize| {
        if ranges <= RANGES_MAX {
            Ok(ranges)
        } else {
            Err(format!("{ranges} ranges exceed the limit of {RANGES_MAX}"))
        }
    };
    match split {
        Some(WireSplit::Every(every)) => Ok(Split::Every {
            keys: every.keys.max(1),
            bytes: every.bytes,
            ranges: limited(usize::try_from(every.ranges).unwrap_or(usize::MAX))?,
        }),
        Some(WireSplit::At(at)) => {
            limited(at.ends.len())?;
            let ends = at.ends.iter().map(|end| Position::from_bytes(end));
            Ok(Split::At(ends.collect()))
        }
        None => Err("the request specifies no ranges".to_owned()),
    }
}
