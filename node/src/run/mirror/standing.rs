//! What a mirror notes of itself in its directory, where others read it without stopping the mirror.

use std::io::ErrorKind;
use std::path::Path;

use anyhow::Context as _;
use covey_runtime::identity::{MIRROR, replace};
use serde::{Deserialize, Serialize};

/// Whom a mirror follows, and how far it has come.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Standing {
    /// The id of the cluster; empty until that has answered.
    pub cluster_id: String,
    /// Everything that the cluster has acknowledged before this time is here; `None` until the mirror has caught up once.
    pub as_of_micros: Option<i64>,
    /// Whether its promotion has begun, after which its states are no longer those of the cluster.
    pub is_promoted: bool,
}

impl Standing {
    /// That of a directory; `None` if it is no mirror.
    pub(crate) fn read(data_dir: &Path) -> anyhow::Result<Option<Self>> {
        let path = data_dir.join(MIRROR);
        let text = match std::fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            read => read.with_context(|| format!("cannot read `{}`", path.display()))?,
        };
        serde_json::from_slice(&text)
            .map(Some)
            .with_context(|| format!("`{}` is damaged", path.display()))
    }

    pub(super) fn write(&self, data_dir: &Path) -> anyhow::Result<()> {
        let path = data_dir.join(MIRROR);
        replace(&path, &serde_json::to_vec_pretty(self)?)
            .with_context(|| format!("cannot write `{}`", path.display()))
    }

    pub(super) fn remove(data_dir: &Path) -> anyhow::Result<()> {
        let path = data_dir.join(MIRROR);
        std::fs::remove_file(&path).with_context(|| format!("cannot remove `{}`", path.display()))?;
        // Were it back after a crash, a promotion could be repeated on a node that has worked since.
        Ok(std::fs::File::open(data_dir)?.sync_all()?)
    }
}
