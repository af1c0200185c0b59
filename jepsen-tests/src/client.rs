//! A client of the cluster. It chooses a node for each request, and classifies every write as succeeded, failed or unknown.
//!
//! Invariant: a write counts as failed only if it certainly did not happen: it was never sent, or the cluster rejected it with a
//! definite error code. In all other cases its outcome is unknown (see the section on outcomes in README.md).

mod artifacts;
mod calls;
mod streams;

use std::sync::Arc;
use std::time::Duration;

use covey_proto::v1;
use rand::{Rng, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};

pub(crate) use calls::{EVENT_TIME, SequencedPush, column, integer, integer_of, rows, text, timestamp};

use crate::fleet::Fleet;
use crate::history::{Call, Event, OpResponse, Outcome, Recorder};

/// The deadline sent to the server.
const DEADLINE: Duration = Duration::from_secs(4);
/// How much longer the client waits for the response.
const GRACE: Duration = Duration::from_secs(1);
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

/// Why a request did not succeed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum CallError {
    /// The request certainly did not take effect.
    NotDone(String),
    /// The request may have taken effect, or may still do so; a retry can show which.
    Unknown(String),
    /// The request may have taken effect, but a retry cannot show it: its ID has expired, so the cluster will reject it.
    Forgotten(String),
    /// A precondition of the request did not hold.
    Mismatch,
    /// The requested object does not exist.
    Missing,
}

impl CallError {
    /// Classifies the gRPC status of a write.
    fn from_status(status: &Status) -> Self {
        let why = format!("{:?}: {}", status.code(), status.message());
        let code = status
            .metadata()
            .get("covey-code")
            .and_then(|code| code.to_str().ok());
        match status.code() {
            // An earlier attempt may have taken effect, including a retry that a node made on its own.
            Code::FailedPrecondition if code == Some("too_old") => Self::Forgotten(why),
            Code::Aborted => Self::Mismatch,
            Code::NotFound => Self::Missing,
            Code::InvalidArgument
            | Code::AlreadyExists
            | Code::FailedPrecondition
            | Code::OutOfRange
            | Code::PermissionDenied
            | Code::Unauthenticated
            | Code::Unimplemented => Self::NotDone(why),
            Code::ResourceExhausted if code == Some("limit") => Self::NotDone(why),
            Code::Ok
            | Code::Cancelled
            | Code::Unknown
            | Code::DeadlineExceeded
            | Code::ResourceExhausted
            | Code::Internal
            | Code::Unavailable
            | Code::DataLoss => Self::Unknown(why),
        }
    }

    pub(crate) fn into_write_outcome(self) -> Outcome {
        match self {
            Self::NotDone(why) => Outcome::Failed { why },
            Self::Missing => Outcome::Failed {
                why: "not found".to_owned(),
            },
            Self::Mismatch => Outcome::Ok {
                answer: OpResponse::Mismatch,
            },
            Self::Unknown(why) | Self::Forgotten(why) => Outcome::Unknown { why },
        }
    }

    /// The outcome of a read with this error. A read changes nothing, so it has always failed.
    pub(crate) fn into_read_outcome(self) -> Outcome {
        let why = match self {
            Self::NotDone(why) | Self::Unknown(why) | Self::Forgotten(why) => why,
            Self::Mismatch => "conflict".to_owned(),
            Self::Missing => "not found".to_owned(),
        };
        Outcome::Failed { why }
    }

    /// Whether retrying the request can show its outcome.
    pub(crate) fn is_unknown(&self) -> bool {
        matches!(self, Self::Unknown(_))
    }
}

/// A client, used by one task.
pub(crate) struct Client {
    name: String,
    number: usize,
    fleet: Arc<Fleet>,
    recorder: Arc<Recorder>,
    channels: Vec<Option<Channel>>,
    /// Its RNG, derived from the run's seed.
    pub(crate) rng: Xoshiro256PlusPlus,
    /// The number of the node that gets its next request.
    node: usize,
}

impl Client {
    /// A client with this number, for this workload.
    pub(crate) fn new(
        workload: &str,
        number: usize,
        seed: u64,
        (fleet, recorder): (Arc<Fleet>, Arc<Recorder>),
    ) -> Self {
        Self {
            name: format!("{workload}-{number}"),
            number,
            channels: vec![None; fleet.size()],
            node: number % fleet.size() + 1,
            fleet,
            recorder,
            rng: Xoshiro256PlusPlus::seed_from_u64(seed),
        }
    }

    /// Its number among the clients of the workload.
    pub(crate) fn number(&self) -> usize {
        self.number
    }

    /// Its name, used as the producer ID of its writes.
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// Switches to a random node.
    pub(crate) fn switch_node(&mut self) {
        self.node = self.rng.gen_range(1..=self.fleet.size());
    }

    /// The current time, in microseconds of the history's clock.
    pub(crate) fn now_us(&self) -> u64 {
        self.recorder.now_us()
    }

