//! Predictions from a fixed model version, regardless of what its deployment serves.
//!
//! Invariant: results are bitwise equal to those of a replica with this version. Rows bypass the replica queues and are not
//! counted as served.

use std::sync::Arc;
use std::time::Duration;

use covey_registry::registry;
use covey_registry::scorer::Scorer;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::Rejection;
use covey_state::registry::{ModelVersion, VersionId};
use covey_state::serving::deployment::{DefaultService, Deployment, DeploymentRecord, Target};
use covey_state::serving::ensemble::Member;
use futures::future::BoxFuture;
use tokio::time::Instant;

use crate::replicas::loaded::{self, LoadedVersion};
use crate::replicas::timeout::CallTimeout;
use crate::replicas::{call, default_service};
use crate::request::outputs::{ModelResults, OutputPlan};
use crate::request::preparation::prepare;
use crate::request::query::{PredictQuery, Prediction};
use crate::request::validation;

/// Time limit for one call. No client waits for it, so a slow model may take longer than for a request.
const CALL_TIMEOUT: Duration = Duration::from_secs(3_600);

/// A loaded version, and optionally the outputs of its deployment.
pub struct PinnedVersion(Arc<LoadedVersion>, Option<OutputPlan>);

/// The version that a deployment serves, or is about to serve, with the default service. Rejects an ensemble.
pub(crate) async fn version_of(
    context: &Context,
    caller: &Caller,
    record: &DeploymentRecord,
) -> Result<(VersionId, Option<DefaultService>), Failure> {
    let catalog = context.control.current();
    let spec = record.effective_spec();
    let service = default_service::of(&catalog, record);
    if let Some(ensemble) = &spec.ensemble
        && !ensemble.members().is_empty()
    {
        return Err(Failure::Rejected(Rejection::WrongState {
            kind: "deployment".to_owned(),
            name: spec.name.clone(),
            state: "served by several models, but a job can use only one".to_owned(),
            hint: "predict without a job, or use a deployment with a single model".to_owned(),
        }));
    }
    Ok((resolve(context, caller, &spec.primary()).await?, service))
}

/// Resolves a target to a version. A deleted alias resolves to its last version.
pub(crate) async fn resolve(
    context: &Context,
    caller: &Caller,
    member: &Member,
) -> Result<VersionId, Failure> {
    let model = member.model.clone();
    let number = match &member.target {
        Target::Version(number) => *number,
        Target::Alias(alias) => match registry::alias(context, caller, &model, alias).await? {
            Some(number) => number,
            None => {
                let last = registry::alias_history(context, caller, &model, alias)
                    .await?
                    .pop();
                let number = last.and_then(|last| last.version.or(last.previous));
                number.ok_or_else(|| Failure::not_found("alias", format!("{model}@{alias}")))?
            }
        },
    };
    Ok(VersionId { model, number })
}

impl PinnedVersion {
    /// Loads a version, unless a deployment on this node serves it. `service` applies if the version has none.
    pub fn load<'a>(
        context: &'a Context,
        caller: &'a Caller,
        id: &'a VersionId,
        service: Option<&'a DefaultService>,
    ) -> BoxFuture<'a, Result<Self, Failure>> {
        Box::pin(async move {
            let version = registry::version(context, caller, &id.model, id.number).await?;
            let version = default_service::bind(&context.control.current(), service, version)?;
            if let Some(loaded) = crate::replica_table(context).await?.version(&version) {
                return Ok(Self(loaded, None));
            }
            Ok(Self(loaded::load(context, version).await?, None))
        })
    }

    /// Adds a deployment's outputs to the predictions. Fails if they do not fit the version.
    pub fn with_outputs(self, context: &Context, spec: &Deployment) -> Result<Self, Failure> {
        if spec.outputs.is_empty() {
            return Ok(self);
        }
        let results = ModelResults::new(spec, [&self.0.model]);
        let plan = OutputPlan::new(&context.control.current(), spec, &self.0.version, &results)?;
        Ok(Self(self.0, Some(plan)))
    }

    /// The outputs from [`Self::with_outputs`], if there are any.
    pub const fn output_plan(&self) -> Option<&OutputPlan> {
        self.1.as_ref()
    }

    /// The version with its feature service. Its inputs include the features that only the outputs read.
    pub fn version(&self) -> &ModelVersion {
        self.1.as_ref().map_or(&self.0.version, OutputPlan::reader)
    }

    /// The model itself.
    pub(crate) fn model(&self) -> &Scorer {
        &self.0.model
    }

    /// The names of a row's outputs, if there are several.
    pub fn outputs(&self) -> &[String] {
        self.0.model.outputs()
    }

    /// Predicts for each valid row, as long as `is_awaited`; the others get their reasons. The caller reserves the memory.
    pub async fn predict(
        &self,
        context: &Context,
        caller: &Caller,
        query: &PredictQuery,
        is_awaited: &(dyn Fn() -> bool + Sync),
    ) -> Result<Prediction, Failure> {
        let reading = OutputPlan::reading(self.output_plan(), query, &self.0.version);
        let validated = validation::validate_rows(context, caller, query, reading).await?;
        let mut prediction = Prediction::empty(&self.0, context.groups.node());
        if let Some(valid) = validated.valid_query(query) {
            let (inputs, read) = prepare(context, caller, &valid, &self.0, reading).await?;
            let inputs = Arc::new(inputs);
            let call_timeout = CallTimeout::while_awaited(Instant::now() + CALL_TIMEOUT, is_awaited);
            let scored = call::score_row_by_row(&self.0, &inputs, call_timeout).await?;
            prediction.scores = scored.scores;
            prediction.reasons = scored.reasons;
            if let Some(outputs) = &self.1 {
                let request = (&*valid, context.clock.now());
                let read = (read.plan.as_deref(), &*read.features);
                outputs.apply(context, caller, request, read, &mut prediction)?;
            }
        } else if !query.has_inputs(&self.0.version) {
            // A job is validated with an empty query.
            self.0.authorize(context, caller, &query.deployment)?;
        }
        Ok(validated.scatter(prediction))
    }
}
