//! The control group's leader reserves the splits that the namespaces' policies call for.

use std::collections::BTreeMap;
use std::time::Duration;

use covey_runtime::caller::Caller;
use covey_runtime::control::ControlState;
use covey_runtime::error::{Failure, chain};
use covey_state::slot::SLOTS;
use covey_state::topology::Weight;
use covey_state::topology::split::{Shard, SplitCommand, SplitPolicy};
use covey_state::{GroupId, Rejection};
use tokio::time::Instant;

use super::{PENDING_MAX, check_disk_space, propose};
use crate::Membership;
use crate::admin::REPORT_TIMEOUT;
use crate::report::Reports;

/// How often the policies are checked when the catalog does not change.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// How long the weights of both halves are ignored after a split. The load is a moving average over about a minute.
const COOLDOWN: Duration = Duration::from_secs(300);
/// Load splits a namespace only up to this many groups per data node. More would not spread the load any further, and neither
/// a hot key nor requests that span all groups ever drop below the threshold.
const LOAD_GROUPS_PER_NODE: u64 = 2;
/// The minimum time between warnings about splits that cannot start.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// A group that could be split.
#[derive(Debug, Clone, Copy)]
struct Candidate {
    group: GroupId,
    shard: Shard,
    /// Zero while it is unknown or cooling down.
    weight: Weight,
}

/// Why a group is split.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reason {
    Target,
    Load,
    Size,
}

/// The state of one term as leader.
#[derive(Default)]
struct Planner {
    /// When this leader first saw each group with its current shard.
    first_seen: BTreeMap<(GroupId, Shard), Instant>,
    warned_at: Option<Instant>,
}

impl Membership {
    /// Reserves splits whenever this node leads the control group.
    pub(crate) async fn run_split_planner(self) {
        let task = self
            .context
            .periodic("split planner", POLL_INTERVAL)
            .on_change(&self.context.control);
        task.run((self, Planner::default()), |(this, planner)| {
            Box::pin(this.plan_splits(planner))
        })
        .await;
    }

    async fn plan_splits(&self, planner: &mut Planner) -> Result<(), Failure> {
        // Only the leader of the control group has observations.
        let Some(observed) = self.context.liveness.snapshot() else {
            *planner = Planner::default();
            return Ok(());
        };
        self.reserve_splits(planner, &observed.weights).await
    }

    async fn reserve_splits(
        &self,
        planner: &mut Planner,
        weights: &BTreeMap<GroupId, Weight>,
    ) -> Result<(), Failure> {
        let context = &self.context;
        let caller = Caller::internal("split");
        let catalog = context.control.current();
        let mut capacity = PENDING_MAX.saturating_sub(catalog.slots.pending.len());
        let has_numbers = catalog
            .cluster
            .as_ref()
            .is_some_and(|cluster| cluster.next_group < u64::from(SLOTS));
        if capacity == 0 || catalog.is_fenced || !has_numbers {
            return Ok(());
        }
        let wanted = planner.wanted(&catalog, weights);
        if wanted.is_empty() {
            return Ok(());
        }
        let reports = Reports::gather(context, &caller, &catalog, REPORT_TIMEOUT).await;
        let mut result = Ok(());
        for (Candidate { group, shard, .. }, reason) in wanted {
            let has_leftovers = reports
                .replicas()
                .any(|(_, it)| it.group == group.get() && it.has_leftovers);
            if capacity == 0 || (reason == Reason::Size && has_leftovers) {
                continue;
            }
            let reserved = match check_disk_space(&reports, group) {
                Ok(()) => {
                    propose(
                        context,
                        &caller,
                        GroupId::CONTROL,
                        SplitCommand::Reserve(group, shard),
                    )
                    .await
                }
                Err(failure) => Err(failure),
            };
            match reserved {
                Ok(child) => {
                    tracing::info!(%group, child, ?reason, "splitting a group");
                    capacity -= 1;
                }
                // Another request changed the group in the meantime; the next copy of the catalog shows it.
                Err(Failure::Rejected(Rejection::Conflict { .. })) => {}
                Err(failure) => {
                    if planner
                        .warned_at
                        .is_none_or(|at| at.elapsed() >= WARNING_INTERVAL)
                    {
                        planner.warned_at = Some(Instant::now());
                        tracing::warn!(%group, reason = chain(&failure), "a split cannot start");
                    }
                    result = result.and(Err(failure));
                }
            }
        }
        // The next pass must count these reservations, or it could exceed a target.
        result.and(self.wait_for_reservations(&caller).await)
    }

    async fn wait_for_reservations(&self, caller: &Caller) -> Result<(), Failure> {
        let fresh = crate::admin::fresh_catalog(&self.context, caller).await?;
        let is_current =
            |catalog: &ControlState| catalog.index >= fresh.index || catalog.slots == fresh.slots;
        self.context.control.wait_for(is_current, caller.deadline).await?;
        Ok(())
    }
}

