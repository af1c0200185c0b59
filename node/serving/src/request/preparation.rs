//! The inputs of a model for some rows: features that are read from the store, or the rows themselves.

use std::borrow::Cow;
use std::sync::Arc;

use covey_features::consistency::ReadPoints;
use covey_features::online::{self, OnlineRead};
use covey_ml::Frame;
use covey_registry::inputs;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::memory::Purpose;
use covey_runtime::rows::TableRows;
use covey_runtime::service_plan::ServicePlan;
use covey_state::registry::ModelVersion;

use crate::replicas::loaded::LoadedVersion;
use crate::request::query::PredictQuery;
use crate::request::staleness;

/// The purpose of the reserved memory, for error messages.
pub(crate) const PREDICTING: Purpose = Purpose {
    what: "predicting for these rows",
    hint: "request fewer rows at a time",
};
/// An upper bound on the memory of one model input, excluding string contents: in the frame, in the batch, and in the cache key.
pub(crate) const INPUT_BYTES: u64 = 64;

/// The features for some rows, and where they are from.
pub(crate) struct FetchedFeatures<'a> {
    /// The features that were read, or the rows.
    pub(crate) features: Cow<'a, TableRows>,
    /// The log positions and the staleness of the features.
    pub(crate) read_point: ReadPoints,
    /// The plan by which the features were read, if there are any.
    pub(crate) plan: Option<Arc<ServicePlan>>,
}

/// The inputs for the rows in the order of the model's signature, and what they were made from. The caller reserves the memory.
/// For `reading`, see [`crate::request::outputs::OutputPlan::reading`].
pub(crate) async fn prepare<'a>(
    context: &Context,
    caller: &Caller,
    query: &'a PredictQuery,
    loaded: &LoadedVersion,
    reading: &ModelVersion,
) -> Result<(Frame, FetchedFeatures<'a>), Failure> {
    let signature = &loaded.version.spec.signature;
    let values = query.rows.len() as u64 * signature.len() as u64;
    caller.reserve(&context.memory.requests, PREDICTING, values * INPUT_BYTES)?;
    let read = fetch_features(context, caller, query, reading).await?;
    // Checked after the read, which may have waited for a newer catalog.
    if read.plan.is_some() {
        loaded.authorize(context, caller, &query.deployment)?;
    }
    let inputs = if query.is_in_order(&loaded.version) {
        inputs::frame_in_order(&loaded.version.spec, &read.features)?
    } else {
        inputs::frame(&loaded.version.spec, &read.features)?
    };
    Ok((loaded.model.as_read(inputs), read))
}

/// Reads the features that this version needs, if it has a feature service.
pub(crate) async fn fetch_features<'a>(
    context: &Context,
    caller: &Caller,
    query: &'a PredictQuery,
    version: &ModelVersion,
) -> Result<FetchedFeatures<'a>, Failure> {
    let (features, read_point, plan) = match (version.spec.pinned_service(), query.has_inputs(version)) {
        (Some(service), false) => {
            let request = OnlineRead {
                service,
                rows: &query.rows,
                as_of: query.as_of.clone(),
                arrivals: query.arrivals(context),
                consistency: query.consistency.clone(),
                model: Some(&version.spec.signature),
            };
            let mut found = online::read(context, caller, request).await?;
            let views = || covey_features::completeness::views_of(&found.plan);
            staleness::check(context, caller, &query.deployment, views, &mut found.read_point).await?;
            (Cow::Owned(found.features), found.read_point, Some(found.plan))
        }
        (None, false) => {
            let reason = "the model has no feature service; provide its inputs with `raw`";
            return Err(Failure::invalid("raw", reason));
        }
        (_, true) => (Cow::Borrowed(&query.rows), ReadPoints::default(), None),
    };
    Ok(FetchedFeatures {
        features,
        read_point,
        plan,
    })
}
