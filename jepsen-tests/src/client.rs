//! A client of the cluster. It chooses a node for each request, and classifies every write as succeeded, failed or unknown.
//!
//! Invariant: a write counts as failed only if it certainly did not happen: it was never sent, or the cluster rejected it with a
//! definite error code. In all other cases its outcome is unknown (see the section on outcomes in README.md).

mod artifacts;
mod calls;

use std::sync::Arc;
use std::time::Duration;

use covey_proto::v1;
use rand::{Rng, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};

pub(crate) use calls::{EVENT_TIME, Numbered, column, integer, integer_of, moment, rows, text};

use crate::fleet::Fleet;
use crate::history::{Answer, Call, Event, Outcome, Recorder};

/// The deadline sent to the server.
const DEADLINE: Duration = Duration::from_secs(4);
/// How much longer the client waits for the response.
const GRACE: Duration = Duration::from_secs(1);
/// The timeout for connecting.
const CONNECT_LIMIT: Duration = Duration::from_millis(500);

/// Why a request did not succeed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Trouble {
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

impl Trouble {
    /// Classifies the gRPC status of a write.
    fn of(status: &Status) -> Self {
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

    /// The outcome of a write with this error.
    pub(crate) fn of_write(self) -> Outcome {
        match self {
            Self::NotDone(why) => Outcome::Failed { why },
            Self::Missing => Outcome::Failed {
                why: "not found".to_owned(),
            },
            Self::Mismatch => Outcome::Ok {
                answer: Answer::Mismatch,
            },
            Self::Unknown(why) | Self::Forgotten(why) => Outcome::Unknown { why },
        }
    }

    /// The outcome of a read with this error. A read changes nothing, so it has always failed.
    pub(crate) fn of_read(self) -> Outcome {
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
    pub(crate) random: Xoshiro256PlusPlus,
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
            random: Xoshiro256PlusPlus::seed_from_u64(seed),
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
    pub(crate) fn turn(&mut self) {
        self.node = self.random.gen_range(1..=self.fleet.size());
    }

    /// The current time, in microseconds of the history's clock.
    pub(crate) fn now_us(&self) -> u64 {
        self.recorder.now_us()
    }

    /// Records an operation that began at `called_us` and ends now.
    pub(crate) fn record(&self, (workload, key): (&str, &str), call: Call, called_us: u64, outcome: Outcome) {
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

    /// Sends a request to the current node. `ask` receives a connected channel.
    pub(crate) async fn ask<T>(
        &mut self,
        ask: impl AsyncFnOnce(Channel) -> Result<tonic::Response<T>, Status>,
    ) -> Result<T, Trouble> {
        let channel = self.connected().await?;
        match tokio::time::timeout(DEADLINE + GRACE, ask(channel)).await {
            Ok(Ok(answer)) => Ok(answer.into_inner()),
            Ok(Err(status)) => {
                if status.code() == Code::Unavailable {
                    // The node may be gone. Without the channel, the next request reconnects first, and fails before it is sent.
                    self.channels[self.node - 1] = None;
                }
                Err(Trouble::of(&status))
            }
            Err(_) => {
                self.channels[self.node - 1] = None;
                Err(Trouble::Unknown("the node did not respond".to_owned()))
            }
        }
    }

    /// A request with the common deadline.
    pub(crate) fn request<T>(message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.set_timeout(DEADLINE);
        request
    }

    /// A connected channel to the current node.
    async fn connected(&mut self) -> Result<Channel, Trouble> {
        let place = self.node - 1;
        if let Some(channel) = &self.channels[place] {
            return Ok(channel.clone());
        }
        let not_sent = |why: &dyn std::fmt::Display| Trouble::NotDone(format!("not sent: {why}"));
        let address = format!("http://{}", self.fleet.api(self.node));
        let endpoint = Endpoint::from_shared(address).map_err(|error| not_sent(&error))?;
        let endpoint = endpoint.connect_timeout(CONNECT_LIMIT);
        // A paused node accepts the TCP connection but does not respond to the HTTP/2 preface.
        let connected = tokio::time::timeout(2 * CONNECT_LIMIT, endpoint.connect()).await;
        let channel = connected
            .map_err(|_| not_sent(&"connection timed out"))?
            .map_err(|error| not_sent(&error))?;
        self.channels[place] = Some(channel.clone());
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
    fn coded(mut status: Status, code: &'static str) -> Status {
        let code = tonic::metadata::MetadataValue::from_static(code);
        status.metadata_mut().insert("covey-code", code);
        status
    }

    #[test]
    fn a_request_that_the_cluster_has_forgotten_may_have_been_carried_out() {
        let refused = |code| Trouble::of(&coded(Status::failed_precondition("no"), code));
        let forgotten = refused("too_old");
        assert!(!forgotten.is_unknown(), "a retry cannot reveal the outcome");
        assert!(matches!(forgotten.of_write(), Outcome::Unknown { .. }));
        assert!(matches!(
            refused("wrong_state").of_write(),
            Outcome::Failed { .. }
        ));
    }

    #[test]
    fn only_what_was_refused_is_called_not_done() {
        let refused = Trouble::of(&Status::invalid_argument("no"));
        assert!(matches!(refused.of_write(), Outcome::Failed { .. }));
        for status in [
            Status::unavailable("gone"),
            Status::deadline_exceeded("late"),
            Status::resource_exhausted("busy"),
            Status::internal("broken"),
            Status::data_loss("flipped"),
        ] {
            assert!(Trouble::of(&status).is_unknown(), "{status:?}");
        }
        let lost = Trouble::of(&Status::aborted("conflict")).of_write();
        assert_eq!(
            lost,
            Outcome::Ok {
                answer: Answer::Mismatch
            }
        );
    }
}
