//! Checks that every model and training set survived the demo's node changes.

use anyhow::{Context, Result, ensure};
use covey_proto::v1;
use covey_state::Digest;

use super::fleet::Fleet;
use super::skew::download;

/// Downloads every file and compares it with its recorded SHA-256. Returns the number of model versions and of training sets.
pub(super) async fn verify_all(fleet: &Fleet) -> Result<(usize, usize)> {
    let models =
        fleet.call(|client| async move { client.registry().list_models(v1::ListModelsRequest {}).await });
    let mut versions = Vec::new();
    for model in models.await?.into_inner().models {
        let response = fleet.call(|client| {
            let request = v1::ListVersionsRequest {
                model: model.name.clone(),
            };
            async move { client.registry().list_versions(request).await }
        });
        versions.extend(response.await?.into_inner().versions);
    }
    for version in &versions {
        let owner = format!("model {}@{}", version.model, version.number);
        let spec = version
            .spec
            .as_ref()
            .with_context(|| format!("{owner} has no files"))?;
        ensure!(!spec.artifacts.is_empty(), "{owner} has no files");
        for file in &spec.artifacts {
            verify(fleet, file).await.context(owner.clone())?;
        }
    }
    let datasets = fleet.call(|client| async move {
        client
            .features()
            .list_datasets(v1::ListDatasetsRequest::default())
            .await
    });
    let datasets = datasets.await?.into_inner().datasets;
    for dataset in &datasets {
        verify(
            fleet,
            dataset.artifact.as_ref().context("a training set has no file")?,
        )
        .await?;
    }
    ensure!(!versions.is_empty(), "the cluster lists no model versions");
    ensure!(!datasets.is_empty(), "the cluster lists no training sets");
    Ok((versions.len(), datasets.len()))
}

async fn verify(fleet: &Fleet, file: &v1::Artifact) -> Result<()> {
    let v1::Artifact { name, sha256, .. } = file;
    let content = download(fleet, file.clone())
        .await
        .with_context(|| format!("downloading `{name}`"))?;
    let found = Digest::of(&content).to_string();
    ensure!(
        found == *sha256,
        "`{name}` has SHA-256 {found}, expected {sha256}"
    );
    Ok(())
}
