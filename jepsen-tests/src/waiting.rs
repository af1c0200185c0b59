//! Waits for a condition by polling.

use std::future::Future;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use tokio::time::Instant;
use tonic::Response;

/// The interval between two polls.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// Waits until `look` returns a value; the error contains the description `what`.
pub(crate) async fn until<T, F, L>(what: &str, limit: Duration, mut look: F) -> Result<T>
where
    F: FnMut() -> L,
    L: Future<Output = Option<T>>,
{
    let deadline = Instant::now() + limit;
    loop {
        if let Some(seen) = look().await {
            return Ok(seen);
        }
        if Instant::now() >= deadline {
            bail!("timed out after {limit:?} waiting until {what}");
        }
        pause(LOOK_EVERY).await;
    }
}

/// Retries a request until it succeeds; the error contains the description `what` and the last failure.
pub(crate) async fn answered<T, F, L>(what: &str, limit: Duration, mut ask: F) -> Result<T>
where
    F: FnMut() -> L,
    L: Future<Output = Result<Response<T>>>,
{
    let mut refusal = None;
    let deadline = Instant::now() + limit;
    while Instant::now() < deadline {
        match ask().await {
            Ok(answer) => return Ok(answer.into_inner()),
            Err(error) => refusal = Some(error),
        }
        pause(LOOK_EVERY).await;
    }
    let refusal = refusal.unwrap_or_else(|| anyhow!("no attempt was made"));
    Err(refusal).with_context(|| format!("timed out after {limit:?} waiting until {what}"))
}

/// Waits for a given time: the duration of a fault, or the pause between two attempts.
pub(crate) async fn pause(length: Duration) {
    // sleep: the duration of faults and the rate of requests are parameters of a run.
    tokio::time::sleep(length).await;
}
