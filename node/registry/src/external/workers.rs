//! The Python workers of a version. Each has one thread, so it takes one call at a time.
//!
//! Invariants: a worker is busy until its call ends, even if the caller has stopped waiting. A call that exceeds the timeout, or that
//! finds the worker's memory full, has the worker replaced. A call is repeated at most once, because its rows may be the cause.

use std::error::Error as _;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use covey_proto::inference::ModelInferRequest;
use covey_proto::inference::grpc_inference_service_client::GrpcInferenceServiceClient;
use covey_runtime::error::Failure;
use futures::future::{select_all, try_join_all};
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::{Instant, timeout, timeout_at};
use tonic::Code;
use tonic::transport::Channel;

use super::model::{EXIT_DETECTION_TIMEOUT, RESPONSE_BYTES_MAX};
use super::process::{Plan, describe_status};
use super::watchdog::{ProcessWatchdog, State};

/// The workers of one version on this node.
#[derive(Debug)]
pub(super) struct WorkerPool {
    pub(super) plan: Arc<Plan>,
    workers: Vec<Arc<Worker>>,
}

#[derive(Debug)]
struct Worker {
    watchdog: ProcessWatchdog,
    /// Locked during a call.
    busy: Arc<Mutex<()>>,
}

/// A ready worker that no other call uses.
struct Lease {
    worker: Arc<Worker>,
    channel: Channel,
    _busy: OwnedMutexGuard<()>,
}

/// Why a call has no result.
enum Fault {
    /// Earlier calls have filled the worker's memory.
    Full(String),
    /// The worker has exited or hung.
    Lost(String),
    /// Another worker would fail in the same way.
    Final(Failure),
}

/// What a call does while no worker is ready.
#[derive(Clone, Copy, PartialEq, Eq)]
enum WhenDown {
    /// It fails, so that another node can serve it.
    Fail,
    Wait,
}

impl WorkerPool {
    /// Starts the workers, and waits until all are ready.
    pub(super) async fn start(plan: Arc<Plan>) -> Result<Self, Failure> {
        let starts =
            (0..plan.description.workers()).map(|number| ProcessWatchdog::start(Arc::clone(&plan), number));
        let worker = |watchdog| {
            let busy = Arc::default();
            Arc::new(Worker { watchdog, busy })
        };
        let workers = try_join_all(starts).await?.into_iter().map(worker).collect();
        Ok(Self { plan, workers })
    }

    pub(super) fn watchdogs(&self) -> impl Iterator<Item = &ProcessWatchdog> {
        self.workers.iter().map(|worker| &worker.watchdog)
    }

    /// Sends a message to an idle worker, and returns its response.
    pub(super) async fn call(&self, message: Bytes, deadline: Instant) -> Result<Bytes, Failure> {
        let result = match self.attempt(message.clone(), WhenDown::Fail, deadline).await {
            Err(Fault::Full(_)) => self.attempt(message, WhenDown::Wait, deadline).await,
            Err(Fault::Lost(_)) if self.down_reason().is_none() => {
                self.attempt(message, WhenDown::Wait, deadline).await
            }
            result => result,
        };
        result.map_err(|fault| match fault {
            Fault::Full(reason) | Fault::Lost(reason) => Failure::internal(self.plan.name.clone(), reason),
            Fault::Final(failure) => failure,
        })
    }

    async fn attempt(&self, message: Bytes, when_down: WhenDown, deadline: Instant) -> Result<Bytes, Fault> {
        let attempt = async {
            let lease = self.lease(when_down, deadline).await.map_err(Fault::Final)?;
            // A task of its own keeps the lease and the timeout if the caller stops waiting.
            let result = tokio::spawn(lease.call(Arc::clone(&self.plan), message)).await;
            result.map_err(|error| Fault::Final(Failure::internal(self.plan.name.clone(), error)))?
        };
        let expired = |_| Err(Fault::Final(self.plan.deadline_exceeded()));
        timeout_at(deadline, attempt).await.unwrap_or_else(expired)
    }

    /// Waits for a worker that is ready and idle.
    async fn lease(&self, when_down: WhenDown, deadline: Instant) -> Result<Lease, Failure> {
        while Instant::now() < deadline {
            if when_down == WhenDown::Fail
                && let Some(reason) = self.down_reason()
            {
                return Err(self.plan.unavailable(reason));
            }
            let idle = self.workers.iter().map(|worker| {
                Box::pin(async move {
                    worker.watchdog.ready(deadline).await;
                    Arc::clone(&worker.busy).lock_owned().await
                })
            });
            let (busy, position, _) = select_all(idle).await;
            let worker = Arc::clone(&self.workers[position]);
            if let State::Ready(channel) = worker.watchdog.state() {
                return Ok(Lease {
                    worker,
                    channel,
                    _busy: busy,
                });
            }
        }
        Err(self.plan.deadline_exceeded())
    }

    /// Why no worker is ready; `None` if one is.
    fn down_reason(&self) -> Option<String> {
        self.watchdogs()
            .try_fold(String::new(), |_, watchdog| match watchdog.state() {
                State::Ready(_) => None,
                State::Down(reason) => Some(reason),
            })
    }
}

impl Lease {
    async fn call(self, plan: Arc<Plan>, message: Bytes) -> Result<Bytes, Fault> {
        let request = ModelInferRequest {
            raw_input_contents: vec![message],
            ..ModelInferRequest::default()
        };
        let client = GrpcInferenceServiceClient::new(self.channel.clone());
        let mut client = client.max_decoding_message_size(RESPONSE_BYTES_MAX);
        let limit: Duration = plan.description.call_timeout();
        let status = match timeout(limit, client.model_infer(request)).await {
            Ok(Ok(response)) => {
                return Ok(response
                    .into_inner()
                    .raw_output_contents
                    .pop()
                    .unwrap_or_default());
            }
            Ok(Err(status)) => status,
            Err(_) => {
                let reason = format!("a call has exceeded its `timeout` of {} s", limit.as_secs_f64());
                return Err(Fault::Lost(self.replace(reason).await));
            }
        };
        // Only local transport errors have a source.
        if status.source().is_some() || matches!(status.code(), Code::Unavailable | Code::Cancelled) {
            let exit = self
                .worker
                .watchdog
                .exit_reason(Instant::now() + EXIT_DETECTION_TIMEOUT);
            return Err(match exit.await {
                Some(reason) => Fault::Lost(reason),
                None => Fault::Final(plan.unavailable(describe_status(&status))),
            });
        }
        Err(match status.code() {
            Code::ResourceExhausted => Fault::Full(self.replace(status.message().to_owned()).await),
            _ => Fault::Final(plan.failure(&status)),
        })
    }

    /// Has the worker replaced before another call can lease it, and returns the reason.
    async fn replace(&self, reason: String) -> String {
        let deadline = Instant::now() + EXIT_DETECTION_TIMEOUT;
        self.worker.watchdog.replace(reason.clone(), deadline).await;
        reason
    }
}
