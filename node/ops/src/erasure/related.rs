//! Reports the rows and copies that refer to the entities, but that an erasure by these join keys cannot delete.

use std::collections::{BTreeMap, BTreeSet};
use std::slice;

use covey_auth::Visibility;
use covey_membership::backup::schedules;
use covey_runtime::error::Failure;
use covey_runtime::rows::quoted;
use covey_state::access::ObjectKind;
use covey_state::access::project::project_of;
use covey_state::catalog::{InstalledView, is_lookup_key};
use covey_state::jobs::pipeline::{Pipeline, PredictInput};
use covey_state::rows::source::SourceRecord;
use covey_state::{Key, Record};

use super::lineage::selection_of;
use super::streams;
use super::{Report, Run};

/// Adds them to the report.
pub(super) async fn report(run: &Run<'_>, report: &mut Report) -> Result<(), Failure> {
    report_entities(run, report);
    report_views(run, report);
    report_joined_values(run, report);
    for pipeline in pipelines(run).await?.values() {
        report_predictions(run, pipeline, report);
    }
    for (_, record) in run
        .ctx
        .groups
        .list(run.caller, Key::Source(String::new()))
        .await?
    {
        let Ok(SourceRecord { source, .. }) = SourceRecord::try_from(record) else {
            continue;
        };
        let mut views = run
            .catalog
            .views
            .values()
            .filter(|view| view.definition.is_fed_by(&source.view));
        if views.any(|view| run.target.owns(view) || !key_columns(run, view).is_empty()) {
            let from = &source.from;
            report.left.add(run, (ObjectKind::View, &source.name), |name| {
                if run.is_v3() {
                    format!("`{from}`, from which source `{name}` reads: delete their rows there")
                } else {
                    format!("`{from}`, from which source `{name}` may ingest their rows again")
                }
            });
        }
    }
    report_backups(run, report);
    Ok(())
}

/// Reports the entities that have some of the join keys among their own.
fn report_entities(run: &Run<'_>, report: &mut Report) {
    let target = run.target;
    for entity in run.catalog.entities.values() {
        let names: Vec<&String> = entity.join_keys.iter().map(|key| &key.name).collect();
        if target.has_project(project_of(&entity.name))
            && !(target.is_exclusive() && names.len() == target.names.len())
            && names.iter().any(|name| target.names.contains(name))
            && target
                .entities
                .iter()
                .all(|(erased, _)| erased.name != entity.name)
        {
            report
                .left
                .add(run, (ObjectKind::Entity, &entity.name), |entity| {
                    format!(
                        "rows of entity `{entity}`: name all its join keys, {}, to erase them",
                        quoted(&names)
                    )
                });
        }
    }
}

/// Whether a view belongs to a stored stream whose events are not erased.
fn is_of_other_stream(run: &Run<'_>, view: &InstalledView) -> bool {
    let stream = view.definition.stream.as_ref();
    stream.is_some_and(|name| run.catalog.views.contains_key(name)) && !streams::covers(run, view)
}

/// Whether the report lists a view that has the entities' join keys in a column.
pub(super) fn reports_views(run: &Run<'_>) -> bool {
    run.catalog
        .views
        .values()
        .any(|view| !key_columns(run, view).is_empty())
}

fn report_views(run: &Run<'_>, report: &mut Report) {
    for view in run.catalog.views.values() {
        let mut columns = key_columns(run, view);
        if streams::covers(run, view) {
            let erased: Vec<_> = run
                .target
                .names
                .iter()
                .filter_map(|name| view.key_fields(slice::from_ref(name)))
                .collect();
            columns.retain(|column| {
                view.key_fields(&[(*column).to_owned()])
                    .is_none_or(|it| !erased.contains(&it))
            });
        }
        if !columns.is_empty() {
            let names: Vec<&String> = view.join_keys.iter().map(|key| &key.name).collect();
            report
                .left
                .add(run, (ObjectKind::View, &view.definition.name), |view| {
                    format!(
                        "rows of view `{view}` with column {}: they are found by {}; until they are erased, the next build or rebuild of a \
                         training set that reads them includes them again",
                        quoted(&columns),
                        quoted(&names)
                    )
                });
        }
    }
}

