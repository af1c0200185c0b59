//! Experiments, which are in the control group.

use std::collections::{BTreeMap, BTreeSet};

use covey_cluster::Consistency;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::group_client::same_kind;
use covey_state::machine::output::CommandOutput;
use covey_state::registry::tracking::{Experiment, ExperimentChange, RunPart, TrackingCommand};
use covey_state::slot::Span;
use covey_state::{Command, GroupId, Key, Record, Rejection, StateReader, Timestamp};
use futures::future::BoxFuture;

use super::group;

/// The object kind in error messages.
const KIND: &str = "experiment";

/// All experiments by id, including deleted ones. `Default`, with id 0, always exists.
pub fn experiments<'a>(
    context: &'a Context,
    caller: &'a Caller,
) -> BoxFuture<'a, Result<Vec<Experiment>, Failure>> {
    Box::pin(async move {
        let from = Key::Experiment(0);
        let fresh = Consistency::Linearizable;
        let found = context
            .groups
            .scan_all(caller, GroupId::CONTROL, from, same_kind, fresh)
            .await?;
        let mut experiments: Vec<Experiment> = found
            .into_iter()
            .filter_map(|(_, record)| match record {
                Record::Experiment(experiment) => Some(experiment),
                _ => None,
            })
            .collect();
        if experiments
            .first()
            .is_none_or(|first| first.id != Experiment::DEFAULT)
        {
            experiments.insert(0, default_experiment(context));
        }
        Ok(experiments)
    })
}

/// The experiment with this number, deleted or not.
pub async fn experiment(context: &Context, caller: &Caller, id: u64) -> Result<Experiment, Failure> {
    // This node usually has the newest state, and an experiment never changes its number.
    for consistency in [Consistency::Local, Consistency::Linearizable] {
        if let Some(found) = read(context, caller, id, consistency).await? {
            return Ok(found);
        }
    }
    Err(Failure::not_found(KIND, id.to_string()))
}

async fn read(
    context: &Context,
    caller: &Caller,
    id: u64,
    consistency: Consistency,
) -> Result<Option<Experiment>, Failure> {
    let query = move |view: &dyn StateReader| view.get(&Key::Experiment(id));
    match group::read_inline(context, caller, GroupId::CONTROL, consistency, query).await? {
        Some(Record::Experiment(experiment)) => Ok(Some(experiment)),
        _ => Ok((id == Experiment::DEFAULT).then(|| default_experiment(context))),
    }
}

/// The default experiment in its initial state.
fn default_experiment(context: &Context) -> Experiment {
    let catalog = context.control.current();
    Experiment::initial(
        catalog
            .cluster
            .as_ref()
            .map_or(Timestamp::default(), |cluster| cluster.created_at),
    )
}

/// The experiment with this name, deleted or not.
pub async fn experiment_named(context: &Context, caller: &Caller, name: &str) -> Result<Experiment, Failure> {
    if name == Experiment::DEFAULT_NAME {
        return experiment(context, caller, Experiment::DEFAULT).await;
    }
    let key = Key::ExperimentName(name.to_owned());
    let fresh = Consistency::Linearizable;
    match context.groups.get(caller, GroupId::CONTROL, key, fresh).await? {
        Some(Record::Number(id)) => match read(context, caller, id, fresh).await? {
            Some(experiment) => Ok(experiment),
            None => Err(Failure::not_found(KIND, name)),
        },
        _ => Err(Failure::not_found(KIND, name)),
    }
}

/// The experiment of a run or logged model.
pub async fn experiment_of_run(context: &Context, caller: &Caller, run: &str) -> Result<Experiment, Failure> {
    let groups = &context.groups;
    let key = Key::Run(run.to_owned(), RunPart::Head);
    // A run never changes its experiment.
    for consistency in [Consistency::Local, Consistency::Linearizable] {
        let found = groups.get(caller, groups.group_of_run(run), key.clone(), consistency);
        if let Some(Record::Run(found)) = found.await? {
            match experiment(context, caller, found.experiment).await {
                // The run is being purged with it.
                Err(Failure::NotFound { .. }) => break,
                result => return result,
            }
        }
    }
    Err(Failure::not_found("run", run))
}

/// The experiment with this name, which is created if it does not exist.
pub async fn ensure_experiment(
    context: &Context,
    caller: &Caller,
    name: &str,
) -> Result<Experiment, Failure> {
    match experiment_named(context, caller, name).await {
        Err(Failure::NotFound { .. }) => {}
        found => return found,
    }
    match create_experiment(context, caller, name, ExperimentOptions::default()).await {
        Err(Failure::Rejected(Rejection::Exists { .. })) => experiment_named(context, caller, name).await,
        created => created,
    }
}

/// The optional fields of a new experiment.
#[derive(Debug, Default)]
pub struct ExperimentOptions {
    /// Tags by name.
    pub tags: BTreeMap<String, String>,
    /// Where clients keep the files of its runs, if not in the cluster.
    pub artifact_location: Option<String>,
}

