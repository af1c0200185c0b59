//! Metric definitions for this crate.

use std::sync::Arc;

use prometheus::core::Collector;
use prometheus::{IntCounter, IntCounterVec, IntGaugeVec, Opts, Registry};

use crate::error::Error;
use crate::status::GroupStatus;

#[derive(Debug, Clone)]
pub struct HostMetrics {
    /// Frames sent to a peer.
    pub frames_sent: IntCounterVec,
    /// Consensus messages sent to a peer.
    pub messages_sent: IntCounterVec,
    /// Consensus messages rejected because a peer's outbox was full.
    pub messages_rejected: IntCounterVec,
    /// Response frames sent to a peer.
    pub response_frames_sent: IntCounterVec,
    /// Heartbeat rounds across all locally led groups.
    pub heartbeat_rounds: IntCounter,
    /// Proposals and reads that a peer forwarded beyond its limit.
    pub forwarded_rejected: IntCounterVec,
    /// Connections established to a peer.
    pub connections: IntCounterVec,
    pub snapshots_sent: IntCounter,
    pub snapshots_received: IntCounter,
    pub snapshot_bytes_sent: IntCounter,
    pub snapshot_bytes_received: IntCounter,
    /// Bytes of snapshots that did not have to be sent again when a transfer was resumed.
    pub snapshot_bytes_resumed: IntCounter,
    pub entries_applied: IntCounter,
    /// Batches in which they were applied.
    pub batches_applied: IntCounter,
    /// Rounds that confirmed leadership for reads.
    pub read_rounds: IntCounter,
    /// Groups that stopped after a fault.
    pub faults: IntCounter,
    group_role: IntGaugeVec,
    group_term: IntGaugeVec,
    group_committed: IntGaugeVec,
    group_applied: IntGaugeVec,
}

impl HostMetrics {
    /// Creates the metrics and registers them, if there is a registry.
    ///
    /// # Errors
    /// [`Error::Metrics`] when a name is taken.
    pub fn new(registry: Option<&Registry>) -> Result<Self, Error> {
        let [
            frames_sent,
            messages_sent,
            messages_rejected,
            response_frames_sent,
            forwarded_rejected,
            connections,
        ] = peer_counters()?;
        let [group_role, group_term, group_committed, group_applied] = group_gauges()?;
        let metrics = Self {
            frames_sent,
            messages_sent,
            messages_rejected,
            response_frames_sent,
            forwarded_rejected,
            connections,
            heartbeat_rounds: counter(
                "covey_raft_beats_total",
                "Heartbeat rounds across all groups led by this node.",
            )?,
            snapshots_sent: counter("covey_raft_snapshots_sent_total", "Snapshots sent.")?,
            snapshots_received: counter("covey_raft_snapshots_received_total", "Snapshots received.")?,
            snapshot_bytes_sent: counter("covey_raft_snapshot_sent_bytes_total", "Snapshot bytes sent.")?,
            snapshot_bytes_received: counter(
                "covey_raft_snapshot_received_bytes_total",
                "Snapshot bytes received.",
            )?,
            snapshot_bytes_resumed: counter(
                "covey_raft_snapshot_resumed_bytes_total",
                "Snapshot bytes reused when resuming an interrupted transfer.",
            )?,
            entries_applied: counter("covey_raft_entries_applied_total", "Log entries applied.")?,
            batches_applied: counter(
                "covey_raft_batches_applied_total",
                "Batches of log entries applied.",
            )?,
            read_rounds: counter(
                "covey_raft_read_rounds_total",
                "Leadership confirmation rounds for linearizable reads.",
            )?,
            faults: counter(
                "covey_raft_faults_total",
                "Groups that stopped on this node after a fault.",
            )?,
            group_role,
            group_term,
            group_committed,
            group_applied,
        };
        if let Some(registry) = registry {
            for collector in metrics.collectors() {
                registry.register(collector).map_err(wrap)?;
            }
        }
        Ok(metrics)
    }

    /// Updates the group gauges. Called before the metrics are read.
    pub(crate) fn observe(&self, groups: &[GroupStatus]) {
        // Otherwise, removed groups would keep their last values.
        for gauges in [
            &self.group_role,
            &self.group_term,
            &self.group_committed,
            &self.group_applied,
        ] {
            gauges.reset();
        }
        for status in groups {
            let group = status.group.to_string();
            let role = status.role.to_string();
            self.group_role.with_label_values(&[&group, &role]).set(1);
            self.group_term
                .with_label_values(&[&group])
                .set(gauge(Some(status.term)));
            self.group_committed
                .with_label_values(&[&group])
                .set(gauge(status.committed_index));
            self.group_applied
                .with_label_values(&[&group])
                .set(gauge(status.applied_index));
        }
    }

