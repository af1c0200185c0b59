//! Routes a proposal to its group's local or remote leader.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use covey_proto::peer::v1 as wire;
use covey_proto::peer::v1::envelope::Body;
use covey_state::{GroupId, NodeId};
use tokio::time::Instant;

use crate::config::HostConfig;
use crate::forward::{LeaderCall, Outcome};
use crate::machine::Committed;
use crate::replica::Replica;
use crate::service;
use crate::transport::{Priority, Transport};

/// Assumed minimum link throughput. A large entry gets its transfer time at this rate before the leader is considered
/// unresponsive and the entry is resent.
const LINK_BYTES_PER_SECOND_MIN: f64 = (2 << 20) as f64;

/// An entry on its way to the leader.
pub(super) struct Proposal {
    pub(super) group: GroupId,
    pub(super) entry: Bytes,
    /// The request that the proposal is part of; empty if the caller gave none.
    pub(super) request: String,
}

impl LeaderCall for Proposal {
    type Response = Committed;

    const NAME: &'static str = "proposal";

    fn attempt_timeout(&self, config: &HostConfig) -> Duration {
        config.election_max + Duration::from_secs_f64(self.entry.len() as f64 / LINK_BYTES_PER_SECOND_MIN)
    }

    async fn here(&self, replica: Arc<Replica>, _: Instant) -> Outcome<Committed> {
        replica.propose(self.entry.clone()).await
    }

    async fn there(&self, transport: &Transport, to: NodeId, until: Instant) -> Outcome<Committed> {
        // Sent with the consensus messages, not as a separate call, so that many proposals share a frame.
        let request = wire::ProposeRequest {
            entry: self.entry.clone(),
            timeout_ms: service::timeout_ms(until),
            request: self.request.clone(),
        };
        let body = Body::Propose(request);
        match transport.request(to, Priority::Data, self.group, body).await {
            Ok(Body::ProposeReply(reply)) => service::propose_outcome(self.group, reply),
            Ok(other) => Outcome::from_unexpected_response(&other, to, &transport.config),
            Err(error) => Outcome::from_call_error(error, to, &transport.config),
        }
    }
}
