//! Raises the cluster version.

use std::ops::ControlFlow;

use covey_state::catalog::completeness;
use covey_state::id::NodeId;
use covey_state::key::Key;
use covey_state::machine::output::CommandOutput;
use covey_state::machine::validation::wrong_state;
use covey_state::machine::version::{ClusterFeature, ClusterVersion};
use covey_state::record::Record;
use covey_state::topology::NodeState;

use crate::draft::{Draft, PlanResult};

/// Upgrades the cluster to the entry's version. Every node that has not been removed must run a binary that supports it.
pub(crate) fn raise_version(draft: &mut Draft<'_>) -> PlanResult {
    let mut cluster = draft.cluster()?;
    let mut outdated = None;
    draft.scan(&Key::Node(NodeId::new(0)), &mut |_, record| {
        let Record::Node(node) = record else {
            return ControlFlow::Break(());
        };
        if node.state != NodeState::Removed && ClusterVersion::of_binary(&node.binary) < draft.version {
            outdated = Some(node);
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    })?;
    if let Some(node) = outdated {
        let state = format!("still of release {}", node.binary);
        let hint = "start the new release there, or remove the node";
        return Err(wrong_state("node", &node.id.to_string(), state, hint).into());
    }
    if cluster.version.lacks(ClusterFeature::Revisions) && draft.version.supports(ClusterFeature::Revisions) {
        crate::catalog::revisions::pin_all(draft)?;
    }
    if cluster.version.lacks(ClusterFeature::StreamRecovery)
        && draft.version.supports(ClusterFeature::StreamRecovery)
    {
        completeness::record_earlier_losses(draft.view(), &mut cluster)?;
    }
    if cluster.version < draft.version {
        cluster.version = draft.version;
        draft.put(Key::Cluster, cluster);
    }
    Ok(CommandOutput::Number(u64::from(draft.version.get())))
}
