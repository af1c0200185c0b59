//! An external model: its description and, once started, its process or its Python workers.

use std::borrow::Cow;
use std::error::Error as _;
use std::sync::Arc;
use std::time::Duration;

use covey_formats::PredictionMatrix;
use covey_ml::{Column, ColumnValues, Frame};
use covey_proto::convert::inference::client::{InputColumn, OutputMatrix, RemoteInferRequest};
use covey_proto::convert::inference::error::InferError;
use covey_proto::inference::ModelInferRequest;
use covey_proto::inference::grpc_inference_service_client::GrpcInferenceServiceClient;
use covey_runtime::error::Failure;
use covey_state::registry::embedding;
use covey_state::registry::typed::TypedSignature;
use covey_state::value::FeatureKind;
use futures::future::select_all;
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout_at};
use tonic::{Code, Request, Status};

use super::description::{Description, Invocation};
use super::process::{Plan, describe_status};
use super::watchdog::{Health, ProcessWatchdog, RETRY, State};
use super::workdir::WorkDir;
use super::workers::WorkerPool;
use super::{container, worker_messages};
use crate::scores::ModelScores;

/// Rows per request to the process, to stay within common message size limits.
const ROWS_PER_REQUEST: usize = 1_024;
/// Rows per request to a model that returns vectors. An encoder is slow, and cannot respond to liveness probes during a call.
const VECTOR_ROWS_PER_REQUEST: usize = 64;
/// The maximum response size.
pub(super) const RESPONSE_BYTES_MAX: usize = 64 << 20;
/// How long to wait for a process exit after a transport error.
pub(super) const EXIT_DETECTION_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout for requests without a deadline. It is shorter than the timeout for testing a version.
const CALL_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug)]
pub struct ExternalModel {
    description: Description,
    /// The default, unless it is a Python model with a typed signature.
    pub(crate) typed: TypedSignature,
    running: Option<(Running, Handle)>,
}

/// What serves a model that was started.
#[derive(Debug)]
enum Running {
    Process(Process),
    Workers(WorkerPool),
}

/// A server that implements the Open Inference Protocol.
#[derive(Debug)]
struct Process {
    plan: Arc<Plan>,
    watchdog: ProcessWatchdog,
}

impl ExternalModel {
    /// Reads the description of a model. Nothing is run.
    pub fn read(bytes: &[u8]) -> Result<Self, Failure> {
        Ok(Self {
            description: Description::read(bytes)?,
            typed: TypedSignature::default(),
            running: None,
        })
    }

    pub fn description(&self) -> &Description {
        &self.description
    }

    /// Starts the process. `name` identifies the version in messages, and `model` is its registry name.
    pub(crate) async fn start(
        self,
        name: String,
        model: &str,
        invocation: Invocation,
        workdir: WorkDir,
    ) -> Result<Self, Failure> {
        let description = self.description;
        let named = description.model.clone();
        let plan = Arc::new(Plan {
            name,
            model: named.unwrap_or_else(|| model.to_owned()),
            description: description.clone(),
            invocation,
            workdir,
        });
        let running = if description.is_python() {
            Running::Workers(WorkerPool::start(plan).await?)
        } else {
            let watchdog = ProcessWatchdog::start(Arc::clone(&plan), 0).await?;
            Running::Process(Process { plan, watchdog })
        };
        Ok(Self {
            description,
            typed: self.typed,
            running: Some((running, Handle::current())),
        })
    }

    /// Scores every row of a frame whose columns are the inputs in order.
    pub async fn predict(&self, inputs: &Frame, deadline: Instant) -> Result<ModelScores, Failure> {
        self.predict_in_batches(inputs, || deadline).await
    }

    /// Blocking version of [`Self::predict`]. Panics on an async runtime thread.
    pub(crate) fn predict_blocking(&self, inputs: &Frame) -> Result<ModelScores, Failure> {
        let deadline = || Instant::now() + CALL_TIMEOUT;
        let (_, runtime) = self.running()?;
        runtime.block_on(self.predict_in_batches(inputs, deadline))
    }

    /// Sends the rows in sequential batches, each with its own deadline.
    async fn predict_in_batches(
        &self,
        inputs: &Frame,
        deadline: impl Fn() -> Instant,
    ) -> Result<ModelScores, Failure> {
        let mut scores = ModelScores::default();
        let batch_rows = match embedding::dimension(&self.description.outputs) {
            Some(_) => VECTOR_ROWS_PER_REQUEST,
            None => ROWS_PER_REQUEST,
        };
        for first in (0..inputs.rows()).step_by(batch_rows) {
            let last = inputs.rows().min(first + batch_rows);
            let rows = if last - first == inputs.rows() {
                Cow::Borrowed(inputs)
            } else {
                let rows = inputs.slice(first..last);
                Cow::Owned(rows.map_err(|error| Failure::invalid("rows", error.to_string()))?)
            };
            scores.append(self.call(&rows, deadline()).await?);
        }
        Ok(scores)
    }

    async fn call(&self, rows: &Frame, deadline: Instant) -> Result<ModelScores, Failure> {
        let (plan, response) = match &self.running()?.0 {
            Running::Process(process) => {
                let numbers = process.infer(rows, deadline).await?;
                let numbers =
                    numbers.map(|OutputMatrix { width, values }| PredictionMatrix { width, values });
                (
                    &process.plan,
                    numbers.map(|it| (it, Vec::new())).map_err(Into::into),
                )
            }
            Running::Workers(pool) => {
                let message = worker_messages::encode(rows);
                let message = message.map_err(|error| Failure::internal(pool.plan.name.clone(), error))?;
                let response = pool.call(message, deadline).await?;
                (
                    &pool.plan,
                    worker_messages::decode(&response, rows.rows(), &self.typed.columns),
                )
            }
        };
        let failed = |reason: String| Failure::internal(plan.name.clone(), reason);
        let (numbers, columns) =
            response.map_err(|error| failed(format!("its response cannot be read: {error}")))?;
        match self.description.width_error(numbers.width) {
            None => Ok(ModelScores {
                columns,
                ..ModelScores::new(self.description.output_schema().0, numbers)
            }),
            Some(reason) => Err(failed(reason)),
        }
    }

