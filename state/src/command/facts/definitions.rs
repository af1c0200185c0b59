//! The facts about the commands that store a definition. Each pattern names every field, and is formatted manually.

use super::Stores::{Definitions, Nothing, Object};
use super::{ALWAYS, Facts, facts, needs};
use crate::access::ObjectKind;
use crate::catalog::window::Aggregate;
use crate::catalog::{Column, Entity, FeatureService, FeatureView, InstalledView, ViewSelection};
use crate::governance::audit::{alter, write};
use crate::governance::references::{self, Definition};
use crate::governance::residency::{Flow, flow};
use crate::governance::stored_files::{dataset_files, job_inputs};
use crate::jobs::dataset::{DatasetManifest, DatasetSpec, Spine};
use crate::jobs::job::{self, JobSpec};
use crate::jobs::pipeline::{LEGACY_GATE_METRICS, Pipeline};
use crate::machine::version::ClusterFeature::*;
use crate::machine::version::ClusterVersion;
use crate::monitoring::monitor::Monitor;
use crate::registry::VersionSpec;
use crate::rows::source::Source;
use crate::serving::deployment::Deployment;
use crate::serving::ensemble::Ensemble;

#[rustfmt::skip]
pub(super) fn entity(entity: &Entity) -> Facts<'_> {
    let Entity { name, description: _, join_keys: _, namespace: _, annotations } = entity;
    let effect = alter("apply entity").on(ObjectKind::Entity, name);
    facts(needs([(Annotations, !annotations.is_empty())]), effect, Definitions(vec![Definition::named("name", name)]))
}

#[rustfmt::skip]
pub(super) fn view(view: &FeatureView) -> Facts<'_> {
    let FeatureView {
        name, description: _, entity: _, columns, ttl_micros: _, future_tolerance_micros: _, aggregates, retention_micros, event_key, indexes,
        annotations, stream,
    } = view;
    let version = needs([
        (Annotations, !annotations.is_empty()),
        (Events, !event_key.is_empty()),
        (Expiry, retention_micros.is_some()),
        (ExtendedViews, !aggregates.iter().all(Aggregate::is_legacy)),
        (ExtendedWindows, aggregates.iter().any(Aggregate::needs_v3)),
        (Streams, stream.is_some()),
        (Vectors, !indexes.is_empty()),
    ]);
    let version = columns.iter().map(column).fold(version, Ord::max);
    facts(version, alter("apply view").on(ObjectKind::View, name), Definitions(vec![references::view(view)]))
}

#[rustfmt::skip]
fn column(column: &Column) -> ClusterVersion {
    let Column { name: _, data_type, nullable: _, rules: _, pii, renamed_from, model_readers } = column;
    needs([
        (ExtendedViews, *pii || !data_type.is_legacy()),
        (Revisions, renamed_from.is_some()),
        (ColumnGrants, !model_readers.is_empty()),
    ])
}

#[rustfmt::skip]
pub(super) fn installed_view(installed: &InstalledView) -> Facts<'_> {
    let InstalledView {
        id: _, schema_version: _, phase: _, join_keys: _, span: _, definition, changed_at: _, kept_since: _, loads: _, storage, succession,
        first_id, origins,
    } = installed;
    let version = needs([
        (Float32Comparisons, definition.aggregates.iter().any(Aggregate::is_rounded)),
        (Revisions, storage.is_some()),
        (ColumnGrants, installed.stored().has_grants()),
        (ProjectSuccession, succession.is_some() || first_id.is_some() || !origins.is_empty()),
    ]);
    facts(version.max(view(definition).version), alter("install view").on(ObjectKind::View, &definition.name), Nothing)
}

#[rustfmt::skip]
pub(super) fn service(service: &FeatureService) -> Facts<'_> {
    let FeatureService { name, description: _, views, request, annotations, transformations } = service;
    let version = needs([
        (Annotations, !annotations.is_empty()),
        (ExtendedViews, !transformations.is_empty() || !views.iter().all(ViewSelection::is_legacy)),
        (ExtendedWindows, transformations.iter().any(|it| it.expression.needs_v3())),
        (Lineage, request.iter().any(|it| it.pii)),
        (Vectors, request.iter().any(|it| it.data_type.is_sequence())),
    ]);
    facts(version, alter("apply service").on(ObjectKind::Service, name), Definitions(vec![references::service(service)]))
}

