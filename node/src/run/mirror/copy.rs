//! Copies a whole group, or a file of the artifact store, from a cluster into the stores of its mirror.
//!
//! Invariant: a group's local state is replaced only after the whole snapshot and its referenced files are received and verified,
//! and after every group that it has split off has a state.

use std::fs;
use std::path::Path;

use anyhow::{Context as _, anyhow, ensure};
use covey_client::Client;
use covey_client::with_long_timeout;
use covey_membership::backup::IncomingSnapshot;
use covey_proto::v1::backup_part::Part;
use covey_proto::{metadata, v1};
use covey_state::GroupId;
use covey_state::registry::Artifact;
use covey_storage::ArtifactStore;
use tonic::Status;

use crate::run::node::NodeStores;

/// Replaces a group's state with the cluster's current one, staging it in `staging`.
pub(super) async fn group(
    source: &Client,
    stores: &NodeStores,
    group: GroupId,
    staging: &Path,
) -> anyhow::Result<()> {
    if staging.exists() {
        fs::remove_dir_all(staging)?;
    }
    covey_private::create_dir(staging).with_context(|| format!("cannot create `{}`", staging.display()))?;
    let request = with_long_timeout(v1::BackupGroupRequest {
        group: group.get(),
        reuse_from: None,
    });
    let mut parts = source
        .cluster()
        .backup_group(request)
        .await
        .map_err(status_error)?
        .into_inner();
    let mut incoming = IncomingSnapshot::new(group, staging.to_owned(), stores.statedb.encryption().clone());
    let mut referenced = Vec::new();
    let mut children = Vec::new();
    let manifest = loop {
        let part = parts
            .message()
            .await
            .map_err(status_error)?
            .and_then(|part| part.part);
        let part = part.context("the stream ended early")?;
        match &part {
            Part::Artifact(artifact) => referenced.push(artifact.clone()),
            Part::End(end) => children.clone_from(&end.groups),
            Part::File(_) | Part::Data(_) => {}
        }
        if let Some(manifest) = incoming.add(part)? {
            break manifest;
        }
    };
    for artifact in &referenced {
        file(source, &stores.artifacts, artifact).await?;
    }
    if group != GroupId::CONTROL {
        missing_children(source, stores, &children, staging).await?;
    }
    stores.statedb.group(group).install(&manifest, staging)?;
    stores.statedb.flush()?;
    Ok(fs::remove_dir_all(staging)?)
}

/// Copies those of a group's children that have no state yet, staging them under `staging`.
async fn missing_children(
    source: &Client,
    stores: &NodeStores,
    children: &[u64],
    staging: &Path,
) -> anyhow::Result<()> {
    for child in children.iter().copied().map(GroupId::new) {
        if stores.statedb.group(child).applied()?.is_none() {
            let staging = staging.join(child.to_string());
            Box::pin(group(source, stores, child, &staging)).await?;
        }
    }
    Ok(())
}

/// Fetches the chunks of a file, unless all of them are already stored.
pub(super) async fn file(source: &Client, store: &ArtifactStore, file: &v1::Artifact) -> anyhow::Result<()> {
    let Artifact { name, chunks, .. } = Artifact::try_from(file.clone())?;
    let is_stored = || chunks.iter().all(|chunk| store.contains(*chunk));
    if is_stored() {
        return Ok(());
    }
    let fetched = async {
        let request = with_long_timeout(v1::DownloadArtifactRequest {
            artifact: Some(file.clone()),
        });
        let mut parts = source
            .registry()
            .download_artifact(request)
            .await
            .map_err(status_error)?
            .into_inner();
        // Each part is one chunk.
        loop {
            match parts.message().await {
                Ok(Some(part)) => store.put(&part.data)?,
                Ok(None) => break,
                // Waiting for such a file would stop the mirror permanently.
                Err(status) if is_lost(&status) => {
                    tracing::warn!(
                        name,
                        sha256 = file.sha256,
                        "skipping an artifact that the source cluster has erased or lost"
                    );
                    return Ok(());
                }
                Err(status) => return Err(status_error(status)),
            };
        }
        ensure!(is_stored(), "the received chunks do not match the artifact");
        anyhow::Ok(())
    };
    fetched.await.with_context(|| format!("cannot fetch `{name}`"))
}

fn is_lost(status: &Status) -> bool {
    let missing = status.metadata().get(metadata::MISSING_ARTIFACT);
    missing.is_some_and(|value| value == metadata::ARTIFACT_LOST)
}

/// Converts a gRPC status to an error without its metadata.
pub(super) fn status_error(status: Status) -> anyhow::Error {
    anyhow!("{}", status.message())
}
