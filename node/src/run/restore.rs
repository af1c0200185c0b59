//! Restores a backup into an empty data directory, which becomes the first node of a new cluster with the same data.
//!
//! 1. A marker flags the directory as incomplete. While it exists, `covey start` fails and the next restore starts over.
//! 2. The artifacts and all group states are written and verified against the backup, and its logs advance the states to one
//!    point in time.
//! 3. The control group describes a cluster with a new id, in which this node holds every group alone; the logs begin after the states.
//! 4. The identity is written, and the marker removed.
//!
//! The new id keeps nodes of the old cluster from participating if they come back.

use std::collections::BTreeSet;
use std::fs;
use std::io::{ErrorKind, Read};
use std::path::Path;

use anyhow::{Context as _, anyhow, bail};
use covey_backup::{Backup, Group, GroupFile, Moment};
use covey_cluster::Peer;
use covey_cluster::replay::replay;
use covey_cluster::restore::begin_again;
use covey_membership::spec_of;
use covey_runtime::config::Config;
use covey_runtime::control::ControlState;
use covey_runtime::identity::{DataDir, Identity};
use covey_runtime::metrics::Metrics;
use covey_state::second_life;
use covey_state::{ClusterVersion, Digest, GroupId, Key, Record, StateReader as _};
use covey_storage::artifacts::CHUNK_BYTES;
use covey_storage::{ArtifactStore, Encryption, SnapshotFile, SnapshotManifest};
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

use super::encryption;
use super::node::Opened;

/// What a restore writes, besides the identity.
pub(super) const STORES: [&str; 4] = ["raft", "state", "artifacts", "snapshots"];
/// The staging directory for a group's files, which the next start cleans up.
pub(super) const STAGING: &str = "snapshots/restored";

/// Restores a backup into the data directory of `config`, and returns the identity of its node.
pub(crate) async fn restore(config: &Config, moment: &Moment) -> anyhow::Result<Identity> {
    let version = ClusterVersion::new(moment.base.manifest.cluster_version);
    if version > ClusterVersion::CURRENT {
        bail!(
            "the backup is of a cluster at version {version}, and this binary supports versions up to {}: use a newer release",
            ClusterVersion::CURRENT
        );
    }
    let data = DataDir::lock(&config.data_dir)?;
    data.begin_restore(&STORES)?;
    for store in STORES {
        match fs::remove_dir_all(config.store_path(store)) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                return Err(error)
                    .with_context(|| format!("cannot remove what an earlier restore left in `{store}`"));
            }
            _ => {}
        }
    }
    let encryption = encryption::unlock(config, &data).await?;
    let stores = Opened::open(config, &Metrics::new()?, &encryption).await?;
    let (config, moment) = (config.clone(), moment.clone());
    let restored = tokio::task::spawn_blocking(move || fill(&config, &moment, &stores, &encryption));
    let identity = restored.await??;
    data.end_restore(&identity)?;
    Ok(identity)
}

fn fill(
    config: &Config,
    moment: &Moment,
    stores: &Opened,
    encryption: &Encryption,
) -> anyhow::Result<Identity> {
    let (backup, mut there) = (&moment.base, BTreeSet::new());
    for from in [backup].into_iter().chain(&moment.next) {
        for (sha256, bytes) in from
            .manifest
            .files
            .iter()
            .filter(|(sha256, _)| there.insert(*sha256))
        {
            put_file(
                (&stores.artifacts, from),
                &from.stored_file(sha256),
                (sha256, *bytes),
            )?;
        }
    }
    for (group, held) in &backup.manifest.groups {
        let staging = config.store_path(STAGING);
        let manifest = stage((backup, *group, held), &staging, encryption)
            .with_context(|| format!("cannot restore group {group}"))?;
        let installed = stores.statedb.group(manifest.group).install(&manifest, &staging);
        installed.with_context(|| format!("cannot restore group {group}"))?;
        fs::remove_dir_all(&staging).with_context(|| format!("cannot remove `{}`", staging.display()))?;
    }
    let mut held: BTreeSet<GroupId> = backup.manifest.groups.keys().copied().map(GroupId::new).collect();
    if let Some(at) = moment.at {
        let advance = |group: GroupId| {
            for page in moment.log(group.get()) {
                if !replay(&stores.statedb.group(group), &page?.entries, at)? {
                    break;
                }
            }
            anyhow::Ok(())
        };
        advance(GroupId::CONTROL).context("cannot apply the log of the control group")?;
        held.extend(made(stores)?);
        for group in held.iter().filter(|group| **group != GroupId::CONTROL) {
            advance(*group).with_context(|| format!("cannot apply the log of group {group}"))?;
        }
    }
    alone(config, stores, &held, encryption.is_on())
}

/// The groups that have been created, according to the control group in these stores.
pub(super) fn made(stores: &Opened) -> anyhow::Result<BTreeSet<GroupId>> {
    let control = stores.statedb.group(GroupId::CONTROL).read();
    Ok(ControlState::read(&control, 0)?.made().collect())
}

