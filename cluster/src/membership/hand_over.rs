//! Transfers all of a node's leaderships, on shutdown or when its clock may be wrong.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use covey_state::NodeId;
use futures::future::join_all;
use tokio::time::Instant;

use super::{Membership, PeerCalls, PeerReport};
use crate::status::{GroupStatus, Role};

/// How long the other voters may take to report.
const REPORT_TIMEOUT: Duration = Duration::from_millis(300);

impl<C: PeerCalls> Membership<C> {
    /// Transfers each locally led group to the responsive, eligible voter with the longest log.
    pub async fn hand_over(&self, timeout: Duration) {
        let groups = self.host.groups();
        let led: Vec<&GroupStatus> = groups
            .iter()
            .filter(|status| status.role == Role::Leader)
            .collect();
        if led.is_empty() {
            return;
        }
        let voters: BTreeSet<NodeId> = led.iter().flat_map(|status| &status.voters).copied().collect();
        let others = voters.into_iter().filter(|node| *node != self.node());
        let requests = others.map(async |node| Some((node, self.calls.report(node, REPORT_TIMEOUT).await?)));
        let reports: BTreeMap<NodeId, PeerReport> = join_all(requests).await.into_iter().flatten().collect();
        let deadline = Instant::now() + timeout;
        let transfers = led.iter().filter_map(|status| {
            let is_eligible = |node: &NodeId| {
                let report = reports.get(node);
                status.voters.contains(node) && report.is_some_and(|report| report.may_lead)
            };
            let others = status.replication.iter().filter(|(node, _)| is_eligible(node));
            let (successor, _) = others.max_by_key(|(_, matched)| *matched)?;
            let successor = *successor;
            let leader_term = self.host.leader_term(status.group, status.term);
            Some(async move { leader_term.transfer_leader(successor, deadline).await })
        });
        let results = join_all(transfers).await;
        let failed = results.iter().filter(|result| result.is_err()).count();
        tracing::info!(groups = results.len(), failed, "leaderships handed over");
    }
}