#[rustfmt::skip]
pub(super) fn source(source: &Source) -> Facts<'_> {
    let Source { name, view, from: _, rename: _, every_micros: _, skip_lost: _, options } = source;
    let version = needs([(Sources, true), (SourceOptions, !options.is_empty() || source.renames_metadata())]);
    let effect = alter("apply source").on_part(ObjectKind::Cluster, "source", name).detail(format!("into view {view}"));
    let definition = Definition::named("name", name).uses("view", [view]);
    facts(version, effect, Object { name, definition, flows: flow::of_source(source), files: Vec::new() })
}

#[rustfmt::skip]
pub(super) fn model(name: &str) -> Facts<'_> {
    let stores = Object { name, definition: Definition::named("name", name), flows: Vec::new(), files: Vec::new() };
    facts(ALWAYS, write("create model").on(ObjectKind::Model, name), stores)
}

#[rustfmt::skip]
pub(super) fn version<'a>(model: &'a str, spec: &'a VersionSpec) -> Facts<'a> {
    let VersionSpec {
        artifacts, algorithm: _, signature: _, service: _, lineage, metrics: _, profile: _, classes, service_revision, inputs_digest,
        verification, typed,
    } = spec;
    let version = needs([
        (ExtendedTraining, !classes.is_empty()),
        (Lineage, lineage.training.is_some()),
        (ModelImports, verification.is_some()),
        (Revisions, service_revision.is_some() || inputs_digest.is_some()),
        (TypedModels, typed.is_some()),
    ]);
    let (definition, flows) = (references::version(model, spec), flow::of_version(model, spec));
    let stores = Object { name: model, definition, flows, files: artifacts.iter().collect() };
    facts(version, write("create version").on(ObjectKind::Model, model), stores)
}

#[rustfmt::skip]
pub(super) fn deployment(spec: &Deployment) -> Facts<'_> {
    let Deployment {
        name, model: _, target: _, replicas: _, queue_limit: _, log_predictions: _, log_retention_micros, ensemble, rollout, scaling, labels,
        outputs, retrieval, log_sample, max_staleness_micros,
    } = spec;
    let version = needs([
        (Autoscaling, scaling.is_some()),
        (Ensembles, ensemble.is_some()),
        (PredictionLog, log_retention_micros.is_some()),
        (Rollouts, rollout.is_some()),
        (Comparisons, rollout.iter().any(|it| !it.limits.quality.is_empty())),
        (DegradedMode, max_staleness_micros.is_some()),
        (DeploymentOutputs, !outputs.is_empty() || retrieval.is_some()),
        (LabelPolicies, labels.is_some()),
        (Revisions, ensemble.iter().any(Ensemble::is_service_only)),
        (SpreadLogs, log_sample.is_some()),
    ]);
    let detail = match rollout {
        Some(rollout) => format!("{} with a {}-step rollout", spec.primary(), rollout.steps.len()),
        None => spec.primary().to_string(),
    };
    let effect = alter("apply deployment").on(ObjectKind::Deployment, name).detail(detail);
    facts(version, effect, Definitions(vec![references::deployment(spec)]))
}

#[rustfmt::skip]
pub(super) fn monitor(monitor: &Monitor) -> Facts<'_> {
    let Monitor {
        name, deployment, window_micros: _, rows_min: _, psi_threshold: _, js_threshold: _, ks_threshold: _, new_category_share: _,
        drift_share: _, watch: _, pipeline, segments, reference, defaults, quality,
    } = monitor;
    let version = needs([
        (DriftDetails, !segments.is_empty() || reference.is_some() || !defaults.is_empty()),
        (LabelPolicies, quality.is_some()),
    ]);
    let definition = Definition::named("name", name).uses("deployment", [deployment]).uses("pipeline", pipeline);
    facts(version, alter("apply monitor").on(ObjectKind::Deployment, deployment).detail(name), Definitions(vec![definition]))
}

