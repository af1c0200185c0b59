//! Chooses the nodes that store a new chunk, and writes it to them.
//!
//! Invariant: a write succeeds once the chunk has as many copies as a majority of its targets. Other nodes get a copy only in
//! place of targets that failed. No node outside the owner's regions gets one.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use covey_state::topology::regions::Regions;
use covey_state::{ClusterFeature, Digest, GroupId, NodeId};
use futures::stream::{FuturesUnordered, StreamExt as _};

use super::{Artifacts, WriteKind};
use crate::control::ControlState;
use crate::error::Failure;

impl Artifacts {
    /// Stores a chunk on the voters of `group`. Without a group, it is stored on this node and as many others as the replication
    /// factor requires, until a record references it.
    pub(super) async fn replicate(&self, chunk: Bytes, group: Option<GroupId>) -> Result<Digest, Failure> {
        let (mut targets, spares) = self.targets(group);
        let needed = targets.len() / 2 + 1;
        let mut stored = usize::from(targets.contains(&self.node));
        let is_inside = {
            let catalog = self.control.current();
            catalog.is_inside(self.node, self.regions(&catalog))
        };
        let digest = if stored > 0 || (group.is_none() && is_inside) {
            self.put_local(chunk.clone(), WriteKind::Upload).await?
        } else {
            Digest::of(&chunk)
        };
        targets.retain(|node| *node != self.node);
        let send = |node| self.clone().send(node, chunk.clone(), digest);
        let mut pending: FuturesUnordered<_> = targets.into_iter().map(send).collect();
        let mut spares = spares.into_iter();
        while stored < needed {
            if stored + pending.len() < needed {
                let unavailable =
                    || Failure::unavailable(format!("a majority of nodes for artifact chunk {digest}"));
                pending.push(send(spares.next().ok_or_else(unavailable)?));
            } else if pending.next().await == Some(true) {
                stored += 1;
            }
        }
        if let Ok(permit) = Arc::clone(&self.late_transfers).try_acquire_owned() {
            tokio::spawn(async move {
                while pending.next().await.is_some() {}
                drop(permit);
            });
        }
        Ok(digest)
    }

    /// The regions that may store a new chunk.
    fn regions<'a>(&self, catalog: &'a ControlState) -> &'a Regions {
        // The first group belongs to the default project's home.
        catalog.regions_of_group(self.owner.unwrap_or(GroupId::new(1)))
    }

    /// The nodes that should get a new chunk, and those that can replace them.
    fn targets(&self, group: Option<GroupId>) -> (Vec<NodeId>, Vec<NodeId>) {
        let catalog = self.control.current();
        let mut nodes = self.others();
        if catalog.nodes.get(&self.node).is_none_or(|node| !node.serves_only) {
            nodes.insert(self.node);
        }
        nodes.retain(|node| catalog.is_inside(*node, self.regions(&catalog)));
        if group.is_none() && catalog.homes().iter().any(|home| !home.regions.is_anywhere()) {
            // The file may yet be attached to an object of another project, so it stays in this node's region if it can.
            let region = |node: &NodeId| catalog.nodes.get(node).map(|node| &node.region);
            if nodes.iter().any(|node| region(node) == region(&self.node)) {
                nodes.retain(|node| region(node) == region(&self.node));
            }
        }
        let mut nodes = starting_at(self.node, &nodes);
        // Leaders of earlier releases do not copy files to their group, and rely on a majority of all nodes.
        if catalog.version().lacks(ClusterFeature::ArtifactCopies) {
            return (nodes, Vec::new());
        }
        if let Some(placement) = group.and_then(|group| catalog.placements.get(&group))
            && nodes.iter().any(|node| placement.voters.contains(node))
        {
            return nodes
                .into_iter()
                .partition(|node| placement.voters.contains(node));
        }
        let factor = catalog
            .cluster
            .as_ref()
            .map_or(nodes.len(), |cluster| cluster.replication_factor as usize);
        let spares = nodes.split_off(factor.min(nodes.len()));
        (nodes, spares)
    }

    async fn send(self, node: NodeId, data: Bytes, digest: Digest) -> bool {
        let sent = self.write_to(node, digest, data, WriteKind::Upload).await;
        if let Err(error) = &sent {
            tracing::warn!(%node, %digest, %error, "artifact chunk not stored by peer");
        }
        sent.is_ok()
    }
}

/// The nodes in ring order from `first`, which spreads the load of different starting nodes.
pub(super) fn starting_at(first: NodeId, nodes: &BTreeSet<NodeId>) -> Vec<NodeId> {
    nodes
        .range(first..)
        .chain(nodes.range(..first))
        .copied()
        .collect()
}