/// Reports the entities' values that windows have joined to events by columns with other names than the join keys.
fn report_joined_values(run: &Run<'_>, report: &mut Report) {
    let mut found = BTreeSet::new();
    for reader in run.catalog.views.values() {
        let Some(stream) = &reader.definition.stream else {
            continue;
        };
        for join in &reader.stored().joined {
            let table = run.catalog.views.get(&join.view);
            let is_erased = table.is_some_and(|it| run.target.owns(it));
            if is_erased && join.keys.iter().any(|(key, column)| key != column) {
                let columns: Vec<&String> = join.keys.values().collect();
                found.insert((stream, &join.view, columns));
            }
        }
    }
    for (stream, table, columns) in found {
        let table = run.mention(ObjectKind::View, table);
        report.left.add(run, (ObjectKind::View, stream), |stream| {
            format!(
                "the values of view `{table}` that windows have joined to events of `{stream}`: erase those events by {}",
                quoted(&columns)
            )
        });
    }
}

/// The columns of a view that hold or held the entities' join keys: under their name, under an alias, or for a chained lookup.
fn key_columns<'a>(run: &Run<'_>, view: &'a InstalledView) -> Vec<&'a str> {
    let name = &view.definition.name;
    let mut names = BTreeSet::new();
    if run.target.has_project(project_of(name)) {
        names.extend(run.target.names.iter().map(String::as_str));
    }
    for (definitions, columns) in &run.lineage.services {
        for alias in columns.bound.iter().flatten() {
            if is_lookup_key(alias) {
                let selection = selection_of(definitions, alias).filter(|selection| selection.view == *name);
                names.extend(
                    selection.and_then(|selection| alias.strip_prefix(selection.name_of("").as_str())),
                );
            } else if project_of(&definitions.service.name) == project_of(name) {
                names.insert(alias.as_str());
            }
        }
    }
    for reader in run
        .catalog
        .views
        .values()
        .filter(|it| it.definition.stream == view.definition.stream)
    {
        for join in &reader.stored().joined {
            if run
                .catalog
                .views
                .get(&join.view)
                .is_some_and(|it| run.target.owns(it))
            {
                names.extend(join.keys.values().map(String::as_str));
            }
        }
    }
    // The request has said that the IDs of other streams are unrelated, although they have the same name.
    if run.target.is_exclusive() && is_of_other_stream(run, view) {
        names.retain(|name| view.definition.event_key.iter().all(|key| key != name));
    }
    let mut found = Vec::new();
    for column in &view.stored().columns {
        if names.contains(column.last_name())
            || column
                .renamed_from
                .as_deref()
                .is_some_and(|it| names.contains(it))
        {
            found.push(column.last_name());
        }
    }
    found
}

/// The current and past declarations of the pipelines that write predictions, one for each name and view.
async fn pipelines(run: &Run<'_>) -> Result<BTreeMap<(String, String), Pipeline>, Failure> {
    let mut all = Vec::new();
    for (_, record) in run
        .ctx
        .groups
        .list(run.caller, Key::PipelineRun(String::new(), 0))
        .await?
    {
        if let Record::PipelineRun(past) = record {
            all.push(past.pipeline);
        }
    }
    all.extend(run.catalog.pipelines.values().cloned());
    let with_key = |pipeline: Pipeline| {
        Some((
            (pipeline.name.clone(), pipeline.predict.as_ref()?.into.clone()),
            pipeline,
        ))
    };
    Ok(all.into_iter().filter_map(with_key).collect())
}

/// Reports a view of another entity that receives predictions from the entities' features.
fn report_predictions(run: &Run<'_>, pipeline: &Pipeline, report: &mut Report) {
    let Some(predict) = &pipeline.predict else { return };
    let is_scored = matches!(&predict.input, PredictInput::Entities(view) if run.target.has_view(view));
    let is_fed = if run.catalog.deployments.contains_key(&predict.deployment) {
        run.lineage.feeds_deployment(&predict.deployment)
    } else {
        run.lineage.reaches(project_of(&predict.deployment))
    };
    if (is_scored || is_fed)
        && run
            .catalog
            .views
            .get(&predict.into)
            .is_some_and(|view| !run.target.owns(view))
    {
        let pipeline = run.mention(ObjectKind::Pipeline, &pipeline.name);
        report.left.add(run, (ObjectKind::View, &predict.into), |view| {
            format!(
                "rows of view `{view}`, which pipeline `{pipeline}` may have predicted from their features"
            )
        });
    }
}

fn report_backups(run: &Run<'_>, report: &mut Report) {
    if run.visibility.is_none_or(Visibility::sees_cluster) {
        for state in schedules::all(run.catalog) {
            let name = &state.spec.name;
            let destination = &state.spec.destination;
            report.left.add_general(format!(
                "earlier backups of schedule `{name}` in `{destination}`, until they expire"
            ));
        }
    } else if schedules::all(run.catalog).next().is_some() {
        report
            .left
            .add_general("earlier scheduled backups of the cluster, until they expire".to_owned());
    }
}
