//! Restores a backup into an empty data directory, which becomes the first node of a new cluster with the same data.
//!
//! 1. A marker flags the directory as incomplete. While it exists, `covey start` fails and the next restore starts over.
//! 2. The artifacts and all group states are written and verified against the backup, and its logs advance the states to one
//!    point in time.
//! 3. The control group describes a cluster with a new id, in which this node holds every group alone; the logs begin after the states.
//!    A group that is left out counts as lost, until `covey recover groups` loads it.
//! 4. The entities on the suppression lists are erased.
//! 5. The identity is written, and the marker removed.
//!
//! The new id keeps nodes of the old cluster from participating if they come back.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{ErrorKind, Read};
use std::path::Path;

use anyhow::{Context as _, anyhow, bail};
use covey_backup::{Backup, FileChunks, Group, GroupFile, RestorePoint};
use covey_cluster::Peer;
use covey_cluster::replay::replay;
use covey_cluster::restore::reinitialize;
use covey_membership::backup::check_file_name;
use covey_membership::backup::schedules;
use covey_membership::node_spec;
use covey_proto::v1;
use covey_runtime::config::Config;
use covey_runtime::control::ControlState;
use covey_runtime::identity::{DataDir, Identity};
use covey_runtime::metrics::Metrics;
use covey_state::governance::audit::{Operation, recordable};
use covey_state::governance::restore;
use covey_state::topology::recovery::{Loss, RecoveryCommand};
use covey_state::{
    Change, ClusterFeature, ClusterVersion, Command, GroupId, Key, Record, StateReader as _, Timestamp,
};
use covey_storage::artifacts::CHUNK_BYTES;
use covey_storage::{ArtifactStore, Encryption, GroupState, SnapshotFile, SnapshotManifest};
use uuid::Uuid;

use super::node::NodeStores;
use super::regions::RegionCheck;
use super::restore_suppression::{self, Erasures};
use super::{encryption, local_command, restore_splits};

/// What a restore writes, besides the identity.
pub(super) const STORES: [&str; 4] = ["raft", "state", "artifacts", "snapshots"];
/// The staging directory for a group's files, which the next start cleans up.
pub(super) const STAGING: &str = "snapshots/restored";

/// The groups that a restore writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Extent {
    /// All that the backup has.
    Everything,
    /// Only the control group.
    Catalog,
}

/// The result of a restore.
pub(crate) struct Restored {
    /// The identity of the new node.
    pub(crate) identity: Identity,
    /// The result of applying suppression lists, if they had a new entry.
    pub(crate) imported: Option<v1::ImportSuppressionListReply>,
    /// The groups that were left out.
    pub(crate) missing: BTreeSet<GroupId>,
    /// Messages for the operator.
    pub(crate) notices: Vec<String>,
}

/// Restores a backup into the data directory of `config`.
pub(crate) async fn restore(
    config: &Config,
    restore_point: &RestorePoint,
    mut erasures: Erasures,
    regions: RegionCheck,
    extent: Extent,
) -> anyhow::Result<Restored> {
    check_version(restore_point)?;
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
    let settings = config.clone();
    let point = restore_point.clone();
    let restored = covey_runtime::blocking::spawn(move || {
        let restored = restore_stores(&settings, &point, &stores, regions, extent)?;
        let mut notices = if erasures.follows_newer_backups {
            restore_suppression::add_newer_backup(&point, &mut erasures.list)
        } else {
            Vec::new()
        };
        notices.extend(schedule_notices(&stores)?);
        anyhow::Ok((restored, stores, erasures.list, notices))
    });
    let ((mut identity, missing), stores, list, notices) = restored.await??;
    let imported = restore_suppression::apply(config, &mut identity, stores, list, missing.clone()).await?;
    data.end_restore(&identity)?;
    Ok(Restored {
        identity,
        imported,
        missing,
        notices,
    })
}

/// One message for each restored backup schedule, with which a test copy would write among the backups of its original.
fn schedule_notices(stores: &NodeStores) -> anyhow::Result<Vec<String>> {
    let control = stores.statedb.group(GroupId::CONTROL);
    let catalog = ControlState::read(&control.read(), 0)?;
    let notices = schedules::all(&catalog).map(|state| {
        format!(
            "backup schedule `{}` will write to `{}`; if this is a test copy, start it without --allow-backup",
            state.spec.name, state.spec.destination
        )
    });
    Ok(notices.collect())
}

/// Rejects the backup of a newer release.
pub(super) fn check_version(point: &RestorePoint) -> anyhow::Result<()> {
    let version = ClusterVersion::new(point.base.manifest.cluster_version);
    if version > ClusterVersion::CURRENT {
        bail!(
            "the backup is of a cluster at version {version}, and this binary supports versions up to {}: use a newer release",
            ClusterVersion::CURRENT
        );
    }
    Ok(())
}

