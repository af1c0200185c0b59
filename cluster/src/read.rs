//! Read consistency levels, and waiting for the local replica to satisfy them.
//!
//! Invariant: a quorum's confirmation counts only for a read during which this node holds its membership lease, because the quorum
//! may consist of fenced nodes (see `recovery/fence.rs`).

use std::sync::Arc;
use std::time::Duration;

use covey_proto::peer::v1 as wire;
use covey_proto::peer::v1::envelope::Body;
use covey_state::{GroupId, NodeId};
use covey_storage::planted::{Bug, is_planted};
use futures::future::{Either, select, select_ok};
use tokio::time::Instant;

use crate::config::HostConfig;
use crate::confirmation::round::RoundError;
use crate::error::Error;
use crate::forward::{LeaderCall, Outcome, call_leader, call_node};
use crate::host::Inner;
use crate::recovery::fence::{self, Lease};
use crate::replica::Replica;
use crate::service;
use crate::transport::{Priority, Transport};

/// How recent a state has to be for a reader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Consistency {
    /// Everything that was acknowledged anywhere before the read began.
    Linearizable,
    /// At least the entry at this index, so that a client can read its own writes.
    AtLeast(u64),
    /// Everything that was acknowledged anywhere longer ago than this.
    Bounded(Duration),
    /// The current state of the local replica, provided that it is not older than the replica's admission to the group.
    Local,
}

/// A state of the local replica that satisfies a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadPoint {
    pub group: GroupId,
    /// The last entry that the state is known to include.
    pub index: u64,
    /// The state includes everything acknowledged longer ago than this; [`Duration::MAX`] when nothing is known.
    pub staleness: Duration,
}

/// Waits until the local replica satisfies `consistency`.
pub(crate) async fn read(
    inner: &Arc<Inner>,
    group: GroupId,
    consistency: Consistency,
    deadline: Instant,
) -> Result<ReadPoint, Error> {
    let replica = inner.hosted(group)?;
    // The waits are boxed, so that the future of a read that does not wait is small.
    match consistency {
        Consistency::Local if !replica.is_initialized() => return Err(Error::NotHosted { group }),
        Consistency::Local => {}
        Consistency::AtLeast(index) if replica.applied_index() >= index => {}
        Consistency::AtLeast(index) => Box::pin(at_least(inner, &replica, index, deadline)).await?,
        Consistency::Linearizable => return Box::pin(linearizable(inner, &replica, deadline)).await,
        Consistency::Bounded(bound) => {
            let local = point(inner, &replica)?;
            if local.staleness <= bound {
                return Ok(local);
            }
            return Box::pin(linearizable(inner, &replica, deadline)).await;
        }
    }
    point(inner, &replica)
}

/// Waits for an entry. A follower may not know yet that it is committed, and asks the leader.
async fn at_least(inner: &Arc<Inner>, replica: &Replica, index: u64, deadline: Instant) -> Result<(), Error> {
    let waiting = std::pin::pin!(wait_applied(replica, index, deadline));
    let is_follower = replica.leader() != Some(inner.identity.node);
    if replica.applied_index() < index && is_follower {
        let request = std::pin::pin!(read_index(inner, replica, deadline));
        // Only the entry counts, and it may arrive before the leader's response.
        return match select(waiting, request).await {
            Either::Left((reached, _)) => reached,
            Either::Right((_, waiting)) => waiting.await,
        };
    }
    waiting.await
}

async fn linearizable(inner: &Arc<Inner>, replica: &Replica, deadline: Instant) -> Result<ReadPoint, Error> {
    // A lease that is held after the read began shows that no recovered group had acknowledged a write by then.
    check_lease(inner, replica, deadline).await?;
    let index = read_index(inner, replica, deadline).await?;
    wait_applied(replica, index, deadline).await?;
    // The process may have been paused since, and have received entries that only fenced nodes have.
    check_lease(inner, replica, deadline).await?;
    // The state includes everything that was acknowledged before the read began; nothing more is guaranteed.
    Ok(ReadPoint {
        group: replica.group,
        index: replica.applied_index(),
        staleness: Duration::ZERO,
    })
}

/// Waits until this node holds its membership lease.
async fn check_lease(inner: &Inner, replica: &Replica, deadline: Instant) -> Result<(), Error> {
    if is_planted(Bug::FenceOmitsReads) {
        return Ok(());
    }
    let fence = &inner.transport.fence;
    fence.check(replica.group, ReadIndex::NAME, deadline).await
}

