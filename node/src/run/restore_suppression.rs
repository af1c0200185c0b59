//! Applies suppression lists to a restored backup or a promoted mirror (`docs/internals/design/privacy.md`).
//!
//! Invariant: the caller keeps the directory from starting until this has succeeded, so erased data is never served.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Context as _;
use covey_backup::{Backup, RestorePoint};
use covey_membership::upgrade;
use covey_ops::erasure::suppression;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::config::Config;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::identity::Identity;
use covey_state::rows::suppression::ListFile;
use covey_state::{ClusterFeature, ClusterVersion, GroupId};
use tokio::time::Instant;

use super::node::{NodeStores, offline};
use super::scratch::{Scratch, unapplied};

/// How long erasing the listed entities may take.
const IMPORT_TIMEOUT: Duration = Duration::from_secs(12 * 3_600);

/// The erasures that a restore applies.
pub(crate) struct Erasures {
    /// The operator's lists.
    pub(crate) list: ListFile,
    /// Whether to add the list of the cluster's newest backup in the same directory.
    pub(crate) follows_newer_backups: bool,
}

/// Adds the list of the newest backup that follows the restore point. Returns notices for the operator. Blocks.
pub(super) fn add_newer_backup(point: &RestorePoint, list: &mut ListFile) -> Vec<String> {
    let warning = |what: String| {
        format!("warning: {what}; entities that were erased since return, unless --suppression-list has them")
    };
    let mut newer = match point.newer_backups() {
        Ok(newer) => newer,
        Err(error) => return vec![warning(format!("cannot look for newer backups: {error}"))],
    };
    newer.retain(|backup| {
        ClusterVersion::new(backup.manifest.cluster_version).supports(ClusterFeature::Suppression)
    });
    let (id, name) = &point.base.manifest.cluster;
    let mut notices = Vec::new();
    let is_own = |backup: &&Backup| backup.manifest.cluster.0 == *id;
    // A cluster keeps its name in a restore, but not its id.
    let is_namesake = |backup: &&Backup| !is_own(backup) && backup.manifest.cluster.1 == *name;
    if let Some(backup) = newer.iter().rfind(is_namesake) {
        notices.push(warning(format!(
            "the newer backup `{}` has another cluster ID",
            backup.name
        )));
    }
    let Some(backup) = newer.iter().rfind(is_own) else {
        return notices;
    };
    match read_list(point, backup) {
        Ok(found) if found.entries.is_empty() => {}
        Ok(found) => {
            list.merge(found);
            notices.push(format!(
                "applied the suppression list of the newer backup `{}`; --ignore-newer-erasures restores without it",
                backup.name
            ));
        }
        Err(error) => {
            notices.push(warning(format!(
                "cannot read the newer backup `{}`: {error:#}",
                backup.name
            )));
        }
    }
    notices
}

/// The suppression list in a backup's control group.
fn read_list(point: &RestorePoint, backup: &Backup) -> anyhow::Result<ListFile> {
    let base = point.unlock(backup.clone())?;
    let snapshot = RestorePoint {
        base,
        next: None,
        at: None,
    };
    Ok(Scratch::new()?.catalog(&snapshot)?.1)
}

/// Imports a list into the stores of a single-node cluster, and finalizes its upgrade if its version has no suppression list.
/// Returns `None` if they have applied every entry already. The entries stay pending for the `missing` groups.
pub(super) async fn apply(
    config: &Config,
    identity: &mut Identity,
    stores: NodeStores,
    list: ListFile,
    missing: BTreeSet<GroupId>,
) -> anyhow::Result<Option<v1::ImportSuppressionListReply>> {
    let known = ListFile::read(&stores.statedb.group(GroupId::CONTROL).read())?;
    if !unapplied(list.clone(), &known)
        .entries
        .keys()
        .any(|hash| list.entries.contains_key(hash))
    {
        return Ok(None);
    }
    let needs_upgrade = identity.cluster_version.lacks(ClusterFeature::Suppression);
    let import = async move |context: &Context| {
        let caller = Caller::internal("restore")
            .restart(Instant::now() + IMPORT_TIMEOUT)
            .skipping(missing);
        if needs_upgrade {
            upgrade::finalize(context, &caller).await?;
        }
        let is_raised = |catalog: &ControlState| catalog.version().supports(ClusterFeature::Suppression);
        context.control.wait_for(is_raised, caller.deadline).await?;
        anyhow::Ok(suppression::import(context, &caller, list).await?)
    };
    let imported = offline::run(config, identity, stores, import).await;
    let reply = imported.context("cannot apply the suppression list")?;
    if needs_upgrade {
        identity.cluster_version = ClusterVersion::CURRENT;
    }
    Ok(Some(reply))
}
