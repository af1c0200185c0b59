//! Carries out the pending splits of the groups that this node leads.

use std::time::Duration;

use covey_cluster::Consistency;
use covey_cluster::membership::{MembershipError, SplitCalls, advance_split};
use covey_proto::v1::list_groups_reply::Replica;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::{Failure, chain};
use covey_state::topology::split::{ShardState, SplitCommand};
use covey_state::{GroupId, Key};
use futures::future::join_all;
use tokio::time::{Instant, interval};

use crate::Membership;
use crate::admin::REPORT_TIMEOUT;
use crate::calls::{to_failure, to_obstacle};
use crate::report::Reports;

const STEP_TIMEOUT: Duration = Duration::from_secs(5);
/// How long one pass waits for a new group's first election.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(2);
/// How often it checks for the result. Writes to the new group wait meanwhile.
const ELECTION_POLL_INTERVAL: Duration = Duration::from_millis(5);

struct NodeSplitCalls(Context);

impl Membership {
    /// Advances each pending split whose parent or child this node leads. The child's leader matters if the parent's has no
    /// replica of the child.
    pub(crate) async fn advance_splits(&self) -> Result<(), Failure> {
        let context = &self.context;
        let catalog = self.context.control.current();
        let count = i64::try_from(catalog.slots.pending.len()).unwrap_or(i64::MAX);
        context.metrics.splits_pending.set(count);
        let calls = NodeSplitCalls(context.clone());
        let mut splits = Vec::new();
        for (&parent, &child) in &catalog.slots.pending {
            if (context.groups.leads(parent) || context.groups.leads(child))
                && let Some(shard) = super::shard_of(&catalog, parent)
            {
                let calls = &calls;
                splits.push(async move {
                    match advance_split(calls, parent, child, shard).await {
                        Ok(true) => tracing::info!(%parent, %child, "split a group"),
                        Ok(false) => {}
                        Err(error) => {
                            tracing::debug!(%parent, %child, reason = chain(&error), "a split is delayed");
                            return Err(to_failure(error));
                        }
                    }
                    Ok(())
                });
            }
        }
        join_all(splits).await.into_iter().collect()
    }
}

impl SplitCalls for NodeSplitCalls {
    async fn propose(&self, group: GroupId, step: SplitCommand) -> Result<u64, MembershipError> {
        let proposed = super::propose(&self.0, &caller(), group, step).await;
        proposed.map_err(|failure| to_obstacle(&failure))
    }

    async fn shard_state(&self, group: GroupId) -> Result<Option<ShardState>, MembershipError> {
        let groups = &self.0.groups;
        let deadline = Instant::now() + ELECTION_TIMEOUT;
        if !self.0.control.current().placements.contains_key(&group) {
            let mut ticks = interval(ELECTION_POLL_INTERVAL);
            while groups.leader(group).is_none() && Instant::now() < deadline {
                ticks.tick().await;
            }
        }
        let caller = caller();
        let read = groups.get(&caller, group, Key::Shard, Consistency::Linearizable);
        let record = read.await.map_err(|failure| to_obstacle(&failure))?;
        let state = record.map(ShardState::try_from).transpose();
        state.map_err(|error| to_obstacle(&Failure::internal("reading a shard record", error)))
    }

    async fn is_copied(&self, parent: GroupId, child: GroupId) -> bool {
        // The local check keeps a long copy from polling every node.
        let local = self.0.groups.host().copied_child(parent);
        if !local.is_ok_and(|copied| copied == Some(child)) {
            return false;
        }
        let catalog = self.0.control.current();
        let reports = Reports::gather(&self.0, &caller(), &catalog, REPORT_TIMEOUT).await;
        let replicas = reports.replicas().map(|(_, replica)| replica);
        let replicas: Vec<&Replica> = replicas.filter(|it| it.group == parent.get()).collect();
        let leaders = reports.leaders();
        leaders
            .get(&parent)
            .is_some_and(|leader| is_ready_for_cut(leader, &replicas, child))
    }
}

/// Whether a majority of the voters has copied the child, and so has every healthy member that is caught up.
fn is_ready_for_cut(leader: &Replica, replicas: &[&Replica], child: GroupId) -> bool {
    let mut voters = 0;
    let mut is_anyone_copying = false;
    for replica in replicas {
        if !replica.fault.is_empty() || !replica.damaged.is_empty() {
            continue;
        }
        if replica.copied_child == child.get() {
            voters += usize::from(leader.voters.contains(&replica.node));
        } else {
            is_anyone_copying |= leader.caught_up.contains(&replica.node);
        }
    }
    !leader.joint && !is_anyone_copying && voters * 2 > leader.voters.len()
}

fn caller() -> Caller {
    Caller::internal("split").with_deadline(Instant::now() + STEP_TIMEOUT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cut_waits_for_a_majority_and_for_live_members_only() {
        let names = ["n1", "n2", "n3"].map(str::to_owned);
        let leader = Replica {
            voters: names.to_vec(),
            caught_up: names.to_vec(),
            ..Replica::default()
        };
        let is_ready = |copied: &[u64]| {
            let replica = |(node, child): (&String, &u64)| Replica {
                node: node.clone(),
                copied_child: *child,
                ..Replica::default()
            };
            let replicas: Vec<Replica> = names.iter().zip(copied).map(replica).collect();
            is_ready_for_cut(&leader, &replicas.iter().collect::<Vec<_>>(), GroupId::new(2))
        };
        assert!(is_ready(&[2, 2, 2]));
        assert!(is_ready(&[2, 2]), "n3 is down");
        assert!(!is_ready(&[2, 2, 0]), "n3 is copying");
        assert!(!is_ready(&[2]), "no majority");
    }
}
