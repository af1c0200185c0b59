//! Serves a deployment's fallback when its models cannot respond in time.
//!
//! Invariants: any replica of the regular models is preferred; they are abandoned early enough for the fallback to respond before
//! the deadline. Invalid requests, and requests for a specific version or for explanations, get no fallback.

use std::time::Duration;

use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::scheduler;
use covey_state::serving::ensemble::Fallback;
use tokio::time::{Instant, timeout_at};
use tonic::Code;

use super::deployment_of;
use super::entries::entry;
use crate::replicas::queue_slot::BUSY_RETRY_AFTER;
use crate::replicas::replica_table::ReplicaTable;
use crate::request::query::PredictQuery;
use crate::request::route::{self, REPLICA_WAIT_TIMEOUT, RETRY};

/// The remaining time is divided by this to get the time reserved for the fallback.
const RESERVE_DIVISOR: u32 = 4;
/// The maximum time reserved for the fallback.
const RESERVE_MAX: Duration = Duration::from_millis(100);

/// Predicts with a replica on any node, or with the fallback of the deployment.
pub(crate) async fn predict(
    context: &Context,
    replica_table: &ReplicaTable,
    caller: &Caller,
    query: &PredictQuery,
) -> Result<v1::PredictReply, Failure> {
    let shed = || scheduler::overloaded(context, caller, BUSY_RETRY_AFTER);
    let Some((fallback, entry)) = fallback_of(context, query) else {
        if caller.is_for_fallback() {
            return Err(shed());
        }
        return route::predict(context, replica_table, caller, query, REPLICA_WAIT_TIMEOUT).await;
    };
    let until = primary_deadline(Instant::now(), caller.deadline);
    let retry_deadline = caller.deadline.min(Instant::now() + REPLICA_WAIT_TIMEOUT);
    loop {
        let first = caller.clone().with_deadline(until);
        let attempt = async {
            if caller.is_for_fallback() {
                return Err(shed());
            }
            route::predict(context, replica_table, &first, query, Duration::ZERO).await
        };
        let failure = match timeout_at(until, attempt).await {
            Ok(Err(failure)) if triggers_fallback(&failure) => failure,
            Ok(result) => return result,
            Err(_) => Failure::DeadlineExceeded {
                what: format!("predicting with `{}`", query.deployment),
            },
        };
        let fallback_result = match (&fallback, &entry) {
            (Fallback::Value(value), _) => crate::request::outputs::for_constant(
                context,
                query,
                constant_reply(context, *value, query.rows.len()),
            ),
            (Fallback::Model(_), entry) => {
                let query = query.to_entry(entry);
                route::predict(context, replica_table, caller, &query, Duration::ZERO).await
            }
        };
        match fallback_result {
            Ok(reply) => {
                let fallbacks = &context.metrics.serving.fallbacks;
                fallbacks.with_label_values(&[&query.deployment]).inc();
                caller.record_fallback_prediction();
                return Ok(v1::PredictReply {
                    fallback: true,
                    ..reply
                });
            }
            Err(other) if crate::request::staleness::is_exceeded(&other) => return Err(other),
            Err(_) if caller.has_met_overload() => return Err(failure),
            Err(other) if triggers_fallback(&other) && Instant::now() + RETRY.delay(0) < retry_deadline => {}
            Err(_) => return Err(failure),
        }
        // sleep: no event reports that a replica on another node is available again, and an immediate retry would only add load.
        tokio::time::sleep(RETRY.jittered(0)).await;
    }
}

/// Whether a fallback stands in for the model of this replica table entry.
pub(crate) fn has_fallback(context: &Context, name: &str) -> bool {
    let catalog = context.control.current();
    catalog
        .deployments
        .get(deployment_of(name))
        .is_some_and(|deployment| {
            let spec = &deployment.spec;
            match spec
                .ensemble
                .as_ref()
                .and_then(|ensemble| ensemble.fallback.as_ref())
            {
                Some(Fallback::Model(member)) => entry(spec, member) != name,
                Some(Fallback::Value(_)) => true,
                None => false,
            }
        })
}

/// The fallback of the deployment, and its entry if it is a model.
fn fallback_of(context: &Context, query: &PredictQuery) -> Option<(Fallback, String)> {
    let catalog = context.control.current();
    let spec = &catalog.deployments.get(&query.deployment)?.spec;
    let fallback = spec.ensemble.as_ref()?.fallback.clone()?;
    let entry = match &fallback {
        Fallback::Model(member) => entry(spec, member),
        Fallback::Value(_) => String::new(),
    };
    let is_eligible = query.version().is_none() && !query.explains();
    is_eligible.then_some((fallback, entry))
}

/// When the models are abandoned so that the fallback can respond by the deadline.
fn primary_deadline(now: Instant, deadline: Instant) -> Instant {
    let remaining = deadline.saturating_duration_since(now);
    deadline - (remaining / RESERVE_DIVISOR).min(RESERVE_MAX)
}

/// The reply of a constant fallback.
fn constant_reply(context: &Context, value: f64, rows: usize) -> v1::PredictReply {
    v1::PredictReply {
        predictions: vec![value; rows],
        node: context.groups.node().to_string(),
        ..v1::PredictReply::default()
    }
}

/// Whether the fault is with the models rather than the request.
fn triggers_fallback(failure: &Failure) -> bool {
    match failure {
        Failure::Unavailable { .. }
        | Failure::Clock(_)
        | Failure::DiskFull(_)
        | Failure::Busy { .. }
        | Failure::DeadlineExceeded { .. }
        | Failure::Storage(_)
        | Failure::Cluster(_)
        | Failure::Internal { .. } => true,
        Failure::Peer { status, .. } => matches!(status.code(), Code::Internal | Code::DataLoss),
        Failure::Rejected(_)
        | Failure::Invalid { .. }
        | Failure::NotFound { .. }
        | Failure::TooLarge { .. }
        | Failure::Unauthenticated { .. }
        | Failure::Job(_)
        | Failure::Denied { .. }
        | Failure::Partial { .. } => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quarter_of_remaining_time_is_reserved_up_to_a_limit() {
        let now = Instant::now();
        let after = |millis| now + Duration::from_millis(millis);
        assert_eq!(primary_deadline(now, after(20)), after(15));
        assert_eq!(primary_deadline(now, after(30_000)), after(29_900));
        assert_eq!(primary_deadline(after(9), after(5)), after(5));
    }

    #[test]
    fn invalid_requests_get_no_fallback() {
        assert!(triggers_fallback(&Failure::unavailable("a replica")));
        assert!(triggers_fallback(&Failure::internal("scoring", "a panic")));
        assert!(!triggers_fallback(&Failure::invalid("rows", "no such column")));
        assert!(!triggers_fallback(&Failure::not_found("service", "s")));
    }
}
