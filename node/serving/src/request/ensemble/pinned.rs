//! Predictions from fixed versions of all models of a deployment, with its outputs, for batch predictions.
//!
//! Invariant: results equal those of the deployment's replicas with these versions. Rows bypass the replica queues and the
//! fallback, and are not counted as served.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use covey_registry::readers::ensemble_reads;
use covey_registry::scorer::ModelScores;
use covey_registry::{inputs, registry};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_runtime::rows::TableRows;
use covey_state::registry::{ModelVersion, VersionId, embedding};
use covey_state::serving::deployment::{DefaultService, Deployment, DeploymentRecord, Target};
use covey_state::serving::ensemble::{Ensemble, EnsembleStrategy, Member};
use covey_state::serving::outputs::OutputColumn;
use covey_state::{ClusterFeature, Value};
use futures::future::BoxFuture;
use tokio::time::Instant;

use super::active::{OutputSchema, check_output_schemas, combined_version};
use super::combine::{assign_rows, gather_scores, mean};
use super::{signature, vector_steps};
use crate::replicas::call;
use crate::replicas::loaded::{self, LoadedVersion};
use crate::replicas::timeout::CallTimeout;
use crate::request::column_access::ColumnAccess;
use crate::request::outputs::{ModelResults, OutputPlan, model_columns};
use crate::request::pinned::{PinnedVersion, resolve, version_of};
use crate::request::preparation::{self, INPUT_BYTES, PREDICTING};
use crate::request::query::{PredictQuery, Prediction};
use crate::request::validation;

/// Time limit for one model call. No client waits for it.
const CALL_TIMEOUT: Duration = Duration::from_secs(3_600);

/// Reports whether the result is still needed.
type IsAwaited<'a> = &'a (dyn Fn() -> bool + Sync);

/// What a deployment served at one time. A job stores it, so that every node loads the same models.
#[derive(Debug, Clone, PartialEq)]
pub struct ModelSelection {
    pub primary: VersionId,
    /// The default service of a single model, or the service revision that the models of an ensemble share.
    pub service: Option<DefaultService>,
    /// The deployment with a version number for each member, if it has members or outputs.
    pub deployment: Option<Box<Deployment>>,
}

/// The loaded models of a [`ModelSelection`].
pub struct PinnedDeployment(Models);

enum Models {
    Single(Box<PinnedVersion>),
    Ensemble(Box<PinnedEnsemble>),
}

struct PinnedEnsemble {
    primary: Member,
    ensemble: Ensemble,
    /// The primary model first, then the members in ensemble order.
    members: Vec<Arc<LoadedVersion>>,
    /// One version with the inputs of all models and outputs.
    combined: ModelVersion,
    outputs: Option<OutputPlan>,
    access: ColumnAccess,
}

/// The versions that a deployment serves, or is about to serve. Before cluster version 3, an ensemble is rejected.
pub fn select_models<'a>(
    context: &'a Context,
    caller: &'a Caller,
    name: &'a str,
) -> BoxFuture<'a, Result<ModelSelection, Failure>> {
    Box::pin(async move {
        let catalog = context.control.current();
        let record = catalog.deployments.get(name);
        let record = record.ok_or_else(|| context.control.missing("deployment", name))?;
        select_models_of(context, caller, record).await
    })
}

/// Like [`select_models`], for a deployment that need not be stored.
pub fn select_models_of<'a>(
    context: &'a Context,
    caller: &'a Caller,
    record: &'a DeploymentRecord,
) -> BoxFuture<'a, Result<ModelSelection, Failure>> {
    Box::pin(async move {
        let catalog = context.control.current();
        let spec = record.effective_spec();
        let is_ensemble = spec.ensemble.as_ref().is_some_and(|it| !it.members().is_empty());
        if !is_ensemble || catalog.version().lacks(ClusterFeature::Revisions) {
            let (primary, service) = version_of(context, caller, record).await?;
            let deployment = (!spec.outputs.is_empty()).then(|| Box::new(spec));
            return Ok(ModelSelection {
                primary,
                service,
                deployment,
            });
        }
        let primary = resolve(context, caller, &spec.primary()).await?;
        let mut versions = vec![registry::version(context, caller, &primary.model, primary.number).await?];
        let mut pinned = spec.clone();
        pinned.target = Target::Version(primary.number);
        for member in members_mut(&mut pinned) {
            let id = resolve(context, caller, member).await?;
            member.target = Target::Version(id.number);
            versions.push(registry::version(context, caller, &id.model, id.number).await?);
        }
        let combined = combined_version(&catalog, &spec, &versions.iter().collect::<Vec<_>>())?.spec;
        let service = combined.service.zip(combined.service_revision);
        Ok(ModelSelection {
            primary,
            service: service.map(|(name, revision)| DefaultService { name, revision }),
            deployment: Some(Box::new(pinned)),
        })
    })
}

