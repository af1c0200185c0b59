//! Enforces a deployment's `max_staleness`.
//!
//! Invariant: no model of the deployment, including its fallback model, scores features that may be staler than the limit.

use std::time::Duration;

use covey_features::consistency::ReadPoints;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::serving::deployment::MAX_STALENESS_MICROS_MIN;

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

/// Rejects features that are too stale for the deployment to which `entry` belongs. Another node may have fresher ones.
pub(crate) fn check(context: &Context, entry: &str, read_point: &ReadPoints) -> Result<(), Failure> {
    let staleness = read_point.staleness;
    let name = deployment_of(entry);
    if staleness <= Duration::from_micros(MAX_STALENESS_MICROS_MIN.unsigned_abs()) {
        return Ok(());
    }
    let catalog = context.control.current();
    let limit = catalog
        .deployments
        .get(name)
        .and_then(|it| it.spec.max_staleness_micros);
    match limit.map(|micros| Duration::from_micros(micros.unsigned_abs())) {
        Some(limit) if staleness > limit => Err(Failure::Unavailable {
            what: format!("deployment `{name}`"),
            source: Some(Box::new(TooStale { staleness, limit })),
        }),
        _ => Ok(()),
    }
}

/// Whether a failure comes from [`check`] on this node. An immediate retry here would fail too.
pub(crate) fn is_exceeded(failure: &Failure) -> bool {
    matches!(failure, Failure::Unavailable { source: Some(source), .. } if source.is::<TooStale>())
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
