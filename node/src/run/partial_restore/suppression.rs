//! Gives a restored project a snapshot of the original's suppression entries, and a restored stream its tombstones.
//!
//! Invariant: entries that the running cluster lacks are added only to the snapshot, so they affect no other project.

use anyhow::Context as _;
use covey_client::{Client, with_long_timeout};
use covey_proto::v1;
use covey_state::Timestamp;
use covey_state::access::project::{Project, ProjectOrigin};
use covey_state::rows::suppression::events::{for_stream, is_tombstone};
use covey_state::rows::suppression::{ListFile, snapshot_hash};

/// What a restored project inherits.
pub(super) struct Inheritance {
    /// The time of the snapshot, which is after every known erasure.
    restored_at: Timestamp,
    /// The entries that the running cluster lacks, as one that did not write the backup does.
    missing: ListFile,
    /// The entries of the running cluster.
    live: ListFile,
}

impl Inheritance {
    /// Compares all known entries with those of the running cluster.
    pub(super) fn new(known: &ListFile, live: ListFile) -> Self {
        let times = known.entries.values().map(|entry| entry.at.plus_micros(1));
        let mut missing = known.clone();
        missing
            .entries
            .retain(|hash, entry| entry.supersedes(live.entries.get(hash)));
        Self {
            restored_at: times.fold(covey_cli_core::clock::now(), Ord::max),
            missing,
            live,
        }
    }

    /// Whether the running cluster lacks an entry that suppresses writes.
    pub(super) fn is_incomplete(&self) -> bool {
        self.missing.entries.values().any(|entry| entry.is_active())
    }

    /// The origins of a project that is restored from the one with this name and record.
    pub(super) fn origins(&self, name: &str, original: Option<&Project>) -> Vec<ProjectOrigin> {
        let nearest = ProjectOrigin {
            project: name.to_owned(),
            floor: original.and_then(|it| it.suppression_floor),
            restored_at: self.restored_at,
        };
        let earlier = original.into_iter().flat_map(|it| it.origins.clone());
        [nearest].into_iter().chain(earlier).collect()
    }

    /// Adds the missing entries to the snapshots of these origins.
    pub(super) async fn import(&self, cluster: &Client, origins: &[ProjectOrigin]) -> anyhow::Result<()> {
        let mut saved = ListFile {
            keys: self.missing.keys.clone(),
            ..ListFile::default()
        };
        for time in origins.iter().map(|origin| origin.restored_at) {
            for (hash, entry) in &self.missing.entries {
                let hash = snapshot_hash(hash, time);
                if let Some(listed) = self.missing.entries.get(&hash) {
                    saved.entries.insert(hash, *listed);
                } else if entry.at <= time {
                    saved.entries.insert(hash, *entry);
                }
            }
        }
        add_entries(cluster, saved).await
    }

    /// Gives the copy of a stored stream the tombstones of the original.
    pub(super) async fn copy_tombstones(
        &self,
        cluster: &Client,
        original: &str,
        copy: &str,
    ) -> anyhow::Result<()> {
        let own = self
            .live
            .entries
            .iter()
            .filter(|(hash, _)| is_tombstone(hash) && for_stream(**hash, original) == **hash);
        let copied = ListFile {
            keys: self.live.keys.clone(),
            entries: own
                .map(|(hash, entry)| (for_stream(*hash, copy), *entry))
                .collect(),
        };
        add_entries(cluster, copied).await
    }
}

async fn add_entries(cluster: &Client, saved: ListFile) -> anyhow::Result<()> {
    if saved.entries.is_empty() {
        return Ok(());
    }
    for content in saved.encode_requests() {
        let request = with_long_timeout(v1::ImportSuppressionListRequest { content });
        let imported = cluster.features().import_suppression_list(request).await;
        imported.context("adding the original's suppression entries")?;
    }
    Ok(())
}