/// Returns the new identity, and the groups that are left out.
fn restore_stores(
    config: &Config,
    point: &RestorePoint,
    stores: &NodeStores,
    regions: RegionCheck,
    extent: Extent,
) -> anyhow::Result<(Identity, BTreeSet<GroupId>)> {
    let staging = config.store_path(STAGING);
    let control = stores.statedb.group(GroupId::CONTROL);
    let target = (staging.as_path(), stores.statedb.encryption());
    install_group(point, &control, target)?;
    advance(point, &control)?;
    let catalog = ControlState::read(&control.read(), 0)?;
    let is_missing =
        |group: &GroupId| extent == Extent::Catalog || point.missing_groups().contains(&group.get());
    let data_groups = || {
        catalog
            .created_groups()
            .filter(|group| *group != GroupId::CONTROL)
    };
    let missing: BTreeSet<GroupId> = data_groups().filter(is_missing).collect();
    if extent == Extent::Everything {
        // The control group has no rows, so a node outside their regions is rejected before it stores any.
        regions.run(config, stores)?;
        put_files(point, &stores.artifacts)?;
    }
    let copied = point.base.manifest.groups.keys().copied().map(GroupId::new);
    let mut remaining: BTreeSet<GroupId> = copied
        .filter(|it| *it != GroupId::CONTROL && !is_missing(it))
        .collect();
    for group in &remaining {
        install_group(point, &stores.statedb.group(*group), target)?;
    }
    // A split-off group has no log before its cut, so it is advanced only if its parent reaches that.
    remaining.extend(data_groups().filter(|it| catalog.slots.origin(*it).is_none() && !is_missing(it)));
    while let Some(group) = remaining.pop_first() {
        advance(point, &stores.statedb.group(group))?;
        remaining.extend(restore_splits::children(stores, group)?);
    }
    restore_splits::reconcile(stores, &missing)?;
    let groups: BTreeSet<GroupId> = stores.statedb.groups()?.into_iter().collect();
    let missing = if missing.is_empty() { missing } else { &created_groups(stores)? - &groups };
    let reset = Reset {
        as_of: match point.at {
            None if !missing.is_empty() => Some(point.complete_until()),
            at => at,
        },
        operation: Operation::new("restore", &format!("backup {}", point.base.name)),
        behind: missing
            .iter()
            .map(|group| (*group, point.complete_until()))
            .collect(),
    };
    Ok((reset_to_single_node(config, stores, &groups, reset)?, missing))
}

fn put_files(point: &RestorePoint, store: &ArtifactStore) -> anyhow::Result<()> {
    let mut stored = BTreeSet::new();
    for backup in point.backups() {
        for sha256 in backup
            .manifest
            .files
            .keys()
            .filter(|sha256| stored.insert(*sha256))
        {
            for chunk in FileChunks::open(backup, sha256, CHUNK_BYTES)? {
                store.put(&chunk?)?;
            }
        }
    }
    Ok(())
}

/// Installs a group's snapshot from the base backup, through a staging directory with the store's encryption.
pub(super) fn install_group(
    point: &RestorePoint,
    state: &GroupState,
    (staging, encryption): (&Path, &Encryption),
) -> anyhow::Result<()> {
    let base = &point.base;
    let group = state.id().get();
    let install = || {
        let files = base.manifest.groups.get(&group).context("the backup lacks it")?;
        state.install(&stage(base, group, files, staging, encryption)?, staging)?;
        for page in point.increment(group) {
            replay(covey_plan::plan, state, &page?.entries, Timestamp::MAX)?;
        }
        anyhow::Ok(())
    };
    install().with_context(|| format!("cannot restore group {group}"))?;
    fs::remove_dir_all(staging).with_context(|| format!("cannot remove `{}`", staging.display()))
}

/// Applies a group's log from its snapshot to the restore point.
pub(super) fn advance(point: &RestorePoint, state: &GroupState) -> anyhow::Result<()> {
    let Some(at) = point.at else { return Ok(()) };
    for page in point.log(state.id().get()) {
        let replayed = page
            .map_err(anyhow::Error::from)
            .and_then(|it| Ok(replay(covey_plan::plan, state, &it.entries, at)?));
        if !replayed.with_context(|| format!("cannot apply the log of group {}", state.id()))? {
            break;
        }
    }
    Ok(())
}

/// The groups that have been created, according to the control group in these stores.
pub(super) fn created_groups(stores: &NodeStores) -> anyhow::Result<BTreeSet<GroupId>> {
    let control = stores.statedb.group(GroupId::CONTROL).read();
    Ok(ControlState::read(&control, 0)?.created_groups().collect())
}

/// Why a node starts a new cluster, and what its data lacks.
pub(super) struct Reset {
    /// The time up to which all groups are complete. Without it, the group with the oldest last entry determines that.
    pub(super) as_of: Option<Timestamp>,
    /// What the audit log records.
    pub(super) operation: Operation,
    /// The groups that are missing or older than the control group, each with the time up to which it is or will be complete.
    pub(super) behind: BTreeMap<GroupId, Timestamp>,
}

