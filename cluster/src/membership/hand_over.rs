//! Transfers all of a node's leaderships, on shutdown or when its clock may be wrong.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use covey_state::NodeId;
use futures::future::join_all;
use tokio::time::Instant;

use super::{Membership, PeerCalls, PeerReport};
use crate::status::{GroupStatus, Role};

/// How long the other voters may take to report.
const REPORT_LIMIT: Duration = Duration::from_millis(300);

impl<C: PeerCalls> Membership<C> {
    /// Transfers each locally led group to the responsive, eligible voter with the longest log.
    pub async fn hand_over(&self, limit: Duration) {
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
        let asked = others.map(async |node| Some((node, self.calls.report(node, REPORT_LIMIT).await?)));
        let reports: BTreeMap<NodeId, PeerReport> = join_all(asked).await.into_iter().flatten().collect();
        let deadline = Instant::now() + limit;
        let transfers = led.iter().filter_map(|status| {
            let fit = |node: &NodeId| {
                let report = reports.get(node);
                status.voters.contains(node) && report.is_some_and(|report| report.may_lead)
            };
            let others = status.replication.iter().filter(|(node, _)| fit(node));
            let (heir, _) = others.max_by_key(|(_, held)| *held)?;
            let (heir, leader_term) = (*heir, self.host.leader_term(status.group, status.term));
            Some(async move { leader_term.transfer_leader(heir, deadline).await })
        });
        let handed = join_all(transfers).await;
        let failed = handed.iter().filter(|result| result.is_err()).count();
        tracing::info!(groups = handed.len(), failed, "leaderships handed over");
    }
}
