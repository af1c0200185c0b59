//! A slot in a replica's queue, through which a request is scored.
//!
//! Requests that finish faster than a handoff are scored inline: batching on a replica could only save the fixed cost of a call,
//! which is less than the round trip.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use covey_features::consistency::Freshness;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::metrics::Meter;
use ractor::{ActorRef, call};
use tokio::time::Instant;
use tracing::Span;

use crate::replicas::admission::Permit;
use crate::replicas::call::INLINE_MAX;
use crate::replicas::loaded::LoadedVersion;
use crate::replicas::replica::{Message, Work};
use crate::replicas::replica_slot::ReplicaSlot;
use crate::replicas::replica_table::{AdmissionError, ServedDeployment};
use crate::replicas::timeout::CallTimeout;
use crate::request::ensemble::{deployment_of, has_fallback};
use crate::request::parameters;
use crate::request::query::PredictQuery;
use crate::request::scoring::{ReplicaContext, ScoreInput, ScoreRequest, ScoreResponse};

/// The pause before a client should retry a request because all queues were full.
pub(crate) const BUSY_RETRY_AFTER: Duration = Duration::from_millis(50);

/// A replica that can accept a request, and the version that it serves.
pub(crate) struct QueueSlot<'a> {
    context: &'a Context,
    /// The name of the deployment in the replica table, and its entry.
    entry: (&'a str, &'a ServedDeployment),
    pub(crate) loaded: Arc<LoadedVersion>,
    pub(crate) meter: Arc<Meter>,
    pub(crate) reservation: SlotReservation,
    inline_max: Duration,
}

/// A reserved slot in one replica's queue.
pub(crate) struct SlotReservation {
    pub(crate) replica_slot: Arc<ReplicaSlot>,
    pub(crate) actor: ActorRef<Message>,
    pub(crate) permit: Permit,
}

impl<'a> QueueSlot<'a> {
    /// Acquires a slot on a replica of this entry. Fails immediately if no replica is ready or all queues are full.
    pub(crate) fn acquire(
        context: &'a Context,
        entry: (&'a str, &'a ServedDeployment),
        query: &PredictQuery,
    ) -> Result<Self, Failure> {
        let (name, local) = entry;
        // Requests that wait for a quorum may fill the queue, so those that need none get as much room again.
        let is_degraded = context.groups.degraded().is_some();
        let has_reserve = is_degraded && matches!(query.consistency, Freshness::Local);
        let queue_limit = |limit: u32| query.queue_limit(limit) + if has_reserve { limit } else { 0 };
        match local.try_acquire(queue_limit) {
            Ok(((loaded, meter), reservation)) => Ok(Self {
                context,
                entry,
                loaded,
                meter,
                reservation,
                inline_max: INLINE_MAX,
            }),
            Err(AdmissionError::NotReady(reason)) => Err(Failure::Unavailable {
                what: replica_of(name),
                source: Some(reason).filter(|reason| !reason.is_empty()).map(Into::into),
            }),
            Err(AdmissionError::Full(meter)) => {
                let rejected = &context.metrics.serving.rejected;
                rejected.with_label_values(&[deployment_of(name)]).inc();
                let busy = Err(Failure::Busy {
                    what: replica_of(name),
                    retry_after: BUSY_RETRY_AFTER,
                });
                meter.record_outcome(&busy, Duration::ZERO, context.clock.now());
                busy
            }
        }
    }

    /// Acquires a slot for a shadow request. It leaves capacity for other requests, and a failure is not counted.
    pub(crate) fn acquire_shadow(
        context: &'a Context,
        entry: (&'a str, &'a ServedDeployment),
    ) -> Option<Self> {
        let ((loaded, meter), reservation) = entry.1.try_acquire(|limit| limit.div_ceil(2)).ok()?;
        Some(Self {
            context,
            entry,
            loaded,
            meter,
            reservation,
            inline_max: INLINE_MAX,
        })
    }

    /// Sets the longest call that runs inline.
    pub(crate) fn inline_up_to(self, inline_max: Duration) -> Self {
        Self { inline_max, ..self }
    }

    /// Scores the input with this version, which receives the parameters that it declares.
    pub(crate) async fn score(
        self,
        caller: &Caller,
        mut input: ScoreInput,
        given: &BTreeMap<String, String>,
    ) -> Result<ScoreResponse, Failure> {
        input.inputs = parameters::attach(self.context, caller, &self.loaded, given, input.inputs)?;
        let _trace_guard = caller.span("score", input.inputs.rows());
        let SlotReservation {
            replica_slot,
            actor,
            permit,
        } = self.reservation;
        let request = ScoreRequest {
            input,
            loaded: self.loaded,
            meter: self.meter,
            deadline: caller.deadline,
            sent_at: Instant::now(),
            has_fallback: has_fallback(self.context, self.entry.0),
        };
        // A model that blocks in this task would also block the timer that triggers the fallback.
        if !request.has_fallback && should_inline(&request, self.inline_max) {
            let replica = ReplicaContext {
                context: self.context,
                name: deployment_of(self.entry.0),
                local: self.entry.1,
                replica_slot: &replica_slot,
            };
            let timeout = CallTimeout::from(request.deadline).inline_up_to(self.inline_max);
            let scored = request.score(timeout).await?;
            let is_awaited = Instant::now() < request.deadline;
            return replica.respond(&request, scored, request.sent_at, is_awaited);
        }
        let version = Arc::clone(&request.loaded);
        let _guard = DeadlineGuard {
            replica_slot,
            deadline: caller.deadline,
        };
        let response = call!(actor, |reply| Message::Score(Work {
            request,
            span: Span::current(),
            permit,
            caller: caller.clone(),
            reply
        }));
        response.map_err(|_| Failure::unavailable(format!("the replica of {}", version.name())))?
    }
}

/// Whether a request finishes faster than a handoff. External models are called only by their replicas.
fn should_inline(request: &ScoreRequest, limit: Duration) -> bool {
    fail::fail_point!("serving::in_place", |_| false);
    let rows = request.input.inputs.rows();
    request.loaded.model.is_deterministic() && request.loaded.cost_model().should_inline(rows, limit)
}

/// A request waiting for a replica. Notifies the replica if dropped after its deadline.
struct DeadlineGuard {
    replica_slot: Arc<ReplicaSlot>,
    deadline: Instant,
}

impl Drop for DeadlineGuard {
    fn drop(&mut self) {
        if Instant::now() >= self.deadline {
            self.replica_slot.missed.notify_waiters();
        }
    }
}

/// The subject of the error when a deployment, or one of its models, has no available replica.
pub(crate) fn replica_of(name: &str) -> String {
    format!("a replica of deployment `{name}`")
}
