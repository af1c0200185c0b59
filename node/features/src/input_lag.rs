//! Reports and limits how far the views of a read are behind their sources and streams.

use std::time::Duration;

use covey_runtime::caller::Caller;
use covey_runtime::context::{Context, InputLag};
use covey_runtime::error::Failure;
use covey_state::serving::deployment::MAX_INPUT_LAG_MICROS_MIN;
use tokio::time::Instant;

use crate::consistency::ReadPoints;

/// The source of a [`Failure::Unavailable`] for features that exceed the limit.
#[derive(Debug)]
pub struct TooFarBehind {
    found: InputLag,
    limit: Duration,
}

impl std::fmt::Display for TooFarBehind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.found.lag {
            Duration::MAX => f.write_str("the input lag of its features is unknown")?,
            lag => write!(f, "the input lag of its features is {:.1} s", lag.as_secs_f64())?,
        }
        let limit = self.limit.as_secs_f64();
        write!(f, ", and `max_input_lag` is {limit} s: {}", self.found.cause)
    }
}

impl std::error::Error for TooFarBehind {}

/// The limit of a request, which is in microseconds. The largest number stands for no limit.
pub fn limit_from_wire(micros: u64) -> Result<Duration, Failure> {
    if micros < MAX_INPUT_LAG_MICROS_MIN.unsigned_abs() {
        let reason = format!("{} ms is less than 5s", micros / 1_000);
        return Err(Failure::invalid("max_input_lag", reason));
    }
    Ok(if micros == u64::MAX { Duration::MAX } else { Duration::from_micros(micros) })
}

/// Adds the lag of these views to a read point. Above `limit`, fails with an error about `subject`.
pub async fn check(
    ctx: &Context,
    caller: &Caller,
    subject: impl FnOnce() -> String,
    views: &[&str],
    limit: Duration,
    read_point: &mut ReadPoints,
) -> Result<(), Failure> {
    // The rest of the time is for a fallback or the error.
    let deadline = Instant::now() + caller.remaining() / 2;
    let found = ctx.input_lags.largest(views, deadline).await;
    if found.lag > limit {
        return Err(Failure::Unavailable {
            what: subject(),
            source: Some(Box::new(TooFarBehind { found, limit })),
        });
    }
    read_point.input_lag = read_point.input_lag.max(Some(found.lag));
    Ok(())
}
