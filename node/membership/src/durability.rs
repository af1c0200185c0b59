//! Gives artifacts the durability of the Raft group whose records reference them.
//!
//! A record is proposed only after a majority of the group's voters stores its files (see `GroupClient::ask`). This module keeps
//! that true afterwards. One [`Survey`] counts and repairs copies for the leader's periodic check, voter changes, node removal,
//! `verify` and `doctor`.

mod monitor;
mod references;
mod survey;

use std::collections::BTreeSet;

use covey_runtime::artifacts::Check;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::{GroupId, NodeId};

pub use monitor::run_replication_monitor;
pub use references::owner;
pub use survey::{Findings, Survey};

/// Copies the artifacts of a group that this node leads to `voters`. Succeeds when every new voter, every reachable voter and a
/// majority store them.
///
/// Files without a reachable copy do not block the change: that would also keep the Raft state from being rebuilt, and a node
/// keeps its chunks when it leaves a group. They block the removal of a node that may hold them.
pub(crate) async fn prepare_voters(
    context: &Context,
    group: GroupId,
    voters: &BTreeSet<NodeId>,
) -> Result<(), Failure> {
    let current: BTreeSet<NodeId> = context.groups.members(group).into_iter().collect();
    // Checksums are verified once per move, before the voters change.
    let check = if current == *voters { Check::Presence } else { Check::Checksum };
    let findings = Survey::new(context, group, voters.clone(), check)
        .repair()
        .await?;
    if let Some(node) = voters
        .difference(&current)
        .find(|node| findings.unreachable.contains(node))
    {
        return Err(Failure::unavailable(format!("node {node}")));
    }
    findings.check_replicated(group, voters)
}

/// The nodes that should store a group's artifacts: its placed members. Only the first groups of project homes have artifacts.
pub fn placed_members(context: &Context, group: GroupId) -> BTreeSet<NodeId> {
    let catalog = context.control.current();
    let placement = catalog.placements.get(&group);
    placement
        .into_iter()
        .flat_map(|placement| placement.members())
        .collect()
}