/// The members in the order of [`Ensemble::members`].
fn members_mut(spec: &mut Deployment) -> Vec<&mut Member> {
    let Some(ensemble) = &mut spec.ensemble else {
        return Vec::new();
    };
    let mut members: Vec<&mut Member> = ensemble.steps.iter_mut().map(|step| &mut step.member).collect();
    match &mut ensemble.choice {
        EnsembleStrategy::Own => {}
        EnsembleStrategy::Switch { cases, .. } => members.extend(cases.iter_mut().map(|it| &mut it.member)),
        EnsembleStrategy::Average { others, .. } => {
            members.extend(others.iter_mut().map(|it| &mut it.member))
        }
    }
    members
}

impl PinnedDeployment {
    /// Loads the versions that this node does not serve already.
    pub fn load<'a>(
        context: &'a Context,
        caller: &'a Caller,
        selection: &'a ModelSelection,
    ) -> BoxFuture<'a, Result<Self, Failure>> {
        Box::pin(async move {
            let spec = selection.deployment.as_deref();
            let ensemble = spec.and_then(|spec| spec.ensemble.as_ref());
            if let Some(both) = spec.zip(ensemble.filter(|it| !it.members().is_empty())) {
                let loaded = PinnedEnsemble::load(context, caller, both, selection.service.as_ref()).await?;
                return Ok(Self(Models::Ensemble(Box::new(loaded))));
            }
            let mut single =
                PinnedVersion::load(context, caller, &selection.primary, selection.service.as_ref()).await?;
            if let Some(spec) = spec {
                single = single.with_outputs(context, spec)?;
            }
            Ok(Self(Models::Single(Box::new(single))))
        })
    }

    /// The primary version, with the service and the inputs of all models and outputs.
    pub fn version(&self) -> &ModelVersion {
        match &self.0 {
            Models::Single(single) => single.version(),
            Models::Ensemble(ensemble) => &ensemble.combined,
        }
    }

    /// The names of a row's scores, if there are several.
    pub fn outputs(&self) -> &[String] {
        match &self.0 {
            Models::Single(single) => single.outputs(),
            Models::Ensemble(ensemble) => ensemble.members[0].model.outputs(),
        }
    }

    /// The model's typed columns, followed by the deployment's output expressions.
    pub fn output_columns(&self) -> Vec<OutputColumn> {
        let plan = match &self.0 {
            Models::Single(single) => single.output_plan(),
            Models::Ensemble(ensemble) => ensemble.outputs.as_ref(),
        };
        let mut columns = model_columns(self.version().spec.columns());
        columns.extend_from_slice(plan.map(OutputPlan::columns).unwrap_or_default());
        columns
    }

    /// Checks other outputs against these models, which must have been loaded without any.
    pub fn plan_outputs(&self, catalog: &ControlState, spec: &Deployment) -> Result<OutputPlan, Failure> {
        let results = match &self.0 {
            Models::Single(single) => ModelResults::new(spec, [single.model()]),
            Models::Ensemble(ensemble) => {
                ModelResults::new(spec, ensemble.members.iter().map(|it| &it.model))
            }
        };
        OutputPlan::new(catalog, spec, self.version(), &results)
    }

    /// Whether it has several models. Their predictions then have the features with the step outputs, if those are requested.
    pub const fn is_ensemble(&self) -> bool {
        matches!(self.0, Models::Ensemble(_))
    }

    /// Like [`PinnedVersion::predict`].
    pub async fn predict(
        &self,
        context: &Context,
        caller: &Caller,
        query: &PredictQuery,
        is_awaited: &(dyn Fn() -> bool + Sync),
    ) -> Result<Prediction, Failure> {
        let ensemble = match &self.0 {
            Models::Single(single) => return single.predict(context, caller, query, is_awaited).await,
            Models::Ensemble(ensemble) => ensemble,
        };
        let validated = validation::validate_rows(context, caller, query, &ensemble.combined).await?;
        let prediction = match validated.valid_query(query) {
            Some(valid) => ensemble.predict(context, caller, &valid, is_awaited).await?,
            None => {
                // A job is validated with an empty query.
                ensemble.authorize(context, caller, query)?;
                Prediction::empty(&ensemble.members[0], context.groups.node())
            }
        };
        Ok(validated.scatter(prediction))
    }
}

