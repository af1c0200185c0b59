//! An external model: its description and, once started, its process.

use std::borrow::Cow;
use std::error::Error as _;
use std::sync::Arc;
use std::time::Duration;

use covey_formats::Answers;
use covey_ml::{Column, ColumnValues, Frame};
use covey_proto::convert::inference::asking::{Given, Numbers, Question};
use covey_proto::convert::inference::error::InferError;
use covey_proto::inference::ModelInferRequest;
use covey_proto::inference::grpc_inference_service_client::GrpcInferenceServiceClient;
use covey_runtime::error::Failure;
use covey_state::registry::FeatureKind;
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout_at};
use tonic::{Code, Request, Status};

use super::container;
use super::description::Description;
use super::folder::Folder;
use super::keeper::{Keeper, PAUSE_MAX, State};
use super::process::{Plan, said};

/// Rows per request to the process, to stay within common message size limits.
const ROWS_AT_ONCE: usize = 1_024;
/// The maximum response size.
const ANSWER_BYTES_MAX: usize = 64 << 20;
/// How long to wait for a process exit after a transport error.
const END_NOTICED_WITHIN: Duration = Duration::from_secs(2);
/// The retry delay when the process is overloaded.
const BUSY_PAUSE: Duration = Duration::from_millis(100);
/// The timeout for requests without a deadline. It is shorter than the timeout for testing a version.
const CALL_LIMIT: Duration = Duration::from_secs(20);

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
    keeper: Keeper,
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
    pub async fn start(self, (name, model): (String, &str), folder: Folder) -> Result<Self, Failure> {
        let description = self.description;
        let named = description.model.clone();
        let plan = Arc::new(Plan {
            name,
            model: named.unwrap_or_else(|| model.to_owned()),
            description: description.clone(),
            folder,
        });
        let keeper = Keeper::start(Arc::clone(&plan)).await?;
        let runtime = Handle::current();
        Ok(Self {
            description,
            process: Some(Process {
                plan,
                keeper,
                runtime,
            }),
        })
    }

    /// Scores every row of a frame whose columns are the inputs in order.
    pub async fn predict(&self, inputs: &Frame, until: Instant) -> Result<Answers, Failure> {
        self.predict_in_parts(inputs, || until).await
    }

    /// Blocking version of [`Self::predict`]. Panics on an async runtime thread.
    pub(crate) fn predict_and_wait(&self, inputs: &Frame) -> Result<Answers, Failure> {
        let until = || Instant::now() + CALL_LIMIT;
        let runtime = &self.process()?.runtime;
        runtime.block_on(self.predict_in_parts(inputs, until))
    }

    /// Sends the rows in sequential batches, each with its own deadline.
    async fn predict_in_parts(
        &self,
        inputs: &Frame,
        until: impl Fn() -> Instant,
    ) -> Result<Answers, Failure> {
        let process = self.process()?;
        let width = self.description.outputs.len();
        let mut values = Vec::with_capacity(width * inputs.rows());
        for first in (0..inputs.rows()).step_by(ROWS_AT_ONCE) {
            let last = inputs.rows().min(first + ROWS_AT_ONCE);
            let rows = match last - first == inputs.rows() {
                true => Cow::Borrowed(inputs),
                false => {
                    let rows = inputs.slice(first..last);
                    Cow::Owned(rows.map_err(|error| Failure::invalid("rows", error.to_string()))?)
                }
            };
            values.extend(process.ask(&rows, until()).await?);
        }
        Ok(Answers { width, values })
    }

    /// Checks the declared outputs against the response for a synthetic row. Passes if the process rejects that row.
    pub(crate) async fn check_outputs(&self) -> Result<(), Failure> {
        let column = |(name, kind)| match kind {
            FeatureKind::Numeric => Column::float(name, vec![0.0]),
            FeatureKind::Categorical => Column::text(name, vec![None]),
        };
        let row = Frame::new(self.description.inputs().map(column).collect());
        let row = row.map_err(|error| Failure::invalid("file.inputs", error.to_string()))?;
        let until = Instant::now() + CALL_LIMIT;
        let Ok(answer) = self.process()?.answer(&row, until).await else {
            return Ok(());
        };
        let fault = match answer {
            Ok(numbers) => self.description.fault_of_width(numbers.width),
            Err(unreadable) => Some(unreadable.to_string()),
        };
        fault.map_or(Ok(()), |reason| Err(Failure::invalid("file.outputs", reason)))
    }

    /// Waits for a failed process to become ready, up to the deadline or the maximum restart time.
    pub async fn recovered(&self, until: Instant) {
        if let Some(process) = &self.process {
            let started = Instant::now() + PAUSE_MAX + self.description.start_within();
            process.keeper.ready(until.min(started)).await;
        }
    }

    /// Why the process is down, if it was started and has failed.
    pub fn fault(&self) -> Option<String> {
        match self.process.as_ref()?.keeper.state() {
            State::Ready(_) => None,
            State::Down(reason) => Some(reason),
        }
    }

    /// The number of failures since the last call.
    pub fn take_failures(&self) -> u64 {
        let process = self.process.as_ref();
        process.map_or(0, |process| process.keeper.take_failures())
    }

    /// Whether the model needs a container engine that this node lacks.
    pub(crate) fn lacks_container_engine(&self) -> bool {
        self.description.image.is_some() && container::program().is_none()
    }

    fn process(&self) -> Result<&Process, Failure> {
        let process = self.process.as_ref();
        process.ok_or_else(|| Failure::unavailable("the process of the external model"))
    }
}