#[rustfmt::skip]
pub(super) fn dataset(manifest: &DatasetManifest) -> Facts<'_> {
    let DatasetManifest {
        spec, version: _, log_indexes: _, view_versions: _, artifact: _, rows: _, columns: _, partitions: _, content: _, created_at: _,
        cutoff: _, masked, erased_at: _, service_revision, labels, part_rows, pinned_at, files, rewritten,
    } = manifest;
    let DatasetSpec { name, service: _, spine, label: _, keep_ties, sampling } = spec;
    let version = needs([
        (Erasure, !masked.is_empty()),
        (PredictionLog, matches!(spine, Spine::Served { .. })),
        (DatasetBuilds, matches!(spine, Spine::Grid(_)) || part_rows.is_some() || pinned_at.is_some() || *keep_ties || sampling.is_some()),
        (LabelPolicies, labels.is_some()),
        (OutputFiles, !files.is_empty()),
        (Revisions, service_revision.is_some()),
        (Suppression, rewritten.is_some()),
    ]);
    let (definition, flows) = (references::dataset(spec), Flow::of_dataset(spec, *service_revision));
    let stores = Object { name, definition, flows, files: dataset_files(manifest) };
    facts(version, write("register dataset").on(ObjectKind::Dataset, name), stores)
}

#[rustfmt::skip]
pub(super) fn job<'a>(id: &'a str, spec: &'a JobSpec) -> Facts<'a> {
    let JobSpec {
        dataset: _, dataset_version: _, algorithm: _, parameters: _, seed: _, exclude: _, model: _, alias: _, batch, text_parameters, search,
        run, build,
    } = spec;
    let version = needs([
        (CustomJobs, run.is_some()),
        (ExtendedTraining, search.is_some() || !text_parameters.is_empty()),
        (DatasetBuilds, build.is_some()),
        (Projects, run.iter().any(|it| it.project.is_some())),
    ]);
    let version = batch.iter().map(batch_prediction).fold(version, Ord::max);
    let (effect, definition) = match build {
        Some(it) => (write("build dataset").on(ObjectKind::Dataset, &it.spec.name).detail(format!("job {id}")), references::dataset(&it.spec)),
        None => (write("submit job").on(ObjectKind::Job, id), references::job(id, spec)),
    };
    facts(version, effect, Object { name: id, definition, flows: Flow::of_job(id, spec), files: job_inputs(spec) })
}

#[rustfmt::skip]
fn batch_prediction(batch: &job::BatchPrediction) -> ClusterVersion {
    let job::BatchPrediction {
        deployment: _, version: _, file: _, rows: _, partition_rows: _, raw: _, as_of: _, service, pinned_deployment, sources: _, input,
    } = batch;
    needs([
        (BatchPrediction, true),
        (Revisions, service.is_some() || pinned_deployment.is_some()),
        (ScheduledPredictions, input.is_some()),
    ])
}

#[rustfmt::skip]
pub(super) fn pipeline(pipeline: &Pipeline) -> Facts<'_> {
    let Pipeline {
        name, model: _, alias: _, dataset: _, lookback_micros: _, algorithm: _, parameters: _, seed: _, exclude: _, holdout_micros: _,
        gate_metric, gate_margin: _, cooldown_micros: _, text_parameters, schedule, run, label_maturity_micros, predict, paused, owner,
    } = pipeline;
    let version = needs([
        (CustomJobs, run.is_some()),
        (ExtendedTraining, !text_parameters.is_empty()),
        (Schedules, schedule.is_some() || !["auc", "log_loss"].contains(&gate_metric.as_str())),
        (LabelPolicies, label_maturity_micros.is_some()),
        (Projects, run.iter().any(|it| it.project.is_some())),
        (ScheduledPredictions, predict.is_some() || *paused || !LEGACY_GATE_METRICS.contains(&gate_metric.as_str())),
        (Owners, owner.is_some() || pipeline.owner().is_some_and(|it| it.secret().is_some())),
    ]);
    facts(version, alter("apply pipeline").on(ObjectKind::Pipeline, name), Definitions(vec![references::pipeline(pipeline)]))
}
