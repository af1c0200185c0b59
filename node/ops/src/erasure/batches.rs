//! Erases the input and output files of batch predictions that contain an entity. The output has the same rows as the input.

use std::collections::BTreeSet;

use covey_cluster::Consistency;
use covey_datasets::dataset;
use covey_datasets::dataset::row_search::KeyFile;
use covey_runtime::error::{Failure, chain};
use covey_runtime::rows::quoted;
use covey_state::access::ObjectKind;
use covey_state::catalog::is_lookup_key;
use covey_state::catalog::revision::{ServiceRef, ServiceRevision};
use covey_state::governance::erasure::Erasure;
use covey_state::jobs::job::{BatchPrediction, Job};
use covey_state::jobs::pipeline::PredictInput;
use covey_state::registry::{VersionId, VersionSpec};
use covey_state::{Key, Record};

use super::contents::{self, CHAINED, NO_REVISION};
use super::datasets::DatasetFindings;
use super::lineage::{KeyColumns, has_key};
use super::lookups::Lookups;
use super::{Finding, Report, Run, replays};

/// Whether a batch prediction's files contain the entities.
enum Outcome {
    Present,
    Absent,
    /// It cannot be determined, for this reason.
    Possible(String),
}

/// Erases the files, and reports those that cannot be erased. Returns the jobs whose files hold, held or may hold the entities.
pub(super) async fn erase(
    run: &Run<'_>,
    sets: &DatasetFindings,
    report: &mut Report,
) -> Result<BTreeSet<String>, Failure> {
    let mut affected = BTreeSet::new();
    let mut lookups = Lookups::default();
    for (_, record) in run.ctx.groups.list(run.caller, Key::Job(String::new())).await? {
        let Record::Job(job) = record else { continue };
        let Some(batch) = &job.spec.batch else { continue };
        let subject = (ObjectKind::Job, job.id.as_str());
        let set = sets
            .get(&(job.spec.dataset.clone(), job.spec.dataset_version))
            .copied();
        let is_reached = run.lineage.reaches(run.project_of(ObjectKind::Job, &job.id))
            || set.is_some_and(|set| set != Finding::Absent)
            || !run
                .copies
                .of_project(run.project_of(ObjectKind::Job, &job.id))
                .is_empty()
            || match &batch.input {
                Some(PredictInput::Entities(view)) => run.target.has_view(view),
                Some(PredictInput::Grid(_)) => job.erased_at.is_none(),
                Some(PredictInput::Replay(_)) | None => false,
            }
            || pinned_columns(run, &job, batch)
                .iter()
                .any(|columns| !columns.bound.is_empty());
        if !is_reached {
            continue;
        }
        if job.erased_at.is_some() {
            affected.insert(job.id.clone());
            continue;
        }
        let what = if batch.replay.is_some() { "replay" } else { "batch prediction" };
        let reason = match search(run, &job, batch, set, &mut lookups).await {
            Ok(Outcome::Absent) => continue,
            Ok(Outcome::Present) if job.state.is_final() => {
                let group = run.ctx.groups.group_of_name(&job.id);
                let id = job.id.clone();
                report.propose(run, group, subject, Erasure::Job { id }).await?;
                report.record(run, what, subject, job.result_rows());
                affected.insert(job.id.clone());
                continue;
            }
            Ok(Outcome::Present) => {
                "is still running: repeat the erasure when it has finished, or cancel it first".to_owned()
            }
            Ok(Outcome::Possible(doubt)) => format!("may hold them: {doubt}"),
            Err(failure) => format!("cannot be read: {}", chain(&failure)),
        };
        report.left.add(run, subject, |id| {
            format!("files of {what} `{id}`, which {reason}")
        });
        affected.insert(job.id.clone());
    }
    Ok(affected)
}

/// Searches the input by the lineage of the job, and by that of its training set, whose finding is `set`.
async fn search(
    run: &Run<'_>,
    job: &Job,
    batch: &BatchPrediction,
    set: Option<Finding>,
    lookups: &mut Lookups,
) -> Result<Outcome, Failure> {
    if batch.replay.is_some() {
        let is_present = replays::holds_entities(run, job, batch).await?;
        return Ok(if is_present { Outcome::Present } else { Outcome::Absent });
    }
    let set = match set {
        Some(Finding::ErasedEarlier) => search_erased_set(run, job).await?,
        other => other,
    };
    if set == Some(Finding::Present) {
        return Ok(Outcome::Present);
    }
    let project = run.project_of(ObjectKind::Job, &job.id);
    let file = KeyFile::open(run.ctx, &job.id, &batch.file).await?;
    let mut candidates = pinned_columns(run, job, batch);
    if candidates.is_empty() && version(run, job, batch).is_none_or(|spec| spec.service.is_some()) {
        let fits = |definitions: &ServiceRevision| file.columns.iter().any(|name| has_key(definitions, name));
        candidates = run.lineage.candidates(project, fits);
    }
    let mut columns = KeyColumns::agreed(&candidates);
    if let Some(view) = input_view(run, batch)
        .await?
        .and_then(|name| run.catalog.views.get(&name))
    {
        columns.add_view(run.target, view, None);
    }
    let mut filters = run.copies.of_project(project);
    if !filters.is_empty() && !job.output.is_empty() {
        let output = KeyFile::open(run.ctx, &job.id, &job.output).await?;
        if output.has_row(run.ctx, &filters).await? {
            return Ok(Outcome::Present);
        }
    }
    for names in &columns.identifying(run.target, project) {
        filters.extend(columns.filters(run.target, names));
    }
    if file.has_row(run.ctx, &filters).await? || has_lookup(run, job, batch, &file, lookups).await? {
        return Ok(Outcome::Present);
    }
    for names in &columns.related {
        let filters = columns.filters(run.target, names);
        if file.has_row(run.ctx, &filters).await? {
            let doubt = format!(
                "it has their key in {}, by which it read none of their features",
                quoted(names)
            );
            return Ok(Outcome::Possible(doubt));
        }
    }
    let doubt = match set {
        Some(Finding::Possible) => Some("its training set may hold them"),
        _ => find_doubt(run, job, batch, &file, &columns, set),
    };
    Ok(doubt.map_or(Outcome::Absent, |doubt| Outcome::Possible(doubt.to_owned())))
}