/// Makes this node the sole member of a cluster with a new id, and of every group in these stores. No group may be missing.
pub(super) fn alone(
    config: &Config,
    stores: &Opened,
    held: &BTreeSet<GroupId>,
    encrypted: bool,
) -> anyhow::Result<Identity> {
    let cluster_id = Uuid::new_v4();
    let control = stores.statedb.group(GroupId::CONTROL).read();
    let life = second_life::begin_again(&control, cluster_id.as_u128(), &spec_of(config))?
        .ok_or_else(|| anyhow!("the data contains no cluster"))?;
    let authentication = match control.get(&Key::AccessSettings)? {
        Some(Record::AccessSettings(settings)) => settings.authentication,
        _ => false,
    };
    let identity = Identity {
        cluster_id,
        node_id: life.node,
        incarnation: 0,
        groups: life.cluster.groups,
        founding: None,
        seeds: Vec::new(),
        cluster_version: life.cluster.version,
        authentication,
        encrypted,
    };
    let me = Peer {
        node: life.node,
        peer_addr: config.peer_advertise.clone(),
        api_addr: config.api_advertise.clone(),
    };
    if let Some(group) = life.groups.iter().find(|group| !held.contains(group)) {
        bail!("the data is incomplete: group {group} is missing");
    }
    let (mut changes, both) = (Some(life.changes), (&stores.raftdb, &stores.statedb));
    for group in held {
        let of_group = changes.take_if(|_| *group == GroupId::CONTROL);
        let mut of_group = of_group.unwrap_or_default();
        of_group.extend(second_life::without_fence(&stores.statedb.group(*group).read())?);
        begin_again(both, *group, &me, of_group)?;
    }
    stores.statedb.flush().context("cannot write the states")?;
    Ok(identity)
}

/// Copies a group's files to the staging directory, using this node's encryption.
fn stage(
    (backup, group, held): (&Backup, u64, &Group),
    staging: &Path,
    encryption: &Encryption,
) -> anyhow::Result<SnapshotManifest> {
    fs::create_dir_all(staging).with_context(|| format!("cannot create `{}`", staging.display()))?;
    let mut files = Vec::with_capacity(held.files.len());
    for file in &held.files {
        check_name(&file.name)?;
        let source = backup.read_of_group(group, file);
        let source = source.with_context(|| format!("cannot read `{}`", file.name))?;
        copy(source, &staging.join(&file.name), (file, encryption))?;
        files.push(SnapshotFile {
            name: file.name.clone(),
            table: file.table.clone(),
            keys: file.keys,
            bytes: file.bytes,
            sha256: file.sha256.parse()?,
        });
    }
    let applied = hex::decode(&held.applied).context("the group's log position is corrupt")?;
    Ok(SnapshotManifest {
        group: GroupId::new(group),
        applied: Some(applied.into()),
        files,
    })
}

/// Rejects a file name that would escape the group's directory.
pub(super) fn check_name(name: &str) -> anyhow::Result<()> {
    if name.is_empty() || name.starts_with('.') || name.contains(['/', '\\']) {
        bail!("`{name}` is not a valid file name");
    }
    Ok(())
}

fn copy(
    mut source: Box<dyn Read + '_>,
    to: &Path,
    (file, encryption): (&GroupFile, &Encryption),
) -> anyhow::Result<()> {
    let target = encryption
        .create(to)
        .with_context(|| format!("cannot write `{}`", to.display()))?;
    let (mut data, mut written) = (Vec::with_capacity(CHUNK_BYTES), 0);
    loop {
        data.clear();
        (&mut source).take(CHUNK_BYTES as u64).read_to_end(&mut data)?;
        if data.is_empty() {
            break;
        }
        target.write_at(written, &data)?;
        written += data.len() as u64;
    }
    target.sync_all()?;
    // The state verifies the content when it ingests the file.
    if written != file.bytes {
        bail!("`{}` has {written} bytes instead of {}", file.name, file.bytes);
    }
    Ok(())
}

/// Stores a file with its original chunk boundaries.
fn put_file(
    (store, backup): (&ArtifactStore, &Backup),
    path: &Path,
    (sha256, bytes): (&str, u64),
) -> anyhow::Result<()> {
    let shown = path.display();
    let mut source = backup
        .read(path)
        .with_context(|| format!("cannot read `{shown}`"))?;
    let (mut hasher, mut left) = (Sha256::new(), bytes);
    while left > 0 {
        let mut chunk = Vec::with_capacity(CHUNK_BYTES);
        (&mut source).take(CHUNK_BYTES as u64).read_to_end(&mut chunk)?;
        if chunk.is_empty() {
            bail!("`{shown}` is {left} bytes too short");
        }
        hasher.update(&chunk);
        left = left.saturating_sub(chunk.len() as u64);
        store.put(&chunk)?;
    }
    let found = Digest::new(hasher.finalize().into()).to_string();
    if found != sha256 {
        bail!("`{shown}` is corrupt: it hashes to {found}");
    }
    Ok(())
}
