//! Validates a replay, and fixes its inputs in a job.

use std::collections::BTreeSet;

use covey_features::prediction_log;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_runtime::lineage;
use covey_runtime::rows::quoted;
use covey_runtime::running_jobs::wake_coordinator;
use covey_serving::ModelSelection;
use covey_state::access::project::project_of;
use covey_state::catalog::revision::ServiceRef;
use covey_state::catalog::rule_features::{RulesService, declared_name};
use covey_state::catalog::transformation::Transformation;
use covey_state::governance::lineage::Owner;
use covey_state::governance::residency::Flow;
use covey_state::jobs::job::{BatchPrediction, Job, JobSpec};
use covey_state::jobs::replay::{PROPOSED_REVISION, Replay, SEGMENT_COLUMNS_MAX, THRESHOLDS_MAX};
use covey_state::machine::validation::wrong_state;
use covey_state::serving::checks::check_deployment;
use covey_state::serving::deployment::{Deployment, DeploymentRecord, Target};
use covey_state::serving::outputs::Output;
use covey_state::{ClusterFeature, Command, DataType, Rejection};
use futures::future::BoxFuture;

use super::cost::{Costs, LABEL};
use super::edits::{self, DECISION, THRESHOLD};
use super::features::needed;
use super::side::Sides;
use super::{events, period, proposal};
use crate::{JOB_PART, batch_job};

const FALLBACK_WARNING: &str = "the fallback is not replayed: the log lacks the decisions of a constant one, and `is_fallback` is always false";

/// The job for a request. `planned` is the catalog with the request's definitions, if it has any. The caller authorizes the result.
pub fn prepare<'a>(
    context: &'a Context,
    caller: &'a Caller,
    mut request: v1::SubmitReplayRequest,
    planned: Option<&'a ControlState>,
) -> BoxFuture<'a, Result<JobSpec, Failure>> {
    Box::pin(async move {
        let catalog = context.control.current();
        let name = request.deployment.clone();
        if catalog.version().lacks(ClusterFeature::Replays) {
            let hint = "finish the upgrade with `covey upgrade finalize`";
            return Err(wrong_state(
                "cluster version",
                &catalog.version().to_string(),
                "too old for replays",
                hint,
            )
            .into());
        }
        let record = catalog.deployments.get(&name);
        let record = record.ok_or_else(|| context.control.missing("deployment", &name))?;
        let now = context.clock.now();
        let period = period::of(&request, &record.spec, now)?;
        let mut spec = proposed_spec(&record.spec, &mut request)?;
        let keeps_models = request.version == 0 && spec.has_models_of(&record.spec);
        let planned = planned.unwrap_or(&catalog);
        let mut rules = None;
        if let Some(service) = spec.rules_service.as_mut().filter(|it| it.revision.is_none()) {
            rules = Some(
                planned
                    .definitions(ServiceRef::current(&service.name))?
                    .into_owned(),
            );
            service.revision = Some(PROPOSED_REVISION);
        }
        let baseline = covey_serving::select_models_of(context, caller, record).await?;
        let mut proposed = proposed_record(&catalog, record, spec);
        if !keeps_models {
            proposed.progress = None;
        }
        let selection = covey_serving::select_models_of(context, caller, &proposed).await?;
        let mut warnings = Vec::from_iter(covey_drift::flush_predictions(context, caller, &name).await);
        // Counted before the log is pinned, so that later predictions do not appear to be missing.
        let (mut traffic, served) = period::traffic(context, caller, &name, &period).await?;
        if let Some(ensemble) = &record.spec.ensemble {
            // The counters have a prediction once for each of its models, and not at all for a constant fallback.
            traffic = None;
            if ensemble.fallback.is_some() {
                warnings.push(FALLBACK_WARNING.to_owned());
            }
        }
        let replay = Replay {
            from: period.start,
            until: period.end,
            log_indexes: prediction_log::pin(context, caller, &name).await?,
            baseline: pinned(record, &baseline),
            baseline_service: baseline.service,
            keeps_models,
            has_current_data: request.current_data,
            proposed_views: rules
                .as_ref()
                .map(|it| proposal::views(&catalog, it))
                .transpose()?
                .unwrap_or_default(),
            rules,
            events: None,
            views: Vec::new(),
            decision: String::new(),
            cost: cost(&request.cost)?,
            thresholds: request.thresholds,
            segments: request.segments,
            has_default_segments: false,
            observed: request.observed,
            has_all_rows: request.all_rows,
            shown: Vec::new(),
            traffic,
            warnings,
        };
        period::check_retained(context, caller, &replay, now).await?;
        let rows = ((served as f64 * record.spec.log_sample.unwrap_or(1.0)) as u64).max(1);
        let mut job = JobSpec {
            model: selection.primary.model.clone(),
            ..batch_job(Some(BatchPrediction {
                deployment: name,
                version: selection.primary.number,
                file: Vec::new(),
                rows,
                partition_rows: rows,
                raw: false,
                as_of: None,
                pinned_deployment: Some(Box::new(pinned(&proposed, &selection))),
                service: selection.service,
                sources: Vec::new(),
                input: None,
                replay: Some(Box::new(replay)),
            }))
        };
        resolve(context, caller, &mut job, &request.decision).await?;
        Ok(job)
    })
}