    /// Records an operation that began at `called_us` and ends now.
    pub(crate) fn record(&self, workload: &str, key: &str, call: Call, called_us: u64, outcome: Outcome) {
        self.recorder.record(Event {
            client: self.name.clone(),
            node: self.node,
            workload: workload.to_owned(),
            key: key.to_owned(),
            call,
            called_us,
            ended_us: self.recorder.now_us(),
            outcome,
        });
    }

    /// Sends a request to the current node. `rpc` receives a connected channel.
    pub(crate) async fn call<T>(
        &mut self,
        rpc: impl AsyncFnOnce(Channel) -> Result<tonic::Response<T>, Status>,
    ) -> Result<T, CallError> {
        let result = self.call_within(DEADLINE, rpc).await;
        result.inspect_err(|error| self.report(error))
    }

    /// Like [`Self::call`] for a request with this deadline, but does not report errors to the recorder.
    async fn call_within<T>(
        &mut self,
        deadline: Duration,
        rpc: impl AsyncFnOnce(Channel) -> Result<tonic::Response<T>, Status>,
    ) -> Result<T, CallError> {
        let channel = self.connected().await?;
        match tokio::time::timeout(deadline + GRACE, rpc(channel)).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => {
                if status.code() == Code::Unavailable {
                    // The node may be gone. Without the channel, the next request reconnects first, and fails before it is sent.
                    self.channels[self.node - 1] = None;
                }
                Err(CallError::from_status(&status))
            }
            Err(_) => {
                self.channels[self.node - 1] = None;
                Err(CallError::Unknown("the node did not respond".to_owned()))
            }
        }
    }

    /// Records an error, unless it is a regular result of the request.
    fn report(&self, error: &CallError) {
        if let CallError::NotDone(why) | CallError::Unknown(why) | CallError::Forgotten(why) = error {
            let error = format!("client {} got an error from node {}: {why}", self.name, self.node);
            self.recorder.record_call_error(error);
        }
    }

    /// The largest number of data groups in this run.
    pub(crate) fn groups_max(&self) -> u64 {
        self.fleet.config().groups_max
    }

    /// A request with the common deadline.
    pub(crate) fn request<T>(message: T) -> Request<T> {
        Self::request_within(DEADLINE, message)
    }

    fn request_within<T>(deadline: Duration, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.set_timeout(deadline);
        request
    }

    /// A connected channel to the current node.
    async fn connected(&mut self) -> Result<Channel, CallError> {
        let index = self.node - 1;
        if let Some(channel) = &self.channels[index] {
            return Ok(channel.clone());
        }
        let not_sent = |why: &dyn std::fmt::Display| CallError::NotDone(format!("not sent: {why}"));
        let address = format!("http://{}", self.fleet.api(self.node));
        let endpoint = Endpoint::from_shared(address).map_err(|error| not_sent(&error))?;
        let endpoint = endpoint.connect_timeout(CONNECT_TIMEOUT);
        // A paused node accepts the TCP connection but does not respond to the HTTP/2 preface.
        let connected = tokio::time::timeout(2 * CONNECT_TIMEOUT, endpoint.connect()).await;
        let channel = connected
            .map_err(|_| not_sent(&"connection timed out"))?
            .map_err(|error| not_sent(&error))?;
        self.channels[index] = Some(channel.clone());
        Ok(channel)
    }
}

/// A read consistency as a protocol message.
pub(crate) fn consistency(kind: v1::consistency::Kind) -> v1::Consistency {
    v1::Consistency { kind: Some(kind) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A status with Covey's stable error code.
    fn with_code(mut status: Status, code: &'static str) -> Status {
        let code = tonic::metadata::MetadataValue::from_static(code);
        status.metadata_mut().insert("covey-code", code);
        status
    }

    #[test]
    fn expired_request_id_has_an_unknown_outcome() {
        let rejected = |code| CallError::from_status(&with_code(Status::failed_precondition("no"), code));
        let expired = rejected("too_old");
        assert!(!expired.is_unknown(), "a retry cannot reveal the outcome");
        assert!(matches!(expired.into_write_outcome(), Outcome::Unknown { .. }));
        assert!(matches!(
            rejected("wrong_state").into_write_outcome(),
            Outcome::Failed { .. }
        ));
    }

    #[test]
    fn only_rejected_requests_count_as_failed() {
        let rejected = CallError::from_status(&Status::invalid_argument("no"));
        assert!(matches!(rejected.into_write_outcome(), Outcome::Failed { .. }));
        for status in [
            Status::unavailable("gone"),
            Status::deadline_exceeded("late"),
            Status::resource_exhausted("busy"),
            Status::internal("broken"),
            Status::data_loss("flipped"),
        ] {
            assert!(CallError::from_status(&status).is_unknown(), "{status:?}");
        }
        let lost = CallError::from_status(&Status::aborted("conflict")).into_write_outcome();
        assert_eq!(
            lost,
            Outcome::Ok {
                answer: OpResponse::Mismatch
            }
        );
    }
}
