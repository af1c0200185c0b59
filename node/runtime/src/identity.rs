//! The data directory: the durable identity of the node, and a lock that keeps a second process out.
//!
//! Invariants: the identity never changes after it was written. At each start, the incarnation on disk is increased before
//! anything else happens. Files are replaced atomically, so after a crash there is either the old or the new one.

use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, bail};
use covey_cluster::Peer;
use covey_state::{ClusterVersion, NodeId};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

const IDENTITY: &str = "identity.json";
const JOIN_REQUEST: &str = "join-request.json";
const CERTIFICATE_REQUEST: &str = "certificate-request.json";
const FORMER_ADDRESSES: &str = "former-addresses.json";
const LOCK: &str = "lock";
/// Marker file that exists while a backup is being restored.
const RESTORING: &str = "restoring";
/// Marker file that exists while a cluster is being recovered from this node's data.
const RECOVERING: &str = "recovering";

/// Marker file that exists in a mirror's directory until promotion.
pub const MIRROR: &str = "mirror.json";

/// The number of former addresses that are kept.
const FORMER_MAX: usize = 64;

/// The settings for creating a cluster, stored until the cluster exists.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BootstrapSettings {
    /// The name of the cluster, for display.
    pub name: String,
    /// The number of voters in each group, if there are enough nodes.
    pub replication_factor: u32,
}

/// The identity of this node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Identity {
    pub cluster_id: Uuid,
    pub node_id: NodeId,
    /// The number of times this node has started.
    pub incarnation: u64,
    /// The number of data groups in the cluster.
    pub groups: u64,
    /// Set on the node that creates the cluster, until the cluster exists.
    pub founding: Option<BootstrapSettings>,
    /// The nodes that were known when this one joined. It contacts them until it has the catalog.
    pub seeds: Vec<Peer>,
    /// The last recorded cluster version of the stored data. An older binary must not open the data.
    #[serde(default = "first_version", skip_serializing_if = "is_first_version")]
    pub cluster_version: ClusterVersion,
    /// Whether the cluster requires authentication, as last recorded. Applies until the node has a copy of the access rules.
    #[serde(default, skip_serializing_if = "is_off")]
    pub authentication: bool,
    /// Whether the stores are encrypted. Earlier releases reject the directory because of this unknown field, instead of treating
    /// its files as corrupt.
    #[serde(default, skip_serializing_if = "is_off")]
    pub encrypted: bool,
}

fn is_off(setting: &bool) -> bool {
    !setting
}

/// Release 0.1 has no cluster versions, and rejects a data directory that names one.
const fn first_version() -> ClusterVersion {
    ClusterVersion::V1
}

fn is_first_version(version: &ClusterVersion) -> bool {
    *version == first_version()
}

/// The part of an identity that is read first, because every release can read it.
#[derive(Deserialize)]
struct VersionHeader {
    #[serde(default = "first_version")]
    cluster_version: ClusterVersion,
}

/// The data directory, locked by this process.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    /// The lock is released when the file is closed, which also happens if the process crashes.
    _lock: File,
}

impl DataDir {
    /// Creates the directory for its owner only if it is missing, and locks it.
    pub fn lock(path: &Path) -> anyhow::Result<Self> {
        let display_path = path.display();
        covey_private::create_dir(path)
            .with_context(|| format!("cannot create the data directory `{display_path}`"))?;
        let lock =
            File::create(path.join(LOCK)).with_context(|| format!("cannot write in `{display_path}`"))?;
        match lock.try_lock() {
            Ok(()) => Ok(Self {
                path: path.to_owned(),
                _lock: lock,
            }),
            Err(TryLockError::WouldBlock) => {
                bail!("data directory `{display_path}` is in use by another process")
            }
            Err(TryLockError::Error(error)) => {
                Err(error).with_context(|| format!("cannot lock `{display_path}`"))
            }
        }
    }

    /// The identity of this node; `None` before `init` or `join`.
    pub fn identity(&self) -> anyhow::Result<Option<Identity>> {
        let versioned: Option<VersionHeader> = self.read(IDENTITY)?;
        let version = versioned.map_or(ClusterVersion::V1, |versioned| versioned.cluster_version);
        if version > ClusterVersion::CURRENT {
            let display_path = self.path.display();
            let supported = ClusterVersion::CURRENT;
            bail!(
                "`{display_path}` belongs to a cluster at version {version}, and this binary supports versions up to {supported}: \
                 start a newer release"
            );
        }
        self.read(IDENTITY)
    }

    /// Marks a restore as in progress. Fails if the directory holds anything but an interrupted restore.
    pub fn begin_restore(&self, stores: &[&str]) -> anyhow::Result<()> {
        let display_path = self.path.display();
        if !self.path.join(RESTORING).exists() {
            let known = [IDENTITY].iter().chain(stores);
            if let Some(found) = known.map(|name| self.path.join(name)).find(|path| path.exists()) {
                bail!("`{}` already exists; nothing was changed", found.display());
            }
        }
        replace(&self.path.join(RESTORING), b"").with_context(|| format!("cannot write in `{display_path}`"))
    }