/// Submits a prepared job.
pub async fn submit(context: &Context, caller: &Caller, id: &str, spec: JobSpec) -> Result<Job, Failure> {
    let groups = &context.groups;
    groups.await_qualifier(caller, id).await?;
    groups.check_flows(caller, Flow::of_job(id, &spec)).await?;
    let command = Command::SubmitJob {
        id: id.to_owned(),
        spec,
    };
    let part = caller.request_part(JOB_PART);
    groups
        .propose(caller, groups.group_of_name(id), part, command)
        .await?;
    wake_coordinator(context, id);
    covey_training::job(context, caller, id).await
}

/// The record that a deployment would have with this declaration.
pub(super) fn proposed_record(
    catalog: &ControlState,
    stored: &DeploymentRecord,
    spec: Deployment,
) -> DeploymentRecord {
    let mut record = stored.clone();
    if !stored.spec.keeps_pin(&spec) {
        let service = spec.ensemble.as_ref().and_then(|it| it.service.as_deref());
        record.service_revision = service.and_then(|name| catalog.current_revision(name));
    }
    if !stored.spec.has_models_of(&spec) {
        record.progress = None;
    }
    record.spec = spec;
    record
}

/// The declaration with a version number for each model.
pub(super) fn pinned(record: &DeploymentRecord, selection: &ModelSelection) -> Deployment {
    let mut spec = selection.deployment.as_deref().unwrap_or(&record.spec).clone();
    spec.target = Target::Version(selection.primary.number);
    spec
}

/// Applies a request's changes to the stored declaration.
fn proposed_spec(stored: &Deployment, request: &mut v1::SubmitReplayRequest) -> Result<Deployment, Failure> {
    let mut spec = request
        .spec
        .take()
        .map(Deployment::try_from)
        .transpose()?
        .unwrap_or_else(|| stored.clone());
    if spec.name != stored.name {
        return Err(Failure::invalid(
            "spec.name",
            format!("`{}` is not the deployment `{}`", spec.name, stored.name),
        ));
    }
    if stored.retrieval.is_some() || spec.retrieval.is_some() {
        let reason = format!(
            "`{}` recommends, and its log lacks the candidates that it did not return; use a rollout",
            spec.name
        );
        return Err(Failure::invalid("deployment", reason));
    }
    if request.version > 0 {
        spec.target = Target::Version(request.version);
    }
    for edit in std::mem::take(&mut request.outputs) {
        edits::apply(&mut spec.outputs, edit)?;
    }
    if !request.rules_service.is_empty() {
        let name = request.rules_service.clone();
        spec.rules_service = Some(Box::new(RulesService { name, revision: None }));
    }
    let services = spec.rules_service.iter().map(|it| it.name.as_str());
    let services = services.chain(spec.ensemble.iter().filter_map(|it| it.service.as_deref()));
    if let Some(name) = services
        .chain(spec.model_names())
        .find(|it| project_of(it) != project_of(&spec.name))
    {
        return Err(Failure::invalid(
            "spec",
            format!("`{name}` is not in the project of the deployment"),
        ));
    }
    // Without its last rule, an output is an empty list, which the other outputs can still read.
    let mut declarable = spec.clone();
    declarable.outputs.retain(|it| !it.expressions().is_empty());
    declarable
        .rules_service
        .take_if(|_| declarable.outputs.is_empty());
    check_deployment(&declarable)?;
    check_options(request, &spec)?;
    Ok(spec)
}

