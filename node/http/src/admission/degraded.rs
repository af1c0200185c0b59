//! The headers of degraded mode, which are the same for every protocol.

use std::time::Duration;

use axum::http::{HeaderMap, HeaderValue};
use covey_proto::metadata::{ALLOW_STALE, DEGRADED, FALLBACK, INCOMPLETE_VIEWS, STALENESS};
use covey_runtime::caller::Caller;
use covey_runtime::group_client::STALE_AFTER;

use super::AdmissionControl;
use super::call::Call;

/// Lets a request for metadata fall back to stale state if it has the header for that. Writes, feature reads and predictions
/// never do.
pub(super) fn opt_in(
    admission: &AdmissionControl,
    caller: Caller,
    call: &Call,
    headers: &HeaderMap,
) -> Caller {
    let is_requested = call.may_be_stale() && headers.get(ALLOW_STALE).is_some_and(|value| value == "true");
    // A stream sends its headers before it reads, so only a degraded node can report that it fell back.
    if is_requested && (!call.streams.reply || admission.context.groups.degraded().is_some()) {
        caller.allowing_stale()
    } else {
        caller
    }
}

/// Adds the state of the node and an upper bound on staleness to a response that may be stale, and marks a fallback prediction.
pub(super) fn report(admission: &AdmissionControl, caller: &Caller, headers: &mut HeaderMap) {
    if caller.has_fallback_prediction() {
        headers.insert(FALLBACK, HeaderValue::from_static("true"));
    }
    let mut staleness = caller.staleness();
    if let Some(degraded) = admission.context.groups.degraded() {
        headers.insert(DEGRADED, HeaderValue::from_static(degraded.label()));
        // The catalog may be stale too, and a stream sends its headers before it reads.
        staleness = staleness.max(degraded.staleness());
    } else if staleness <= STALE_AFTER && !caller.has_fallen_back() {
        return;
    }
    headers.insert(STALENESS, header_value(staleness));
    let incomplete = caller.incomplete_views();
    if !incomplete.is_empty()
        && let Ok(names) = HeaderValue::try_from(incomplete.join(","))
    {
        headers.insert(INCOMPLETE_VIEWS, names);
    }
}

/// Milliseconds, rounded up.
fn header_value(staleness: Duration) -> HeaderValue {
    match u64::try_from(staleness.as_micros()) {
        Ok(micros) if micros < u64::MAX => HeaderValue::from(micros.div_ceil(1_000)),
        _ => HeaderValue::from_static("unknown"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn staleness_is_rounded_up_or_unknown() {
        assert_eq!(header_value(Duration::from_micros(2_000_001)), "2001");
        assert_eq!(header_value(Duration::from_micros(u64::MAX)), "unknown");
        assert_eq!(header_value(Duration::MAX), "unknown");
    }
}
