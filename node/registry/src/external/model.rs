//! An external model: its description and, once started, its process.

use std::borrow::Cow;
use std::error::Error as _;
use std::sync::Arc;
use std::time::Duration;

use covey_formats::PredictionMatrix;
use covey_ml::{Column, ColumnValues, Frame};
use covey_proto::convert::inference::client::{InputColumn, OutputMatrix, RemoteInferRequest};
use covey_proto::convert::inference::error::InferError;
use covey_proto::inference::grpc_inference_service_client::GrpcInferenceServiceClient;
use covey_proto::inference::infer_parameter::ParameterChoice;
use covey_proto::inference::{InferParameter, ModelInferRequest};
use covey_runtime::error::Failure;
use covey_state::registry::FeatureKind;
use covey_state::value::embedding;
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout_at};
use tonic::{Code, Request, Status};

use super::container;
use super::description::{Description, Invocation};
use super::process::{Plan, describe_status};
use super::watchdog::{BACKOFF_MAX, ProcessWatchdog, State};
use super::workdir::WorkDir;

/// Rows per request to the process, to stay within common message size limits.
const ROWS_PER_REQUEST: usize = 1_024;
/// Rows per request to a model that returns vectors. An encoder is slow, and cannot respond to liveness probes during a call.
const VECTOR_ROWS_PER_REQUEST: usize = 64;
/// The maximum response size.
const RESPONSE_BYTES_MAX: usize = 64 << 20;
/// How long to wait for a process exit after a transport error.
const EXIT_DETECTION_TIMEOUT: Duration = Duration::from_secs(2);
/// The retry delay when the process is overloaded.
const BUSY_RETRY_DELAY: Duration = Duration::from_millis(100);
/// The timeout for requests without a deadline. It is shorter than the timeout for testing a version.
const CALL_TIMEOUT: Duration = Duration::from_secs(20);

/// An external model.
#[derive(Debug)]
pub struct ExternalModel {
    description: Description,
    process: Option<Process>,
}

/// The process of a model that was started.
#[derive(Debug)]
struct Process {
    plan: Arc<Plan>,
    watchdog: ProcessWatchdog,
    runtime: Handle,
}

impl ExternalModel {
    /// Reads the description of a model. Nothing is run.
    pub fn read(bytes: &[u8]) -> Result<Self, Failure> {
        Ok(Self {
            description: Description::read(bytes)?,
            process: None,
        })
    }

    /// The model's description.
    pub fn description(&self) -> &Description {
        &self.description
    }

    /// Starts the process. `name` identifies the version in messages, and `model` is its registry name.
    pub(crate) async fn start(
        self,
        (name, model): (String, &str),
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
        let watchdog = ProcessWatchdog::start(Arc::clone(&plan)).await?;
        let runtime = Handle::current();
        Ok(Self {
            description,
            process: Some(Process {
                plan,
                watchdog,
                runtime,
            }),
        })
    }

    /// Scores every row of a frame whose columns are the inputs in order.
    pub async fn predict(&self, inputs: &Frame, deadline: Instant) -> Result<PredictionMatrix, Failure> {
        self.predict_in_batches(inputs, || deadline).await
    }

    /// Blocking version of [`Self::predict`]. Panics on an async runtime thread.
    pub(crate) fn predict_blocking(&self, inputs: &Frame) -> Result<PredictionMatrix, Failure> {
        let deadline = || Instant::now() + CALL_TIMEOUT;
        let runtime = &self.process()?.runtime;
        runtime.block_on(self.predict_in_batches(inputs, deadline))
    }

    /// Sends the rows in sequential batches, each with its own deadline.
    async fn predict_in_batches(
        &self,
        inputs: &Frame,
        deadline: impl Fn() -> Instant,
    ) -> Result<PredictionMatrix, Failure> {
        let process = self.process()?;
        let width = self.description.outputs.len();
        let mut values = Vec::with_capacity(width * inputs.rows());
        let batch_rows = match embedding::dimension(&self.description.outputs) {
            Some(_) => VECTOR_ROWS_PER_REQUEST,
            None => ROWS_PER_REQUEST,
        };
        for first in (0..inputs.rows()).step_by(batch_rows) {
            let last = inputs.rows().min(first + batch_rows);
            let rows = match last - first == inputs.rows() {
                true => Cow::Borrowed(inputs),
                false => {
                    let rows = inputs.slice(first..last);
                    Cow::Owned(rows.map_err(|error| Failure::invalid("rows", error.to_string()))?)
                }
            };
            values.extend(process.predict(&rows, deadline()).await?);
        }
        Ok(PredictionMatrix { width, values })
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
        let Ok(response) = self.process()?.infer(&row, deadline).await else {
            return Ok(());
        };
        let mismatch = match response {
            Ok(numbers) => self.description.width_error(numbers.width),
            Err(unreadable) => Some(unreadable.to_string()),
        };
        mismatch.map_or(Ok(()), |reason| Err(Failure::invalid("file.outputs", reason)))
    }

