//! Operator actions during faults: drain, join, decommission, remove, take snapshots.

use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use covey_proto::v1;
use covey_proto::v1::admin_client::AdminClient;
use covey_proto::v1::cluster_client::ClusterClient;
use rand::Rng;
use rand::seq::SliceRandom;
use rand_xoshiro::Xoshiro256PlusPlus;
use tonic::{Response, Status};

use super::{Effect, GuaranteeViolation};
use crate::fleet::Fleet;
use crate::waiting::{pause, retry_request, until};

/// The number of the node that joins and leaves; nodes with lower numbers stay.
pub(super) const TRANSIENT_NODE: usize = crate::fleet::NODES_MAX;
/// The number of the node that temporarily replaces another one.
pub(super) const SPARE_NODE: usize = TRANSIENT_NODE - 1;
/// Time limit until a node accepts a command, despite other faults.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);
/// Time limit for replicas and their artifacts to move, despite other faults.
const MOVE_TIMEOUT: Duration = Duration::from_secs(300);
/// The timeout of one state change. A removal checks the copies of every artifact before it responds.
const STATE_TIMEOUT: Duration = Duration::from_secs(30);

/// Drains a node, and activates it again.
pub(super) async fn drain(fleet: &Fleet, victim: usize, duration: Duration) -> Result<Effect> {
    let id = until("the node is known", COMMAND_TIMEOUT, async || {
        fleet.id_of(victim).await
    })
    .await?;
    set_state(fleet, &id, v1::NodeState::Draining).await?;
    pause(duration).await;
    let observed = node(fleet, &id).await;
    set_state(fleet, &id, v1::NodeState::Active).await?;
    let draining = observed
        .as_ref()
        .is_some_and(|node| node.state() == v1::NodeState::Draining);
    let leaders = observed.map(|node| node.leaders);
    Ok(Effect {
        nodes: vec![victim],
        description: format!("drained for {} ms", duration.as_millis()),
        evidence: format!(
            "it was draining: {draining}, and led {leaders:?} groups before it was reactivated"
        ),
        took_effect: draining,
    })
}

/// Adds a new node, waits until it has replicas, and removes it again.
pub(super) async fn replace(fleet: &Fleet) -> Result<Effect> {
    let joined = join(fleet, TRANSIENT_NODE).await;
    remove(fleet, TRANSIENT_NODE).await?;
    let replicas = joined?;
    Ok(Effect {
        nodes: vec![TRANSIENT_NODE],
        description: "a new node joins, is decommissioned and removed".to_owned(),
        evidence: format!("it held {replicas} replicas, and then none"),
        took_effect: true,
    })
}

/// Replaces every node, in random order. No other fault is active, so a replacement that does not complete fails the run.
pub(super) async fn turnover(fleet: &Fleet, rng: &mut Xoshiro256PlusPlus) -> Result<Effect> {
    let mut nodes: Vec<usize> = (1..=fleet.size()).collect();
    nodes.shuffle(rng);
    let before = member_ids(fleet).await.context(GuaranteeViolation)?;
    replace_all(fleet, &nodes).await.context(GuaranteeViolation)?;
    let after = member_ids(fleet).await.context(GuaranteeViolation)?;
    Ok(Effect {
        nodes,
        description: "each node is replaced by an empty one, and its data is deleted".to_owned(),
        evidence: format!("the members were {before:?} and are now {after:?}"),
        took_effect: after.iter().all(|id| !before.contains(id)),
    })
}

/// Each new node takes the address of the node removed before it, so the cluster ends up at the addresses that clients know.
async fn replace_all(fleet: &Fleet, nodes: &[usize]) -> Result<()> {
    join(fleet, SPARE_NODE).await?;
    for number in nodes {
        remove(fleet, *number).await?;
        join(fleet, *number).await?;
    }
    remove(fleet, SPARE_NODE).await
}

/// The ids of the members, once the cluster has settled.
async fn member_ids(fleet: &Fleet) -> Result<Vec<String>> {
    let nodes = fleet.wait_until_settled(fleet.size()).await?.nodes.into_iter();
    let members = nodes.filter(|node| node.state() != v1::NodeState::Removed);
    Ok(members.map(|node| node.id).collect())
}

