//! Host settings and limits, with defaults and rationale.

use std::sync::Arc;
use std::time::Duration;

use openraft::{Config, LinearizerOption, SnapshotPolicy};

use crate::carrier::Carrier;
use crate::error::Error;

/// Settings of a [`crate::Host`]. The defaults suit a few hundred groups per node on a slow disk.
#[derive(Debug, Clone)]
pub struct HostConfig {
    /// Heartbeat interval; all leaders on a node send theirs at the same time. 300 ms keeps hundreds of idle groups
    /// cheap, and three heartbeats fit into a lease.
    pub heartbeat: Duration,
    /// How long a group must be without writes before it quiesces: its heartbeats are then answered by the host, in one message
    /// for all such groups, and its timers stop. The next write takes one more round trip. `None` disables quiescence. 3 s.
    pub quiesce_after: Option<Duration>,
    /// The shortest election timeout: how long a follower waits after the end of the leader's lease before it campaigns. 600 ms.
    pub election_min: Duration,
    /// The longest election timeout, and the length of a leader's lease. So a new leader is elected between
    /// `election_max + election_min` and twice `election_max` after the old one fell silent. 900 ms; must be the same on all
    /// nodes.
    pub election_max: Duration,
    /// The largest size of one group's log. A quarter of it is kept for followers that lag behind: they catch up from the log,
    /// which is cheaper than a snapshot up to about the size of the state. The rest is headroom for entries that arrive while a
    /// snapshot is sent, and grows by up to the size of that snapshot. 1 GiB.
    pub log_bytes_max: u64,
    /// The same limit for the logs of all groups on a node together; the largest logs are purged first. 8 GiB, which the disk
    /// must have in addition to the state.
    pub logs_bytes_max: u64,
    /// Purge a log after this many entries, even if it is within the size limits. For tests that need early snapshots and
    /// operators who want short logs. Disabled by default.
    pub snapshot_every: Option<u64>,
    /// Entries retained by a count-based purge. 5,000.
    pub logs_kept: u64,
    /// Minimum entries removed by a count-based purge, since each purge flushes the node's state. 1,000.
    pub purge_batch: u64,
    /// How long a member's recovery from a snapshot may make no progress, per 32 GiB of the snapshot. 10 minutes.
    pub snapshot_timeout: Duration,
    /// Bytes per snapshot chunk. 512 KiB.
    pub snapshot_chunk_bytes: usize,
    /// Rate limit for building and for sending a snapshot, which leaves bandwidth for entries. 64 MiB/s.
    pub snapshot_bytes_per_second: u64,
    /// Rate limit for background log verification after startup. 32 MiB/s.
    pub log_check_bytes_per_second: u64,
    /// Per-replica read rate limit for one replica comparison. 32 MiB/s.
    pub verify_bytes_per_second: u64,
    /// Maximum concurrent outgoing snapshots. 2.
    pub snapshot_sends_max: usize,
    /// Maximum concurrent incoming snapshots. 2.
    pub snapshot_receives_max: usize,
    /// Bytes of entries in one message to a follower, unless a single entry is larger. 1 MiB.
    pub append_bytes_max: usize,
    /// Entries in one message to a follower. 1,024.
    pub append_entries_max: u64,
    /// In-flight append messages per group and follower. 64.
    pub append_window: usize,
    /// In-flight append bytes, unless a single message is larger: the bandwidth-delay product of 1 Gbit/s and 130 ms, doubled to
    /// cover the disk and the response. 32 MiB.
    pub append_window_bytes: u32,
    /// How long the leader delays a message that only advances a follower's commit index, unless a reader is waiting for it. The
    /// next append usually carries the index anyway. 20 ms, and up to eight times that for data groups while many are being written.
    pub commit_delay: Duration,
    /// Timeout for a small append, after which the follower is considered unreachable. 1.5 s.
    pub append_timeout: Duration,
    /// Messages of at least this size use a separate connection, so that small ones never wait behind them. 128 KiB.
    pub large_message_bytes: usize,
    /// Timeout for a large message, measured from the last large-message progress between the two nodes. Also the ping timeout on
    /// bulk connections. 30 s.
    pub large_timeout: Duration,
    /// How long sent data may stay unacknowledged before the connection is closed. Also the ping timeout on non-bulk connections.
    /// 3 s.
    pub keepalive_timeout: Duration,
    /// Entries that are applied in one batch. 1,024.
    pub apply_entries_max: usize,
    /// Bytes of entries that are applied in one batch, unless a single entry is larger. 4 MiB.
    pub apply_bytes_max: usize,
    /// Messages that may wait for one peer, counted per priority and separately for small and large ones. 4,096.
    pub outbox_messages_max: usize,
    /// Queued bytes per peer, counted separately for small and large messages. 64 MiB each.
    pub outbox_bytes_max: usize,
    /// Concurrent requests served per peer. 4,096.
    pub peer_requests_max: usize,
    /// In-flight forwarded proposals and reads per peer, across all groups. 16,384.
    pub peer_forwarded_max: usize,
    /// Connection timeout. 1 s.
    pub connect_timeout: Duration,
    /// Initial retry delay; doubled each time, with jitter. 20 ms.
    pub retry_min: Duration,
    /// Maximum retry delay. 1 s.
    pub retry_max: Duration,
    /// In-flight proposals per group on this node. 8,192.
    pub proposals_max: usize,
    /// Whether a leader with a recent quorum confirmation serves linearizable reads without a new one. Faster, but requires
    /// nearly equal clock rates on all nodes, and a machine must never be resumed from a memory snapshot. Off.
    pub lease_reads: bool,
    /// Memory budget for local and forwarded in-flight proposals across all groups, including a fixed overhead for each. 128 MiB.
    pub proposal_bytes_max: usize,
    /// Suggested retry delay when a queue is full. 100 ms.
    pub retry_after: Duration,
    /// Reads of one group that wait for a confirmed index on this node. 65,536.
    pub reads_max: usize,
    /// Maximum lag, in entries, at which a learner can be promoted. 1,000.
    pub promote_lag_max: u64,
    /// Timeout for one step of a membership change; a later pass retries. 20 s.
    pub member_step_timeout: Duration,
    /// How long another node may take to report on its replicas before a step that depends on the report. 2 s.
    pub member_report_timeout: Duration,
    /// The largest entry that may be proposed. 16 MiB.
    pub entry_bytes_max: usize,
    /// The largest message between peers; twice the largest entry must fit into it. 64 MiB.
    pub message_bytes_max: usize,
    /// Groups opened concurrently at startup. 16.
    pub open_parallel: usize,
    /// The metrics registry, if any.
    pub registry: Option<prometheus::Registry>,
    /// This host's certificate and trusted CAs. `None` disables TLS.
    pub tls: Option<covey_tls::Identity>,
    /// Custom transport between hosts. `None` uses the network.
    pub carrier: Option<Arc<dyn Carrier>>,
    /// The low-priority threads that apply large entries, and that read files for snapshots and checksums. `None` uses the host's own.
    pub bulk: Option<crate::BulkThreads>,
}

