//! Restores a backup into an empty data directory, which becomes the first node of a new cluster with the same data.
//!
//! 1. A marker flags the directory as incomplete. While it exists, `covey start` fails and the next restore starts over.
//! 2. The artifacts and all group states are written and verified against the backup, and its logs advance the states to one
//!    point in time.
//! 3. The control group describes a cluster with a new id, in which this node holds every group alone; the logs begin after the states.
//! 4. The entities on the suppression lists are erased.
//! 5. The identity is written, and the marker removed.
//!
//! The new id keeps nodes of the old cluster from participating if they come back.

use std::collections::BTreeSet;
use std::fs;
use std::io::{ErrorKind, Read};
use std::path::Path;

use anyhow::{Context as _, anyhow, bail};
use covey_backup::{Backup, Group, GroupFile, RestorePoint};
use covey_cluster::Peer;
use covey_cluster::replay::replay;
use covey_cluster::restore::reinitialize;
use covey_membership::node_spec;
use covey_proto::v1;
use covey_runtime::config::Config;
use covey_runtime::control::ControlState;
use covey_runtime::identity::{DataDir, Identity};
use covey_runtime::metrics::Metrics;
use covey_state::audit::{Operation, recordable};
use covey_state::restore;
use covey_state::{ClusterVersion, Digest, GroupId, Key, Record, StateReader as _, Timestamp};
use covey_storage::artifacts::CHUNK_BYTES;
use covey_storage::{ArtifactStore, Encryption, SnapshotFile, SnapshotManifest};
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

use super::node::NodeStores;
use super::regions::RegionCheck;
use super::restore_suppression::{self, Erasures};
use super::{encryption, restore_splits};

/// What a restore writes, besides the identity.
pub(super) const STORES: [&str; 4] = ["raft", "state", "artifacts", "snapshots"];
/// The staging directory for a group's files, which the next start cleans up.
pub(super) const STAGING: &str = "snapshots/restored";

/// The result of a restore.
pub(crate) struct Restored {
    /// The identity of the new node.
    pub(crate) identity: Identity,
    /// The result of applying suppression lists, if they had a new entry.
    pub(crate) imported: Option<v1::ImportSuppressionListReply>,
    /// Messages for the operator.
    pub(crate) notices: Vec<String>,
}

/// Restores a backup into the data directory of `config`.
pub(crate) async fn restore(
    config: &Config,
    restore_point: &RestorePoint,
    mut erasures: Erasures,
    regions: RegionCheck,
) -> anyhow::Result<Restored> {
    let version = ClusterVersion::new(restore_point.base.manifest.cluster_version);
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
    let stores = NodeStores::open(config, &Metrics::new()?, &encryption).await?;
    let (settings, point) = (config.clone(), restore_point.clone());
    let restored = covey_runtime::blocking::spawn(move || {
        let identity = restore_stores(&settings, &point, &stores, &encryption, regions)?;
        let notices = match erasures.follows_newer_backups {
            true => {
                restore_suppression::add_newer_backup((&settings, &encryption), &point, &mut erasures.list)
            }
            false => Vec::new(),
        };
        anyhow::Ok((identity, stores, erasures.list, notices))
    });
    let (mut identity, stores, list, notices) = restored.await??;
    let imported = restore_suppression::apply(config, &mut identity, stores, list).await?;
    data.end_restore(&identity)?;
    Ok(Restored {
        identity,
        imported,
        notices,
    })
}

fn restore_stores(
    config: &Config,
    restore_point: &RestorePoint,
    stores: &NodeStores,
    encryption: &Encryption,
    regions: RegionCheck,
) -> anyhow::Result<Identity> {
    let (base, mut restored_files) = (&restore_point.base, BTreeSet::new());
    // The control group comes first and has no rows, so a node outside their regions is rejected before it stores any.
    for (group, groups) in &base.manifest.groups {
        install_group(config, (base, *group, groups), stores, encryption)?;
        if *group == GroupId::CONTROL.get() {
            regions.run(config, stores)?;
        }
    }
    for from in [base].into_iter().chain(&restore_point.next) {
        for (sha256, bytes) in from
            .manifest
            .files
            .iter()
            .filter(|(sha256, _)| restored_files.insert(*sha256))
        {
            put_file(
                (&stores.artifacts, from),
                &from.stored_file(sha256),
                (sha256, *bytes),
            )?;
        }
    }
    let mut groups: BTreeSet<GroupId> = base.manifest.groups.keys().copied().map(GroupId::new).collect();
    if let Some(at) = restore_point.at {
        let advance = |group: GroupId| {
            for page in restore_point.log(group.get()) {
                if !replay(covey_plan::plan, &stores.statedb.group(group), &page?.entries, at)? {
                    break;
                }
            }
            anyhow::Ok(())
        };
        advance(GroupId::CONTROL).context("cannot apply the log of the control group")?;
        let catalog = ControlState::read(&stores.statedb.group(GroupId::CONTROL).read(), 0)?;
        // A split-off group has no log before its cut, so it is advanced only if its parent reaches that.
        groups.extend(
            catalog
                .created_groups()
                .filter(|group| catalog.slots.origin(*group).is_none()),
        );
        let mut remaining = groups.clone();
        remaining.remove(&GroupId::CONTROL);
        while let Some(group) = remaining.pop_first() {
            advance(group).with_context(|| format!("cannot apply the log of group {group}"))?;
            remaining.extend(restore_splits::children(stores, group)?);
        }
    }
    restore_splits::reconcile(stores)?;
    let groups: BTreeSet<GroupId> = stores.statedb.groups()?.into_iter().collect();
    let operation = Operation::new("restore", &format!("backup {}", base.name));
    reset_to_single_node(
        config,
        stores,
        &groups,
        encryption.is_enabled(),
        (restore_point.at, operation),
    )
}

