//! Enforces a deployment's `max_staleness` and `max_input_lag`.
//!
//! Invariant: no model of the deployment, including its fallback model, scores features that may be staler than the limit.

use std::time::Duration;

use covey_features::consistency::ReadPoints;
use covey_features::input_lag::{self, TooFarBehind};
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;

use crate::request::ensemble::deployment_of;

/// The source of a [`Failure::Unavailable`] for features that exceed the limit.
#[derive(Debug)]
struct TooStale {
    staleness: Duration,
    limit: Duration,
}

impl std::fmt::Display for TooStale {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let limit = self.limit.as_millis();
        match u64::try_from(self.staleness.as_micros()) {
            Ok(micros) if micros < u64::MAX => write!(f, "its features may be {} ms stale", micros / 1_000)?,
            _ => f.write_str("the staleness of its features is unknown")?,
        }
        write!(f, ", and `max_staleness` is {limit} ms")
    }
}

impl std::error::Error for TooStale {}

/// Rejects features of these views that are too stale for the deployment to which `entry` belongs. Another node may have fresher ones.
pub(crate) async fn check<'a>(
    context: &Context,
    caller: &Caller,
    entry: &str,
    views: impl FnOnce() -> Vec<&'a str>,
    read_point: &mut ReadPoints,
) -> Result<(), Failure> {
    let name = deployment_of(entry);
    let subject = || format!("deployment `{name}`");
    let (staleness_limit, lag_limit) = limits(context, name);
    let staleness = read_point.staleness;
    if let Some(limit) = staleness_limit.filter(|limit| staleness > *limit) {
        return Err(Failure::Unavailable {
            what: subject(),
            source: Some(Box::new(TooStale { staleness, limit })),
        });
    }
    if let Some(limit) = lag_limit {
        // Boxed, so that the future of a prediction is small.
        Box::pin(input_lag::check(
            context,
            caller,
            subject,
            &views(),
            limit,
            read_point,
        ))
        .await?;
    }
    Ok(())
}

/// A deployment's `max_staleness` and `max_input_lag`.
fn limits(context: &Context, name: &str) -> (Option<Duration>, Option<Duration>) {
    let catalog = context.control.current();
    let Some(deployment) = catalog.deployments.get(name) else {
        return (None, None);
    };
    let duration = |micros: i64| Duration::from_micros(micros.unsigned_abs());
    let spec = &deployment.spec;
    (
        spec.max_staleness_micros.map(duration),
        spec.max_input_lag_micros.map(duration),
    )
}

/// Whether a failure comes from [`check`] on this node. An immediate retry here would fail too.
pub(crate) fn is_exceeded(failure: &Failure) -> bool {
    matches!(failure, Failure::Unavailable { source: Some(source), .. } if source.is::<TooStale>() || source.is::<TooFarBehind>())
}

/// Records the staleness of a reply, which another node may have served, for the response headers.
pub(crate) fn record(caller: &Caller, reply: &v1::PredictReply) {
    if let Some(point) = &reply.read_point {
        caller.record_staleness(Duration::from_micros(point.staleness_micros));
        for view in &point.incomplete_views {
            caller.record_incomplete_view(view);
        }
    }
}
