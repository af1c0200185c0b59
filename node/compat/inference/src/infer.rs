//! Converts tensor requests to serving requests, and their replies back to tensors.

use std::pin::pin;
use std::sync::Arc;

use covey_auth::PiiPolicy;
use covey_http::masking;
use covey_proto::convert::inference::datatype::Datatype;
use covey_proto::convert::inference::error::InferError;
use covey_proto::convert::inference::request::InferRequest;
use covey_proto::convert::inference::response::{InferResponse, to_stream_response};
use covey_proto::convert::inference::{outputs, parameters};
use covey_proto::inference::{ModelInferRequest, ModelStreamInferResponse};
use covey_proto::v1;
use covey_proto::v1::predict_request::Tensors;
use covey_runtime::caller::{Caller, DEADLINE_DEFAULT};
use covey_runtime::error::Failure;
use covey_runtime::memory::{Purpose, VALUE_BYTES};
use covey_runtime::rows::TableRows;
use covey_runtime::scheduler::{self, Arrival, Class};
use covey_serving::PredictQuery;
use covey_state::access::{Object, ObjectKind};
use futures::FutureExt as _;
use futures::stream::{BoxStream, StreamExt as _};
use tokio::time::{Instant, timeout_at};
use tonic::{Code, Status, Streaming};

use super::InferenceApi;
use super::models::unknown_model;

/// The purpose of the reserved memory, for error messages.
pub(super) const READING: Purpose = Purpose {
    what: "reading these tensors",
    hint: "send fewer rows at a time",
};

/// The maximum number of concurrent requests per stream.
const STREAM_CONCURRENCY: usize = 32;

/// A typical minimum element size, used to estimate the element count.
pub(super) const ELEMENT_BYTES: usize = 4;

/// Requests with more elements are converted in the compute pool, so that they do not block others.
const INLINE_MAX: usize = 10_000;

/// Estimates the number of tensor elements in a request before parsing it.
fn estimate_elements(request: &ModelInferRequest) -> usize {
    let raw = request.raw_input_contents.iter().zip(&request.inputs);
    let raw = raw.map(|(bytes, input)| {
        let size = Datatype::from_name(&input.datatype).and_then(Datatype::size);
        bytes.len() / size.unwrap_or(ELEMENT_BYTES)
    });
    let contents = request.inputs.iter().filter_map(|input| input.contents.as_ref());
    let typed = contents.map(|contents| {
        contents.bool_contents.len()
            + contents.int_contents.len()
            + contents.int64_contents.len()
            + contents.uint_contents.len()
            + contents.uint64_contents.len()
            + contents.fp32_contents.len()
            + contents.fp64_contents.len()
            + contents.bytes_contents.len()
    });
    raw.sum::<usize>() + typed.sum::<usize>()
}

impl InferenceApi {
    /// Parses a request with about this many elements, reserving their memory until it completes.
    pub(super) async fn read(
        &self,
        caller: &Caller,
        elements: usize,
        read: impl FnOnce() -> Result<InferRequest, InferError> + Send + 'static,
    ) -> Result<InferRequest, Status> {
        let bytes = VALUE_BYTES.saturating_mul(elements as u64);
        caller.reserve(&self.context.memory.requests, READING, bytes)?;
        Ok(self.convert(elements, read).await?)
    }

