//! Searches the data groups for a project's records, which the control group cannot see.
//!
//! Invariant: a project is created only while no group has a record with its qualifier, so it inherits nothing from the default
//! project or from a deleted one.

use std::collections::BTreeSet;

use covey_cluster::Consistency;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::group_client::same_kind;
use covey_state::graph::used_by;
use covey_state::plan::check_name;
use covey_state::project::{DEFAULT_PROJECT, SEPARATOR, qualify};
use covey_state::{GroupId, Key, Timestamp};
use futures::future::try_join_all;

/// Maximum number of records of one kind that are read from one group.
const RECORDS_MAX: usize = 20;

/// What a kind of record is called in errors, and its first key for a name.
type RecordKind = (&'static str, fn(String) -> Key);

/// The records that users can delete or end.
const OBJECTS: &[RecordKind] = &[
    ("source", Key::Source),
    ("dataset", |name| Key::Dataset(name, 0)),
    ("model", Key::Model),
    ("unfinished job", Key::OpenJob),
    ("running pipeline", |name| Key::OpenRun(name, 0)),
];
/// The only records whose names can have a dot in the default project.
const JOBS: &[RecordKind] = &[("job", Key::Job)];
/// The other records that outlive a project.
const HISTORY: &[RecordKind] = &[
    ("the runs of pipeline", |name| Key::PipelineRun(name, 0)),
    ("the monitoring data of deployment", Key::DriftBook),
    ("the prediction log of deployment", Key::LogChanges),
    ("the rollout data of deployment", Key::PairSet),
    ("the labels of deployment", |name| {
        Key::EarlyLabel(name, Timestamp::MIN, String::new())
    }),
];

/// Rejects the deletion of a project that has objects in its home. The control group checks its own.
pub(super) async fn check_is_empty(context: &Context, caller: &Caller, project: &str) -> Result<(), Failure> {
    let catalog = context.groups.sync_catalog(caller).await?;
    if catalog.access.rules.project(project).is_none() {
        return Ok(());
    }
    let home: Vec<GroupId> = context.groups.home(&qualify(project, "")).roots().collect();
    let found = search(context, caller, project, (&home, OBJECTS)).await?;
    match found.is_empty() {
        true => Ok(()),
        false => Err(used_by("project", project, found, "delete those first").into()),
    }
}

/// Rejects a new project to which existing records would pass.
pub(super) async fn check_name_is_free(
    context: &Context,
    caller: &Caller,
    project: &str,
) -> Result<(), Failure> {
    check_name("name", project)?;
    if project == DEFAULT_PROJECT {
        return Ok(());
    }
    let catalog = context.control.current();
    let (groups, kinds): (Vec<GroupId>, Vec<RecordKind>) =
        match catalog.access.rules.is_deleted_project(project) {
            true => {
                let groups = catalog
                    .created_groups()
                    .filter(|group| *group != GroupId::CONTROL);
                (groups.collect(), [OBJECTS, JOBS, HISTORY].concat())
            }
            false => (context.groups.home("").roots().collect(), JOBS.to_vec()),
        };
    let found = search(context, caller, project, (&groups, &kinds)).await?;
    match found.first() {
        None => Ok(()),
        Some(first) => {
            let reason = format!("{first} would pass to a project named `{project}`; choose another name");
            Err(Failure::invalid("name", reason))
        }
    }
}

/// Names the records of these kinds that have a project's qualifier.
async fn search(
    context: &Context,
    caller: &Caller,
    project: &str,
    (groups, kinds): (&[GroupId], &[RecordKind]),
) -> Result<Vec<String>, Failure> {
    let mut found = BTreeSet::new();
    for &(word, first_key) in kinds {
        let mut scans = Vec::new();
        for &group in groups {
            let (from, fresh) = (first_key(qualify(project, "")), Consistency::Linearizable);
            scans.push(
                context
                    .groups
                    .scan(caller, group, from, has_prefix, RECORDS_MAX, fresh),
            );
        }
        for (key, _) in try_join_all(scans).await?.into_iter().flatten() {
            found.extend(key.name().map(|name| format!("{word} `{name}`")));
        }
    }
    Ok(found.into_iter().collect())
}

/// Whether a key is of the same kind as `from`, and has the same qualifier.
fn has_prefix(from: &Key, key: &Key) -> bool {
    same_kind(from, key) && qualifier(from) == qualifier(key)
}

fn qualifier(key: &Key) -> Option<&str> {
    Some(key.name()?.split_once(SEPARATOR)?.0)
}
