//! Benchmark targets: one server, or a chain of two. The same Open Inference Protocol client queries all models.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use covey_proto::inference::grpc_inference_service_client::GrpcInferenceServiceClient;
use covey_proto::inference::model_infer_request::InferInputTensor;
use covey_proto::inference::{InferTensorContents, ModelInferRequest, ModelInferResponse, ServerLiveRequest};
use serde::Deserialize;
use tonic::transport::{Channel, Endpoint};

use super::feast::feature_list;
use super::http::Http;
use super::rows;

/// The model whose inputs come with the request.
pub(super) const BY_INPUTS: &str = "by_inputs";
/// The model that reads the features of a place; only Covey has it.
pub(super) const BY_KEY: &str = "by_key";

/// Feast's online features route.
pub(crate) const ONLINE_FEATURES: &str = "/get-online-features";

/// The response timeout for all servers.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// One or two servers, and the call to send.
#[derive(Debug, Clone)]
pub(super) struct Target {
    pub(super) call: Call,
    /// The Open Inference Protocol address.
    pub(super) inference: String,
    /// The processes whose time is counted, with their children.
    pub(super) processes: Vec<u32>,
}

/// The kind of request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Call {
    /// A liveness check.
    Empty,
    /// A prediction for inputs that come with the request.
    Inputs,
    /// A prediction for a place.
    Key,
    /// The same in two calls: the features from Feast's server at this address, then the prediction.
    Chain(String),
}

/// A closed-loop client.
pub(super) struct Session {
    call: Call,
    inference: GrpcInferenceServiceClient<Channel>,
    feast: Option<Http>,
}

impl Target {
    /// Opens the connections of a client.
    pub(super) async fn connect(&self) -> Result<Session> {
        let endpoint = Endpoint::from_shared(format!("http://{}", self.inference))?;
        let endpoint = endpoint.tcp_nodelay(true).timeout(RESPONSE_TIMEOUT);
        let channel = endpoint.connect().await.context("connecting")?;
        let feast = match &self.call {
            Call::Chain(address) => Some(Http::connect(address).await?),
            Call::Empty | Call::Inputs | Call::Key => None,
        };
        Ok(Session {
            call: self.call.clone(),
            inference: GrpcInferenceServiceClient::new(channel),
            feast,
        })
    }
}

impl Session {
    /// Returns the prediction for row `number`, or 1 for an empty call.
    pub(super) async fn query(&mut self, number: u64) -> Result<f64> {
        let request = match &self.call {
            Call::Empty => {
                let reply = self.inference.server_live(ServerLiveRequest {}).await?;
                return Ok(f64::from(u8::from(reply.into_inner().live)));
            }
            Call::Inputs => by_inputs(rows::inputs(number).to_vec()),
            Call::Key => by_key(number),
            Call::Chain(_) => {
                let (place, distance) = rows::request_row(number);
                let feast = self.feast.as_mut().context("not connected to Feast")?;
                let mut inputs = features(feast, &place).await?;
                inputs.push(distance);
                by_inputs(inputs)
            }
        };
        let reply = self.inference.model_infer(request).await?;
        prediction(&reply.into_inner())
    }
}

fn by_inputs(inputs: Vec<f64>) -> ModelInferRequest {
    request(BY_INPUTS, vec![float_tensor("input", inputs)])
}

fn by_key(number: u64) -> ModelInferRequest {
    let (place, distance) = rows::request_row(number);
    let place = InferTensorContents {
        bytes_contents: vec![place.into()],
        ..InferTensorContents::default()
    };
    let place = tensor("place", "BYTES", 1, place);
    request(BY_KEY, vec![place, float_tensor("distance", vec![distance])])
}

/// MLServer reads typed contents faster than raw ones, so all servers get these.
fn request(model: &str, inputs: Vec<InferInputTensor>) -> ModelInferRequest {
    ModelInferRequest {
        model_name: model.to_owned(),
        inputs,
        ..ModelInferRequest::default()
    }
}

fn float_tensor(name: &str, row: Vec<f64>) -> InferInputTensor {
    let columns = row.len();
    let contents = InferTensorContents {
        fp64_contents: row,
        ..InferTensorContents::default()
    };
    tensor(name, "FP64", columns, contents)
}

/// Builds a single-row tensor.
fn tensor(name: &str, datatype: &str, columns: usize, contents: InferTensorContents) -> InferInputTensor {
    InferInputTensor {
        name: name.to_owned(),
        datatype: datatype.to_owned(),
        shape: vec![1, i64::try_from(columns).unwrap_or(i64::MAX)],
        contents: Some(contents),
        ..InferInputTensor::default()
    }
}

/// Extracts the single value from a response.
fn prediction(reply: &ModelInferResponse) -> Result<f64> {
    let contents = reply.outputs.first().and_then(|output| output.contents.as_ref());
    let numbers = contents.map_or(&[][..], |contents| &contents.fp64_contents);
    match numbers {
        [prediction] => Ok(*prediction),
        _ => bail!("expected one value in the response, got {}", numbers.len()),
    }
}

/// The Feast response fields that the benchmark reads.
#[derive(Deserialize)]
struct OnlineResponse {
    metadata: Metadata,
    results: Vec<Column>,
}

#[derive(Deserialize)]
struct Metadata {
    feature_names: Vec<String>,
}

#[derive(Deserialize)]
struct Column {
    values: Vec<serde_json::Value>,
}

/// The request to Feast's server for the features of a place.
pub(super) fn feast_request(place: &str) -> String {
    let features = feature_list((0..rows::FEATURES).map(rows::feature));
    format!(r#"{{"features":{features},"entities":{{"place":["{place}"]}}}}"#)
}

/// The stored features of a place, in the order of the model's inputs.
async fn features(feast: &mut Http, place: &str) -> Result<Vec<f64>> {
    let response = feast.post(ONLINE_FEATURES, &feast_request(place)).await?;
    let response: OnlineResponse = serde_json::from_slice(&response)?;
    let mut inputs = vec![f64::NAN; rows::FEATURES];
    for (name, column) in response.metadata.feature_names.iter().zip(&response.results) {
        let position = name
            .strip_prefix('m')
            .and_then(|position| position.parse::<usize>().ok());
        if let Some(input) = position.and_then(|position| inputs.get_mut(position)) {
            let value = column.values.first().and_then(serde_json::Value::as_f64);
            *input = value.with_context(|| format!("Feast has no {name} for {place}"))?;
        }
    }
    Ok(inputs)
}
