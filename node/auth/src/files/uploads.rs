//! Finds the chunks that the caller has uploaded itself. Behind a load balancer, another node may have received the upload.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use covey_proto::node::v1 as node_v1;
use covey_runtime::context::UploadReceipts;
use covey_state::registry::Artifact;
use covey_state::topology::NodeState;
use covey_state::{Digest, NodeId};
use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::time::timeout;
use tonic::{Code, Status};

use super::FileAccess;

/// The timeout for querying one node.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);

/// Whether the nodes of the cluster record uploads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Receipts {
    /// All nodes that responded do.
    Supported,
    /// A node runs an earlier release, so a missing receipt proves nothing.
    Unsupported,
}

impl FileAccess {
    /// Records that the caller has uploaded a file.
    pub fn record_upload(&self, file: &Artifact) {
        if self.requester.is_authenticated() {
            for chunk in &file.chunks {
                self.context.upload_receipts.insert(self.receipt(*chunk));
            }
        }
    }

    /// Removes the chunks that the caller has uploaded through this node.
    pub(super) fn remove_local_uploads(&self, chunks: &mut BTreeSet<Digest>) {
        chunks.retain(|chunk| !self.context.upload_receipts.contains(self.receipt(*chunk)));
    }

    /// Removes the chunks that the caller has uploaded through other nodes.
    pub(super) async fn remove_remote_uploads(&self, chunks: &mut BTreeSet<Digest>) -> Receipts {
        let wanted: Vec<Digest> = chunks.iter().copied().collect();
        let mut queries = FuturesUnordered::new();
        for node in self.context.control.current().nodes.values() {
            if node.state != NodeState::Removed && node.id != self.context.groups.node() {
                queries.push(self.query(node.id, &wanted));
            }
        }
        let mut receipts = Receipts::Supported;
        while !chunks.is_empty()
            && let Some(response) = queries.next().await
        {
            match response {
                Ok(found) => {
                    for (chunk, _) in wanted.iter().zip(found).filter(|(_, is_found)| *is_found) {
                        chunks.remove(chunk);
                    }
                }
                Err(status) if status.code() == Code::Unimplemented => receipts = Receipts::Unsupported,
                Err(status) => tracing::debug!(%status, "upload receipts of a node are unavailable"),
            }
        }
        receipts
    }

    async fn query(&self, node: NodeId, chunks: &[Digest]) -> Result<Vec<bool>, Status> {
        let encode = |chunk: &Digest| Bytes::copy_from_slice(self.receipt(*chunk).as_bytes());
        let receipts = chunks.iter().map(encode).collect();
        let mut peer = self.context.peers.node_peer(node)?;
        let request = self.caller.request(node_v1::FindUploadsRequest { receipts });
        let response = timeout(QUERY_TIMEOUT, peer.find_uploads(request)).await;
        let response =
            response.map_err(|_| Status::deadline_exceeded(format!("node {node} did not respond")))?;
        Ok(response?.into_inner().found)
    }

    fn receipt(&self, chunk: Digest) -> Digest {
        let principal = &self.requester.principal;
        let account = principal.method.account(&principal.name);
        UploadReceipts::receipt(account.as_deref().unwrap_or(&principal.name), chunk)
    }
}
