//! A slot in a replica's queue, through which a request is scored.
//!
//! Requests that finish faster than a handoff are scored inline: batching on a replica could only save the fixed cost of a call,
//! which is less than the round trip.

use std::sync::Arc;
use std::time::Duration;

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::metrics::Meter;
use ractor::{ActorRef, call};
use tokio::time::Instant;
use tracing::Span;

use super::admission::Permit;
use super::call::INLINE_MAX;
use super::ensemble::{deployment_of, has_fallback};
use super::loaded::Loaded;
use super::query::PredictQuery;
use super::question::{Answered, Asked, Place, Question};
use super::replica::{Message, Work};
use super::replica_slot::ReplicaSlot;
use super::replica_table::{Closed, ServedDeployment};

/// The pause before a client should retry a request because all queues were full.
pub(super) const BUSY_PAUSE: Duration = Duration::from_millis(50);

/// A replica that can accept a request, and the version that it serves.
pub(super) struct Seat<'a> {
    context: &'a Context,
    /// The name of the deployment in the replica table, and its entry.
    named: (&'a str, &'a ServedDeployment),
    pub(super) loaded: Arc<Loaded>,
    pub(super) meter: Arc<Meter>,
    pub(super) taken: Taken,
}

/// A reserved slot in one replica's queue.
pub(super) struct Taken {
    pub(super) replica_slot: Arc<ReplicaSlot>,
    pub(super) actor: ActorRef<Message>,
    pub(super) permit: Permit,
}

impl<'a> Seat<'a> {
    /// Acquires a slot on a replica of this entry. Fails immediately if no replica is ready or all queues are full.
    pub(super) fn take(
        context: &'a Context,
        named: (&'a str, &'a ServedDeployment),
        query: &PredictQuery,
    ) -> Result<Self, Failure> {
        let (name, local) = named;
        match local.enter(|limit| query.places(limit)) {
            Ok(((loaded, meter), taken)) => Ok(Self {
                context,
                named,
                loaded,
                meter,
                taken,
            }),
            Err(Closed::NotReady(reason)) => Err(Failure::Unavailable {
                what: replica_of(name),
                source: Some(reason).filter(|reason| !reason.is_empty()).map(Into::into),
            }),
            Err(Closed::Full(meter)) => {
                let refused = &context.metrics.serving.refused;
                refused.with_label_values(&[deployment_of(name)]).inc();
                let busy = Err(Failure::Busy {
                    what: replica_of(name),
                    retry_after: BUSY_PAUSE,
                });
                meter.ended(&busy, Duration::ZERO, context.clock.now());
                busy
            }
        }
    }

    /// Acquires a slot for a shadow request. It leaves capacity for other requests, and a failure is not counted.
    pub(super) fn beside(context: &'a Context, named: (&'a str, &'a ServedDeployment)) -> Option<Self> {
        let ((loaded, meter), taken) = named.1.enter(|limit| limit.div_ceil(2)).ok()?;
        Some(Self {
            context,
            named,
            loaded,
            meter,
            taken,
        })
    }

    /// Scores the input with this version.
    pub(super) async fn ask(self, caller: &Caller, question: Question) -> Result<Answered, Failure> {
        let Taken {
            replica_slot,
            actor,
            permit,
        } = self.taken;
        let asked = Asked {
            question,
            loaded: self.loaded,
            meter: self.meter,
            deadline: caller.deadline,
            sent: Instant::now(),
            has_fallback: has_fallback(self.context, self.named.0),
        };
        // A model that blocks in this task would also block the timer that triggers the fallback.
        if !asked.has_fallback && is_short(&asked) {
            let place = Place {
                context: self.context,
                name: deployment_of(self.named.0),
                local: self.named.1,
                replica_slot: &replica_slot,
            };
            let scored = asked.score(asked.deadline.into()).await?;
            let is_wanted = Instant::now() < asked.deadline;
            return place.answer(&asked, scored, (asked.sent, is_wanted));
        }
        let version = Arc::clone(&asked.loaded);
        let _waiting = Waiting {
            replica_slot,
            deadline: caller.deadline,
        };
        let answered = call!(actor, |reply| Message::Score(Work {
            asked,
            span: Span::current(),
            permit,
            caller: caller.clone(),
            reply
        }));
        answered.map_err(|_| Failure::unavailable(format!("the replica of {}", version.name())))?
    }
}

/// Whether a request finishes faster than a handoff. External models are called only by their replicas.
fn is_short(asked: &Asked) -> bool {
    fail::fail_point!("serving::in_place", |_| false);
    let rows = asked.question.inputs.rows();
    asked.loaded.model.is_pure() && asked.loaded.pace().is_short(rows, INLINE_MAX)
}

/// A request waiting for a replica. Notifies the replica if dropped after its deadline.
struct Waiting {
    replica_slot: Arc<ReplicaSlot>,
    deadline: Instant,
}

impl Drop for Waiting {
    fn drop(&mut self) {
        if Instant::now() >= self.deadline {
            self.replica_slot.missed.notify_waiters();
        }
    }
}

/// The subject of the error when a deployment, or one of its models, has no available replica.
pub(super) fn replica_of(name: &str) -> String {
    format!("a replica of deployment `{name}`")
}