/// Makes this node the sole member of a cluster with a new id, and of `groups`. Every other group must be listed as behind.
pub(super) fn reset_to_single_node(
    config: &Config,
    stores: &NodeStores,
    groups: &BTreeSet<GroupId>,
    Reset {
        as_of,
        operation,
        behind,
    }: Reset,
) -> anyhow::Result<Identity> {
    let mut times = Vec::new();
    for group in groups {
        times.push(restore::group_time(&stores.statedb.group(*group).read())?);
    }
    let as_of = as_of.or_else(|| times.into_iter().min());
    let cluster_id = Uuid::new_v4();
    let control = stores.statedb.group(GroupId::CONTROL).read();
    let former = ControlState::read(&control, 0)?.cluster.map(|cluster| cluster.id);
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
    let mut identity = Identity {
        cluster_id,
        node_id: reset.node,
        incarnation: 0,
        groups: reset.cluster.groups,
        founding: None,
        seeds: Vec::new(),
        cluster_version: reset.cluster.version,
        authentication,
        encrypted: stores.statedb.encryption().is_enabled(),
    };
    let local = Peer {
        node: reset.node,
        peer_addr: config.peer_advertise.clone(),
        api_addr: config.api_advertise.clone(),
    };
    let missing: Vec<&GroupId> = reset
        .groups
        .iter()
        .filter(|group| !groups.contains(group))
        .collect();
    if let Some(group) = missing.iter().find(|group| !behind.contains_key(group)) {
        bail!("the data is incomplete: group {group} is missing");
    }
    restart_groups(stores, groups, &local, event.at, reset.changes)?;
    list_behind(
        stores,
        &mut identity,
        behind,
        former.zip(as_of),
        !missing.is_empty(),
    )?;
    stores.statedb.flush().context("cannot write the states")?;
    Ok(identity)
}

/// Makes `local` the only member of each group, lifts its fence, and applies the changes of the control group.
fn restart_groups(
    stores: &NodeStores,
    groups: &BTreeSet<GroupId>,
    local: &Peer,
    now: Timestamp,
    mut control: Vec<Change>,
) -> anyhow::Result<()> {
    // No log has more than one entry per microsecond.
    let index = now.micros().unsigned_abs();
    for group in groups {
        let mut changes = if *group == GroupId::CONTROL {
            std::mem::take(&mut control)
        } else {
            Vec::new()
        };
        changes.extend(restore::lift_fence(&stores.statedb.group(*group).read())?);
        reinitialize(&stores.raftdb, &stores.statedb, *group, local, index, changes)?;
    }
    Ok(())
}

/// Lists groups for their repair, which needs cluster version 4. If any is missing, that finalizes the upgrade.
fn list_behind(
    stores: &NodeStores,
    identity: &mut Identity,
    groups: BTreeMap<GroupId, Timestamp>,
    origin: Option<(u128, Timestamp)>,
    is_any_missing: bool,
) -> anyhow::Result<()> {
    let control = stores.statedb.group(GroupId::CONTROL);
    if is_any_missing && identity.cluster_version.lacks(ClusterFeature::GroupRecovery) {
        local_command::apply(&control, identity.cluster_version, Command::RaiseVersion)?;
        identity.cluster_version = ClusterVersion::CURRENT;
    }
    if groups.is_empty() || identity.cluster_version.lacks(ClusterFeature::GroupRecovery) {
        return Ok(());
    }
    let loss = Loss {
        groups,
        history: Uuid::new_v4().as_u128(),
        origin,
        ..Loss::default()
    };
    local_command::apply(
        &control,
        identity.cluster_version,
        Command::Recover(RecoveryCommand::Begin(loss).into()),
    )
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
fn stage(
    backup: &Backup,
    group: u64,
    group_backup: &Group,
    staging: &Path,
    encryption: &Encryption,
) -> anyhow::Result<SnapshotManifest> {
    covey_private::create_dir(staging).with_context(|| format!("cannot create `{}`", staging.display()))?;
    let mut files = Vec::with_capacity(group_backup.files.len());
    for file in &group_backup.files {
        check_file_name(&file.name)?;
        let source = backup.read_group_file(group, file);
        let source = source.with_context(|| format!("cannot read `{}`", file.name))?;
        copy(source, &staging.join(&file.name), file, encryption)?;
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

fn copy(
    mut source: Box<dyn Read + '_>,
    to: &Path,
    file: &GroupFile,
    encryption: &Encryption,
) -> anyhow::Result<()> {
    let target = encryption
        .create(to)
        .with_context(|| format!("cannot write `{}`", to.display()))?;
    let mut data = Vec::with_capacity(CHUNK_BYTES);
    let mut written = 0;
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