impl Default for HostConfig {
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(300),
            quiesce_after: Some(Duration::from_secs(3)),
            election_min: Duration::from_millis(600),
            election_max: Duration::from_millis(900),
            log_bytes_max: 1 << 30,
            logs_bytes_max: 8 << 30,
            snapshot_every: None,
            logs_kept: 5_000,
            purge_batch: 1_000,
            snapshot_timeout: Duration::from_secs(600),
            snapshot_chunk_bytes: 512 << 10,
            snapshot_bytes_per_second: 64 << 20,
            log_check_bytes_per_second: 32 << 20,
            verify_bytes_per_second: 32 << 20,
            snapshot_sends_max: 2,
            snapshot_receives_max: 2,
            append_bytes_max: 1 << 20,
            append_entries_max: 1_024,
            append_window: 64,
            append_window_bytes: 32 << 20,
            commit_delay: Duration::from_millis(20),
            append_timeout: Duration::from_millis(1_500),
            large_message_bytes: 128 << 10,
            large_timeout: Duration::from_secs(30),
            keepalive_timeout: Duration::from_secs(3),
            apply_entries_max: 1_024,
            apply_bytes_max: 4 << 20,
            outbox_messages_max: 4_096,
            outbox_bytes_max: 64 << 20,
            peer_requests_max: 4_096,
            peer_forwarded_max: 16_384,
            connect_timeout: Duration::from_secs(1),
            retry_min: Duration::from_millis(20),
            retry_max: Duration::from_secs(1),
            proposals_max: 8_192,
            lease_reads: false,
            proposal_bytes_max: 128 << 20,
            retry_after: Duration::from_millis(100),
            reads_max: 65_536,
            promote_lag_max: 1_000,
            member_step_timeout: Duration::from_secs(20),
            member_report_timeout: Duration::from_secs(2),
            entry_bytes_max: 16 << 20,
            message_bytes_max: 64 << 20,
            open_parallel: 16,
            registry: None,
            tls: None,
            carrier: None,
            bulk: None,
        }
    }
}

/// The fraction of a lease during which the leader serves reads without a new confirmation. The rest is the margin for clocks
/// that run at different speeds.
const LEASE_FRACTION: f64 = 0.6;

impl HostConfig {
    /// How old the last confirmation of a leader may be for a linearizable read; zero if every read needs a new one.
    pub(crate) fn lease(&self) -> Duration {
        if self.lease_reads {
            self.election_max.mul_f64(LEASE_FRACTION)
        } else {
            Duration::ZERO
        }
    }

    /// The same limit as an option of the consensus library.
    pub(crate) fn linearizer_option(&self) -> LinearizerOption {
        LinearizerOption::new(Some(self.lease()), true)
    }