/// Adds an empty node and waits until it has replicas. Returns how many.
pub(super) async fn join(fleet: &Fleet, number: usize) -> Result<u64> {
    let members = (1..=fleet.size()).filter(|member| *member != number);
    let members: Vec<String> = members.map(|member| fleet.api(member)).collect();
    fleet.node(number).await.start(Some(&members.join(","))).await?;
    until("the new node holds a replica", MOVE_TIMEOUT, async || {
        // A lagging node may still report the previous member at this address, so the id is looked up each time.
        let id = fleet.id_of(number).await?;
        node(fleet, &id)
            .await
            .map(|node| node.replicas)
            .filter(|replicas| *replicas > 0)
    })
    .await
}

/// Moves all replicas off a node, removes it from the cluster, and deletes its data.
pub(super) async fn remove(fleet: &Fleet, number: usize) -> Result<()> {
    let condition = format!("all nodes report whether node {number} is a member");
    for id in until(&condition, COMMAND_TIMEOUT, async || {
        fleet.member_at(number).await
    })
    .await?
    {
        set_state(fleet, &id, v1::NodeState::Decommissioning).await?;
        let condition = format!("node {number} has no replicas");
        until(&condition, MOVE_TIMEOUT, async || {
            node(fleet, &id).await.filter(|node| node.replicas == 0)
        })
        .await?;
        set_state(fleet, &id, v1::NodeState::Removed).await?;
    }
    let mut removed = fleet.node(number).await;
    removed.kill().await;
    removed.disk.wipe()
}

/// Takes snapshots of random groups.
pub(super) async fn snapshot(fleet: &Fleet, rng: &mut Xoshiro256PlusPlus) -> Result<Effect> {
    let mut taken = Vec::new();
    let mut nodes = Vec::new();
    for number in 1..=fleet.size() {
        let group = rng.gen_range(0..=fleet.groups());
        let mut admin = AdminClient::new(fleet.channel(number)?);
        // A node that is down or partitioned takes no snapshot; the others do.
        if let Ok(reply) = admin.take_snapshot(v1::TakeSnapshotRequest { group }).await {
            taken.push(format!("group {group} at {}", reply.into_inner().index));
            nodes.push(number);
        }
    }
    Ok(Effect {
        took_effect: !taken.is_empty(),
        nodes,
        description: "snapshots".to_owned(),
        evidence: taken.join(", "),
    })
}

async fn node(fleet: &Fleet, id: &str) -> Option<v1::Node> {
    let nodes = fleet.status().await?.nodes;
    nodes.into_iter().find(|node| node.id == id)
}

/// Whether the command was rejected because the node has already been removed.
fn is_removed(error: &Status) -> bool {
    let code = error.metadata().get("covey-code");
    code.is_some_and(|code| code == "node_removed")
}

/// Retries the command until a node accepts it.
pub(super) async fn set_state(fleet: &Fleet, id: &str, state: v1::NodeState) -> Result<()> {
    let condition = format!("node {id} becomes {state:?}");
    let is_leaving = [v1::NodeState::Decommissioning, v1::NodeState::Removed].contains(&state);
    // A removal is rejected until the node's replicas and artifacts have moved.
    let limit = if state == v1::NodeState::Removed { MOVE_TIMEOUT } else { COMMAND_TIMEOUT };
    retry_request(&condition, limit, async || {
        let mut errors = Vec::new();
        for number in 1..=fleet.size() {
            let mut client = ClusterClient::new(fleet.channel_with_timeout(number, STATE_TIMEOUT)?);
            let request = v1::SetNodeStateRequest {
                node: id.to_owned(),
                state: state.into(),
                allow_artifact_loss: false,
            };
            match client.set_node_state(request).await {
                Ok(_) => return Ok(Response::new(())),
                // An earlier attempt succeeded, but its response was lost.
                Err(error) if is_leaving && is_removed(&error) => return Ok(Response::new(())),
                Err(status) => errors.push(format!("node {number}: {}", status.message())),
            }
        }
        Err(anyhow!(errors.join("; ")))
    })
    .await
}