fn check_options(request: &v1::SubmitReplayRequest, spec: &Deployment) -> Result<(), Failure> {
    for (what, count, limit) in [
        ("thresholds of a replay", request.thresholds.len(), THRESHOLDS_MAX),
        (
            "segment columns of a replay",
            request.segments.len(),
            SEGMENT_COLUMNS_MAX,
        ),
    ] {
        if count > limit {
            let what = what.to_owned();
            return Err(Rejection::Limit {
                what,
                limit: limit as u64,
            }
            .into());
        }
    }
    if let Some(threshold) = request.thresholds.iter().find(|it| !it.is_finite()) {
        return Err(Failure::invalid(
            "thresholds",
            format!("{threshold} is not a finite number"),
        ));
    }
    let is_swept = spec
        .outputs
        .iter()
        .flat_map(Output::inputs)
        .any(|it| it == THRESHOLD);
    if !is_swept && !request.thresholds.is_empty() {
        let reason =
            format!("no rule or output reads `{THRESHOLD}`; propose one such as `prediction > {THRESHOLD}`");
        return Err(Failure::invalid("thresholds", reason));
    }
    Ok(())
}

fn cost(sql: &str) -> Result<Option<Transformation>, Failure> {
    if sql.is_empty() {
        return Ok(None);
    }
    let declared = v1::Transformation {
        name: "covey.cost".to_owned(),
        expression: sql.to_owned(),
    };
    let parsed = Transformation::try_from(declared);
    parsed
        .map(Some)
        .map_err(|error| Failure::invalid("cost", error.reason))
}

/// Checks both definitions against their models, and records what the replay compares, reads and shows.
async fn resolve(
    context: &Context,
    caller: &Caller,
    job: &mut JobSpec,
    decision: &str,
) -> Result<(), Failure> {
    let catalog = context.control.current();
    let sides = Sides::load(context, caller, job, None).await?;
    let mut provenance = lineage::of_replay(context, caller, job).await?;
    let batch = job.batch.as_mut().expect("a replay is a batch job");
    let replay = batch.replay.as_mut().expect("the job is a replay");
    let Sides { before, after } = &sides;
    check_reserved_names(replay, &sides)?;
    replay.decision = edits::decision(decision, before.columns(), after.columns())?;
    replay.events = events::stream_of(&catalog, [&before.plan, &after.plan]);
    provenance.spines.extend(replay.events.clone());
    Costs::new(replay, &sides)?;

    let keys = before.keys().into_iter().map(|(name, _)| name);
    let mut shown: BTreeSet<String> = keys.collect();
    if let Some(name) = replay
        .segments
        .iter()
        .find(|it| !shown.contains(*it) && after.position(it).is_none())
    {
        let features = after.plan.names.iter().map(|it| declared_name(it));
        let known: BTreeSet<&str> = features.chain(shown.iter().map(String::as_str)).collect();
        let reason = format!(
            "`{name}` is not a feature or a join key; known: {}",
            quoted(&Vec::from_iter(known))
        );
        return Err(Failure::invalid("segments", reason));
    }
    let mut inputs = after.wanted();
    check_inputs(&catalog, replay, &sides, &inputs)?;
    if replay.segments.is_empty() {
        let features = before.plan.names.iter().zip(&before.plan.data_types);
        let is_pii = |name: &str| {
            !catalog
                .lineage()
                .pii_sources(Owner::Stored(&provenance), name)
                .is_empty()
        };
        let categories = features.filter(|(name, data_type)| {
            matches!(data_type, DataType::String | DataType::Bool) && !shown.contains(*name) && !is_pii(name)
        });
        replay.segments = categories
            .map(|(name, _)| name.clone())
            .take(SEGMENT_COLUMNS_MAX)
            .collect();
        replay.has_default_segments = true;
    }
    shown.extend(replay.segments.iter().cloned());
    if replay.has_current_data {
        let is_needed = needed(&after.plan, &inputs, |_| false);
        let features = after.plan.names.iter().zip(is_needed);
        shown.extend(
            features
                .filter(|(_, is_needed)| *is_needed)
                .map(|(name, _)| name.clone()),
        );
    }
    // A score is not PII, unless the caller chooses a model that gets further features.
    inputs.retain(|name| after.rule_inputs.contains(name) || !sides.is_served(name));
    inputs.extend(before.rule_inputs.iter().cloned());
    batch.sources = BTreeSet::from_iter(inputs).into_iter().collect();
    replay.shown = shown.into_iter().collect();
    Ok(())
}