    /// Checks the settings against each other and turns them into the consensus library's form.
    pub(crate) fn consensus(&self) -> Result<Arc<Config>, Error> {
        self.check()?;
        let config = Config {
            cluster_name: "covey".to_owned(),
            // The host sends the heartbeats (`host/heartbeat.rs`). This interval only sets how often a group checks its election
            // timer, 13 times in 64 intervals, and an idle group should do so rarely.
            enable_heartbeat: false,
            heartbeat_interval: millis(self.election_min).saturating_sub(1),
            election_timeout_min: millis(self.election_min),
            election_timeout_max: millis(self.election_max),
            install_snapshot_timeout: millis(self.snapshot_timeout),
            max_payload_entries: self.append_entries_max,
            snapshot_policy: self
                .snapshot_every
                .map_or(SnapshotPolicy::Never, SnapshotPolicy::LogsSinceLast),
            // Without `snapshot_every`, the host purges the logs by their size (`retention.rs`).
            max_in_snapshot_log_to_keep: self.snapshot_every.map_or(u64::MAX, |_| self.logs_kept),
            purge_batch_size: self.purge_batch,
            enable_pre_vote: Some(true),
            // A leader that restarts must win an election, or it could serve reads from an older state.
            enable_leader_restore: Some(false),
            // The host decides when a replica may campaign; a replica must not do so as soon as it is opened.
            enable_elect: false,
            allow_log_reversion: Some(false),
            backoff: format!(
                "{}ms..{}ms",
                millis(self.retry_min).max(1),
                millis(self.retry_max).max(1)
            ),
            ..Config::default()
        };
        let config = config.validate().map_err(|error| Error::Config {
            reason: error.to_string(),
        })?;
        Ok(Arc::new(config))
    }

    fn check(&self) -> Result<(), Error> {
        let positive = [
            ("snapshot_chunk_bytes", self.snapshot_chunk_bytes),
            ("snapshot_sends_max", self.snapshot_sends_max),
            ("snapshot_receives_max", self.snapshot_receives_max),
            ("append_window", self.append_window),
            ("append_window_bytes", self.append_window_bytes as usize),
            ("apply_entries_max", self.apply_entries_max),
            ("outbox_messages_max", self.outbox_messages_max),
            ("peer_requests_max", self.peer_requests_max),
            ("peer_forwarded_max", self.peer_forwarded_max),
            ("proposals_max", self.proposals_max),
            ("reads_max", self.reads_max),
            ("open_parallel", self.open_parallel),
        ];
        if let Some((name, _)) = positive.iter().find(|(_, value)| *value == 0) {
            return Err(Error::Config {
                reason: format!("{name} = 0, it must be at least 1"),
            });
        }
        if self.heartbeat.is_zero() || self.heartbeat >= self.election_min {
            let reason = format!(
                "heartbeat = {:?} must be positive and shorter than election_min = {:?}",
                self.heartbeat, self.election_min
            );
            return Err(Error::Config { reason });
        }
        self.check_bytes()?;
        let rates = [
            self.snapshot_bytes_per_second,
            self.log_check_bytes_per_second,
            self.verify_bytes_per_second,
        ];
        if rates.contains(&0) || self.retry_min > self.retry_max {
            let reason = "every rate must be positive, and retry_min at most retry_max".to_owned();
            return Err(Error::Config { reason });
        }
        Ok(())
    }

    /// Checks that the size limits are consistent.
    fn check_bytes(&self) -> Result<(), Error> {
        let log_bytes_min = 4 * (self.append_bytes_max.max(self.entry_bytes_max) as u64);
        if self.log_bytes_max < log_bytes_min || self.logs_bytes_max < self.log_bytes_max {
            let reason = format!(
                "log_bytes_max = {} must hold at least {log_bytes_min}, four of the largest entries, and logs_bytes_max = {} \
                 at least the log of one group",
                self.log_bytes_max, self.logs_bytes_max
            );
            return Err(Error::Config { reason });
        }
        let headroom = self.append_bytes_max.max(self.entry_bytes_max).saturating_mul(2);
        if headroom > self.message_bytes_max {
            let reason = format!(
                "message_bytes_max = {} must be at least {headroom}, twice the largest entry or append",
                self.message_bytes_max
            );
            return Err(Error::Config { reason });
        }
        if self.proposal_bytes_max < 2 * self.entry_bytes_max {
            let reason = format!(
                "proposal_bytes_max = {} must hold at least two entries of entry_bytes_max = {}",
                self.proposal_bytes_max, self.entry_bytes_max
            );
            return Err(Error::Config { reason });
        }
        Ok(())
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_defaults_are_valid() {
        HostConfig::default().consensus().unwrap();
    }

    #[test]
    fn log_limit_below_entry_size_is_rejected() {
        let config = HostConfig {
            log_bytes_max: 1 << 20,
            ..HostConfig::default()
        };
        assert!(config.consensus().is_err());
    }
}