/// The index that a read must wait for. One request to the leader serves all reads that began before it.
async fn read_index(inner: &Arc<Inner>, replica: &Replica, deadline: Instant) -> Result<u64, Error> {
    let group = replica.group;
    let mut last_error = "leadership was not confirmed".to_owned();
    loop {
        let shared = Arc::clone(inner);
        let round = move || {
            let inner = Arc::clone(&shared);
            async move {
                inner.metrics.read_rounds.inc();
                let until = Instant::now() + inner.config.election_max;
                call_leader(&inner, group, &ReadIndex { group }, until).await
            }
        };
        match tokio::time::timeout_at(deadline, replica.read_indexes.join(round)).await {
            Ok(Ok(Ok(index))) => return Ok(index),
            Ok(Ok(Err(Error::Deadline {
                last_error: latest, ..
            }))) => last_error = latest,
            Ok(Ok(Err(error))) => return Err(error),
            Ok(Err(RoundError::Lost)) => "the read round was aborted".clone_into(&mut last_error),
            Ok(Err(RoundError::Full)) => {
                return Err(Error::Overloaded {
                    queue: "queue of reads".into(),
                    limit: inner.config.reads_max,
                    retry_after: inner.config.retry_after,
                });
            }
            Err(_) => {
                return Err(Error::Deadline {
                    group,
                    operation: ReadIndex::NAME,
                    last_error,
                });
            }
        }
    }
}

/// Asks the last known leader to confirm its leadership, and then all nodes at once.
pub(crate) async fn find_leader(inner: &Inner, group: GroupId, deadline: Instant) -> Option<NodeId> {
    let until = deadline.min(Instant::now() + inner.config.election_min);
    let confirm = |node: NodeId| {
        Box::pin(async move {
            let request = ReadIndex { group };
            match tokio::time::timeout_at(until, call_node(inner, group, &request, node, until)).await {
                Ok(Outcome::Done(_)) => Ok(node),
                _ => Err(()),
            }
        })
    };
    if let Some(known) = inner.leader_guess(group) {
        if confirm(known).await.is_ok() {
            return Some(known);
        }
        inner.forget_leader(group);
    }
    let (leader, _) = select_ok(inner.all_nodes().into_iter().map(confirm)).await.ok()?;
    inner.cache_leader(group, leader);
    Some(leader)
}

/// Waits until the entry at `index` is applied here.
pub(crate) async fn wait_applied(replica: &Replica, index: u64, deadline: Instant) -> Result<(), Error> {
    let mut applied = replica.applied();
    let mut metrics = replica.metrics();
    let group = replica.group;
    let reached = async {
        tokio::select! {
            biased;
            reached = applied.wait_for(|applied| *applied >= index) => reached.map(drop).ok(),
            () = wait_until_stopped(&mut metrics) => None,
        }
    };
    match tokio::time::timeout_at(deadline, reached).await {
        Ok(Some(())) => Ok(()),
        Ok(None) => Err(replica.fault().unwrap_or(Error::NotHosted { group })),
        Err(_) => {
            let last_error = format!(
                "waiting for entry {index}, applied through {}",
                replica.applied_index()
            );
            Err(Error::Deadline {
                group,
                operation: "read",
                last_error,
            })
        }
    }
}

/// Returns when the replica has stopped.
async fn wait_until_stopped(metrics: &mut crate::confirmation::freshness::MetricsWatch) {
    use openraft::async_runtime::watch::WatchReceiver as _;
    loop {
        if metrics.borrow_watched().running_state.is_err() || metrics.changed().await.is_err() {
            return;
        }
    }
}

/// The current state of a replica. Without a lease, its staleness is unknown.
fn point(inner: &Inner, replica: &Replica) -> Result<ReadPoint, Error> {
    let group = replica.group;
    let index = replica.applied_index();
    let confirmed = replica.freshness.staleness(index);
    let staleness = match inner.transport.fence.lease() {
        _ if is_planted(Bug::FenceOmitsReads) => confirmed,
        Lease::Held => confirmed,
        Lease::Expired => None,
        Lease::Revoked => return Err(fence::revoked(group)),
    };
    Ok(ReadPoint {
        group,
        index,
        staleness: staleness.unwrap_or(Duration::MAX),
    })
}

/// Asks the leader for a read index.
struct ReadIndex {
    group: GroupId,
}

impl LeaderCall for ReadIndex {
    type Response = u64;

    const NAME: &'static str = "linearizable read";

    fn attempt_timeout(&self, config: &HostConfig) -> Duration {
        config.election_min
    }

    async fn here(&self, replica: Arc<Replica>, _: Instant) -> Outcome<u64> {
        replica.confirm().await
    }

    async fn there(&self, transport: &Transport, to: NodeId, until: Instant) -> Outcome<u64> {
        // Sent with the consensus messages and before the data, because it is small and a reader waits for it.
        let request = wire::ReadIndexRequest {
            timeout_ms: service::timeout_ms(until),
        };
        let body = Body::ReadIndex(request);
        match transport.request(to, Priority::Urgent, self.group, body).await {
            Ok(Body::ReadIndexReply(reply)) => service::read_index_outcome(reply),
            Ok(other) => Outcome::from_unexpected_response(&other, to, &transport.config),
            Err(error) => Outcome::from_call_error(error, to, &transport.config),
        }
    }
}
