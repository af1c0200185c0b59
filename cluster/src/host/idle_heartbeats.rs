//! One message per peer and round for all idle groups, and its response.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use covey_proto::peer::v1 as wire;
use covey_proto::peer::v1::envelope::Body;
use covey_state::{GroupId, NodeId};
use tokio::time::{Instant, timeout};

use super::Inner;
use crate::codec;
use crate::consensus::LogId;
use crate::replica::Replica;
use crate::replication::quiescence::Quiescence;
use crate::transport::{Priority, Transport};

/// Groups per message, which keeps it on the connection for small messages.
const GROUPS_MAX: usize = 2_048;

/// The idle heartbeats of one round, by peer.
#[derive(Default)]
pub(super) struct IdleHeartbeats(BTreeMap<u64, Vec<IdleGroup>>);

/// It holds no replica, so that a pending response does not keep the stores open.
struct IdleGroup {
    group: GroupId,
    commit: LogId,
    confirmed: Instant,
    quiescence: Arc<Quiescence>,
}

impl IdleHeartbeats {
    /// Adds a group's heartbeat for each of `members`.
    pub(super) fn add(&mut self, replica: &Replica, members: &[u64], (commit, confirmed): (LogId, Instant)) {
        for member in members {
            self.0.entry(*member).or_default().push(IdleGroup {
                group: replica.group,
                commit,
                confirmed,
                quiescence: Arc::clone(&replica.quiescence),
            });
        }
    }

    /// Sends the messages, and records their responses in the background.
    pub(super) fn send(self, transport: &Arc<Transport>) {
        for (peer, mut groups) in self.0 {
            while !groups.is_empty() {
                let rest = groups.split_off(groups.len().min(GROUPS_MAX));
                tokio::spawn(exchange(Arc::clone(transport), peer, groups));
                groups = rest;
            }
        }
    }
}

async fn exchange(transport: Arc<Transport>, peer: u64, groups: Vec<IdleGroup>) {
    let sent = Instant::now();
    let encode = |idle: &IdleGroup| {
        let age = sent.saturating_duration_since(idle.confirmed);
        wire::IdleGroup {
            group: idle.group.get(),
            commit: Some(codec::log_id(&idle.commit)),
            quorum_age_ms: u64::try_from(age.as_millis()).unwrap_or(u64::MAX - 1) + 1,
        }
    };
    let mut request = wire::IdleHeartbeat {
        groups: groups.iter().map(encode).collect(),
        delay_ms: 0,
    };
    request.delay_ms = u64::try_from(sent.elapsed().as_millis()).unwrap_or(u64::MAX - 1) + 1;
    let body = Body::IdleHeartbeat(request);
    let response = transport.request(NodeId::new(peer), Priority::Urgent, GroupId::CONTROL, body);
    // Releases before 0.3 ignore the message, so their groups keep their regular heartbeats.
    let rejected: Option<BTreeSet<u64>> = match timeout(transport.config.election_max, response).await {
        Ok(Ok(Body::IdleHeartbeatReply(reply))) => Some(reply.rejected.into_iter().collect()),
        Ok(Ok(_) | Err(_)) => None,
        // Earlier acknowledgments have expired by now, and later ones must be kept.
        Err(_) => return,
    };
    for idle in groups {
        let leader = idle.commit.leader_id;
        if rejected
            .as_ref()
            .is_some_and(|rejected| !rejected.contains(&idle.group.get()))
        {
            idle.quiescence.record_ack(peer, leader, sent)
        } else {
            idle.quiescence.record_rejection(peer)
        }
    }
}

/// Responds to a message whose frame was sent at `sent_after` or later.
pub(crate) fn respond(inner: &Inner, request: &wire::IdleHeartbeat, sent_after: Option<Instant>) -> Body {
    let accept = |idle: &wire::IdleGroup| {
        let age = Duration::from_millis(idle.quorum_age_ms.saturating_add(request.delay_ms));
        let confirmed = sent_after.and_then(|sent| sent.checked_sub(age));
        let found = inner.replica(GroupId::new(idle.group)).zip(idle.commit);
        found.is_some_and(|(replica, commit)| {
            replica.accept_idle_heartbeat(codec::log_id_from(commit), confirmed)
        })
    };
    let rejected = request.groups.iter().filter(|idle| !accept(idle));
    Body::IdleHeartbeatReply(wire::IdleHeartbeatReply {
        rejected: rejected.map(|idle| idle.group).collect(),
    })
}
