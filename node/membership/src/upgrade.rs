//! Upgrades: determines the cluster version that every node supports, and raises the agreed one.
//!
//! Invariant: no log entry has a cluster version that any node of the cluster does not support, even if that node is currently
//! down.

mod changes;

use std::time::Duration;

use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_state::topology::NodeState;
use covey_state::{ClusterVersion, Command, GroupId, Rejection};
use futures::future::BoxFuture;
use tokio::time::Instant;

use crate::admin::fresh_catalog;

/// How often to check whether every node runs a newer release, if the operator has enabled automatic finalization.
const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// How long finalizing waits for nodes that have just restarted to announce their release.
const ANNOUNCEMENT_TIMEOUT: Duration = Duration::from_secs(5);

/// The upgrade status, with the definitions whose values change on finalization.
pub async fn status(context: &Context, caller: &Caller) -> Result<v1::Upgrade, Failure> {
    let catalog = fresh_catalog(context, caller).await?;
    let changes = changes::list(context, caller, &catalog).await;
    Ok(v1::Upgrade {
        changes,
        held_chunks: context.artifacts.ledger().held_chunks(),
        ..describe(&catalog)
    })
}

/// Raises the cluster version to the newest one that this binary supports.
pub fn finalize<'a>(context: &'a Context, caller: &'a Caller) -> BoxFuture<'a, Result<v1::Upgrade, Failure>> {
    Box::pin(async move {
        let deadline = Instant::now() + ANNOUNCEMENT_TIMEOUT.min(caller.remaining() / 2);
        let is_announced = |catalog: &ControlState| find_outdated_node(catalog).is_none();
        // After a timeout, the check below names the node.
        let _ = context.control.wait_for(is_announced, deadline).await;
        let catalog = fresh_catalog(context, caller).await?;
        if catalog.version() >= ClusterVersion::CURRENT {
            return Ok(describe(&catalog));
        }
        // The state machine makes the same check. But an old release could not even decode the log entry of the rejected command.
        if let Some(behind) = find_outdated_node(&catalog) {
            return Err(Failure::Rejected(Rejection::WrongState {
                kind: "cluster version".to_owned(),
                name: catalog.version().to_string(),
                state: format!("the newest that {behind} supports"),
                hint: "start the new release there, or remove the node; then finalize again".to_owned(),
            }));
        }
        let groups = &context.groups;
        groups
            .propose_unique(caller, GroupId::CONTROL, Command::RaiseVersion)
            .await?;
        tracing::info!(version = %ClusterVersion::CURRENT, by = %caller.by, "raised the cluster version");
        Ok(describe(&fresh_catalog(context, caller).await?))
    })
}

/// Finalizes upgrades automatically, on the leader of the control group.
pub fn auto_finalize(context: Context) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        if !context.config.finalize_upgrades {
            return;
        }
        let task = context.periodic("upgrade", POLL_INTERVAL);
        task.run(context, |context| Box::pin(finalize_if_due(context)))
            .await;
    })
}

async fn finalize_if_due(context: &Context) -> Result<(), Failure> {
    let catalog = context.control.current();
    let is_due = catalog.cluster.is_some()
        && catalog.version() < ClusterVersion::CURRENT
        && find_outdated_node(&catalog).is_none();
    if is_due && context.groups.leads(GroupId::CONTROL) {
        finalize(context, &Caller::internal("upgrade")).await?;
    }
    Ok(())
}

/// A node that does not support the newest version, with its release; `None` if there is none.
fn find_outdated_node(catalog: &ControlState) -> Option<String> {
    let mut nodes = catalog
        .nodes
        .values()
        .filter(|node| node.state != NodeState::Removed);
    let behind = nodes.find(|node| ClusterVersion::of_binary(&node.binary) < ClusterVersion::CURRENT);
    behind.map(|node| format!("node {} of release {}", node.id, node.binary))
}

fn describe(catalog: &ControlState) -> v1::Upgrade {
    let nodes = catalog
        .nodes
        .values()
        .filter(|node| node.state != NodeState::Removed);
    let release = |node: &covey_state::topology::Node| v1::upgrade::Release {
        node: node.id.to_string(),
        binary: node.binary.clone(),
        understands: ClusterVersion::of_binary(&node.binary).get(),
    };
    v1::Upgrade {
        version: catalog.version().get(),
        newest: ClusterVersion::CURRENT.get(),
        nodes: nodes.map(release).collect(),
        ..v1::Upgrade::default()
    }
}