impl PinnedEnsemble {
    async fn load(
        context: &Context,
        caller: &Caller,
        (spec, ensemble): (&Deployment, &Ensemble),
        service: Option<&DefaultService>,
    ) -> Result<Self, Failure> {
        let primary = spec.primary();
        let replica_table = crate::replica_table(context).await?;
        let mut wanted = vec![primary.clone()];
        wanted.extend(ensemble.members().into_iter().map(|(_, member)| member.clone()));
        let mut members: Vec<Arc<LoadedVersion>> = Vec::with_capacity(wanted.len());
        for member in &wanted {
            // Loading the previous model may have used up the deadline.
            let caller = &caller.attempt().with_deadline(Instant::now() + CALL_TIMEOUT);
            let id = resolve(context, caller, member).await?;
            let version = registry::version(context, caller, &id.model, id.number).await?;
            let served = replica_table.version(&version);
            members.push(match served {
                Some(served) => served,
                None => loaded::load(context, version).await?,
            });
        }
        let versions: Vec<&ModelVersion> = members.iter().map(|it| &it.version).collect();
        let schemas: Vec<OutputSchema> = members
            .iter()
            .map(|it| OutputSchema::from_model(&it.model))
            .collect();
        vector_steps::check(ensemble, &versions, &schemas)?;
        check_output_schemas(ensemble, &schemas)?;
        let mut combined = signature::combine_versions(spec, &versions, None)?;
        combined.spec.service_revision = service.map(|service| service.revision);
        let mut outputs = None;
        if !spec.outputs.is_empty() {
            let results = ModelResults::new(spec, members.iter().map(|it| &it.model));
            let plan = OutputPlan::new(&context.control.current(), spec, &combined, &results)?;
            combined = plan.reader().clone();
            outputs = Some(plan);
        }
        Ok(Self {
            primary,
            ensemble: ensemble.clone(),
            members,
            combined,
            outputs,
            access: ColumnAccess::default(),
        })
    }

    async fn predict(
        &self,
        context: &Context,
        caller: &Caller,
        query: &PredictQuery,
        is_awaited: IsAwaited<'_>,
    ) -> Result<Prediction, Failure> {
        let rows = query.rows.len();
        let width: usize = self
            .members
            .iter()
            .map(|it| it.version.spec.signature.len())
            .sum();
        caller.reserve(
            &context.memory.requests,
            PREDICTING,
            (rows * width) as u64 * INPUT_BYTES,
        )?;
        let read = preparation::fetch_features(context, caller, query, &self.combined).await?;
        self.authorize(context, caller, query)?;
        let mut features = read.features.into_owned();
        let mut reasons = vec![String::new(); rows];
        for (index, step) in self.ensemble.steps.iter().enumerate() {
            let model = &self.members[index + 1];
            let scored = score(model, &features, is_awaited).await?;
            let values = step_values(
                model.as_ref(),
                step.input.as_str(),
                &features,
                scored,
                &mut reasons,
            );
            let (mut names, mut columns) = features.into_parts();
            // A vector step replaces the stored feature of the same name.
            let stored = names.iter().position(|name| *name == step.input);
            if let Some(position) = stored {
                names.remove(position);
                columns.remove(position);
            }
            names.push(step.input.clone());
            columns.push(values);
            features = TableRows::new("rows", names, columns)?;
        }
        let mut finals: Vec<(Vec<usize>, ModelScores)> = Vec::new();
        for (model, rows) in self.assign(&features)? {
            let member = if model == 0 { 0 } else { self.ensemble.steps.len() + model };
            let (scores, failed) = score(&self.members[member], &features.select(&rows), is_awaited).await?;
            for (row, reason) in rows.iter().zip(failed) {
                if reasons[*row].is_empty() {
                    reasons[*row] = reason;
                }
            }
            finals.push((rows, scores));
        }
        let mut prediction = Prediction::empty(&self.members[0], context.groups.node());
        prediction.scores = self.combine(&finals, rows, &prediction);
        if reasons.iter().any(|reason| !reason.is_empty()) {
            prediction.reasons = reasons;
        }
        if let Some(outputs) = &self.outputs {
            let request = (query, context.clock.now());
            let read = (read.plan.as_deref(), &features);
            outputs.apply(context, caller, request, read, &mut prediction)?;
        }
        prediction.features = query.return_features.then_some(features);
        Ok(prediction)
    }

