//! The errors for writes that are rejected because the clocks of the cluster differ.

use std::time::Duration;

use covey_state::NodeId;

use super::assessment::ClockAssessment;

/// Why a request is not written.
#[derive(Debug, thiserror::Error)]
pub enum Skew {
    /// The other nodes' clocks differ from this node's.
    #[error(
        "the clock of node {node} is {}, and {} of the {} reachable peers differ from it by more than \
         {:.1} s: it rejects writes until they agree; check time synchronization (NTP), or use another node",
        ahead_text(.judgement.ahead_micros), .judgement.differing, .judgement.peers, .limit.as_secs_f64()
    )]
    Suspect {
        node: NodeId,
        /// The assessment of this node's clock.
        judgement: ClockAssessment,
        /// The allowed difference.
        limit: Duration,
    },
    /// The leader of the group rejected the request's timestamp.
    #[error(transparent)]
    Rejected(covey_cluster::Error),
}

/// An offset from the clocks of the cluster, in words.
fn ahead_text(ahead_micros: i64) -> String {
    let seconds = ahead_micros as f64 / 1e6;
    let side = if seconds < 0.0 { "behind" } else { "ahead of" };
    format!("{:.1} s {side} the cluster's", seconds.abs())
}
