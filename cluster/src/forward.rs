//! Routes a request from any node to the group's leader.
//!
//! The search follows leader hints, falls back to trying each member, and retries with backoff until the deadline. Forwarded
//! requests must be idempotent.
//!
//! A request is resent only if the target may have failed. A leader that still sends messages will respond, however slow its disk
//! is, and a retry would double its work when it is already overloaded.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use covey_proto::peer::v1::envelope::Body;
use covey_proto::retry::{Backoff, RetryPolicy};
use covey_state::{GroupId, NodeId};
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::errors::{ClientWriteError, ForwardToLeader, RaftError};
use tokio::time::Instant;

use crate::config::HostConfig;
use crate::consensus::TypeConfig;
use crate::error::Error;
use crate::host::Inner;
use crate::identity::Peer;
use crate::machine::ClockAhead;
use crate::replica::Replica;
use crate::replication::admission::Busy;
use crate::transport::{CallError, Transport};

/// Maximum redirects followed without backoff. More than this indicates a redirect loop.
const HOPS_MAX: usize = 3;

/// How many times the timeout for unresponsive nodes is doubled.
const TIMEOUT_DOUBLINGS_MAX: u32 = 4;

/// The result of one attempt.
#[derive(Debug, Clone)]
pub(crate) enum Outcome<T> {
    /// The request succeeded.
    Done(T),
    /// The node does not lead the group, but may know the leader.
    NotLeader(Option<Peer>),
    /// The node has no running replica of the group.
    NotHosted,
    /// A transient failure. The request may or may not have been executed.
    Unavailable(String),
    /// A queue on the node, or on the way to it, is full.
    Busy(Busy),
    /// The timestamp of the entry is too far ahead of the leader's clock.
    Ahead(ClockAhead),
    /// The request was rejected and should not be retried.
    Rejected(String),
}

impl<T> Outcome<T> {
    /// Converts the error of a failed write to the consensus library.
    pub(crate) fn from_write_error(error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> Self {
        use openraft::errors::ChangeMembershipError as Change;
        match error {
            RaftError::Fatal(_) => Self::NotHosted,
            RaftError::APIError(ClientWriteError::ForwardToLeader(to)) => Self::not_leader(to),
            RaftError::APIError(ClientWriteError::ChangeMembershipError(change)) => match change {
                Change::InProgress(_) | Change::UncommittedLeaderLog(_) => {
                    Self::Unavailable(change.to_string())
                }
                Change::EmptyMembership(_)
                | Change::LearnerNotFound(_)
                | Change::UnsupportedMembershipTransition(_)
                | Change::NodeMetadataChanged(_) => Self::Rejected(change.to_string()),
            },
            RaftError::APIError(
                error @ (ClientWriteError::LogEntryDiscarded(_) | ClientWriteError::PreconditionFailed(_)),
            ) => Self::Unavailable(error.to_string()),
        }
    }

    /// Converts a transport error.
    pub(crate) fn from_call_error(error: CallError, to: NodeId, config: &HostConfig) -> Self {
        match error {
            CallError::Full { messages, .. } => Self::Busy(Busy {
                queue: format!("outbox to {to}").into(),
                limit: messages,
                retry_after: config.retry_after,
            }),
            CallError::Unreachable { .. } => Self::Unavailable(error.to_string()),
        }
    }

    /// Converts an unexpected response. A rejection means that the node's queue is full.
    pub(crate) fn from_unexpected_response(body: &Body, to: NodeId, config: &HostConfig) -> Self {
        if matches!(body, Body::Refusal(_)) {
            return Self::Busy(Busy {
                queue: format!("queue of forwarded requests at {to}").into(),
                limit: config.peer_forwarded_max,
                retry_after: config.retry_after,
            });
        }
        Self::Unavailable(format!("unexpected response from {to}"))
    }

    /// This node does not lead. The result names the leader, if the consensus library knows it.
    pub(crate) fn not_leader(to: ForwardToLeader<TypeConfig>) -> Self {
        let leader = to.leader_id.zip(to.leader_node);
        Self::NotLeader(leader.map(|(node, address)| address.to_peer(node)))
    }
}

/// A request that only the leader of a group can execute.
pub(crate) trait LeaderCall: Sync {
    /// The leader's response.
    type Response: Send;

