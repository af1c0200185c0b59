//! Downloads the artifacts of a backup. A file that the cluster cannot supply is recorded, and the backup continues.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;

use covey_proto::{metadata, v1};
use covey_state::Digest;
use futures::StreamExt as _;
use sha2::{Digest as _, Sha256};

use super::{CreateError, Source};
use crate::shelf::BackupBlobs;

/// The artifacts that a backup references, by SHA-256, with the objects that own them.
#[derive(Default)]
pub(super) struct References(BTreeMap<String, (v1::Artifact, BTreeSet<String>)>);

/// The outcome of the downloads.
#[derive(Default)]
pub(super) struct Downloaded {
    /// Sizes by SHA-256.
    pub(super) files: BTreeMap<String, u64>,
    /// Descriptions by SHA-256.
    pub(super) missing: BTreeMap<String, String>,
    /// Bytes that no earlier backup had.
    pub(super) added: u64,
}

impl References {
    /// Adds a file. Log pages and older releases name no owner.
    pub(super) fn add(&mut self, artifact: v1::Artifact, owner: Option<String>) {
        let (_, owners) = self
            .0
            .entry(artifact.sha256.clone())
            .or_insert((artifact, BTreeSet::new()));
        owners.extend(owner);
    }

    pub(super) fn digests(&self) -> BTreeSet<String> {
        self.0.keys().cloned().collect()
    }

    /// Stores every available file. Files outside `current` appear only in past log entries and may have been erased since, so
    /// their absence does not make the backup incomplete.
    pub(super) async fn download(
        self,
        source: &impl Source,
        blobs: &BackupBlobs<'_>,
        current: &BTreeSet<String>,
    ) -> Result<Downloaded, CreateError> {
        let mut downloaded = Downloaded::default();
        for (sha256, (artifact, owners)) in self.0 {
            let name = &artifact.name;
            if let Some(added) = fetch(source, blobs, &artifact).await? {
                downloaded.added += added;
                downloaded.files.insert(sha256, artifact.bytes);
            } else if current.contains(&sha256) {
                let description = if owners.is_empty() {
                    format!("`{name}`")
                } else {
                    format!("`{name}` of {}", Vec::from_iter(owners).join(", "))
                };
                downloaded.missing.insert(sha256, description);
            } else {
                source.notice(&format!(
                    "`{name}` was deleted or erased since the previous backup; a point-in-time restore will lack it"
                ));
            }
        }
        Ok(downloaded)
    }
}

/// Downloads a file unless an earlier backup has it. Returns the number of new bytes, or `None` if no reachable node has it.
async fn fetch(
    source: &impl Source,
    blobs: &BackupBlobs<'_>,
    artifact: &v1::Artifact,
) -> Result<Option<u64>, CreateError> {
    let v1::Artifact { name, sha256, .. } = artifact;
    let Some(mut target) = blobs.begin(sha256)? else {
        return Ok(Some(0));
    };
    let write_error = |error: std::io::Error| blobs.write_error(sha256, &error);
    let mut parts = source.download(artifact).await?;
    let mut hasher = Sha256::new();
    let mut bytes = 0;
    while let Some(part) = parts.next().await {
        let data = match part {
            Ok(data) => data,
            Err(status) if status.metadata().contains_key(metadata::MISSING_ARTIFACT) => return Ok(None),
            Err(status) => return Err(status.into()),
        };
        hasher.update(&data);
        bytes += data.len() as u64;
        target.write_all(&data).map_err(write_error)?;
    }
    let found = Digest::new(hasher.finalize().into()).to_string();
    if (bytes, &found) != (artifact.bytes, sha256) {
        let message = format!("`{name}` has {bytes} bytes that hash to {found}, expected {sha256}");
        return Err(CreateError::Transfer(message));
    }
    target.finish().map_err(write_error)?;
    Ok(Some(bytes))
}