/// Installs a group's state from a backup.
fn install_group(
    config: &Config,
    (base, group, files): (&Backup, u64, &Group),
    stores: &NodeStores,
    encryption: &Encryption,
) -> anyhow::Result<()> {
    let staging = config.store_path(STAGING);
    let manifest = stage((base, group, files), &staging, encryption)
        .with_context(|| format!("cannot restore group {group}"))?;
    let installed = stores.statedb.group(manifest.group).install(&manifest, &staging);
    installed.with_context(|| format!("cannot restore group {group}"))?;
    fs::remove_dir_all(&staging).with_context(|| format!("cannot remove `{}`", staging.display()))
}

/// The groups that have been created, according to the control group in these stores.
pub(super) fn created_groups(stores: &NodeStores) -> anyhow::Result<BTreeSet<GroupId>> {
    let control = stores.statedb.group(GroupId::CONTROL).read();
    Ok(ControlState::read(&control, 0)?.created_groups().collect())
}

/// Makes this node the sole member of a cluster with a new id, and of every group in these stores. No group may be missing.
/// `as_of` is the time up to which all groups are complete. Without it, the group with the oldest last entry determines that.
/// The audit log records `operation`.
pub(super) fn reset_to_single_node(
    config: &Config,
    stores: &NodeStores,
    groups: &BTreeSet<GroupId>,
    encrypted: bool,
    (as_of, operation): (Option<Timestamp>, Operation),
) -> anyhow::Result<Identity> {
    let mut times = Vec::new();
    for group in groups {
        times.push(restore::group_time(&stores.statedb.group(*group).read())?);
    }
    let as_of = as_of.or_else(|| times.into_iter().min());
    let cluster_id = Uuid::new_v4();
    let control = stores.statedb.group(GroupId::CONTROL).read();
    let mut reset = restore::plan_restore(&control, cluster_id.as_u128(), &node_spec(config), as_of)?
        .ok_or_else(|| anyhow!("the data contains no cluster"))?;
    let event = restore_event(operation);
    reset
        .changes
        .extend(restore::audit_restore(&control, cluster_id.as_u128(), &event)?);
    let authentication = match control.get(&Key::AccessSettings)? {
        Some(Record::AccessSettings(settings)) => settings.authentication,
        _ => false,
    };
    let identity = Identity {
        cluster_id,
        node_id: reset.node,
        incarnation: 0,
        groups: reset.cluster.groups,
        founding: None,
        seeds: Vec::new(),
        cluster_version: reset.cluster.version,
        authentication,
        encrypted,
    };
    let local = Peer {
        node: reset.node,
        peer_addr: config.peer_advertise.clone(),
        api_addr: config.api_advertise.clone(),
    };
    if let Some(group) = reset.groups.iter().find(|group| !groups.contains(group)) {
        bail!("the data is incomplete: group {group} is missing");
    }
    let (mut changes, databases) = (Some(reset.changes), (&stores.raftdb, &stores.statedb));
    for group in groups {
        let group_changes = changes.take_if(|_| *group == GroupId::CONTROL);
        let mut group_changes = group_changes.unwrap_or_default();
        group_changes.extend(restore::lift_fence(&stores.statedb.group(*group).read())?);
        reinitialize(databases, *group, &local, group_changes)?;
    }
    stores.statedb.flush().context("cannot write the states")?;
    Ok(identity)
}

/// An operation that this process performs now.
fn restore_event(operation: Operation) -> restore::RestoreEvent {
    let account = std::env::var("USER").ok().filter(|name| !name.is_empty());
    restore::RestoreEvent {
        operation,
        by: recordable(account.as_deref().unwrap_or("anonymous")),
        at: covey_cli_core::clock::now(),
    }
}

/// Copies a group's files to the staging directory, using this node's encryption.
pub(super) fn stage(
    (backup, group, group_backup): (&Backup, u64, &Group),
    staging: &Path,
    encryption: &Encryption,
) -> anyhow::Result<SnapshotManifest> {
    covey_private::create_dir(staging).with_context(|| format!("cannot create `{}`", staging.display()))?;
    let mut files = Vec::with_capacity(group_backup.files.len());
    for file in &group_backup.files {
        check_name(&file.name)?;
        let source = backup.read_group_file(group, file);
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
    let applied = hex::decode(&group_backup.applied).context("the group's log position is corrupt")?;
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
    let display_path = path.display();
    let mut source = backup
        .read(path)
        .with_context(|| format!("cannot read `{display_path}`"))?;
    let (mut hasher, mut remaining) = (Sha256::new(), bytes);
    while remaining > 0 {
        let mut chunk = Vec::with_capacity(CHUNK_BYTES);
        (&mut source).take(CHUNK_BYTES as u64).read_to_end(&mut chunk)?;
        if chunk.is_empty() {
            bail!("`{display_path}` is {remaining} bytes too short");
        }
        hasher.update(&chunk);
        remaining = remaining.saturating_sub(chunk.len() as u64);
        store.put(&chunk)?;
    }
    let actual = Digest::new(hasher.finalize().into()).to_string();
    if actual != sha256 {
        bail!("`{display_path}` is corrupt: it hashes to {actual}");
    }
    Ok(())
}
