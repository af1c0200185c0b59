//! The mirror's status file, which can be read while the mirror runs.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::Path;

use anyhow::Context as _;
use covey_runtime::identity::{MIRROR, replace};
use serde::{Deserialize, Serialize};

/// A mirror's source cluster and progress.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct MirrorStatus {
    /// The id of the cluster; empty until its first response.
    pub cluster_id: String,
    /// All writes acknowledged before this time are replicated; `None` until the mirror first catches up.
    pub as_of_micros: Option<i64>,
    /// Whether promotion has started, after which the state diverges from the source cluster.
    pub is_promoted: bool,
    /// The groups that have stayed at `as_of_micros`, because they had no quorum.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub groups_behind: BTreeSet<u64>,
    /// The time that the other groups have reached meanwhile.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub others_as_of_micros: Option<i64>,
}

impl MirrorStatus {
    /// Reads a directory's status; `None` if it is not a mirror.
    pub(crate) fn read(data_dir: &Path) -> anyhow::Result<Option<Self>> {
        let path = data_dir.join(MIRROR);
        let text = match std::fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            read => read.with_context(|| format!("cannot read `{}`", path.display()))?,
        };
        serde_json::from_slice(&text)
            .map(Some)
            .with_context(|| format!("`{}` is corrupt", path.display()))
    }

    pub(super) fn write(&self, data_dir: &Path) -> anyhow::Result<()> {
        let path = data_dir.join(MIRROR);
        replace(&path, &serde_json::to_vec_pretty(self)?)
            .with_context(|| format!("cannot write `{}`", path.display()))
    }

    pub(super) fn remove(data_dir: &Path) -> anyhow::Result<()> {
        let path = data_dir.join(MIRROR);
        std::fs::remove_file(&path).with_context(|| format!("cannot remove `{}`", path.display()))?;
        // If the file reappeared after a crash, a node that has since been running could be promoted again.
        Ok(std::fs::File::open(data_dir)?.sync_all()?)
    }
}
