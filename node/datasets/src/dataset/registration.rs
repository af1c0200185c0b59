//! Registers a built training set, and withdraws it if its inputs were erased or deleted meanwhile.

use std::collections::{BTreeMap, BTreeSet};

use covey_cluster::Consistency;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::access::project::project_of;
use covey_state::governance::erasure::Erasure;
use covey_state::governance::lifecycle::{Deletion, LifecycleCommand};
use covey_state::jobs::dataset::{DatasetManifest, DatasetSpec, PinnedInputs};
use covey_state::jobs::job::DatasetBuild;
use covey_state::machine::output::CommandOutput;
use covey_state::registry::Artifact;
use covey_state::registry::output_files::OutputFiles;
use covey_state::{ClusterFeature, Command, Digest, GroupId, Key, Record, Rejection, Timestamp};
use futures::future::try_join_all;

use super::assembly::BuildSummary;

/// The key of a kind of notice in a project.
type NoticeKey = fn(&str) -> Key;

/// The manifest of a file, before the state machine assigns its version.
pub(super) fn manifest(
    spec: &DatasetSpec,
    pinned: &PinnedInputs,
    artifact: Artifact,
    built: BuildSummary,
) -> DatasetManifest {
    let masked = pinned.masked.iter().filter(|name| built.columns.contains(name));
    DatasetManifest {
        spec: spec.clone(),
        version: 0,
        log_indexes: pinned.log_indexes.clone(),
        view_versions: pinned.view_versions.clone(),
        rows: built.rows,
        masked: masked.cloned().collect(),
        columns: built.columns,
        partitions: built.partitions,
        content: artifact.digest,
        artifact,
        created_at: Timestamp::default(),
        cutoff: pinned.cutoff,
        erased_at: None,
        service_revision: pinned.service_revision,
        labels: pinned.labels.clone(),
        part_rows: pinned.part_rows,
        pinned_at: pinned.pinned_at,
        files: OutputFiles::default(),
        rewritten: None,
        rules: pinned.rules,
    }
}

/// The manifest of a running build as far as it is known, if its file has these columns. The file is empty.
pub fn expected_manifest(build: &DatasetBuild, columns: Vec<String>) -> DatasetManifest {
    let built = BuildSummary {
        rows: build.rows,
        columns,
        partitions: Vec::new(),
    };
    let artifact = Artifact {
        name: String::new(),
        bytes: 0,
        digest: Digest::of(&[]),
        chunks: Vec::new(),
    };
    manifest(&build.spec, &build.pinned, artifact, built)
}

/// Proposes a command that registers a version of the named dataset, and returns the version. It must then be confirmed.
pub(super) async fn propose(
    ctx: &Context,
    caller: &Caller,
    name: &str,
    pinned: &PinnedInputs,
    command: Command,
) -> Result<u64, Failure> {
    check_views_exist(ctx, caller, pinned).await?;
    let group = ctx.groups.group_of_name(name);
    match ctx.groups.propose_unique(caller, group, command).await?.response {
        CommandOutput::Number(version) => Ok(version),
        other => Err(Failure::internal(
            "registering a dataset",
            format!("{other:?} is not a version"),
        )),
    }
}

/// Withdraws a registered version and returns an error, if entities were erased or a view was deleted since it was pinned.
pub(super) async fn confirm(
    ctx: &Context,
    caller: &Caller,
    version: (&str, u64),
    pinned: &PinnedInputs,
) -> Result<(), Failure> {
    withdraw_if_erased(ctx, caller, version, pinned).await?;
    withdraw_if_deleted(ctx, caller, version, pinned).await
}

/// Rejects a build that read a view which has since been deleted, even if another view has taken its name.
pub(super) async fn check_views_exist(
    ctx: &Context,
    caller: &Caller,
    pinned: &PinnedInputs,
) -> Result<(), Failure> {
    if ctx.control.current().version().lacks(ClusterFeature::Revisions) {
        return Ok(());
    }
    let keys: Vec<Key> = pinned.view_ids.keys().cloned().map(Key::View).collect();
    let records = ctx
        .groups
        .get_many(caller, GroupId::CONTROL, keys, Consistency::Linearizable)
        .await?;
    for ((name, read), record) in pinned.view_ids.iter().zip(records) {
        if !matches!(record, Some(Record::View(view)) if view.ids().any(|id| id == *read)) {
            return Err(Failure::Rejected(Rejection::WrongState {
                kind: "feature view".to_owned(),
                name: name.clone(),
                state: "gone: it was deleted or its rows were replaced while the dataset was built"
                    .to_owned(),
                hint: "apply the view if it was deleted, and build the dataset again".to_owned(),
            }));
        }
    }
    Ok(())
}