    fn collectors(&self) -> Vec<Box<dyn Collector>> {
        vec![
            Box::new(self.frames_sent.clone()),
            Box::new(self.messages_sent.clone()),
            Box::new(self.messages_rejected.clone()),
            Box::new(self.response_frames_sent.clone()),
            Box::new(self.heartbeat_rounds.clone()),
            Box::new(self.forwarded_rejected.clone()),
            Box::new(self.connections.clone()),
            Box::new(self.snapshots_sent.clone()),
            Box::new(self.snapshots_received.clone()),
            Box::new(self.snapshot_bytes_sent.clone()),
            Box::new(self.snapshot_bytes_received.clone()),
            Box::new(self.snapshot_bytes_resumed.clone()),
            Box::new(self.entries_applied.clone()),
            Box::new(self.batches_applied.clone()),
            Box::new(self.read_rounds.clone()),
            Box::new(self.faults.clone()),
            Box::new(self.group_role.clone()),
            Box::new(self.group_term.clone()),
            Box::new(self.group_committed.clone()),
            Box::new(self.group_applied.clone()),
        ]
    }
}

/// The counters for each peer, in the order of the fields.
fn peer_counters() -> Result<[IntCounterVec; 6], Error> {
    Ok([
        counters(
            "covey_raft_frames_sent_total",
            "Frames sent to a peer.",
            &["peer"],
        )?,
        counters(
            "covey_raft_messages_sent_total",
            "Raft messages sent to a peer.",
            &["peer"],
        )?,
        counters(
            "covey_raft_messages_refused_total",
            "Raft messages rejected because a peer's send queue was full.",
            &["peer"],
        )?,
        counters(
            "covey_raft_answer_frames_sent_total",
            "Response frames sent to a peer.",
            &["peer"],
        )?,
        counters(
            "covey_raft_forwarded_refused_total",
            "Forwarded proposals and reads rejected for exceeding the per-peer limit.",
            &["peer"],
        )?,
        counters(
            "covey_raft_connections_total",
            "Connections established to a peer.",
            &["peer"],
        )?,
    ])
}

/// The gauges of each group, in the order of the fields.
fn group_gauges() -> Result<[IntGaugeVec; 4], Error> {
    Ok([
        gauges(
            "covey_raft_group_role",
            "1 for the current Raft role of this node's replica.",
            &["group", "role"],
        )?,
        gauges(
            "covey_raft_group_term",
            "Current Raft term of this node's replica.",
            &["group"],
        )?,
        gauges(
            "covey_raft_group_committed_index",
            "Index of the last log entry known to be committed.",
            &["group"],
        )?,
        gauges(
            "covey_raft_group_applied_index",
            "Index of the last applied log entry.",
            &["group"],
        )?,
    ])
}

/// An index as a gauge; a missing one is -1, because 0 is a valid index.
fn gauge(index: Option<u64>) -> i64 {
    index.map_or(-1, |index| i64::try_from(index).unwrap_or(i64::MAX))
}

fn counter(name: &str, help: &str) -> Result<IntCounter, Error> {
    IntCounter::new(name, help).map_err(wrap)
}

fn counters(name: &str, help: &str, labels: &[&str]) -> Result<IntCounterVec, Error> {
    IntCounterVec::new(Opts::new(name, help), labels).map_err(wrap)
}

fn gauges(name: &str, help: &str, labels: &[&str]) -> Result<IntGaugeVec, Error> {
    IntGaugeVec::new(Opts::new(name, help), labels).map_err(wrap)
}

fn wrap(source: prometheus::Error) -> Error {
    Error::Metrics {
        source: Arc::new(source),
    }
}

#[cfg(test)]
mod tests {
    use covey_state::GroupId;

    use super::*;
    use crate::status::Role;

    #[test]
    fn removed_group_leaves_no_gauges() {
        let registry = Registry::new();
        let metrics = HostMetrics::new(Some(&registry)).unwrap();
        let status = |group| GroupStatus {
            group: GroupId::new(group),
            role: Role::Follower,
            term: 3,
            leader: None,
            voters: Vec::new(),
            joint: false,
            members_index: None,
            learners: Vec::new(),
            last_log_index: Some(9),
            committed_index: Some(9),
            applied_index: Some(9),
            snapshot_index: None,
            fault: None,
            corruption: None,
            replication: Vec::new(),
        };
        let groups = || {
            let gathered = registry.gather();
            let families = gathered
                .iter()
                .filter(|family| family.name().starts_with("covey_raft_group_"));
            families
                .map(|family| family.get_metric().len())
                .collect::<Vec<_>>()
        };
        metrics.observe(&[status(1), status(2)]);
        assert_eq!(groups(), [2, 2, 2, 2]);
        metrics.observe(&[status(2)]);
        assert_eq!(groups(), [1, 1, 1, 1]);
    }
}