impl Planner {
    /// The splits that all policies call for.
    fn wanted(
        &mut self,
        catalog: &ControlState,
        weights: &BTreeMap<GroupId, Weight>,
    ) -> Vec<(Candidate, Reason)> {
        let table = &catalog.slots;
        let mut wanted = Vec::new();
        let nodes = catalog.nodes.values().filter(|node| node.accepts_data()).count() as u64;
        for span in catalog.namespaces.values().map(|namespace| namespace.span) {
            let Some(policy) = table.policies.get(&GroupId::new(span.first)) else {
                continue;
            };
            let shards = table.shards(span);
            let pending = shards.keys().filter(|group| table.pending.contains_key(*group));
            let groups = (shards.len() + pending.count()) as u64;
            let mut candidates = Vec::new();
            for (group, shard) in shards {
                let first_seen = *self.first_seen.entry((group, shard)).or_insert_with(Instant::now);
                let is_cooling = (1u64 << shard.bits) > span.groups && first_seen.elapsed() < COOLDOWN;
                let weight = match weights.get(&group) {
                    Some(weight) if !is_cooling => *weight,
                    _ => Weight::default(),
                };
                let is_created = catalog.placements.get(&group).is_some_and(|it| it.is_created());
                if is_created && !table.pending.contains_key(&group) {
                    candidates.push(Candidate { group, shard, weight });
                }
            }
            wanted.extend(choose(*policy, candidates, groups, nodes));
        }
        wanted
    }
}

/// The groups of one namespace to split, widest shard first. `groups` includes the children of pending splits.
fn choose(
    policy: SplitPolicy,
    mut candidates: Vec<Candidate>,
    mut groups: u64,
    nodes: u64,
) -> Vec<(Candidate, Reason)> {
    candidates.retain(|candidate| candidate.shard.halves().is_some());
    candidates.sort_by_key(|it| (it.shard.bits, std::cmp::Reverse(it.weight.bytes), it.group));
    let mut chosen = Vec::new();
    for candidate in candidates {
        let Weight { bytes, load } = candidate.weight;
        let exceeds = |value: u64, threshold: u64| threshold > 0 && value > threshold;
        let reason = match policy.auto.filter(|auto| groups < auto.groups_max) {
            // A narrower shard waits for the wider ones, so that the groups end up equal.
            _ if groups < policy.target && (1u64 << candidate.shard.bits) < policy.target => Reason::Target,
            Some(auto) if exceeds(load, auto.load) && groups < nodes * LOAD_GROUPS_PER_NODE => Reason::Load,
            Some(auto) if exceeds(bytes, auto.bytes) => Reason::Size,
            _ => continue,
        };
        chosen.push((candidate, reason));
        groups += 1;
    }
    chosen
}

#[cfg(test)]
mod tests {
    use covey_state::topology::split::AutoSplit;

    use super::*;

    /// The choice among groups 1, 2, ... with these bits, sizes and loads.
    fn chosen(policy: SplitPolicy, groups: &[(u32, u64, u64)], count: u64, nodes: u64) -> Vec<(u64, Reason)> {
        let candidates = (1..).zip(groups).map(|(group, &(bits, bytes, load))| Candidate {
            group: GroupId::new(group),
            shard: Shard { bits, residue: 0 },
            weight: Weight { bytes, load },
        });
        let chosen = choose(policy, candidates.collect(), count, nodes).into_iter();
        chosen.map(|(it, reason)| (it.group.get(), reason)).collect()
    }

    #[test]
    fn target_splits_the_widest_shards_and_is_not_exceeded() {
        let policy = SplitPolicy {
            target: 4,
            auto: None,
        };
        let uneven = [(2, 0, 0), (1, 0, 0), (2, 0, 0)];
        assert_eq!(chosen(policy, &uneven, 3, 3), [(2, Reason::Target)]);
        assert_eq!(chosen(policy, &uneven, 4, 3), []);
        assert_eq!(chosen(policy, &[(2, 0, 0), (2, 0, 0)], 3, 3), []);
    }

    #[test]
    fn thresholds_split_groups_within_the_limits() {
        let policy = |load, groups_max| SplitPolicy {
            target: 0,
            auto: Some(AutoSplit {
                bytes: 100,
                load,
                groups_max,
            }),
        };
        let groups = [
            (2, 101, 0),
            (2, 100, 51),
            (2, 100, 50),
            (Shard::BITS_MAX, 999, 999),
        ];
        let size = (1, Reason::Size);
        let load = (2, Reason::Load);
        assert_eq!(chosen(policy(50, 8), &groups, 4, 3), [size, load]);
        assert_eq!(chosen(policy(0, 8), &groups, 4, 3), [size]);
        assert_eq!(chosen(policy(50, 8), &groups, 4, 2), [size]);
        assert_eq!(chosen(policy(50, 5), &groups, 4, 3), [size]);
        assert_eq!(chosen(policy(50, 4), &groups, 4, 3), []);
    }
}
