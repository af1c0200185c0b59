//! The heartbeats of a replica whose group may be idle. `quiescence.rs` has the invariants.

use std::sync::atomic::Ordering;

use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::time::Instant;

use super::Replica;
use crate::consensus::{LogId, RaftMetrics, Vote};

/// What a leader sends in one round of heartbeats.
#[derive(Debug)]
pub(crate) struct HeartbeatPlan {
    /// The other members.
    pub(crate) members: Vec<u64>,
    /// For an idle heartbeat: the last entry, which all members have, and when a quorum last confirmed the leader.
    pub(crate) idle: Option<(LogId, Instant)>,
    /// Whether the library's heartbeats are not needed.
    pub(crate) is_quiescent: bool,
}

impl Replica {
    /// Plans this round's heartbeats, if this replica leads.
    pub(crate) fn plan_heartbeats(&self, now: Instant) -> Option<HeartbeatPlan> {
        let metrics = self.metrics.borrow_watched();
        if metrics.running_state.is_err() || !metrics.state.is_leader() {
            return None;
        }
        let nodes = metrics.membership_config.nodes().map(|(node, _)| *node);
        let members: Vec<u64> = nodes.filter(|node| *node != metrics.id).collect();
        let leader = metrics.vote.leader_id;
        // The confirmation is read before the check for requests, so no write is acknowledged before it and missing here.
        let idle = replicated_end(&metrics).and_then(|end| {
            let confirmed = self.acks.quorum(leader, metrics.membership_config.membership())?;
            self.quiescence
                .is_idle(leader, confirmed, now)
                .then_some((end, confirmed))
        });
        let is_quiescent = idle.is_some() && self.quiescence.quiesce(leader, members.iter().copied(), now);
        Some(HeartbeatPlan {
            members,
            idle,
            is_quiescent,
        })
    }

    /// On a member: acknowledges an idle heartbeat from the leader that wrote `commit`, unless the library has to see it.
    pub(crate) fn accept_idle_heartbeat(&self, commit: LogId, confirmed: Option<Instant>) -> bool {
        let leader = commit.leader_id;
        let applied = self.applied_index();
        let is_current = {
            let metrics = self.metrics.borrow_watched();
            metrics.running_state.is_ok()
                && metrics.vote.leader_id == leader
                && metrics.current_term == leader.term
        };
        if !is_current || applied < commit.index || !self.quiescence.renew(leader) {
            return false;
        }
        let vote = Vote {
            leader_id: leader,
            committed: true,
        };
        self.freshness.record_contact(leader.node_id);
        self.freshness
            .record_append(&vote, Some(commit), confirmed, applied);
        true
    }

    /// Pauses the library's timer while the group is quiescent, and resumes it afterwards.
    pub(crate) fn update_timer(&self, now: Instant) {
        let ticks = !self.quiescence.is_quiescent(now);
        if self.ticks.swap(ticks, Ordering::Relaxed) != ticks {
            self.raft.runtime_config().tick(ticks);
        }
    }

    /// Call this before writing to the log. The library rejects entries until a quorum has renewed its own lease.
    pub(crate) async fn wake(&self) {
        if self.quiescence.wake() {
            // If this fails, so does the write, with the error that its caller handles.
            drop(Box::pin(self.confirm()).await);
            self.quiescence.finish_waking();
        }
    }
}

/// On a leader: its last entry, if that is committed, from its own term and stored by all members.
fn replicated_end(metrics: &RaftMetrics) -> Option<LogId> {
    let end = metrics.local_committed?;
    let is_last = end.leader_id == metrics.vote.leader_id && metrics.last_log_index == Some(end.index);
    let mut matched = metrics.replication.as_ref()?.values();
    (is_last && matched.all(|matched| *matched == Some(end))).then_some(end)
}
