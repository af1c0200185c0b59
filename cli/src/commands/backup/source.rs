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
use tonic::{Code, Status};

use crate::clear_text;

/// How long a group that seems to have no quorum gets to respond, before the backup continues without it.
const PROBE_MS: u64 = 15_000;

/// Writes a backup.
pub(super) async fn create(
    client: &Client,
    root: &Path,
    keys: &Keys,
    history: LogHistory,
) -> Result<Backup, CliError> {
    if keys.current_id().is_none() {
        warn_about_clear_text(client, root).await;
    }
    let request = Request {
        root,
        connections: None,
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
    let copy = "the backup";
    let remedy = "pass --backup-key-file to encrypt it";
    if clear_text::warn_if_encrypted(client, copy, remedy).await {
        return;
    }
    // The destination may not exist yet.
    let newest = Backup::all(root).unwrap_or_default().pop();
    if newest.is_some_and(|backup| backup.manifest.key.is_some()) {
        clear_text::warn_about("the previous backup is encrypted", copy, remedy);
    }
}

/// Whether an older release has rejected a call. With authentication, it denies those that it does not know.
fn is_unknown_method(status: &Status) -> bool {
    matches!(status.code(), Code::Unimplemented | Code::PermissionDenied)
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

    async fn lost_groups(&self) -> Result<BTreeSet<u64>, Status> {
        let request = v1::PlanRecoveryRequest { probe_ms: PROBE_MS };
        match self.0.cluster().plan_recovery(request).await {
            Ok(plan) => Ok(plan
                .into_inner()
                .groups
                .iter()
                .map(|it| it.group)
                .filter(|it| *it != 0)
                .collect()),
            Err(status) if is_unknown_method(&status) => Ok(BTreeSet::new()),
            Err(status) => Err(status),
        }
    }

    async fn export(&self, request: v1::BackupGroupRequest) -> Result<Parts<v1::BackupPart>, Status> {
        let bar = progress::counter(&format!("copying group g{}", request.group));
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
