//! The data directories of the stopped nodes that a recovery combines. Only the first one is changed.

use std::collections::BTreeMap;
use std::fs;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use covey_cluster::salvage;
use covey_runtime::config::Config;
use covey_runtime::identity::DataDir;
use covey_runtime::metrics::Metrics;
use covey_state::{Digest, GroupId, Key, StateReader as _};

use crate::run::encryption;
use crate::run::node::NodeStores;

/// The open directories.
pub(super) struct Survivors {
    nodes: Vec<(DataDir, NodeStores)>,
    /// The position in `nodes` of each group's newest replica.
    best: BTreeMap<GroupId, usize>,
}

impl Survivors {
    /// Opens the directory of `config` and the others, which need the same disk key.
    pub(super) async fn open(config: &Config, others: &[PathBuf]) -> anyhow::Result<Self> {
        let mut nodes = Vec::new();
        let mut newest = BTreeMap::new();
        let mut cluster = None;
        for (position, path) in [&config.data_dir].into_iter().chain(others).enumerate() {
            // Locking a directory would create it.
            fs::metadata(path).with_context(|| format!("cannot read `{}`", path.display()))?;
            let data = DataDir::lock(path)?;
            data.check_restored()?;
            let identity = data
                .identity()?
                .with_context(|| format!("`{}` does not belong to a node", path.display()))?;
            let id = identity.cluster_id;
            let expected = *cluster.get_or_insert(identity.cluster_id);
            ensure!(
                id == expected,
                "`{}` belongs to cluster {id}, not {expected}",
                path.display()
            );
            let mut config = Config {
                data_dir: path.clone(),
                ..config.clone()
            };
            if position > 0 && !identity.encrypted {
                config.key = None;
            }
            let encryption = encryption::unlock(&config, &data).await?;
            let stores = NodeStores::open(&config, &Metrics::new()?, &encryption).await?;
            for group in stores
                .statedb
                .groups()?
                .into_iter()
                .chain(stores.raftdb.groups()?)
            {
                let last =
                    salvage::inspect(&stores.raftdb, &stores.statedb, group)?.map(|it| (it.term, it.last));
                let known = newest.entry(group).or_insert((last, position));
                if last > known.0 {
                    *known = (last, position);
                }
            }
            nodes.push((data, stores));
        }
        let best = newest
            .into_iter()
            .map(|(group, (_, position))| (group, position))
            .collect();
        Ok(Self { nodes, best })
    }

    /// The directory that becomes the new cluster's node.
    pub(super) fn own(&self) -> &(DataDir, NodeStores) {
        &self.nodes[0]
    }

    /// The groups that any of them has.
    pub(super) fn groups(&self) -> impl Iterator<Item = GroupId> {
        self.best.keys().copied()
    }

    /// The stores with a group's newest replica, or this node's if there is none.
    pub(super) fn best(&self, group: GroupId) -> &NodeStores {
        &self.nodes[self.best.get(&group).copied().unwrap_or(0)].1
    }

    pub(super) fn has_chunk(&self, chunk: Digest) -> bool {
        self.nodes
            .iter()
            .any(|(_, stores)| stores.artifacts.contains(chunk))
    }

    /// Replaces this node's replica of a group with the state of the newest one, without its log.
    pub(super) fn copy_state(&self, group: GroupId, staging: &Path) -> anyhow::Result<()> {
        if self.best.get(&group).is_none_or(|position| *position == 0) {
            return Ok(());
        }
        let from = &self.best(group).statedb;
        let (_, to) = self.own();
        covey_cluster::restore::erase(&to.raftdb, &to.statedb, group)?;
        let exported = staging.with_extension("exported");
        for leftover in [staging, &exported].into_iter().filter(|it| it.exists()) {
            fs::remove_dir_all(leftover)?;
        }
        let manifest = from.group(group).export(&exported)?;
        covey_private::create_dir(staging)?;
        for file in &manifest.files {
            // Each directory has its own data keys.
            let content = from.encryption().read(&exported.join(&file.name))?;
            let target = to.statedb.encryption().create(&staging.join(&file.name))?;
            target.write_at(0, &content).and_then(|()| target.sync_all())?;
            fs::remove_file(exported.join(&file.name))?;
        }
        to.statedb.group(group).install(&manifest, staging)?;
        Ok(fs::remove_dir_all(exported).and(fs::remove_dir_all(staging))?)
    }

    /// Copies the chunks that this node's state of a group refers to and lacks, if another directory has them intact.
    pub(super) fn copy_artifacts(&self, group: GroupId) -> anyhow::Result<()> {
        let (_, own) = self.own();
        let mut missing = Vec::new();
        if self.nodes.len() == 1 {
            return Ok(());
        }
        own.statedb
            .group(group)
            .read()
            .scan(&Key::Clock, &mut |_, record| {
                let chunks = record
                    .files()
                    .into_iter()
                    .flat_map(|file| file.chunks.iter().copied());
                missing.extend(chunks.filter(|chunk| !own.artifacts.contains(*chunk)));
                ControlFlow::Continue(())
            })?;
        for chunk in missing {
            if let Some(data) = self.nodes[1..]
                .iter()
                .find_map(|(_, it)| it.artifacts.get(chunk).ok())
            {
                own.artifacts.put(&data)?;
            }
        }
        Ok(())
    }
}
