//! Request status codes and their metrics.

use std::borrow::Cow;
use std::sync::{Arc, OnceLock};

use axum::response::Response;
use covey_runtime::metrics::Metrics;
use prometheus::{Histogram, IntCounter};
use tonic::Code;

use super::call::{Call, METHODS};

/// The code of a successful request.
pub(super) const SUCCESS: &str = "Ok";

/// The request counter and latency histogram for one outcome.
type OutcomeSeries = (IntCounter, Histogram);

/// Caches the success metrics of each call in [`METHODS`]. Clones share the cache.
#[derive(Clone)]
pub(super) struct Outcomes(Arc<[OnceLock<OutcomeSeries>]>);

impl Default for Outcomes {
    fn default() -> Self {
        Self(METHODS.iter().map(|_| OnceLock::new()).collect())
    }
}

impl Outcomes {
    /// Records a completed request.
    pub(super) fn count(&self, metrics: &Metrics, call: &Call, code: &str, seconds: f64) {
        let find = || {
            let labels = [call.label(), code];
            let requests = metrics.requests.with_label_values(&labels);
            (requests, metrics.request_seconds.with_label_values(&labels))
        };
        let count = |(requests, durations): &OutcomeSeries| {
            requests.inc();
            durations.observe(seconds);
        };
        match call.index {
            Some(index) if code == SUCCESS => count(self.0[index].get_or_init(find)),
            _ => count(&find()),
        }
    }
}

/// The gRPC code that a response carries in its head, if any.
pub(super) fn status_code(response: &Response) -> Option<Code> {
    let status = response.headers().get("grpc-status");
    let code = status.map(|value| Code::from_bytes(value.as_bytes()));
    code.or_else(|| response.extensions().get::<Code>().copied())
}

/// The metric label for the code of a response. A stream that fails later counts as successful.
pub(super) fn code_of(response: &Response) -> Cow<'static, str> {
    match status_code(response) {
        None if response.status().is_success() => SUCCESS.into(),
        Some(Code::Ok) => SUCCESS.into(),
        Some(code) => format!("{code:?}").into(),
        None => response.status().as_u16().to_string().into(),
    }
}