/// Creates an experiment. A name in use, even by a deleted experiment, is rejected with `Rejection::Exists`.
pub fn create_experiment<'a>(
    context: &'a Context,
    caller: &'a Caller,
    name: &'a str,
    ExperimentOptions {
        tags,
        artifact_location: files_at,
    }: ExperimentOptions,
) -> BoxFuture<'a, Result<Experiment, Failure>> {
    Box::pin(async move {
        let name = name.to_owned();
        let command = Command::Track(TrackingCommand::CreateExperiment { name, tags, files_at });
        let applied = context
            .groups
            .propose_unique(caller, GroupId::CONTROL, command)
            .await?;
        match applied.response {
            CommandOutput::Number(id) => read_after(context, caller, id, applied.position.index).await,
            other => Err(Failure::internal(
                "creating an experiment",
                format!("unexpected response {other:?}"),
            )),
        }
    })
}

/// Renames an experiment, sets or removes a tag, deletes or restores it. Its runs are deleted and restored with it.
pub fn change_experiment<'a>(
    context: &'a Context,
    caller: &'a Caller,
    id: u64,
    change: ExperimentChange,
) -> BoxFuture<'a, Result<(), Failure>> {
    Box::pin(async move {
        let caller = &super::audited::for_experiment(context, caller, id).await;
        if let ExperimentChange::Rename(name) = &change {
            let before = experiment(context, caller, id).await?.name;
            if home(context, caller, &before).await? != home(context, caller, name).await? {
                let reason =
                    format!("`{name}` belongs to a project in another namespace than the experiment's runs");
                return Err(Failure::invalid("name", reason));
            }
        }
        let command = Command::Track(TrackingCommand::ChangeExperiment(id, change));
        let applied = context
            .groups
            .propose_unique(caller, GroupId::CONTROL, command)
            .await?;
        read_after(context, caller, id, applied.position.index)
            .await
            .map(drop)
    })
}

/// Reads the experiment once this node has applied `index`, so that later reads here see the change.
async fn read_after(context: &Context, caller: &Caller, id: u64, index: u64) -> Result<Experiment, Failure> {
    let found = read(context, caller, id, Consistency::AtLeast(index)).await?;
    found.ok_or_else(|| Failure::not_found(KIND, id.to_string()))
}

/// The deletion time of each experiment, if any. Omits experiments that do not exist.
pub(super) async fn deletion_times(
    context: &Context,
    caller: &Caller,
    ids: &[u64],
) -> Result<BTreeMap<u64, Option<Timestamp>>, Failure> {
    let ids: BTreeSet<u64> = ids.iter().copied().collect();
    let keys = ids.iter().map(|id| Key::Experiment(*id)).collect();
    let control = GroupId::CONTROL;
    let fresh = Consistency::Linearizable;
    let found = context.groups.get_many(caller, control, keys, fresh).await?;
    let deletion = |(id, record)| match record {
        Some(Record::Experiment(experiment)) => Some((id, experiment.deleted_at)),
        _ => (id == Experiment::DEFAULT).then_some((id, None)),
    };
    Ok(ids.into_iter().zip(found).filter_map(deletion).collect())
}

/// An experiment's deletion time, if any. A purged experiment counts as deleted since the epoch.
pub(super) async fn deletion_time(
    context: &Context,
    caller: &Caller,
    id: u64,
) -> Result<Option<Timestamp>, Failure> {
    match experiment(context, caller, id).await {
        Ok(experiment) => Ok(experiment.deleted_at),
        Err(Failure::NotFound { .. }) => Ok(Some(Timestamp::default())),
        Err(failure) => Err(failure),
    }
}

/// The groups that store the runs of the experiment with this name.
pub(super) async fn home(context: &Context, caller: &Caller, name: &str) -> Result<Span, Failure> {
    let control = context.control.current();
    // The project is older than its experiments, so it is in the local replica from which this one was read.
    if control.unknown_qualifier(name).is_some() {
        let index = applied_index(context);
        context
            .control
            .wait_for(move |catalog| catalog.index >= index, caller.deadline)
            .await?;
    }
    Ok(context.groups.home(name))
}

/// The groups that store the runs of these experiments, in ascending order.
pub(super) async fn groups_of(
    context: &Context,
    caller: &Caller,
    ids: &[u64],
) -> Result<Vec<GroupId>, Failure> {
    let catalog = context.control.current();
    if catalog.homes().len() <= 1 && catalog.index >= applied_index(context) {
        return Ok(context.groups.data_groups().collect());
    }
    let mut groups = BTreeSet::new();
    for id in ids {
        let name = experiment(context, caller, *id).await?.name;
        groups.extend(home(context, caller, &name).await?.roots());
    }
    Ok(groups.into_iter().collect())
}

/// The last entry of the control group that this node has applied. Its catalog follows shortly.
fn applied_index(context: &Context) -> u64 {
    let applied = context.groups.applied(GroupId::CONTROL);
    applied.map_or(0, |applied| *applied.borrow())
}

/// The experiment, unless it is deleted or does not exist.
pub(super) async fn require_active(
    context: &Context,
    caller: &Caller,
    id: u64,
) -> Result<Experiment, Failure> {
    let experiment = experiment(context, caller, id).await?;
    match experiment.deleted_at {
        None => Ok(experiment),
        Some(_) => Err(Failure::Rejected(Rejection::WrongState {
            kind: KIND.to_owned(),
            name: experiment.name,
            state: "deleted".to_owned(),
            hint: "restore it first".to_owned(),
        })),
    }
}