    /// Authorizes and audits the stored features that a query gives to the models.
    fn authorize(&self, context: &Context, caller: &Caller, query: &PredictQuery) -> Result<(), Failure> {
        if query.has_inputs(&self.combined) {
            return Ok(());
        }
        let service = self.combined.spec.pinned_service();
        self.access.check(context, caller, &query.deployment, |catalog| {
            let readers = self.members.iter().map(|it| &it.reader);
            ensemble_reads(catalog, service, &self.ensemble, readers.enumerate())
        })
    }

    /// The rows of each model that follows the steps. The primary model is number 0.
    fn assign(&self, features: &TableRows) -> Result<BTreeMap<usize, Vec<usize>>, Failure> {
        let all_rows = |model: usize| (model, (0..features.len()).collect::<Vec<usize>>());
        Ok(match &self.ensemble.choice {
            EnsembleStrategy::Own => [all_rows(0)].into(),
            EnsembleStrategy::Average { others, .. } => (0..=others.len()).map(all_rows).collect(),
            EnsembleStrategy::Switch { feature, cases } => {
                let missing = || Failure::invalid("rows", format!("column `{feature}` is missing"));
                assign_rows(
                    features.column(feature).ok_or_else(missing)?,
                    cases,
                    &self.primary,
                )
            }
        })
    }

    /// Averages or merges the scores of the final models. `shape` describes their outputs.
    fn combine(&self, finals: &[(Vec<usize>, ModelScores)], rows: usize, shape: &Prediction) -> ModelScores {
        let width = shape.outputs.len();
        let EnsembleStrategy::Average { weight, others } = &self.ensemble.choice else {
            return gather_scores(
                rows,
                width,
                finals.iter().map(|(rows, scores)| (rows.as_slice(), scores)),
            );
        };
        let weights = std::iter::once(*weight).chain(others.iter().map(|other| other.weight));
        let parts: Vec<(f64, &ModelScores)> = weights.zip(finals.iter().map(|(_, scores)| scores)).collect();
        mean(&parts, width, shape.classes)
    }
}

/// A model's scores and, if any row failed, one reason per row.
async fn score(
    model: &Arc<LoadedVersion>,
    features: &TableRows,
    is_awaited: IsAwaited<'_>,
) -> Result<(ModelScores, Vec<String>), Failure> {
    let inputs = Arc::new(inputs::frame(&model.version.spec, features)?);
    let timeout = CallTimeout::while_awaited(Instant::now() + CALL_TIMEOUT, is_awaited);
    let scored = call::score_row_by_row(model, &inputs, timeout).await?;
    Ok((scored.scores, scored.reasons))
}

/// The column that a step adds. As online, a missing number is a missing input, and a missing vector fails a row that has inputs.
fn step_values(
    model: &LoadedVersion,
    name: &str,
    features: &TableRows,
    (scores, failed): (ModelScores, Vec<String>),
    reasons: &mut [String],
) -> Vec<Value> {
    let Some(dimension) = embedding::dimension(model.model.outputs()) else {
        let number = |score: f64| {
            if score.is_nan() { Value::Null } else { Value::Float64(score) }
        };
        return scores.predictions.into_iter().map(number).collect();
    };
    let vectors = embedding::values(&scores.outputs, dimension);
    for (row, _) in vectors.iter().enumerate().filter(|(_, vector)| vector.is_null()) {
        let fields = model.version.spec.signature.iter();
        let mut inputs =
            fields.filter_map(|field| features.column(&field.name).or(features.column(field.feature())));
        if inputs.any(|column| !column[row].is_null()) {
            let reason = failed.get(row).filter(|reason| !reason.is_empty());
            reasons[row] = format!(
                "step `{name}` failed: {}",
                reason.map_or("the vector is not finite", String::as_str)
            );
        }
    }
    vectors
}
