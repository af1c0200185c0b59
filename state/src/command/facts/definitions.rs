//! The facts about the commands that store a definition. Each definition states its cluster version next to its fields.

use super::Stores::{Definitions, Nothing, Object};
use super::{ALWAYS, Facts, facts};
use crate::access::ObjectKind;
use crate::catalog::{Entity, FeatureService, FeatureView, InstalledView};
use crate::governance::audit::{alter, write};
use crate::governance::references::{self, Definition};
use crate::governance::residency::{Flow, flow};
use crate::governance::stored_files::{dataset_files, job_inputs};
use crate::jobs::dataset::{DatasetManifest, DatasetSpec};
use crate::jobs::job::JobSpec;
use crate::jobs::pipeline::Pipeline;
use crate::monitoring::monitor::Monitor;
use crate::registry::VersionSpec;
use crate::rows::source::Source;
use crate::serving::deployment::Deployment;

#[rustfmt::skip]
pub(super) fn entity(entity: &Entity) -> Facts<'_> {
    let Entity { name, .. } = entity;
    let effect = alter("apply entity").on(ObjectKind::Entity, name);
    facts(entity.required_version(), effect, Definitions(vec![Definition::named("name", name)]))
}

#[rustfmt::skip]
pub(super) fn view(view: &FeatureView) -> Facts<'_> {
    let FeatureView { name, .. } = view;
    facts(view.required_version(), alter("apply view").on(ObjectKind::View, name), Definitions(vec![references::view(view)]))
}

#[rustfmt::skip]
pub(super) fn installed_view(installed: &InstalledView) -> Facts<'_> {
    let InstalledView { definition, .. } = installed;
    facts(installed.required_version(), alter("install view").on(ObjectKind::View, &definition.name), Nothing)
}

#[rustfmt::skip]
pub(super) fn service(service: &FeatureService) -> Facts<'_> {
    let FeatureService { name, .. } = service;
    facts(service.required_version(), alter("apply service").on(ObjectKind::Service, name), Definitions(vec![references::service(service)]))
}

#[rustfmt::skip]
pub(super) fn source(source: &Source) -> Facts<'_> {
    let Source { name, view, .. } = source;
    let effect = alter("apply source").on_part(ObjectKind::Cluster, "source", name).detail(format!("into view {view}"));
    let definition = Definition::named("name", name).uses("view", [view]);
    facts(source.required_version(), effect, Object { name, definition, flows: flow::of_source(source), files: Vec::new() })
}

#[rustfmt::skip]
pub(super) fn model(name: &str) -> Facts<'_> {
    let stores = Object { name, definition: Definition::named("name", name), flows: Vec::new(), files: Vec::new() };
    facts(ALWAYS, write("create model").on(ObjectKind::Model, name), stores)
}

#[rustfmt::skip]
pub(super) fn version<'a>(model: &'a str, spec: &'a VersionSpec) -> Facts<'a> {
    let VersionSpec { artifacts, .. } = spec;
    let definition = references::version(model, spec);
    let flows = flow::of_version(model, spec);
    let stores = Object { name: model, definition, flows, files: artifacts.iter().collect() };
    facts(spec.required_version(), write("create version").on(ObjectKind::Model, model), stores)
}

#[rustfmt::skip]
pub(super) fn deployment(spec: &Deployment) -> Facts<'_> {
    let Deployment { name, rollout, .. } = spec;
    let detail = match rollout {
        Some(rollout) => format!("{} with a {}-step rollout", spec.primary(), rollout.steps.len()),
        None => spec.primary().to_string(),
    };
    let effect = alter("apply deployment").on(ObjectKind::Deployment, name).detail(detail);
    facts(spec.required_version(), effect, Definitions(vec![references::deployment(spec)]))
}

#[rustfmt::skip]
pub(super) fn monitor(monitor: &Monitor) -> Facts<'_> {
    let Monitor { name, deployment, pipeline, .. } = monitor;
    let definition = Definition::named("name", name).uses("deployment", [deployment]).uses("pipeline", pipeline);
    facts(monitor.required_version(), alter("apply monitor").on(ObjectKind::Deployment, deployment).detail(name), Definitions(vec![definition]))
}

#[rustfmt::skip]
pub(super) fn dataset(manifest: &DatasetManifest) -> Facts<'_> {
    let DatasetManifest { spec, service_revision, .. } = manifest;
    let DatasetSpec { name, .. } = spec;
    let definition = references::dataset(spec);
    let flows = Flow::of_dataset(spec, *service_revision);
    let stores = Object { name, definition, flows, files: dataset_files(manifest) };
    facts(manifest.required_version(), write("register dataset").on(ObjectKind::Dataset, name), stores)
}

#[rustfmt::skip]
pub(super) fn job<'a>(id: &'a str, spec: &'a JobSpec) -> Facts<'a> {
    let JobSpec { build, .. } = spec;
    let (effect, definition) = match build {
        Some(it) => (write("build dataset").on(ObjectKind::Dataset, &it.spec.name).detail(format!("job {id}")), references::dataset(&it.spec)),
        None => (write("submit job").on(ObjectKind::Job, id), references::job(id, spec)),
    };
    facts(spec.required_version(), effect, Object { name: id, definition, flows: Flow::of_job(id, spec), files: job_inputs(spec) })
}

#[rustfmt::skip]
pub(super) fn pipeline(pipeline: &Pipeline) -> Facts<'_> {
    let Pipeline { name, .. } = pipeline;
    facts(pipeline.required_version(), alter("apply pipeline").on(ObjectKind::Pipeline, name), Definitions(vec![references::pipeline(pipeline)]))
}