impl Process {
    /// The process's predictions in row-major order.
    async fn ask(&self, rows: &Frame, until: Instant) -> Result<Vec<f64>, Failure> {
        let failed = |reason: String| Failure::internal(self.plan.name.clone(), reason);
        let numbers = self.answer(rows, until).await?;
        let numbers = numbers.map_err(|error| failed(format!("its response cannot be read: {error}")))?;
        match self.plan.description.fault_of_width(numbers.width) {
            None => Ok(numbers.values),
            Some(reason) => Err(failed(reason)),
        }
    }

    /// The process's raw response, which may not match its description.
    async fn answer(&self, rows: &Frame, until: Instant) -> Result<Result<Numbers, InferError>, Failure> {
        let channel = match self.keeper.state() {
            State::Ready(channel) => channel,
            State::Down(reason) => return Err(self.unavailable(reason)),
        };
        let mut request = Request::new(ModelInferRequest::from(self.question(rows)?));
        request.set_timeout(until.saturating_duration_since(Instant::now()));
        let client = GrpcInferenceServiceClient::new(channel);
        let mut client = client.max_decoding_message_size(ANSWER_BYTES_MAX);
        let response = match timeout_at(until, client.model_infer(request)).await {
            Ok(Ok(response)) => response.into_inner(),
            Ok(Err(status)) if Instant::now() < until => return Err(self.failure(status).await),
            Ok(Err(_)) | Err(_) => return Err(self.late()),
        };
        let wanted = self.plan.description.output.as_deref();
        Ok(Numbers::read(response, rows.rows(), wanted))
    }

    fn question<'a>(&'a self, rows: &'a Frame) -> Result<Question<'a>, Failure> {
        let description = &self.plan.description;
        let (given, expected) = (rows.columns().len(), description.inputs.len());
        if given != expected {
            let reason = format!("there are {given} inputs, the model reads {expected}");
            return Err(Failure::invalid("rows", reason));
        }
        let inputs = rows.columns().iter().zip(&description.inputs);
        let inputs = inputs.map(|(column, input)| {
            let given = match &column.values {
                ColumnValues::Float(numbers) => Given::Numbers(numbers),
                ColumnValues::Text(texts) => Given::Texts(texts.iter().collect()),
            };
            (input.name.as_str(), given)
        });
        Ok(Question {
            model: &self.plan.model,
            rows: rows.rows(),
            inputs: inputs.collect(),
            together: description.tensor.as_deref(),
            output: description.output.as_deref(),
        })
    }

    /// Converts an error status or a transport error to a [`Failure`].
    async fn failure(&self, status: Status) -> Failure {
        let name = || self.plan.name.clone();
        // Only local transport errors have a source.
        if status.source().is_some() && status.code() != Code::DeadlineExceeded {
            // The same rows would crash the process on another node too.
            return match self.keeper.end(Instant::now() + END_NOTICED_WITHIN).await {
                Some(reason) => Failure::internal(name(), reason),
                None => self.unavailable(said(&status)),
            };
        }
        match status.code() {
            Code::InvalidArgument | Code::OutOfRange | Code::FailedPrecondition => {
                Failure::invalid("rows", format!("{}: {}", self.plan.name, said(&status)))
            }
            Code::DeadlineExceeded => self.late(),
            Code::Unavailable | Code::Cancelled => self.unavailable(said(&status)),
            Code::ResourceExhausted => Failure::Busy {
                what: name(),
                retry_after: BUSY_PAUSE,
            },
            _ => Failure::internal(name(), said(&status)),
        }
    }

    fn unavailable(&self, reason: String) -> Failure {
        Failure::Unavailable {
            what: self.plan.name.clone(),
            source: Some(reason.into()),
        }
    }

    fn late(&self) -> Failure {
        Failure::DeadlineExceeded {
            what: self.plan.name.clone(),
        }
    }
}
