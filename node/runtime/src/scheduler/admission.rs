//! Queues a request by its caller and its object, and counts its wait or its rejection.

use std::hash::BuildHasher as _;
use std::time::Duration;

use covey_state::access::{Method, Object, ObjectKind};
use tokio::time::Instant;

use super::policy::{LaneId, Request, Shed};
use super::{Class, Turn};
use crate::caller::Caller;
use crate::context::Context;
use crate::error::Failure;

/// When both wait, reads get this many times the CPU time of writes.
const WRITE_COST_FACTOR: u32 = 4;
/// A caller's larger requests queue apart from its smaller ones.
const LARGE_BYTES: usize = 32 << 10;

/// A request that has been received, but not decoded.
#[derive(Debug, Clone, Copy)]
pub struct Arrival<'a> {
    /// [`Class::Read`] or [`Class::Write`].
    pub class: Class,
    /// The deployment, service or view that it names, if that is known.
    pub object: Option<&'a Object>,
    /// Whether it stores rows, as a prediction that records its events also does.
    pub writes: bool,
    /// When its deadline began.
    pub at: Instant,
    /// Its encoded size.
    pub bytes: usize,
    /// Whether it gets the fallback of its deployment if it is shed.
    pub may_fall_back: bool,
}

/// Waits for a request's turn, or fails with [`Failure::Busy`] if it cannot finish in time.
pub async fn admit(context: &Context, caller: &Caller, arrival: Arrival<'_>) -> Result<Turn, Failure> {
    let turn = wait_for_turn(context, caller, arrival).await?;
    Ok(if arrival.writes { turn.for_write(caller) } else { turn })
}

async fn wait_for_turn(context: &Context, caller: &Caller, arrival: Arrival<'_>) -> Result<Turn, Failure> {
    let mut request = request(context, caller, &arrival);
    let queued_at = Instant::now();
    let (decided, has_waited) = context.scheduler.take_turn(request).await;
    let metrics = &context.metrics.scheduler;
    let shed = match decided {
        Ok(turn) => {
            if has_waited {
                let deployment = deployment_label(context, &arrival);
                metrics.record_wait(arrival.class, deployment, queued_at.elapsed());
            }
            return Ok(turn);
        }
        Err(shed) => shed,
    };
    let deployment = deployment_label(context, &arrival);
    metrics.record_shed(arrival.class, deployment);
    if arrival.may_fall_back && has_fallback(context, deployment) {
        // The fallback has queues of its own, which are shed in the same way.
        request.lane.object = !request.lane.object;
        request.arrived = Instant::now();
        if let (Ok(turn), _) = context.scheduler.take_turn(request).await {
            return Ok(turn.for_fallback());
        }
    }
    if !deployment.is_empty() {
        let rejected = &context.metrics.serving.rejected;
        rejected.with_label_values(&[deployment]).inc();
    }
    let Shed { retry_after } = shed;
    Err(overloaded(context, caller, retry_after))
}

/// The error for a shed request. Its response is marked, so that clients charge a retry to their budget.
pub fn overloaded(context: &Context, caller: &Caller, retry_after: Duration) -> Failure {
    caller.record_overload();
    let node = context.groups.node();
    Failure::Busy {
        what: format!("{node}, which has more requests than it can serve in time,"),
        retry_after,
    }
}

fn request(context: &Context, caller: &Caller, arrival: &Arrival<'_>) -> Request {
    let scheduler = &context.scheduler;
    let unauthenticated = caller.sender().filter(|it| it.method == Method::Claimed);
    let source = unauthenticated.map(|it| it.source.as_str());
    let is_large = arrival.bytes > LARGE_BYTES;
    let object = arrival.object.and_then(|it| Some((it.kind, it.name.as_deref()?)));
    let is_read = arrival.class == Class::Read;
    Request {
        lane: LaneId {
            caller: scheduler.0.hasher.hash_one((&*caller.by, source, is_large)),
            object: scheduler.object_key(object, arrival.writes),
        },
        arrived: arrival.at,
        deadline: caller.deadline,
        cost_factor: if is_read { 1 } else { WRITE_COST_FACTOR },
        // The time that a request waits for a quorum says nothing about load.
        is_measured: !context.groups.has_outage(),
    }
}

/// The deployment that a request names; empty if there is none. An arbitrary name from a client must not become a label.
fn deployment_label<'a>(context: &Context, arrival: &Arrival<'a>) -> &'a str {
    let deployment = arrival.object.filter(|it| it.kind == ObjectKind::Deployment);
    let name = deployment.and_then(|it| it.name.as_deref());
    let catalog = context.control.current();
    name.filter(|it| catalog.deployments.contains_key(*it))
        .unwrap_or_default()
}

fn has_fallback(context: &Context, deployment: &str) -> bool {
    let catalog = context.control.current();
    let record = catalog.deployments.get(deployment);
    let ensemble = record.and_then(|it| it.spec.ensemble.as_ref());
    ensemble.is_some_and(|it| it.fallback.is_some())
}
