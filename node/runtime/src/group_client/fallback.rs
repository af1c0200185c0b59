//! Falls back from a linearizable read of records to a replica's current state, for callers that allow it.
//!
//! Invariants: no other consistency level falls back, and the caller records every fallback with its staleness.

use std::sync::Arc;
use std::time::Duration;

use covey_cluster::Consistency;
use covey_state::{GroupId, Key};
use tokio::time::Instant;

use super::GroupClient;
use crate::caller::Caller;
use crate::control::ControlState;
use crate::error::Failure;

/// How long a read that may fall back waits for a quorum, unless half of its remaining time is less. It outlasts an election,
/// so that a routine failover returns no stale results.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(3);

/// Whether a read may use stale state if its group has no quorum.
pub(super) fn may_fall_back(caller: &Caller, consistency: Consistency) -> bool {
    consistency == Consistency::Linearizable && caller.allows_stale()
}

impl GroupClient {
    /// The consistency for a read that does not go through [`Self::get`] or [`Self::scan`]: `Local` if it may fall back and the
    /// group has no quorum, otherwise the requested one. The caller records the fallback.
    pub async fn choose_consistency(
        &self,
        caller: &Caller,
        group: GroupId,
        consistency: Consistency,
    ) -> Result<Consistency, Failure> {
        if !may_fall_back(caller, consistency) {
            return Ok(consistency);
        }
        Box::pin(self.get(caller, group, Key::Clock, consistency)).await?;
        Ok(if caller.has_fallen_back() { Consistency::Local } else { consistency })
    }

    /// This node's catalog, if a log entry has stopped its replica of the control group and the caller allows stale state.
    pub fn stopped_catalog(&self, caller: &Caller) -> Option<Arc<ControlState>> {
        if !caller.allows_stale() {
            return None;
        }
        self.parts.host.stopped_at(GroupId::CONTROL)?;
        caller.mark_fallen_back();
        caller.record_staleness(self.control_staleness());
        Some(self.parts.control.current())
    }

    /// Runs a linearizable `read`, and a local one if no quorum responds in time. A request waits for at most one timeout.
    pub(super) async fn with_fallback<T, F>(
        &self,
        caller: &Caller,
        group: GroupId,
        read: impl Fn(Caller, Consistency) -> F,
    ) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        // Just after a start, every replica is stale until the first election.
        if !caller.has_fallen_back() && (self.is_starting() || !self.is_stale(group)) {
            let deadline = Instant::now() + QUORUM_TIMEOUT.min(caller.remaining() / 2);
            match read(caller.clone().with_deadline(deadline), Consistency::Linearizable).await {
                Err(Failure::DeadlineExceeded { .. } | Failure::Unavailable { .. }) => {}
                result => return result,
            }
        }
        caller.mark_fallen_back();
        // A remote replica reports its staleness in the response.
        if self.serves(group, Consistency::Local) {
            let point = self
                .parts
                .host
                .read(group, Consistency::Local, caller.deadline)
                .await?;
            caller.record_staleness(self.bound_staleness(point).staleness);
        }
        read(caller.clone(), Consistency::Local).await
    }
}
