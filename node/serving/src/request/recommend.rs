//! Recommendations: retrieves the candidates for one request, filters and ranks them, and returns the best.
//!
//! A recommendation is routed as a prediction with a single row, the request's context. It therefore takes one queue slot, and one
//! version serves it during a rollout. The replica's node retrieves the candidates.
//!
//! Invariants: features that do not depend on the item are read for one row only. Only the returned items are counted and logged,
//! with the features by which they were ranked.

mod candidates;
mod check;
mod compiled;
mod features;
mod impressions;
mod plan;
mod ranking;

use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_runtime::rows::TableRows;
use covey_state::Value;
use covey_state::serving::deployment::DeploymentRecord;
use covey_state::serving::retrieval::{COUNT_MAX, REQUEST_ID_COLUMN, Retrieval};

use crate::replicas::replica_table::ReplicaTable;
use crate::request::ensemble;
use crate::request::outcome::OutcomeGuard;
use crate::request::query::PredictQuery;

pub(crate) use check::{check_declaration, check_takeover};
pub use check::{check_search, required_inputs};
pub(crate) use compiled::LastPlan;
pub(crate) use impressions::as_served;
pub(crate) use ranking::{serve, shadow};

/// The maximum length of a request ID, in bytes.
const REQUEST_ID_BYTES_MAX: usize = 256;

/// Returns the best items for a request, from a replica on any node, and the definitions of their features. `replica_table` is this
/// node's table.
pub async fn recommend(
    context: &Context,
    replica_table: &ReplicaTable,
    caller: &Caller,
    request: v1::RecommendRequest,
) -> Result<(v1::RecommendReply, Vec<v1::predict_reply::Origin>), Failure> {
    let returns_features = request.return_features;
    let query = to_query(context, request)?;
    let outcome = OutcomeGuard::begin(context, &query.deployment, caller.deadline);
    let reply = ensemble::predict(context, replica_table, caller, &query).await;
    outcome.end(reply.as_ref().err());
    let reply = reply?;
    crate::request::staleness::record(caller, &reply);
    let mut features = reply.features.unwrap_or_default();
    if features.columns.is_empty() {
        return Err(Failure::internal("recommending", "the replica returned no items"));
    }
    let items = v1::Table {
        columns: vec![features.columns.remove(0)],
        ..v1::Table::default()
    };
    let request_id = impressions::request_id(&query);
    let keys = TableRows::from_wire("items", items.clone())?;
    let recommended = v1::RecommendReply {
        items: Some(items),
        scores: reply.predictions,
        ids: impressions::ids(request_id, &keys.columns()[0]),
        request_id: request_id.to_owned(),
        model: reply.model,
        version: reply.version,
        features: returns_features.then_some(features),
        read_point: reply.read_point,
        node: reply.node,
    };
    Ok((recommended, reply.origins))
}

/// A deployment with its retrieval settings.
fn declared<'a>(
    context: &Context,
    catalog: &'a ControlState,
    name: &str,
) -> Result<(&'a DeploymentRecord, &'a Retrieval), Failure> {
    let record = catalog.deployments.get(name);
    let record = record.ok_or_else(|| context.control.missing("deployment", name))?;
    let retrieval = record.spec.retrieval.as_deref().ok_or_else(|| {
        let reason = format!("`{name}` does not declare `retrieval`; add it, or request predictions instead");
        Failure::invalid("deployment", reason)
    })?;
    Ok((record, retrieval))
}

/// Validates a request, and converts it to a prediction request whose row is the context and whose id is the request ID.
fn to_query(context: &Context, request: v1::RecommendRequest) -> Result<PredictQuery, Failure> {
    let catalog = context.control.current();
    let item = &declared(context, &catalog, &request.deployment)?.1.item;
    if request.count > COUNT_MAX {
        let reason = format!("{} items requested, the limit is {COUNT_MAX}", request.count);
        return Err(Failure::invalid("count", reason));
    }
    let row = TableRows::from_wire("context", request.context.unwrap_or_default())?;
    if row.len() != 1 && !row.columns().is_empty() {
        return Err(Failure::invalid(
            "context",
            format!("it has {} rows; give one", row.len()),
        ));
    }
    for (column, field) in [(item.as_str(), "candidates"), (REQUEST_ID_COLUMN, "request_id")] {
        if row.column(column).is_some() {
            let reason = format!("it has the column `{column}`; use the request's field `{field}` instead");
            return Err(Failure::invalid("context", reason));
        }
    }
    let request_id = request_id_or_new(request.request_id)?;
    let row = row.with_column(REQUEST_ID_COLUMN, vec![Value::String(request_id.clone())])?;
    let wire = v1::PredictRequest {
        deployment: request.deployment,
        as_of_micros: request.as_of_micros.into_iter().collect(),
        ids: vec![request_id],
        consistency: request.consistency,
        // The items come back as the first column of the features.
        return_features: true,
        version: request.version,
        omitted_columns: vec![item.clone()],
        ranking: Some(v1::Ranking {
            candidates: request.candidates,
            count: request.count,
        }),
        ..v1::PredictRequest::default()
    };
    PredictQuery::new(row, wire, context.groups.cluster_tag())
}

fn request_id_or_new(given: String) -> Result<String, Failure> {
    if given.is_empty() {
        return Ok(format!("{:032x}", rand::random::<u128>()));
    }
    if given.len() > REQUEST_ID_BYTES_MAX {
        let reason = format!(
            "it has {} bytes, the limit is {REQUEST_ID_BYTES_MAX}",
            given.len()
        );
        return Err(Failure::invalid("request_id", reason));
    }
    if given.contains('/') {
        let reason = format!("`{given}` contains `/`, which separates it from the item in impression IDs");
        return Err(Failure::invalid("request_id", reason));
    }
    Ok(given)
}