    /// The name of the request in errors.
    const NAME: &'static str;

    /// How long the target may show no leader activity before another node is tried.
    fn attempt_timeout(&self, config: &HostConfig) -> Duration;

    /// Executes the request on the local replica.
    fn here(
        &self,
        replica: Arc<Replica>,
        until: Instant,
    ) -> impl Future<Output = Outcome<Self::Response>> + Send;

    /// Sends the request to another node.
    fn there(
        &self,
        transport: &Transport,
        to: NodeId,
        until: Instant,
    ) -> impl Future<Output = Outcome<Self::Response>> + Send;
}

/// Executes `call` on the leader of `group` before `deadline`.
pub(crate) async fn call_leader<C: LeaderCall>(
    inner: &Inner,
    group: GroupId,
    call: &C,
    deadline: Instant,
) -> Result<C::Response, Error> {
    let mut search = LeaderSearch::new(inner, group);
    loop {
        let target = search.next();
        let idle_timeout = search.idle_timeout(call.attempt_timeout(&inner.config));
        let attempt = call_node(inner, group, call, target, deadline);
        let outcome = search
            .await_response(target, attempt, idle_timeout, deadline)
            .await;
        match outcome {
            Outcome::Done(response) => {
                inner.cache_leader(group, target);
                return Ok(response);
            }
            Outcome::Rejected(reason) => return Err(Error::Rejected { group, reason }),
            Outcome::Ahead(ahead) if search.indeterminate == 0 => {
                let node = inner.identity.node;
                let leader = target;
                return Err(Error::ClockAhead {
                    group,
                    node,
                    leader,
                    ahead,
                });
            }
            // An immediate retry would only add to the load; the caller decides whether to wait.
            Outcome::Busy(busy) if search.indeterminate == 0 => return Err(busy.into()),
            // An earlier attempt with an unknown outcome may have succeeded, so this rejection is not final.
            Outcome::Ahead(ahead) => {
                search.record_failure(format!("relative to {target}, the local clock is {ahead}"))
            }
            Outcome::Busy(busy) => search.record_failure(format!("{} of {target} is full", busy.queue)),
            Outcome::Unavailable(reason) => {
                search.indeterminate += 1;
                search.record_failure(reason);
            }
            Outcome::NotHosted => search.record_failure(format!("{target} has no running replica")),
            Outcome::NotLeader(hint) => search.follow_redirect(target, hint),
        }
        if let Some(delay) = search.next_delay() {
            search.hint = wait_for_election(inner, group, deadline.min(Instant::now() + delay)).await;
        }
        if Instant::now() >= deadline {
            return Err(Error::Deadline {
                group,
                operation: C::NAME,
                last_error: search.last_error,
            });
        }
    }
}

/// Waits until the local replica learns of a new leader or `until` passes, so callers resume as soon as an election ends.
async fn wait_for_election(inner: &Inner, group: GroupId, until: Instant) -> Option<NodeId> {
    let Some(replica) = inner.replica(group) else {
        // sleep: without a replica, this node cannot observe elections, so it backs off.
        tokio::time::sleep_until(until).await;
        return None;
    };
    let before = replica.leader();
    let mut metrics = replica.metrics();
    loop {
        let changed = tokio::time::timeout_at(until, metrics.changed()).await;
        let leader = replica.leader().filter(|leader| Some(*leader) != before);
        match changed {
            Ok(Ok(())) if leader.is_none() => {}
            Ok(Ok(())) => return leader,
            // The local replica has stopped; the others may still be running.
            Ok(Err(_)) => {
                // sleep: a stopped replica cannot observe elections either.
                tokio::time::sleep_until(until).await;
                return None;
            }
            Err(_) => return None,
        }
    }
}

pub(crate) async fn call_node<C: LeaderCall>(
    inner: &Inner,
    group: GroupId,
    call: &C,
    target: NodeId,
    until: Instant,
) -> Outcome<C::Response> {
    if target == inner.identity.node {
        return match inner.replica(group) {
            Some(replica) => call.here(replica, until).await,
            None => Outcome::NotHosted,
        };
    }
    call.there(&inner.transport, target, until).await
}

struct LeaderSearch<'a> {
    inner: &'a Inner,
    group: GroupId,
    hint: Option<NodeId>,
    hops: usize,
    /// Nodes left to try before backing off.
    round: Vec<NodeId>,
    rounds: u64,
    /// Attempts with an unknown outcome, which may have executed the request.
    indeterminate: u32,
    should_back_off: bool,
    backoff: Backoff,
    last_error: String,
}