/// Rejects a name that could mean a feature as well as a value of the replay.
fn check_reserved_names(replay: &Replay, sides: &Sides) -> Result<(), Failure> {
    let costed: Vec<&str> = replay
        .cost
        .iter()
        .flat_map(|it| it.expression.features())
        .collect();
    for (field, name, is_read) in [
        ("thresholds", THRESHOLD, !replay.thresholds.is_empty()),
        ("cost", DECISION, costed.contains(&DECISION)),
        ("cost", LABEL, costed.contains(&LABEL)),
    ] {
        let is_feature = sides
            .before
            .position(name)
            .or(sides.after.position(name))
            .is_some();
        if is_read && is_feature {
            let reason = format!("`{name}` is ambiguous, because the deployment has a feature of that name");
            return Err(Failure::invalid(field, reason));
        }
    }
    Ok(())
}

/// Records the views that the proposed definition reads beyond the current one, and rejects a request column that is not known.
fn check_inputs(
    catalog: &ControlState,
    replay: &mut Replay,
    sides: &Sides,
    inputs: &[String],
) -> Result<(), Failure> {
    let plan = &sides.after.plan;
    let is_new = |position: usize| !sides.is_served(&plan.names[position]);
    let is_needed = needed(plan, inputs, |position| !is_new(position));
    let mut views = BTreeSet::new();
    let mut requested: BTreeSet<&String> = BTreeSet::new();
    for read in &plan.views {
        if (read.first..read.first + read.sources.len()).any(|it| is_needed[it] && is_new(it)) {
            let view = &read.view.definition;
            let stream = view.stream.as_ref().and_then(|name| catalog.views.get(name));
            let stored = if replay.is_temporary(&view.name) {
                stream
            } else {
                catalog.views.get(&view.name).or(stream)
            };
            views.extend(stored.map(|it| it.definition.name.clone()));
            views.extend(view.joined.iter().map(|it| it.view.clone()));
            requested.extend(read.selectors());
        }
    }
    let request = plan.request.iter().zip(plan.stored_count()..);
    requested.extend(
        request
            .filter(|(_, position)| is_needed[*position])
            .map(|(it, _)| &it.name),
    );
    let logged = sides.before.plan.inputs();
    let stream = replay.events.as_ref().and_then(|name| catalog.views.get(name));
    for name in requested.into_iter().filter(|it| !logged.contains(&it.as_str())) {
        match stream.filter(|it| events::has_column(catalog, it, name)) {
            Some(stream) => drop(views.insert(stream.definition.name.clone())),
            None => {
                let reason = format!(
                    "the change reads the request column `{name}`, which the log lacks; add it to the deployment's `rules_service` \
                     and read it in an output, so that later decisions have it"
                );
                return Err(Failure::invalid("outputs", reason));
            }
        }
    }
    replay.views = views.into_iter().collect();
    Ok(())
}
