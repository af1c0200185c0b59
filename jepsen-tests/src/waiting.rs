//! Waits for a condition by polling.

use std::future::Future;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use tokio::time::Instant;
use tonic::Response;

/// The interval between two polls.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Waits until `poll` returns a value; the error contains the description `condition`.
pub(crate) async fn until<T, F, L>(condition: &str, timeout: Duration, mut poll: F) -> Result<T>
where
    F: FnMut() -> L,
    L: Future<Output = Option<T>>,
{
    let deadline = Instant::now() + timeout;
    loop {
        if let Some(value) = poll().await {
            return Ok(value);
        }
        if Instant::now() >= deadline {
            bail!("timed out after {timeout:?} waiting until {condition}");
        }
        pause(POLL_INTERVAL).await;
    }
}

/// Retries a request until it succeeds; the error contains the description `condition` and the last failure.
pub(crate) async fn retry_request<T, F, L>(condition: &str, timeout: Duration, mut send: F) -> Result<T>
where
    F: FnMut() -> L,
    L: Future<Output = Result<Response<T>>>,
{
    let mut last_error = None;
    let deadline = Instant::now() + timeout;
    while Instant::now() < deadline {
        match send().await {
            Ok(response) => return Ok(response.into_inner()),
            Err(error) => last_error = Some(error),
        }
        pause(POLL_INTERVAL).await;
    }
    let last_error = last_error.unwrap_or_else(|| anyhow!("no attempt was made"));
    Err(last_error).with_context(|| format!("timed out after {timeout:?} waiting until {condition}"))
}

/// Waits for a given time: the duration of a fault, or the pause between two attempts.
pub(crate) async fn pause(duration: Duration) {
    // sleep: the duration of faults and the rate of requests are parameters of a run.
    tokio::time::sleep(duration).await;
}
