//! MLflow's scoring protocol. A request becomes an ordinary prediction, and the response has the layout that was recorded from the
//! model's pyfunc.

mod arrays;
mod request;
mod response;
mod rows;

use axum::body::Bytes;
use covey_auth::PiiPolicy;
use covey_http::masking;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::error::Failure;
use covey_runtime::memory::VALUE_BYTES;
use covey_serving::{PredictQuery, RequestSchema};
use tonic::Status;

pub(crate) use self::request::Format;
use self::request::Request;
use self::response::Layout;
use crate::InferenceApi;
use crate::infer::READING;

/// A parsed JSON value, its flattened copy and its typed value take this many times the memory of a tensor's element.
const COPIES: u64 = 4;

/// The response to a request.
pub(crate) struct Invoked {
    /// JSON, with `NaN` and `Infinity` as Python writes them.
    pub(crate) body: String,
    /// The fields, columns and parameters of the request that had no effect.
    pub(crate) ignored: Vec<String>,
}

impl InferenceApi {
    /// Predicts for a request body with about this many values.
    pub(crate) async fn invoke(
        &self,
        caller: &Caller,
        pii_policy: &PiiPolicy,
        deployment: &str,
        format: Format,
        body: Bytes,
        elements: usize,
    ) -> Result<Invoked, Status> {
        let context = &self.context;
        let replicas = self.replicas().await?;
        caller.reserve(
            &context.memory.requests,
            READING,
            COPIES * VALUE_BYTES * elements as u64,
        )?;
        let schema = RequestSchema::of(context, replicas, caller, deployment).await?;
        // Checked first, so that a request without a response is not counted as served.
        Layout::of(schema.spec())?;
        let parse = move || {
            let request = Request::parse(format, &body, &schema)?;
            let rows = rows::convert(request.table, &schema)?;
            Ok::<_, Failure>((rows, request.parameters, request.ignored, schema))
        };
        let (rows, parameters, mut ignored, schema) = self.convert(elements, parse).await?;
        let wire = v1::PredictRequest {
            deployment: deployment.to_owned(),
            raw: rows.is_raw,
            parameters,
            shapes: rows.shapes,
            ..v1::PredictRequest::default()
        };
        let query = PredictQuery::new(rows.values, wire, context.groups.cluster_tag())?;
        let reply = covey_serving::predict(context, replicas, caller, &query).await?;
        let reply = masking::prediction(reply, pii_policy);
        ignored.extend(rows.ignored);
        ignored.extend(
            reply
                .ignored_parameters
                .iter()
                .map(|name| format!("params.{name}")),
        );
        let layout = Layout::of(&schema.into_spec_of(context, caller, &reply).await?)?;
        let values = reply.values.len().max(reply.predictions.len());
        let body = self
            .convert(values, move || response::body(layout, reply))
            .await?;
        Ok(Invoked { body, ignored })
    }
}
