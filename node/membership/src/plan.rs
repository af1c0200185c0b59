//! The leader of group 0 decides which nodes should hold which group.

use std::collections::BTreeMap;
use std::time::Duration;

use covey_cluster::crash_point;
use covey_placement::{Demand, Problem, place};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_runtime::liveness::LivenessSnapshot;
use covey_state::topology::namespace::Namespace;
use covey_state::topology::{NodeState, Placement};
use covey_state::{Command, GroupId, Rejection};

use super::Membership;

/// How often the placement is checked when the catalog does not change.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A placement problem and its solution, which replanning would not change.
type CachedSolution = (Problem, BTreeMap<GroupId, Placement>);

impl Membership {
    /// Periodically checks the placement and replans if necessary.
    pub(super) async fn run_placement(self) {
        let task = self
            .context
            .periodic("placement", POLL_INTERVAL)
            .on_change(&self.context.control);
        task.run((self, None), |(this, solved)| {
            Box::pin(this.check_placement(solved))
        })
        .await;
    }

    async fn check_placement(&self, solved: &mut Option<CachedSolution>) -> Result<(), Failure> {
        // Only the leader of the control group observes which nodes are alive.
        let Some(observed) = self.context.liveness.snapshot() else {
            return Ok(());
        };
        match self.place(&observed, solved).await {
            // The group was placed by another request in the meantime; the next copy of the catalog shows it.
            Err(Failure::Rejected(Rejection::Conflict { .. })) => Ok(()),
            result => result,
        }
    }

    /// Advances the removal of each dead serve-only node: it is decommissioned, then removed once it has left the control group.
    async fn remove_dead_serving_nodes(
        &self,
        catalog: &ControlState,
        observed: &LivenessSnapshot,
    ) -> Result<(), Failure> {
        let control = catalog.placements.get(&GroupId::CONTROL);
        for node in catalog.nodes.values().filter(|node| node.serves_only) {
            let follows = control.is_some_and(|placement| placement.contains(node.id));
            let next = match node.state {
                _ if !observed.dead.contains(&node.id) => continue,
                NodeState::Active | NodeState::Draining => NodeState::Decommissioning,
                NodeState::Decommissioning if !follows => NodeState::Removed,
                NodeState::Decommissioning | NodeState::Removed => continue,
            };
            tracing::info!(node = %node.id, state = %next, "a serve-only node is dead");
            let caller = Caller::internal("placement");
            let command = Command::SetNodeState(node.id, next);
            self.context
                .groups
                .propose_unique(&caller, GroupId::CONTROL, command)
                .await?;
        }
        Ok(())
    }

    async fn place(
        &self,
        observed: &LivenessSnapshot,
        solved: &mut Option<CachedSolution>,
    ) -> Result<(), Failure> {
        let catalog = self.context.control.current();
        let Some(problem) = build_problem(&catalog, observed) else {
            return Ok(());
        };
        self.remove_dead_serving_nodes(&catalog, observed).await?;
        let before = catalog.placements.clone();
        let is_solved = solved
            .as_ref()
            .is_some_and(|(input, solution)| (input, solution) == (&problem, &before));
        if is_solved {
            return Ok(());
        }
        let input = problem.clone();
        let from = before.clone();
        let splitting: Vec<GroupId> = catalog.slots.pending.keys().copied().collect();
        let planning = move || place_around_splits(&input, from, &splitting);
        let after = self.context.compute.run_now(planning).await;
        if after == before {
            *solved = Some((problem, before));
            return Ok(());
        }
        propose_placements(&self.context, &Caller::internal("placement"), &before, after).await
    }
}

/// Plans as if the replicas of the groups that are being split were pinned, because a new replica would start its copy again.
pub(super) fn place_around_splits(
    problem: &Problem,
    mut from: BTreeMap<GroupId, Placement>,
    splitting: &[GroupId],
) -> BTreeMap<GroupId, Placement> {
    let mut pinned = Vec::new();
    for group in splitting {
        if let Some(placement) = from.get_mut(group).filter(|it| !it.pins.replicas) {
            placement.pins.replicas = true;
            pinned.push(*group);
        }
    }
    let mut planned = place(problem, &from);
    for group in pinned {
        if let Some(placement) = planned.get_mut(&group) {
            placement.pins.replicas = false;
        }
    }
    planned
}

/// Proposes every placement that changed. A rejected placement does not block the others; the first rejection is returned at the
/// end.
pub(super) async fn propose_placements(
    context: &Context,
    caller: &Caller,
    before: &BTreeMap<GroupId, Placement>,
    after: BTreeMap<GroupId, Placement>,
) -> Result<(), Failure> {
    let mut result = Ok(());
    for (group, placement) in after {
        let current = before.get(&group);
        if current == Some(&placement) {
            continue;
        }
        let expected = current.map_or(0, |current| current.revision);
        tracing::info!(%group, voters = ?placement.voters, learners = ?placement.learners, leader = ?placement.preferred_leader, "placing the group");
        let command = Command::SetPlacement {
            group,
            expected,
            placement,
        };
        crash_point!("move::placing");
        match context
            .groups
            .propose_unique(caller, GroupId::CONTROL, command)
            .await
        {
            Ok(_) => {
                crash_point!("move::placed");
            }
            Err(rejection @ Failure::Rejected(_)) => result = result.and(Err(rejection)),
            Err(failure) => return Err(failure),
        }
    }
    result
}

/// The placement problem for the catalog and liveness observations; `None` before the cluster exists.
pub(super) fn build_problem(catalog: &ControlState, observed: &LivenessSnapshot) -> Option<Problem> {
    let cluster = catalog.cluster.as_ref()?;
    let mut owners: BTreeMap<GroupId, &Namespace> = BTreeMap::new();
    for namespace in catalog.namespaces.values() {
        let groups = catalog.slots.groups(namespace.span).into_iter();
        owners.extend(groups.map(|group| (group, namespace)));
    }
    let demand = |(group, placement): (&GroupId, &Placement)| {
        let owner = owners.get(group);
        let demand = Demand {
            policy: owner.map(|it| it.policy.clone()).unwrap_or_default(),
            regions: owner.map(|it| it.regions.clone()).unwrap_or_default(),
            weight: observed.weights.get(group).copied().unwrap_or(placement.weight),
        };
        (*group, demand)
    };
    Some(Problem {
        nodes: catalog.nodes.values().cloned().collect(),
        unresponsive: observed.silent.clone(),
        dead: observed.dead.clone(),
        groups: catalog.placements.iter().map(demand).collect(),
        replication_factor: cluster.replication_factor,
    })
}