    /// Writes the restored node's identity and removes the restore marker.
    pub fn end_restore(&self, identity: &Identity) -> anyhow::Result<()> {
        self.store(identity)?;
        let marker = self.path.join(RESTORING);
        fs::remove_file(&marker).with_context(|| format!("cannot remove `{}`", marker.display()))
    }

    /// Marks a cluster recovery from this directory as in progress.
    pub fn begin_recovery(&self) -> anyhow::Result<()> {
        let marker = self.path.join(RECOVERING);
        replace(&marker, b"").with_context(|| format!("cannot write `{}`", marker.display()))
    }

    /// Writes the identity of the recovered cluster's only node and removes the recovery marker.
    pub fn end_recovery(&self, identity: &Identity) -> anyhow::Result<()> {
        self.store(identity)?;
        let marker = self.path.join(RECOVERING);
        fs::remove_file(&marker).with_context(|| format!("cannot remove `{}`", marker.display()))
    }

    /// Rejects a mirror's directory, or one with an interrupted restore or recovery.
    pub fn check_complete(&self) -> anyhow::Result<()> {
        if self.path.join(MIRROR).exists() {
            let display_path = self.path.display();
            bail!("`{display_path}` is a mirror: `covey mirror promote` converts it to a node");
        }
        if self.path.join(RECOVERING).exists() {
            let display_path = self.path.display();
            bail!("`covey recover --accept-loss` was interrupted in `{display_path}`: run it again");
        }
        self.check_restored()
    }

    /// Rejects a directory with an incomplete restore.
    pub fn check_restored(&self) -> anyhow::Result<()> {
        if self.path.join(RESTORING).exists() {
            let display_path = self.path.display();
            bail!(
                "restoring a backup into `{display_path}` was interrupted: rerun `covey restore` to start over"
            );
        }
        Ok(())
    }

    /// Writes the identity durably.
    pub fn store(&self, identity: &Identity) -> anyhow::Result<()> {
        self.write(IDENTITY, identity)
    }

    /// Increases the incarnation durably.
    pub fn next_incarnation(&self, mut identity: Identity) -> anyhow::Result<Identity> {
        identity.incarnation += 1;
        self.store(&identity)?;
        Ok(identity)
    }

    /// Records that the stores are encrypted, or are going to be.
    pub fn mark_encrypted(&self) -> anyhow::Result<()> {
        match self.identity()? {
            Some(identity) if !identity.encrypted => self.store(&Identity {
                encrypted: true,
                ..identity
            }),
            Some(_) | None => Ok(()),
        }
    }

    /// The id of this directory's only request to join, so that a retry after a crash gets the same node id.
    pub fn join_request(&self) -> anyhow::Result<Uuid> {
        self.persistent_request_id(JOIN_REQUEST)
    }

    /// Replaces the id of the join request after a rejection, which the cluster would repeat for the same id.
    pub fn renew_join_request(&self) -> anyhow::Result<Uuid> {
        let id = Uuid::new_v4();
        self.write(JOIN_REQUEST, &id)?;
        Ok(id)
    }

    /// Deletes the id of the join request once the node has its identity. Otherwise a directory that loses its other files would
    /// join under the same node id, without the log.
    pub fn end_join(&self) -> anyhow::Result<()> {
        let path = self.path.join(JOIN_REQUEST);
        match fs::remove_file(&path) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(error).with_context(|| format!("cannot remove `{}`", path.display()))
            }
            Ok(()) | Err(_) => Ok(()),
        }
    }

    /// The id of this directory's only certificate request, so that a retry after a crash counts as the same use of its token.
    pub fn certificate_request(&self) -> anyhow::Result<Uuid> {
        self.persistent_request_id(CERTIFICATE_REQUEST)
    }

    fn persistent_request_id(&self, name: &str) -> anyhow::Result<Uuid> {
        if let Some(id) = self.read(name)? {
            return Ok(id);
        }
        let id = Uuid::new_v4();
        self.write(name, &id)?;
        Ok(id)
    }

    /// Previous peer addresses of other nodes, most recent first. The nodes may be using them again.
    pub fn former_addresses(&self) -> anyhow::Result<Vec<String>> {
        Ok(self.read(FORMER_ADDRESSES)?.unwrap_or_default())
    }

    /// Records addresses that other nodes no longer use.
    pub fn record_former_addresses(&self, mut addresses: Vec<String>) -> anyhow::Result<()> {
        let before = self.former_addresses()?;
        addresses.extend(
            before
                .into_iter()
                .filter(|address| !addresses.contains(address))
                .collect::<Vec<_>>(),
        );
        addresses.truncate(FORMER_MAX);
        self.write(FORMER_ADDRESSES, &addresses)
    }

    fn read<T: DeserializeOwned>(&self, name: &str) -> anyhow::Result<Option<T>> {
        let path = self.path.join(name);
        let display_path = path.display();
        match fs::read(&path) {
            Ok(bytes) => {
                let value =
                    serde_json::from_slice(&bytes).with_context(|| format!("`{display_path}` is corrupt"))?;
                Ok(Some(value))
            }
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error).with_context(|| format!("cannot read `{display_path}`")),
        }
    }

    fn write<T: Serialize>(&self, name: &str, value: &T) -> anyhow::Result<()> {
        let bytes =
            serde_json::to_vec_pretty(value).map_err(|error| anyhow!("cannot encode {name}: {error}"))?;
        let path = self.path.join(name);
        replace(&path, &bytes).with_context(|| format!("cannot write `{}`", path.display()))
    }
}