impl<'a> LeaderSearch<'a> {
    fn new(inner: &'a Inner, group: GroupId) -> Self {
        Self {
            inner,
            group,
            hint: inner.leader_guess(group),
            hops: 0,
            round: Vec::new(),
            rounds: 0,
            indeterminate: 0,
            should_back_off: false,
            backoff: RetryPolicy::new(inner.config.retry_min, inner.config.retry_max).backoff(),
            last_error: "no node was contacted".to_owned(),
        }
    }

    /// The next node to try.
    fn next(&mut self) -> NodeId {
        self.should_back_off = false;
        if let Some(hint) = self.hint.take() {
            return hint;
        }
        if self.round.is_empty() {
            self.round = self.candidates();
            self.rounds += 1;
        }
        self.round.pop().unwrap_or(self.inner.identity.node)
    }

    /// The idle timeout for the next attempt. It grows after the two or three attempts that an election takes, because a node
    /// without a replica cannot distinguish a slow leader from a failed one.
    fn idle_timeout(&self, first: Duration) -> Duration {
        let doublings = self.indeterminate.saturating_sub(2).min(TIMEOUT_DOUBLINGS_MAX);
        first.saturating_mul(1 << doublings)
    }

    /// Waits for a response from `target` until the deadline. Gives up earlier if the local replica has received no leader
    /// messages from it for `idle_timeout`.
    async fn await_response<T>(
        &self,
        target: NodeId,
        attempt: impl Future<Output = Outcome<T>>,
        idle_timeout: Duration,
        deadline: Instant,
    ) -> Outcome<T> {
        let mut attempt = std::pin::pin!(attempt);
        let mut until = Instant::now() + idle_timeout;
        loop {
            if let Ok(outcome) = tokio::time::timeout_at(until.min(deadline), &mut attempt).await {
                return outcome;
            }
            let replica = self.inner.replica(self.group);
            let silence = replica.and_then(|replica| replica.since_leader_contact(target));
            let remaining = silence.and_then(|silence| idle_timeout.checked_sub(silence));
            match remaining.filter(|remaining| !remaining.is_zero()) {
                Some(remaining) if Instant::now() < deadline => until = Instant::now() + remaining,
                _ => return Outcome::Unavailable(format!("{target} did not respond")),
            }
        }
    }

    /// The nodes to try in the next round: alternately the members known on this node and all nodes, because the known members
    /// may be out of date.
    fn candidates(&self) -> Vec<NodeId> {
        let members = if self.rounds.is_multiple_of(2) {
            self.inner.members(self.group)
        } else {
            Vec::new()
        };
        if members.is_empty() { self.inner.all_nodes() } else { members }
    }

    /// Records a failed attempt.
    fn record_failure(&mut self, last_error: String) {
        self.last_error = last_error;
        self.inner.forget_leader(self.group);
        // Try the remaining nodes immediately. Back off only after a whole round has failed.
        if self.round.is_empty() {
            self.should_back_off = true;
            self.hops = 0;
            self.hint = None;
        }
    }

    /// Follows a non-leader's hint, if it gave one.
    fn follow_redirect(&mut self, from: NodeId, hint: Option<Peer>) {
        let Some(peer) = hint.filter(|peer| peer.node != from && self.hops < HOPS_MAX) else {
            return self.record_failure(format!("{from} knows no leader"));
        };
        self.last_error = format!("{from} redirected to {}", peer.node);
        self.inner.transport.add_peer_if_unknown(&peer);
        self.hint = Some(peer.node);
        self.hops += 1;
    }

    fn next_delay(&mut self) -> Option<Duration> {
        self.should_back_off.then(|| self.backoff.next_delay())
    }
}

#[cfg(test)]
mod tests;