/// Whether a chained lookup leads from a row of the input to the entities.
async fn has_lookup(
    run: &Run<'_>,
    job: &Job,
    batch: &BatchPrediction,
    file: &KeyFile,
    lookups: &mut Lookups,
) -> Result<bool, Failure> {
    if batch.raw {
        return Ok(false);
    }
    let mut filters = Vec::new();
    for service in pinned_services(run, job, batch) {
        let Ok(definitions) = run.catalog.definitions(service) else {
            continue;
        };
        for names in KeyColumns::of_service(run.target, &definitions).bound {
            // A training set has the key that the lookup found.
            let is_recorded = !job.spec.dataset.is_empty() && file.has(&names);
            if !is_recorded && names.iter().any(|name| is_lookup_key(name)) {
                filters.extend(lookups.requests(run, &definitions, &names).await?);
            }
        }
    }
    file.has_row(run.ctx, &filters).await
}

/// Why a file without the entities' keys may have predictions or features of them.
fn find_doubt(
    run: &Run<'_>,
    job: &Job,
    batch: &BatchPrediction,
    file: &KeyFile,
    columns: &KeyColumns,
    set: Option<Finding>,
) -> Option<&'static str> {
    let missing: Vec<&Vec<String>> = columns.bound.iter().filter(|names| !file.has(names)).collect();
    let lacks_keys = columns.bound.is_empty() || !missing.is_empty();
    if !batch.raw && missing.iter().copied().flatten().any(|name| is_lookup_key(name)) {
        return Some(CHAINED);
    }
    let is_legacy = |spec: &VersionSpec| spec.service_revision.is_none() && run.lineage.feeds_version(spec);
    if !batch.raw && lacks_keys && version(run, job, batch).is_some_and(is_legacy) {
        return Some(NO_REVISION);
    }
    let is_own = run.target.has_project(run.project_of(ObjectKind::Job, &job.id));
    let has_keys =
        missing.is_empty() && (!columns.bound.is_empty() || !is_own || file.has(&run.target.names));
    let has_features = file.columns.iter().any(|column| run.target.is_feature(column));
    // The lineage of a training set covers the features in its file.
    (set.is_none() && has_features && !has_keys)
        .then_some("it has features of their views without the join keys")
}

fn version<'a>(run: &'a Run<'_>, job: &Job, batch: &BatchPrediction) -> Option<&'a VersionSpec> {
    run.lineage.versions.get(&VersionId {
        model: job.spec.model.clone(),
        number: batch.version,
    })
}

/// The service revisions that a job and its model version have pinned.
fn pinned_services<'a>(run: &'a Run<'_>, job: &Job, batch: &'a BatchPrediction) -> Vec<ServiceRef<'a>> {
    let own = batch
        .service
        .as_ref()
        .map(|it| ServiceRef::pinned(&it.name, Some(it.revision)));
    own.into_iter()
        .chain(version(run, job, batch).and_then(VersionSpec::pinned_service))
        .chain(
            batch
                .pinned_deployment
                .as_ref()
                .and_then(|it| it.rules_reference()),
        )
        .collect()
}

/// The columns of the [`pinned_services`].
fn pinned_columns(run: &Run<'_>, job: &Job, batch: &BatchPrediction) -> Vec<KeyColumns> {
    pinned_services(run, job, batch)
        .into_iter()
        .filter_map(|service| run.lineage.columns_of(service))
        .collect()
}

/// The view whose entities a pipeline has scored.
async fn input_view(run: &Run<'_>, batch: &BatchPrediction) -> Result<Option<String>, Failure> {
    Ok(match &batch.input {
        None | Some(PredictInput::Replay(_)) => None,
        Some(PredictInput::Entities(view)) => Some(view.clone()),
        Some(PredictInput::Grid(name)) => {
            let newest = dataset::list(run.ctx, run.caller, name).await?.pop();
            newest.and_then(|manifest| manifest.spec.spine.view().map(str::to_owned))
        }
    })
}

/// Searches the file of an erased training set, which the job still references.
async fn search_erased_set(run: &Run<'_>, job: &Job) -> Result<Option<Finding>, Failure> {
    let groups = &run.ctx.groups;
    let name = &job.spec.dataset;
    if run.caller.skips(groups.group_of_name(name)) {
        return Ok(None);
    }
    let key = Key::Dataset(name.clone(), job.spec.dataset_version);
    match groups
        .get(
            run.caller,
            groups.group_of_name(name),
            key,
            Consistency::Linearizable,
        )
        .await?
    {
        Some(Record::Dataset(manifest)) => Ok(Some(contents::search(run, &manifest).await?.finding())),
        _ => Ok(None),
    }
}
