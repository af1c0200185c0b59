//! Handles the steps of a recovery. See [`covey_state::topology::recovery`].

use covey_state::catalog::completeness;
use covey_state::id::{GroupId, NodeId};
use covey_state::key::Key;
use covey_state::machine::output::CommandOutput;
use covey_state::machine::validation::{conflict, ensure};
use covey_state::machine::version::ClusterFeature;
use covey_state::record::Record;
use covey_state::topology::recovery::{FinishedRepair, Loss, Reconciliation, RecoveryCommand};
use covey_state::topology::split::SlotTable;
use covey_state::topology::{Node, NodeState, Placement};

use crate::draft::{Draft, PlanError, PlanResult};
use crate::topology::placement;

/// The view IDs that a recovered control group skips, because data groups may know IDs that it has lost.
const SKIPPED_VIEW_IDS: u32 = 1_024;

pub(crate) fn decide(draft: &mut Draft<'_>, command: &RecoveryCommand) -> PlanResult {
    let mut cluster = draft.cluster()?;
    match command {
        RecoveryCommand::Begin(loss) => {
            remove_nodes(draft, loss)?;
            completeness::record_loss(draft.view(), &mut cluster, loss, draft.now)?;
            let recoveries = &mut cluster.recoveries;
            recoveries.fenced.extend(&loss.nodes);
            recoveries.origin = loss.origin.or(recoveries.origin);
            let data_groups = || {
                loss.groups
                    .iter()
                    .filter(|(group, _)| **group != GroupId::CONTROL)
            };
            let tracks_repeats = draft.version.supports(ClusterFeature::StreamRecovery);
            let slots = draft.get::<SlotTable>(&Key::SlotTable)?.unwrap_or_default();
            for (group, as_of) in data_groups() {
                let mut as_of = *as_of;
                if tracks_repeats {
                    as_of = recoveries.unrepaired_since(&slots, *group, as_of);
                }
                // A group that is listed again keeps what it lacked.
                if tracks_repeats && let Some(listed) = recoveries.repairs.get(group) {
                    as_of = as_of.min(*listed);
                    // After another loss it gets another time, so that the interrupted repair does not count.
                    if !loss.nodes.is_empty() {
                        as_of = as_of.plus_micros(-1);
                    }
                }
                let replaced = recoveries.repairs.insert(*group, as_of);
                // Copies that were derived during the interrupted repair carry its time.
                if let Some(since) = replaced.filter(|it| tracks_repeats && *it != as_of) {
                    recoveries.add_finished(FinishedRepair {
                        group: *group,
                        since,
                        ended_at: draft.now,
                    });
                }
            }
            if let Some(as_of) = data_groups().map(|(_, as_of)| *as_of).min() {
                cluster.end_history(as_of);
                cluster.recoveries.history = Some(loss.history);
            }
            if loss.groups.contains_key(&GroupId::CONTROL) {
                cluster.next_view += SKIPPED_VIEW_IDS;
            }
        }
        RecoveryCommand::Repaired(group, as_of) => {
            let recoveries = &mut cluster.recoveries;
            if recoveries.repairs.get(group) == Some(as_of) {
                recoveries.repairs.remove(group);
                if draft.version.supports(ClusterFeature::StreamRecovery) {
                    recoveries.add_finished(FinishedRepair {
                        group: *group,
                        since: *as_of,
                        ended_at: draft.now,
                    });
                }
            }
        }
        RecoveryCommand::Reconciled {
            stream,
            history,
            rebuilt,
            kept,
        } => {
            if *history != cluster.history() {
                return Ok(CommandOutput::Done);
            }
            let recovery = cluster.recoveries.streams.entry(*stream).or_default();
            let at = match (recovery.losses.take(), recovery.result) {
                (None, Some(earlier)) => earlier.at,
                _ => draft.now,
            };
            recovery.result = Some(Reconciliation {
                at,
                rebuilt: *rebuilt,
                kept: *kept,
            });
        }
    }
    draft.put(Key::Cluster, cluster);
    Ok(CommandOutput::Done)
}

/// Removes the lost nodes, and replaces the placements that have them.
fn remove_nodes(draft: &mut Draft<'_>, loss: &Loss) -> Result<(), PlanError> {
    for id in &loss.nodes {
        let node: Node = draft.require(&Key::Node(*id), "node", &id.to_string())?;
        let state = NodeState::Removed;
        draft.put(Key::Node(*id), Node { state, ..node });
    }
    let is_lost = |node: NodeId| loss.nodes.contains(&node);
    for (key, record) in draft.list(&Key::Placement(GroupId::CONTROL))? {
        let (Key::Placement(group), Record::Placement(current)) = (key, record) else {
            continue;
        };
        if !current.members().any(is_lost) {
            continue;
        }
        // Concurrent changes by the planner do not matter, because it plans again.
        let Some(planned) = loss.placements.get(&group) else {
            return Err(conflict("placement", &group.to_string(), "no lost node", "a lost node").into());
        };
        ensure(!planned.members().any(is_lost), "placements", || {
            format!("that of {group} has a lost node")
        })?;
        placement::check_consistent(draft, group, planned)?;
        if planned.is_created() != current.is_created() {
            return Err(conflict("placement", &group.to_string(), "a new group", "a created one").into());
        }
        let revision = current.revision + 1;
        draft.put(
            Key::Placement(group),
            Placement {
                revision,
                ..planned.clone()
            },
        );
    }
    Ok(())
}