/// Deletes a new version if one of its views was deleted while it was being registered.
async fn withdraw_if_deleted(
    ctx: &Context,
    caller: &Caller,
    (name, version): (&str, u64),
    pinned: &PinnedInputs,
) -> Result<(), Failure> {
    let checked = check_views_exist(ctx, caller, pinned).await;
    if matches!(checked, Err(Failure::Rejected(Rejection::WrongState { .. }))) {
        let deletion = Deletion::Dataset(name.to_owned(), Some(version));
        let command = Command::Lifecycle(LifecycleCommand::Delete(deletion));
        let group = ctx.groups.group_of_name(name);
        ctx.groups.propose_unique(caller, group, command).await?;
    }
    checked
}

/// Whether a group has erased anything after its log index.
pub(super) async fn has_erasures(
    ctx: &Context,
    caller: &Caller,
    log_indexes: &BTreeMap<GroupId, u64>,
) -> Result<bool, Failure> {
    let read = |group: &GroupId| {
        ctx.groups
            .get(caller, *group, Key::Clock, Consistency::Linearizable)
    };
    let clocks = try_join_all(log_indexes.keys().map(read)).await?;
    let mut groups = clocks.iter().zip(log_indexes.values());
    Ok(groups.any(|(clock, index)| matches!(clock, Some(Record::Clock(it)) if it.erased > *index)))
}

/// Whether entities were erased after these log indexes, in the project of the named dataset or of one of its views. Before cluster
/// version 4, an erasure in any project counts.
pub async fn is_erased_since(
    ctx: &Context,
    caller: &Caller,
    name: &str,
    log_indexes: &BTreeMap<GroupId, u64>,
    views: &BTreeMap<String, u32>,
) -> Result<bool, Failure> {
    let notices: [NoticeKey; 2] = [Key::last_erasure, Key::last_filtered_erasure];
    has_notice(ctx, caller, name, log_indexes, views, &notices).await
}

/// Like [`is_erased_since`], for the erasures that leave one of these notices.
async fn has_notice(
    ctx: &Context,
    caller: &Caller,
    name: &str,
    log_indexes: &BTreeMap<GroupId, u64>,
    views: &BTreeMap<String, u32>,
    notices: &[NoticeKey],
) -> Result<bool, Failure> {
    let projects: BTreeSet<&str> = views
        .keys()
        .map(String::as_str)
        .chain([name])
        .map(project_of)
        .collect();
    // The empty name has a group's last erasure before cluster version 4.
    let mut keys = vec![Key::Clock, Key::last_erasure("")];
    for notice in notices {
        keys.extend(projects.iter().map(|project| notice(project)));
    }
    let mut reads = Vec::new();
    for group in log_indexes.keys() {
        reads.push(
            ctx.groups
                .get_many(caller, *group, keys.clone(), Consistency::Linearizable),
        );
    }
    let mut is_erased = false;
    let mut is_reached = false;
    for (records, index) in try_join_all(reads).await?.into_iter().zip(log_indexes.values()) {
        for record in records.into_iter().flatten() {
            match record {
                Record::Clock(clock) => {
                    is_erased |= clock.erased > *index;
                    is_reached |= clock.erased > *index && clock.version.lacks(ClusterFeature::StoredStreams);
                }
                notice => is_reached |= u64::try_from(notice).is_ok_and(|at| at > *index),
            }
        }
    }
    Ok(is_erased && is_reached)
}

/// Erases a new version if an erasure that has not filtered all builds came after its rows had been read: its search may have come
/// before the version was registered.
async fn withdraw_if_erased(
    ctx: &Context,
    caller: &Caller,
    (name, version): (&str, u64),
    pinned: &PinnedInputs,
) -> Result<(), Failure> {
    let notices: [NoticeKey; 1] = [Key::last_erasure];
    if !has_notice(
        ctx,
        caller,
        name,
        &pinned.log_indexes,
        &pinned.view_versions,
        &notices,
    )
    .await?
    {
        return Ok(());
    }
    let erasure = Erasure::Dataset {
        name: name.to_owned(),
        version,
    };
    let group = ctx.groups.group_of_name(name);
    ctx.groups
        .propose_unique(caller, group, Command::Erase(erasure))
        .await?;
    Err(withdrawn(name, version))
}

/// The error of a build whose version was erased without a successor.
pub(super) fn withdrawn(name: &str, version: u64) -> Failure {
    Failure::Rejected(Rejection::WrongState {
        kind: "dataset".to_owned(),
        name: format!("{name} version {version}"),
        state: super::WITHDRAWN.to_owned(),
        hint: "build it again".to_owned(),
    })
}