    /// Waits for a failed process to become ready, up to the deadline or the maximum restart time.
    pub async fn wait_for_recovery(&self, deadline: Instant) {
        if let Some(process) = &self.process {
            let started = Instant::now() + BACKOFF_MAX + self.description.start_timeout();
            process.watchdog.ready(deadline.min(started)).await;
        }
    }

    /// Why the process is down, if it was started and has failed.
    pub fn fault(&self) -> Option<String> {
        match self.process.as_ref()?.watchdog.state() {
            State::Ready(_) => None,
            State::Down(reason) => Some(reason),
        }
    }

    /// The number of failures since the last call.
    pub fn take_failures(&self) -> u64 {
        let process = self.process.as_ref();
        process.map_or(0, |process| process.watchdog.take_failures())
    }

    /// Whether the model needs a container engine that this node lacks.
    pub(crate) fn lacks_container_engine(&self) -> bool {
        self.description.image.is_some() && container::find_engine().is_none()
    }

    fn process(&self) -> Result<&Process, Failure> {
        let process = self.process.as_ref();
        process.ok_or_else(|| Failure::unavailable("the process of the external model"))
    }
}

impl Process {
    /// The process's predictions in row-major order.
    async fn predict(&self, rows: &Frame, deadline: Instant) -> Result<Vec<f64>, Failure> {
        let failed = |reason: String| Failure::internal(self.plan.name.clone(), reason);
        let numbers = self.infer(rows, deadline).await?;
        let numbers = numbers.map_err(|error| failed(format!("its response cannot be read: {error}")))?;
        match self.plan.description.width_error(numbers.width) {
            None => Ok(numbers.values),
            Some(reason) => Err(failed(reason)),
        }
    }

    /// The process's raw response, which may not match its description.
    async fn infer(
        &self,
        rows: &Frame,
        deadline: Instant,
    ) -> Result<Result<OutputMatrix, InferError>, Failure> {
        let channel = match self.watchdog.state() {
            State::Ready(channel) => channel,
            State::Down(reason) => return Err(self.unavailable(reason)),
        };
        let mut request = Request::new(ModelInferRequest::from(self.build_request(rows)?));
        if self.plan.description.is_python() {
            mark_missing_strings(request.get_mut(), rows);
        }
        request.set_timeout(deadline.saturating_duration_since(Instant::now()));
        let client = GrpcInferenceServiceClient::new(channel);
        let mut client = client.max_decoding_message_size(RESPONSE_BYTES_MAX);
        let response = match timeout_at(deadline, client.model_infer(request)).await {
            Ok(Ok(response)) => response.into_inner(),
            Ok(Err(status)) if Instant::now() < deadline => return Err(self.failure(status).await),
            Ok(Err(_)) | Err(_) => return Err(self.deadline_exceeded()),
        };
        let output = self.plan.description.output.as_deref();
        Ok(OutputMatrix::read(response, rows.rows(), output))
    }

    fn build_request<'a>(&'a self, rows: &'a Frame) -> Result<RemoteInferRequest<'a>, Failure> {
        let description = &self.plan.description;
        let (given, expected) = (rows.columns().len(), description.inputs.len());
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
        let name = || self.plan.name.clone();
        // Only local transport errors have a source.
        if status.source().is_some() && status.code() != Code::DeadlineExceeded {
            // The same rows would crash the process on another node too.
            return match self
                .watchdog
                .exit_reason(Instant::now() + EXIT_DETECTION_TIMEOUT)
                .await
            {
                Some(reason) => Failure::internal(name(), reason),
                None => self.unavailable(describe_status(&status)),
            };
        }
        match status.code() {
            Code::InvalidArgument | Code::OutOfRange | Code::FailedPrecondition => Failure::invalid(
                "rows",
                format!("{}: {}", self.plan.name, describe_status(&status)),
            ),
            Code::DeadlineExceeded => self.deadline_exceeded(),
            Code::Unavailable | Code::Cancelled => self.unavailable(describe_status(&status)),
            Code::ResourceExhausted => Failure::Busy {
                what: name(),
                retry_after: BUSY_RETRY_DELAY,
            },
            _ => Failure::internal(name(), describe_status(&status)),
        }
    }

    fn unavailable(&self, reason: String) -> Failure {
        Failure::Unavailable {
            what: self.plan.name.clone(),
            source: Some(reason.into()),
        }
    }

    fn deadline_exceeded(&self) -> Failure {
        Failure::DeadlineExceeded {
            what: self.plan.name.clone(),
        }
    }
}

/// The protocol sends missing strings as empty ones, so the parameter `missing` lists their rows.
fn mark_missing_strings(request: &mut ModelInferRequest, rows: &Frame) {
    for (tensor, column) in request.inputs.iter_mut().zip(rows.columns()) {
        if let ColumnValues::Text(strings) = &column.values {
            let missing = strings.iter().enumerate().filter(|(_, text)| text.is_none());
            let missing: Vec<String> = missing.map(|(row, _)| row.to_string()).collect();
            let parameter_choice = Some(ParameterChoice::StringParam(missing.join(" ")));
            tensor
                .parameters
                .insert("missing".to_owned(), InferParameter { parameter_choice });
        }
    }
}
