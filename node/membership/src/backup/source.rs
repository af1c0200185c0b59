//! Reads the cluster for a scheduled backup, from within one of its nodes.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use covey_backup::create::{Parts, Source};
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::GroupId;
use covey_state::registry::Artifact;
use futures::{Stream, StreamExt as _, TryStreamExt as _};
use tokio_util::sync::CancellationToken;
use tonic::Status;

/// How long a stream may send nothing before the backup fails.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// How long a group that seems to have no quorum gets to respond, before the backup continues without it.
const PROBE_TIMEOUT: Duration = Duration::from_secs(30);

/// This node's access to the cluster, until the attempt is cancelled.
pub(super) struct NodeSource {
    pub(super) context: Context,
    pub(super) cancelled: CancellationToken,
}

impl Source for NodeSource {
    async fn groups(&self) -> Result<BTreeSet<u64>, Status> {
        let catalog = self.context.control.current();
        Ok(catalog.created_groups().map(GroupId::get).collect())
    }

    async fn lost_groups(&self) -> Result<BTreeSet<u64>, Status> {
        let lost = crate::recovery::lost_groups(&self.context, PROBE_TIMEOUT).await;
        Ok(lost.into_iter().map(GroupId::get).collect())
    }

    async fn export(&self, request: v1::BackupGroupRequest) -> Result<Parts<v1::BackupPart>, Status> {
        let parts = super::export_group(&self.context, &caller(), request).await?;
        Ok(with_idle_timeout(parts))
    }

    async fn read_log(&self, request: v1::ReadLogRequest) -> Result<v1::LogPage, Status> {
        Ok(super::log::read(&self.context, &caller(), request).await?)
    }

    async fn download(&self, artifact: &v1::Artifact) -> Result<Parts<Bytes>, Status> {
        let artifact = Artifact::try_from(artifact.clone()).map_err(Failure::from)?;
        let chunks = self.context.artifacts.chunks(artifact.chunks);
        Ok(with_idle_timeout(chunks.map_err(Status::from)))
    }

    fn notice(&self, message: &str) {
        tracing::warn!(reason = message, "a scheduled backup has a limitation");
    }

    fn check_cancelled(&self) -> Result<(), Status> {
        if self.cancelled.is_cancelled() {
            Err(Status::cancelled("the attempt was superseded"))
        } else {
            Ok(())
        }
    }
}

/// Each request has its own deadline.
pub(super) fn caller() -> Caller {
    Caller::internal("backup")
}

fn with_idle_timeout<T: Send + 'static>(
    parts: impl Stream<Item = Result<T, Status>> + Send + 'static,
) -> Parts<T> {
    let timed = tokio_stream::StreamExt::timeout(parts, IDLE_TIMEOUT);
    let stalled = |_| Err(Status::deadline_exceeded("a node stopped sending data"));
    timed.map(move |part| part.unwrap_or_else(stalled)).boxed()
}
