//! A place in the queue of a replica, from which it is asked.
//!
//! What is answered sooner than it could be handed over is scored right here: a replica could only spare such a request what a
//! call costs by itself, by scoring it with others, and that is less than the way there and back.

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

/// A replica that can accept a request, and the version with which it answers.
pub(super) struct Seat<'a> {
    context: &'a Context,
    /// The name of the deployment in the replica table, and its entry.
    named: (&'a str, &'a ServedDeployment),
    pub(super) loaded: Arc<Loaded>,
    pub(super) meter: Arc<Meter>,
    pub(super) taken: Taken,
}

/// A place in the queue of one replica.
pub(super) struct Taken {
    pub(super) replica_slot: Arc<ReplicaSlot>,
    pub(super) actor: ActorRef<Message>,
    pub(super) permit: Permit,
}

impl<'a> Seat<'a> {
    /// A place at a replica of this entry, whose name is given, too. Fails at once if no replica is ready, or if all queues are full.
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

    /// A place for a request that nobody waits for: it takes none from others, and is not missed.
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

    /// Has this version answer a question.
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

/// Whether a question is answered sooner than it could be handed over. Processes of external models are asked by their replicas only.
fn is_short(asked: &Asked) -> bool {
    fail::fail_point!("serving::in_place", |_| false);
    let rows = asked.question.inputs.rows();
    asked.loaded.model.is_pure() && asked.loaded.pace().is_short(rows, INLINE_MAX)
}

/// A request that waits for a replica. If it is dropped because its time is up, the replica is told.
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

/// What is not available if a deployment, or a model of it, has no replica that answers.
pub(super) fn replica_of(name: &str) -> String {
    format!("a replica of deployment `{name}`")
}
