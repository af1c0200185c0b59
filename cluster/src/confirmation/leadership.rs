//! Leadership confirmation for linearizable reads.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use covey_storage::planted::{Bug, is_planted};
use openraft::LinearizerOption;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::errors::{LinearizableReadError, RaftError};
use tokio::time::Instant;

use crate::config::HostConfig;
use crate::confirmation::quorum_acks::QuorumAcks;
use crate::consensus::Raft;
use crate::forward::Outcome;

/// Confirms the leadership of one replica.
#[derive(Clone)]
pub(crate) struct Leadership {
    raft: Raft,
    acks: Arc<QuorumAcks>,
    confirming: Arc<AtomicBool>,
    /// The library's options for linearizable reads.
    linearizer_option: LinearizerOption,
    /// Maximum age of the last quorum acknowledgment. Zero without leases.
    lease: Duration,
    /// How long a quorum may take to respond.
    timeout: Duration,
}

impl Leadership {
    /// `confirming` is set during a confirmation, so that the heartbeats for it do not wait for those of other groups.
    pub(crate) fn new(
        raft: Raft,
        acks: Arc<QuorumAcks>,
        confirming: Arc<AtomicBool>,
        config: &HostConfig,
    ) -> Self {
        Self {
            raft,
            acks,
            confirming,
            linearizer_option: config.linearizer_option(),
            lease: config.lease(),
            timeout: config.election_max,
        }
    }

    /// Confirms with a quorum that this replica leads, and returns the index that a read must wait for.
    pub(crate) async fn confirm(&self) -> Outcome<u64> {
        if is_planted(Bug::SkipReadIndex) {
            return self.unconfirmed_index();
        }
        let started = Instant::now();
        self.confirming.store(true, Ordering::Relaxed);
        let confirmed = tokio::time::timeout(self.timeout, self.await_quorum(started)).await;
        self.confirming.store(false, Ordering::Relaxed);
        confirmed.unwrap_or_else(|_| {
            Outcome::Unavailable(format!(
                "no quorum responded to the leader within {:?}",
                self.timeout
            ))
        })
    }

    /// The library messages the members and returns the read index. `acks` determines whether a quorum has acknowledged a message
    /// sent since `started`.
    async fn await_quorum(&self, started: Instant) -> Outcome<u64> {
        let (leader, index) = match self
            .raft
            .get_read_linearizer(self.linearizer_option.clone())
            .await
        {
            Ok(linearizer) => {
                let read = linearizer.read_log_id();
                (*read.committed_leader_id(), read.index())
            }
            Err(RaftError::Fatal(_)) => return Outcome::NotHosted,
            Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(to))) => {
                return Outcome::not_leader(to);
            }
            Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(error))) => {
                return Outcome::Unavailable(error.to_string());
            }
        };
        let since = started.checked_sub(self.lease).unwrap_or(started);
        let mut server = self.raft.server_metrics();
        // This is the newest membership or the one before, and each quorum of the one overlaps each quorum of the other.
        let members = Arc::clone(&server.borrow_watched().membership_config);
        let replaced = async {
            while server.borrow_watched().vote.leader_id.term <= leader.term && server.changed().await.is_ok()
            {
            }
        };
        tokio::select! {
            biased;
            () = self.acks.wait(leader, members.membership(), since) => Outcome::Done(index),
            () = replaced => Outcome::Unavailable("the leader was replaced".to_owned()),
        }
    }

    /// See [`Bug::SkipReadIndex`].
    fn unconfirmed_index(&self) -> Outcome<u64> {
        let applied = self.raft.metrics().borrow_watched().last_applied;
        let index = applied.map_or(0, |last| last.index);
        let leads = self.raft.as_leader();
        leads.map_or_else(Outcome::not_leader, |_| Outcome::Done(index))
    }
}
