//! Restarts a lost group from a state that a client sends, on the node that its placement prefers.
//!
//! Invariant: the group changes only after its whole state has arrived and is verified.

use std::collections::BTreeSet;
use std::sync::Arc;

use covey_cluster::RecoverySource;
use covey_proto::v1;
use covey_proto::v1::load_group_part::Part;
use covey_runtime::artifacts::WriteKind;
use covey_runtime::caller::Caller;
use covey_runtime::error::Failure;
use covey_state::machine::validation::wrong_state;
use covey_state::{GroupId, NodeId};
use futures::SinkExt as _;
use futures::channel::mpsc;
use futures::future::BoxFuture;
use futures::stream::{BoxStream, StreamExt as _};
use tonic::Status;

use crate::Membership;
use crate::admin::{fresh_catalog, require_cluster};
use crate::backup::{ExportDir, IncomingSnapshot};

type Parts = BoxStream<'static, Result<v1::LoadGroupPart, Status>>;

impl Membership {
    /// Loads a group on the node that should lead it.
    pub fn load_group<'a>(
        &'a self,
        caller: &'a Caller,
        mut parts: Parts,
    ) -> BoxFuture<'a, Result<v1::LoadGroupReply, Status>> {
        Box::pin(async move {
            let group = read_header(&mut parts).await?;
            let node = self.target(caller, group).await?;
            if node == self.context.groups.node() {
                return self.receive(group, parts).await;
            }
            let mut peer = self.context.peers.transfer_peer(node)?;
            let (mut sender, forwarded) = mpsc::channel(1);
            // The peer rejects a stream that ends early.
            let forward = async move {
                let mut next = Some(v1::LoadGroupPart {
                    part: Some(Part::Group(group.get())),
                });
                while let Some(part) = next
                    && sender.send(part).await.is_ok()
                {
                    next = parts.next().await.and_then(Result::ok);
                }
            };
            let ((), loaded) = tokio::join!(forward, peer.load_group(caller.request(forwarded)));
            Ok(loaded
                .map_err(|status| Failure::from_peer(node, status))?
                .into_inner())
        })
    }

    /// Loads a group on this node.
    pub fn load_group_here(&self, mut parts: Parts) -> BoxFuture<'_, Result<v1::LoadGroupReply, Status>> {
        Box::pin(async move {
            let group = read_header(&mut parts).await?;
            self.receive(group, parts).await
        })
    }

    async fn target(&self, caller: &Caller, group: GroupId) -> Result<NodeId, Failure> {
        let catalog = fresh_catalog(&self.context, caller).await?;
        let is_awaited = require_cluster(&catalog)?.recoveries.repairs.contains_key(&group);
        let placement = if is_awaited { catalog.placements.get(&group) } else { None };
        let node = placement.and_then(|it| it.preferred_leader.or(it.voters.first().copied()));
        let hint = "run `covey recover groups` to see the lost groups";
        Ok(node.ok_or_else(|| wrong_state("group", &group.to_string(), "not being recovered", hint))?)
    }

    async fn receive(&self, group: GroupId, mut parts: Parts) -> Result<v1::LoadGroupReply, Status> {
        let context = &self.context;
        let directory = Arc::new(ExportDir::new(context.config.store_path("snapshots")));
        let encryption = context.groups.statedb().encryption().clone();
        let mut incoming = IncomingSnapshot::new(group, directory.path().to_owned(), encryption);
        let manifest = loop {
            context.disks.admit_file().map_err(Failure::from)?;
            match parts.next().await.transpose()?.and_then(|part| part.part) {
                Some(Part::Chunk(data)) => drop(context.artifacts.put_local(data, WriteKind::Upload).await?),
                Some(Part::State(v1::BackupPart { part: Some(part), .. })) => {
                    let writing = covey_runtime::blocking::spawn(move || (incoming.add(part), incoming));
                    let added;
                    (added, incoming) = writing
                        .await
                        .map_err(|error| Failure::internal("loading a group", error))?;
                    if let Some(manifest) = added? {
                        break manifest;
                    }
                }
                _ => return Err(Failure::invalid("part", "the stream ends before the group's state").into()),
            }
        };
        let source = RecoverySource::Snapshot(manifest, directory.path().to_owned());
        self.restart(group, BTreeSet::new(), source, directory).await?;
        Ok(v1::LoadGroupReply {
            node: context.groups.node().to_string(),
        })
    }
}

async fn read_header(parts: &mut Parts) -> Result<GroupId, Status> {
    match parts.next().await.transpose()?.and_then(|part| part.part) {
        Some(Part::Group(group)) => Ok(GroupId::new(group)),
        _ => Err(Failure::invalid("group", "the first part must name it").into()),
    }
}
