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
use covey_state::deployment::{DefaultService, Target};
use covey_state::ensemble::Member;
use covey_state::registry::{ModelVersion, VersionId};
use tokio::time::Instant;

use super::loaded::{self, LoadedVersion};
use super::preparation::prepare;
use super::query::{PredictQuery, Prediction};
use super::timeout::CallTimeout;
use super::{call, default_service, validation};

/// Time limit for one call. No client waits for it, so a slow model may take longer than for a request.
const CALL_TIMEOUT: Duration = Duration::from_secs(3_600);

/// A loaded version.
pub struct PinnedVersion(Arc<LoadedVersion>);

/// The version that a deployment serves, or is about to serve, with the default service. Rejects an ensemble.
pub async fn version_of(
    context: &Context,
    caller: &Caller,
    deployment: &str,
) -> Result<(VersionId, Option<DefaultService>), Failure> {
    let catalog = context.control.current();
    let record = catalog.deployments.get(deployment);
    let record = record.ok_or_else(|| context.control.missing("deployment", deployment))?;
    let (spec, service) = (record.effective_spec(), default_service::of(&catalog, record));
    if let Some(ensemble) = &spec.ensemble
        && !ensemble.members().is_empty()
    {
        return Err(Failure::Rejected(Rejection::WrongState {
            kind: "deployment".to_owned(),
            name: deployment.to_owned(),
            state: "served by several models, but a job can use only one".to_owned(),
            hint: "predict without a job, or use a deployment with a single model".to_owned(),
        }));
    }
    Ok((resolve(context, caller, &spec.primary()).await?, service))
}

/// Resolves a target to a version. A deleted alias resolves to its last version.
pub(super) async fn resolve(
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
    pub async fn load(
        context: &Context,
        caller: &Caller,
        id: &VersionId,
        service: Option<&DefaultService>,
    ) -> Result<Self, Failure> {
        let version = registry::version(context, caller, &id.model, id.number).await?;
        let version = default_service::bind(&context.control.current(), service, version)?;
        if let Some(loaded) = super::replica_table(context).await?.version(&version) {
            return Ok(Self(loaded));
        }
        Ok(Self(loaded::load(context, version).await?))
    }

    /// The version with its feature service.
    pub fn version(&self) -> &ModelVersion {
        &self.0.version
    }

    /// The model itself.
    pub(super) fn model(&self) -> &Scorer {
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
        let validated = validation::validate_rows(context, caller, query, &self.0.version).await?;
        let mut prediction = Prediction::empty(&self.0, context.groups.node());
        if let Some(valid) = validated.valid_query(query) {
            let (inputs, _) = prepare(context, caller, &valid, &self.0).await?;
            let inputs = Arc::new(inputs);
            let call_timeout = CallTimeout::while_awaited(Instant::now() + CALL_TIMEOUT, is_awaited);
            let scored = call::score_row_by_row(&self.0, &inputs, call_timeout).await?;
            (prediction.scores, prediction.reasons) = (scored.scores, scored.reasons);
        }
        Ok(validated.scatter(prediction))
    }
}