/// Replaces a file atomically and durably.
pub fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let temp_path = path.with_extension("unfinished");
    let mut file = File::create(&temp_path)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(&temp_path, path)?;
    match path.parent() {
        Some(dir) => File::open(dir)?.sync_all(),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity() -> Identity {
        Identity {
            cluster_id: Uuid::new_v4(),
            node_id: NodeId::new(1),
            incarnation: 0,
            groups: 8,
            founding: None,
            seeds: Vec::new(),
            cluster_version: ClusterVersion::V1,
            authentication: false,
            encrypted: false,
        }
    }

    #[test]
    fn former_addresses_are_bounded_and_most_recent_first() {
        let dir = tempfile::tempdir().unwrap();
        let data = DataDir::lock(dir.path()).unwrap();
        assert!(data.former_addresses().unwrap().is_empty());
        for port in 0..70 {
            data.record_former_addresses(vec![format!("host:{port}")])
                .unwrap();
        }
        data.record_former_addresses(vec!["host:50".to_owned()]).unwrap();
        let former = data.former_addresses().unwrap();
        assert_eq!(former.len(), FORMER_MAX);
        assert_eq!(&former[..3], ["host:50", "host:69", "host:68"]);
        assert_eq!(former.iter().filter(|address| *address == "host:50").count(), 1);
    }

    #[test]
    fn data_from_newer_release_is_rejected_with_reason() {
        let dir = tempfile::tempdir().unwrap();
        let data = DataDir::lock(dir.path()).unwrap();
        let newer = r#"{"cluster_version": 99, "something": "new"}"#;
        fs::write(dir.path().join(IDENTITY), newer).unwrap();
        let error = data.identity().unwrap_err().to_string();
        assert!(
            error.contains("version 99") && error.contains("newer release"),
            "{error}"
        );
        // Release 0.1 rejects unknown fields, and cannot read the data of a cluster with a raised version.
        let written = |version| {
            serde_json::to_string(&Identity {
                cluster_version: version,
                ..identity()
            })
            .unwrap()
        };
        assert!(!written(ClusterVersion::V1).contains("cluster_version"));
        assert!(!written(ClusterVersion::V1).contains("authentication"));
        assert!(!written(ClusterVersion::V1).contains("encrypted"));
        assert!(written(ClusterVersion::V2).contains("cluster_version"));
    }

    #[test]
    fn a_directory_is_locked_against_a_second_process() {
        let dir = tempfile::tempdir().unwrap();
        let first = DataDir::lock(dir.path()).unwrap();
        let error = DataDir::lock(dir.path()).unwrap_err().to_string();
        assert!(error.contains("in use"), "{error}");
        drop(first);
        DataDir::lock(dir.path()).unwrap();
    }

    #[test]
    fn start_increments_only_the_incarnation() {
        let dir = tempfile::tempdir().unwrap();
        let data = DataDir::lock(dir.path()).unwrap();
        assert_eq!(data.identity().unwrap(), None);
        data.store(&identity()).unwrap();
        let before = data.identity().unwrap().unwrap();
        let started = data.next_incarnation(before.clone()).unwrap();
        assert_eq!(
            started,
            Identity {
                incarnation: 1,
                ..before
            }
        );
        assert_eq!(data.identity().unwrap(), Some(started));
    }

    #[test]
    fn join_request_id_survives_a_crash() {
        let dir = tempfile::tempdir().unwrap();
        let first = DataDir::lock(dir.path()).unwrap().join_request().unwrap();
        assert_eq!(DataDir::lock(dir.path()).unwrap().join_request().unwrap(), first);
    }

    #[test]
    fn corrupt_identity_is_reported_and_not_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let data = DataDir::lock(dir.path()).unwrap();
        fs::write(dir.path().join(IDENTITY), "{").unwrap();
        let error = data.identity().unwrap_err().to_string();
        assert!(error.contains(IDENTITY), "{error}");
    }
}