    /// Checks the declared outputs against the response for a synthetic row. Passes if the process rejects that row.
    pub(crate) async fn check_outputs(&self) -> Result<(), Failure> {
        let column = |(name, kind)| match kind {
            FeatureKind::Numeric => Column::float(name, vec![0.0]),
            FeatureKind::Categorical => Column::text(name, vec![None]),
        };
        let row = Frame::new(self.description.inputs().map(column).collect());
        let row = row.map_err(|error| Failure::invalid("file.inputs", error.to_string()))?;
        let deadline = Instant::now() + CALL_TIMEOUT;
        let (Running::Process(process), _) = self.running()? else {
            return Ok(());
        };
        let Ok(response) = process.infer(&row, deadline).await else {
            return Ok(());
        };
        let mismatch = match response {
            Ok(numbers) => self.description.width_error(numbers.width),
            Err(unreadable) => Some(unreadable.to_string()),
        };
        mismatch.map_or(Ok(()), |reason| Err(Failure::invalid("file.outputs", reason)))
    }

    /// Waits until a process is ready, up to the deadline or the maximum restart time.
    pub async fn wait_for_recovery(&self, deadline: Instant) {
        let deadline = deadline.min(Instant::now() + RETRY.max + self.description.start_timeout());
        let ready: Vec<_> = self
            .watchdogs()
            .into_iter()
            .map(|it| Box::pin(it.ready(deadline)))
            .collect();
        if !ready.is_empty() {
            select_all(ready).await;
        }
    }

    /// The state of its processes.
    pub fn health(&self) -> Health {
        let mut health = Health::default();
        self.watchdogs().iter().for_each(|it| it.report(&mut health));
        health
    }

    /// The number of failures since the last call.
    pub fn take_failures(&self) -> u64 {
        self.watchdogs().iter().map(|it| it.take_failures()).sum()
    }

    /// Whether the model needs a container engine that this node lacks.
    pub(crate) fn lacks_container_engine(&self) -> bool {
        self.description.image.is_some() && container::find_engine().is_none()
    }

    fn running(&self) -> Result<&(Running, Handle), Failure> {
        let running = self.running.as_ref();
        running.ok_or_else(|| Failure::unavailable("the process of the external model"))
    }

    fn watchdogs(&self) -> Vec<&ProcessWatchdog> {
        match &self.running {
            None => Vec::new(),
            Some((Running::Process(process), _)) => vec![&process.watchdog],
            Some((Running::Workers(pool), _)) => pool.watchdogs().collect(),
        }
    }
}

impl Process {
    /// The process's raw response, which may not match its description.
    async fn infer(
        &self,
        rows: &Frame,
        deadline: Instant,
    ) -> Result<Result<OutputMatrix, InferError>, Failure> {
        let channel = match self.watchdog.state() {
            State::Ready(channel) => channel,
            State::Down(reason) => return Err(self.plan.unavailable(reason)),
        };
        let mut request = Request::new(ModelInferRequest::from(self.build_request(rows)?));
        request.set_timeout(deadline.saturating_duration_since(Instant::now()));
        let client = GrpcInferenceServiceClient::new(channel);
        let mut client = client.max_decoding_message_size(RESPONSE_BYTES_MAX);
        let response = match timeout_at(deadline, client.model_infer(request)).await {
            Ok(Ok(response)) => response.into_inner(),
            Ok(Err(status)) if Instant::now() < deadline => return Err(self.failure(status).await),
            Ok(Err(_)) | Err(_) => return Err(self.plan.deadline_exceeded()),
        };
        let output = self.plan.description.output.as_deref();
        Ok(OutputMatrix::read(response, rows.rows(), output))
    }

    fn build_request<'a>(&'a self, rows: &'a Frame) -> Result<RemoteInferRequest<'a>, Failure> {
        let description = &self.plan.description;
        let given = rows.columns().len();
        let expected = description.inputs.len();
        if given != expected {
            let reason = format!("there are {given} inputs, the model reads {expected}");
            return Err(Failure::invalid("rows", reason));
        }
        let inputs = rows.columns().iter().zip(&description.inputs);
        let inputs = inputs.map(|(column, input)| {
            let given = match &column.values {
                ColumnValues::Float(numbers) => InputColumn::Numbers(numbers),
                ColumnValues::Text(texts) => InputColumn::Strings(texts.iter().collect()),
            };
            (input.name.as_str(), given)
        });
        Ok(RemoteInferRequest {
            model: &self.plan.model,
            rows: rows.rows(),
            inputs: inputs.collect(),
            single_tensor: description.tensor.as_deref(),
            output: description.output.as_deref(),
        })
    }

    /// Converts an error status or a transport error to a [`Failure`].
    async fn failure(&self, status: Status) -> Failure {
        // Only local transport errors have a source.
        if status.source().is_some() && status.code() != Code::DeadlineExceeded {
            // The same rows would crash the process on another node too.
            return match self
                .watchdog
                .exit_reason(Instant::now() + EXIT_DETECTION_TIMEOUT)
                .await
            {
                Some(reason) => Failure::internal(self.plan.name.clone(), reason),
                None => self.plan.unavailable(describe_status(&status)),
            };
        }
        self.plan.failure(&status)
    }
}
