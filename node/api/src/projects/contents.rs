//! Searches the data groups for a project's records, which the control group cannot see.
//!
//! Invariant: a project is created only while no group has a record with its qualifier, so it inherits nothing from the default
//! project or from a deleted one.

use std::collections::BTreeSet;

use covey_cluster::Consistency;
use covey_files::address::Address;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::group_client::same_kind;
use covey_state::access::project::{DEFAULT_PROJECT, Project, SEPARATOR, qualify};
use covey_state::governance::graph::used_by;
use covey_state::machine::expiry::FINISHED_WORK_RETENTION_MICROS;
use covey_state::machine::validation::check_name;
use covey_state::rows::source::{Source, SourceRecord};
use covey_state::time_span::DAY;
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
    ("the monitoring data of deployment", Key::DriftSummary),
    ("the prediction log of deployment", Key::LogChanges),
    ("the rollout data of deployment", Key::PairSet),
    ("the labels of deployment", |name| {
        Key::EarlyLabel(name, Timestamp::MIN, String::new())
    }),
];

/// Names the objects in a project's home. The control group checks its own.
pub(super) async fn objects(
    context: &Context,
    caller: &Caller,
    project: &str,
) -> Result<Vec<String>, Failure> {
    let home: Vec<GroupId> = context.groups.home(&qualify(project, "")).roots().collect();
    search(context, caller, project, &home, OBJECTS).await
}

/// Rejects the removal of a location that a source of the project uses, because the source would continue to read it.
pub(super) async fn check_removed_locations(
    context: &Context,
    caller: &Caller,
    before: &Project,
    after: &Project,
) -> Result<(), Failure> {
    if before.locations.iter().all(|it| after.locations.contains(it)) {
        return Ok(());
    }
    let prefix = qualify(&before.name, "");
    let home: Vec<GroupId> = context.groups.home(&prefix).roots().collect();
    let mut found = Vec::new();
    for group in home {
        let from = Key::Source(prefix.clone());
        let fresh = Consistency::Linearizable;
        for (_, record) in context
            .groups
            .scan_all(caller, group, from, has_prefix, fresh)
            .await?
        {
            if let Ok(SourceRecord { source, .. }) = SourceRecord::try_from(record)
                && addresses(&source).any(|it| covers(before, &it) && !covers(after, &it))
            {
                found.push(format!("source `{}`", source.name));
            }
        }
    }
    if found.is_empty() {
        return Ok(());
    }
    let hint = "remove those first, or keep the `locations` that they read";
    Err(used_by("project", &before.name, found, hint).into())
}

/// Every address that a source reads.
fn addresses(source: &Source) -> impl Iterator<Item = Address> {
    let catalog = source.options.catalog.as_ref().map(|it| &it.url);
    [
        Some(&source.from),
        catalog,
        source.options.schema_registry.as_ref(),
    ]
    .into_iter()
    .flatten()
    .filter_map(|text| text.parse().ok())
}

/// Whether an address is written within a project's locations.
fn covers(project: &Project, address: &Address) -> bool {
    let mut roots = project
        .locations
        .iter()
        .filter_map(|it| it.parse::<Address>().ok());
    roots.any(|root| address.is_written_within(&root))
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
    let (groups, kinds): (Vec<GroupId>, Vec<RecordKind>) = if catalog.access.rules.is_deleted_project(project)
    {
        let groups = catalog
            .created_groups()
            .filter(|group| *group != GroupId::CONTROL);
        (groups.collect(), [OBJECTS, JOBS, HISTORY].concat())
    } else {
        (context.groups.home("").roots().collect(), JOBS.to_vec())
    };
    let found = search(context, caller, project, &groups, &kinds).await?;
    match found.first() {
        None => Ok(()),
        Some(first) => {
            let days = FINISHED_WORK_RETENTION_MICROS / DAY;
            let reason = format!(
                "{first} would pass to a project named `{project}`; choose another name, or wait until all such records have \
                 expired: finished jobs and pipeline runs are kept for {days} days, and monitoring data for its retention"
            );
            Err(Failure::invalid("name", reason))
        }
    }
}

/// Names the records of these kinds that have a project's qualifier.
async fn search(
    context: &Context,
    caller: &Caller,
    project: &str,
    groups: &[GroupId],
    kinds: &[RecordKind],
) -> Result<Vec<String>, Failure> {
    let mut found = BTreeSet::new();
    for &(word, first_key) in kinds {
        let mut scans = Vec::new();
        for &group in groups {
            let from = first_key(qualify(project, ""));
            let fresh = Consistency::Linearizable;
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