    /// Runs a conversion inline, or in the compute pool if it has many elements.
    pub(super) async fn convert<T: Send + 'static>(
        &self,
        elements: usize,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        if elements > INLINE_MAX {
            self.context.compute.run_now(work).await
        } else {
            work()
        }
    }

    /// Predicts for one message.
    pub(super) async fn infer_message(
        &self,
        caller: &Caller,
        pii_policy: &PiiPolicy,
        message: ModelInferRequest,
    ) -> Result<InferResponse, Status> {
        let read = self.read(caller, estimate_elements(&message), || {
            InferRequest::try_from(message)
        });
        self.infer(caller, pii_policy, read.await?).await
    }

    /// Predicts for one message of a stream, unless it is shed.
    async fn infer_in_turn(
        &self,
        caller: Caller,
        pii_policy: &PiiPolicy,
        message: ModelInferRequest,
    ) -> Result<InferResponse, Status> {
        let deployment = Object::named(ObjectKind::Deployment, &message.model_name);
        let arrival = Arrival {
            class: Class::Read,
            object: Some(&deployment),
            writes: false,
            at: Instant::now(),
            bytes: estimate_elements(&message) * ELEMENT_BYTES,
            may_fall_back: true,
        };
        let turn = scheduler::admit(&self.context, &caller, arrival).await?;
        let caller = turn.caller(&caller);
        turn.run(pin!(self.infer_message(&caller, pii_policy, message)))
            .await
    }

    /// Predicts for one request.
    pub(super) async fn infer(
        &self,
        caller: &Caller,
        pii_policy: &PiiPolicy,
        mut request: InferRequest,
    ) -> Result<InferResponse, Status> {
        let reply = self.predict(caller, &mut request, v1::PredictRequest::default());
        let reply = masking::prediction(reply.await?, pii_policy);
        let InferRequest {
            model,
            id,
            outputs: requested,
            binary,
            ..
        } = request;
        let elements = reply.values.len().max(reply.predictions.len());
        let mut ignored = reply.ignored_parameters.clone();
        ignored.retain(|name| !parameters::OWN.contains(&name.as_str()));
        let response = move || {
            Ok::<_, InferError>(InferResponse {
                ignored,
                outputs: outputs::select(&reply, &model, &requested)?,
                version: reply.version,
                model,
                id,
                binary,
            })
        };
        Ok(self.convert(elements, response).await?)
    }

    /// Runs a prediction, taking the request's columns. `wire` supplies the options that the protocol lacks.
    pub(super) async fn predict(
        &self,
        caller: &Caller,
        request: &mut InferRequest,
        wire: v1::PredictRequest,
    ) -> Result<v1::PredictReply, Status> {
        self.check_exists(&request.model)?;
        let InferRequest {
            model,
            version,
            id,
            options,
            columns,
            parameters,
            ..
        } = request;
        let version = *version;
        let columns = std::mem::take(columns);
        let mut caller = caller.clone();
        if let Some(timeout) = options.timeout {
            caller = caller.with_deadline(Instant::now() + timeout);
        }
        let rows = match <[String; 1]>::try_from(columns.names) {
            Ok([tensor]) if columns.values.len() > 1 => TableRows::from_tensor(tensor, columns.values),
            Ok(name) => TableRows::new("inputs", name.into(), columns.values)?,
            Err(names) => TableRows::new("inputs", names, columns.values)?,
        };
        let wire = v1::PredictRequest {
            ids: self.ids(model, id, rows.len()),
            deployment: model.clone(),
            raw: options.raw,
            version: version.unwrap_or(0),
            priority: options.priority,
            parameters: std::mem::take(parameters),
            shapes: columns.shapes,
            tensors: Some(Tensors {
                in_order: columns.in_order,
            }),
            ..wire
        };
        let query = PredictQuery::new(rows, wire, self.context.groups.cluster_tag())?;
        let prediction = covey_serving::predict(&self.context, self.replicas().await?, &caller, &query);
        let deadline_error = |_| Failure::DeadlineExceeded {
            what: format!("predicting with `{model}`"),
        };
        let reply = timeout_at(caller.deadline, prediction)
            .await
            .map_err(deadline_error)?;
        let reply = reply.map_err(|failure| match (Status::from(failure), version) {
            (status, Some(version)) if status.code() == Code::NotFound => {
                unknown_model(format!("'{model}' version {version} is not found"))
            }
            (status, _) => status,
        })?;
        match version.filter(|version| *version != reply.version && !self.has_ensemble(model)) {
            // Older releases respond with whichever version they serve.
            Some(version) => Err(unknown_model(format!("'{model}' version {version} is not found"))),
            None => Ok(reply),
        }
    }

    /// Whether other models, with their own versions, may serve a deployment. Nodes that support this check the version
    /// themselves.
    fn has_ensemble(&self, deployment: &str) -> bool {
        let catalog = self.context.control.current();
        let record = catalog.deployments.get(deployment);
        record.is_some_and(|record| record.spec.ensemble.is_some())
    }

    /// The prediction log ids, if the deployment logs predictions: the request id, with the row number appended if there are
    /// several rows.
    fn ids(&self, deployment: &str, id: &str, rows: usize) -> Vec<String> {
        let catalog = self.context.control.current();
        let record = catalog.deployments.get(deployment);
        let is_logged = record.is_some_and(|record| record.spec.log_predictions);
        match (id, rows) {
            ("", _) => Vec::new(),
            _ if !is_logged => Vec::new(),
            (id, 1) => vec![id.to_owned()],
            (id, rows) => (0..rows).map(|row| format!("{id}/{row}")).collect(),
        }
    }

    /// Serves a stream of requests and responds in order. Each has its own deadline and memory reservation.
    pub(super) fn infer_each(
        self,
        caller: Caller,
        pii_policy: Arc<PiiPolicy>,
        requests: Streaming<ModelInferRequest>,
    ) -> BoxStream<'static, Result<ModelStreamInferResponse, Status>> {
        let response = move |request: Result<ModelInferRequest, Status>| {
            let api = self.clone();
            let caller = caller.attempt();
            let pii_policy = Arc::clone(&pii_policy);
            async move {
                let request = request?;
                let id = request.id.clone();
                let caller = caller.with_deadline(Instant::now() + DEADLINE_DEFAULT);
                let work = async move { api.infer_in_turn(caller, &pii_policy, request).await };
                // The stream is not polled while its client is not reading, so a request left in it would keep its turn.
                let (task, response) = work.remote_handle();
                tokio::spawn(task);
                let response = response.await;
                let response = response.map_err(|status| status.message().to_owned());
                Ok(to_stream_response(response, id))
            }
        };
        requests.map(response).buffered(STREAM_CONCURRENCY).boxed()
    }
}
