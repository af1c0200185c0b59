//! Serves a deployment's fallback when its models cannot respond in time.
//!
//! Invariants: any replica of the regular models is preferred; they are abandoned early enough for the fallback to respond before
//! the deadline. Invalid requests, and requests for a specific version or for explanations, get no fallback.

use std::time::Duration;

use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::ensemble::Fallback;
use tokio::time::{Instant, timeout_at};
use tonic::Code;

use super::deployment_of;
use super::entries::entry;
use crate::query::PredictQuery;
use crate::replica_table::ReplicaTable;
use crate::route::{self, PATIENCE, ROUND_PAUSE};

/// The remaining time is divided by this to get the time reserved for the fallback.
const KEPT_PART: u32 = 4;
/// The maximum time reserved for the fallback.
const KEPT_MAX: Duration = Duration::from_millis(100);

/// Predicts with a replica on any node, or with the fallback of the deployment.
pub(crate) async fn predict(
    context: &Context,
    replica_table: &ReplicaTable,
    caller: &Caller,
    query: &PredictQuery,
) -> Result<v1::PredictReply, Failure> {
    let Some((fallback, entry)) = fallback_of(context, query) else {
        return route::anywhere(context, replica_table, caller, (query, PATIENCE)).await;
    };
    let until = given_up(Instant::now(), caller.deadline);
    let give_up = caller.deadline.min(Instant::now() + PATIENCE);
    loop {
        let first = caller.clone().by_deadline(until);
        let asked = route::anywhere(context, replica_table, &first, (query, Duration::ZERO));
        let failure = match timeout_at(until, asked).await {
            Ok(Err(failure)) if is_covered(&failure) => failure,
            Ok(answer) => return answer,
            Err(_) => Failure::DeadlineExceeded {
                what: format!("predicting with `{}`", query.deployment),
            },
        };
        let covered = match (&fallback, &entry) {
            (Fallback::Value(value), _) => Ok(constant(context, *value, query.rows.len())),
            (Fallback::Model(_), entry) => {
                let query = query.to_entry(entry);
                route::anywhere(context, replica_table, caller, (&query, Duration::ZERO)).await
            }
        };
        match covered {
            Ok(reply) => {
                let fallbacks = &context.metrics.serving.fallbacks;
                fallbacks.with_label_values(&[&query.deployment]).inc();
                return Ok(v1::PredictReply {
                    fallback: true,
                    ..reply
                });
            }
            Err(other) if is_covered(&other) && Instant::now() + ROUND_PAUSE < give_up => {}
            Err(_) => return Err(failure),
        }
        // sleep: no event reports that a replica on another node is available again, and an immediate retry would only add load.
        tokio::time::sleep(ROUND_PAUSE).await;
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
    let is_any = query.version().is_none() && !query.explains();
    is_any.then_some((fallback, entry))
}

/// When the models are abandoned so that the fallback can respond by the deadline.
fn given_up(now: Instant, deadline: Instant) -> Instant {
    let remaining = deadline.saturating_duration_since(now);
    deadline - (remaining / KEPT_PART).min(KEPT_MAX)
}

/// The reply of a constant fallback.
fn constant(context: &Context, value: f64, rows: usize) -> v1::PredictReply {
    v1::PredictReply {
        predictions: vec![value; rows],
        node: context.groups.node().to_string(),
        ..v1::PredictReply::default()
    }
}

/// Whether the fault is with the models rather than the request.
fn is_covered(failure: &Failure) -> bool {
    match failure {
        Failure::Unavailable { .. }
        | Failure::Clock(_)
        | Failure::NoRoom(_)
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
        | Failure::Denied { .. }
        | Failure::InPart { .. } => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quarter_of_a_short_time_is_kept_and_little_of_a_long_one() {
        let now = Instant::now();
        let after = |millis| now + Duration::from_millis(millis);
        assert_eq!(given_up(now, after(20)), after(15));
        assert_eq!(given_up(now, after(30_000)), after(29_900));
        assert_eq!(given_up(after(9), after(5)), after(5));
    }

    #[test]
    fn wrong_requests_get_no_fallback() {
        assert!(is_covered(&Failure::unavailable("a replica")));
        assert!(is_covered(&Failure::internal("scoring", "a panic")));
        assert!(!is_covered(&Failure::invalid("rows", "no such column")));
        assert!(!is_covered(&Failure::not_found("service", "s")));
    }
}
