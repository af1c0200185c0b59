//! Reads a cluster for a backup through its public API, with progress bars.

use std::collections::BTreeSet;
use std::path::Path;

use covey_backup::Backup;
use covey_backup::create::{CreateError, LogHistory, Parts, Request, Source};
use covey_backup::encryption::Keys;
use covey_cli_core::error::CliError;
use covey_cli_core::output::print_notice;
use covey_cli_core::progress;
use covey_client::{Client, with_long_timeout};
use covey_proto::v1;
use covey_proto::v1::backup_part::Part;
use futures::{StreamExt as _, TryStreamExt as _};
use prost::bytes::Bytes;
use tonic::Status;

use crate::clear_text;

/// Writes a backup.
pub(super) async fn create(
    client: &Client,
    (root, keys): (&Path, &Keys),
    history: LogHistory,
) -> Result<Backup, CliError> {
    if keys.current_id().is_none() {
        warn_about_clear_text(client, root).await;
    }
    let request = Request {
        root,
        keys,
        history,
        begun_at: covey_cli_core::clock::now(),
        scheduled: None,
    };
    let created = covey_backup::create::create(&ApiSource(client.clone()), &request).await;
    created.map_err(|error| match error {
        CreateError::Storage(error) => error.into(),
        CreateError::Cluster(status) => status.into(),
        CreateError::Interrupted(operation, status) => CliError::from(status).during(&operation),
        CreateError::Transfer(message) => CliError::unavailable(message, "retry the command"),
    })
}

async fn warn_about_clear_text(client: &Client, root: &Path) {
    let (copy, remedy) = ("the backup", "pass --backup-key-file to encrypt it");
    if clear_text::warn_if_encrypted(client, copy, remedy).await {
        return;
    }
    // The destination may not exist yet.
    let newest = Backup::all(root).unwrap_or_default().pop();
    if newest.is_some_and(|backup| backup.manifest.key.is_some()) {
        clear_text::warn_about("the previous backup is encrypted", copy, remedy);
    }
}

struct ApiSource(Client);

impl Source for ApiSource {
    async fn groups(&self) -> Result<BTreeSet<u64>, Status> {
        // Without a quorum, this fails within --timeout, which does not apply to the transfers.
        self.0.cluster().get_status(v1::GetStatusRequest {}).await?;
        let request = v1::ListGroupsRequest { all_nodes: true };
        let replicas = self.0.cluster().list_groups(request).await?.into_inner().replicas;
        Ok(replicas.iter().map(|replica| replica.group).collect())
    }

    async fn export(&self, group: u64) -> Result<Parts<v1::BackupPart>, Status> {
        let bar = progress::counter(&format!("copying group g{group}"));
        let request = v1::BackupGroupRequest { group };
        let parts = self.0.cluster().backup_group(request).await?.into_inner();
        let counted = parts.map_ok(move |part| {
            if let Some(Part::Data(data)) = &part.part {
                bar.inc(data.len() as u64);
            }
            part
        });
        Ok(counted.boxed())
    }

    async fn read_log(&self, request: v1::ReadLogRequest) -> Result<v1::LogPage, Status> {
        Ok(self.0.cluster().read_log(request).await?.into_inner())
    }

    async fn download(&self, artifact: &v1::Artifact) -> Result<Parts<Bytes>, Status> {
        let request = with_long_timeout(v1::DownloadArtifactRequest {
            artifact: Some(artifact.clone()),
        });
        let bar = progress::bar(artifact.bytes, "downloading");
        let parts = self.0.registry().download_artifact(request).await?.into_inner();
        let counted = parts.map_ok(move |part| {
            bar.inc(part.data.len() as u64);
            part.data
        });
        Ok(counted.boxed())
    }

    fn notice(&self, message: &str) {
        print_notice(message);
    }
}
