//! A lock per project that orders changes of deployments and of models, which commit in different groups.
//!
//! The leader of the control group keeps the locks in memory, as leases, so they do not survive an election.
//!
//! Invariant: a change with an unknown outcome keeps its lease until it expires, because its proposal may still commit.

use std::collections::BTreeMap;
use std::time::Duration;

use covey_proto::node::v1::LockModelsRequest;
use covey_proto::retry::RetryPolicy;
use covey_state::{GroupId, NodeId};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::caller::Caller;
use crate::context::Context;
use crate::error::{Failure, chain};

/// How long a lock lasts unless it is released.
const LEASE: Duration = Duration::from_secs(15);
/// The time limit of a change. The rest of the lease lets an abandoned proposal finish.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
const PEER_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY: RetryPolicy = RetryPolicy::constant(Duration::from_millis(20));

/// The locks that this node has granted.
#[derive(Debug, Default)]
pub struct ModelLocks(Mutex<Leases>);

#[derive(Debug, Default)]
struct Leases {
    last_id: u64,
    /// The ID and expiry of each project's lease.
    held: BTreeMap<String, (u64, Instant)>,
}

impl Leases {
    fn acquire(&mut self, project: &str, now: Instant) -> Option<u64> {
        self.held.retain(|_, (_, expiry)| now < *expiry);
        if self.held.contains_key(project) {
            return None;
        }
        self.last_id += 1;
        self.held.insert(project.to_owned(), (self.last_id, now + LEASE));
        Some(self.last_id)
    }

    fn release(&mut self, lease: u64) {
        self.held.retain(|_, (id, _)| *id != lease);
    }
}

/// Runs `change` with a project's lock, once this node's catalog has the changes of earlier holders. The lock is not reentrant.
pub async fn run<T: Send>(
    context: &Context,
    caller: &Caller,
    project: &str,
    change: BoxFuture<'_, Result<T, Failure>>,
) -> Result<T, Failure> {
    let (leader, lease) = acquire(context, caller, project).await?;
    let deadline = Instant::now() + CHANGE_TIMEOUT;
    let synced = async {
        context.groups.sync_catalog(caller).await?;
        change.await
    };
    let Ok(outcome) = timeout_at(deadline, synced).await else {
        return Err(unavailable(project));
    };
    let is_settled = !outcome.as_ref().is_err_and(Failure::is_transient);
    if is_settled && let Err(error) = send(context, leader, project, Some(lease)).await {
        tracing::debug!(project, error = chain(&error), "failed to release a model lock");
    }
    outcome
}

/// Serves `NodePeer.LockModels`. Returns the ID of the lease if it grants one.
pub fn serve(context: &Context, request: &LockModelsRequest) -> Option<u64> {
    let is_leader = context.groups.leader(GroupId::CONTROL) == Some(context.groups.node());
    let mut leases = context.model_locks.0.lock();
    match request.release {
        None if is_leader => leases.acquire(&request.project, Instant::now()),
        None => None,
        Some(lease) => {
            leases.release(lease);
            None
        }
    }
}

fn acquire<'a>(
    context: &'a Context,
    caller: &'a Caller,
    project: &'a str,
) -> BoxFuture<'a, Result<(NodeId, u64), Failure>> {
    Box::pin(async move {
        let mut backoff = RETRY.backoff();
        while caller.remaining() > RETRY.max {
            if let Some(leader) = context.groups.leader(GroupId::CONTROL) {
                match send(context, leader, project, None).await {
                    Ok(Some(lease)) => return Ok((leader, lease)),
                    Err(failure) if !failure.is_transient() => return Err(failure),
                    Ok(None) | Err(_) => {}
                }
            }
            // sleep: no event reports a release on another node.
            sleep(backoff.next_delay()).await;
        }
        Err(unavailable(project))
    })
}

fn send<'a>(
    context: &'a Context,
    leader: NodeId,
    project: &'a str,
    release: Option<u64>,
) -> BoxFuture<'a, Result<Option<u64>, Failure>> {
    Box::pin(async move {
        let request = LockModelsRequest {
            project: project.to_owned(),
            release,
        };
        if leader == context.groups.node() {
            return Ok(serve(context, &request));
        }
        let request = Caller::internal("registry").request(request);
        let mut peer = context.peers.node_peer(leader)?;
        let reply = timeout(PEER_TIMEOUT, peer.lock_models(request)).await;
        let reply = reply.map_err(|_| unavailable(project))?;
        let reply = reply.map_err(|status| Failure::from_peer(leader, status))?;
        Ok(reply.into_inner().lease)
    })
}

fn unavailable(project: &str) -> Failure {
    Failure::unavailable(format!("the lock on the models of project `{project}`"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lease_excludes_others_until_its_own_release_or_expiry() {
        let mut leases = Leases::default();
        let now = Instant::now();
        let expired = leases.acquire("ads", now).unwrap();
        assert_eq!(leases.acquire("ads", now + CHANGE_TIMEOUT), None);
        assert!(leases.acquire("risk", now).is_some());
        let current = leases.acquire("ads", now + LEASE).unwrap();
        leases.release(expired);
        assert_eq!(leases.acquire("ads", now + LEASE), None);
        leases.release(current);
        assert!(leases.acquire("ads", now + LEASE).is_some());
    }
}
