//! Waits for the cluster to reach a state, and shows the progress meanwhile.

use std::time::Duration;

use tokio::time::{Instant, interval};

use crate::error::CliError;
use crate::progress;

/// The interval at which the cluster is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// The result of one poll.
pub enum PollOutcome<T> {
    /// The state is reached.
    Reached(T),
    /// The state is not reached yet; the text describes the progress.
    Pending(String),
    /// The state is not reached yet, and the progress can be counted.
    Partial {
        /// The number of finished items.
        done: u64,
        /// The total number of items.
        total: u64,
        /// The name of the counted items.
        text: String,
    },
}

/// Polls until the state is reached or `limit` has passed. Temporary unavailability is not an error.
pub async fn wait_for<T>(
    label: &str,
    limit: Duration,
    mut poll: impl AsyncFnMut() -> Result<PollOutcome<T>, CliError>,
) -> Result<T, CliError> {
    let spinner = progress::spinner(label);
    let deadline = Instant::now() + limit;
    let mut ticks = interval(POLL_INTERVAL);
    loop {
        ticks.tick().await;
        let status = match poll().await {
            Ok(PollOutcome::Reached(found)) => {
                spinner.finish_and_clear();
                return Ok(found);
            }
            Ok(PollOutcome::Pending(status)) => status,
            Ok(PollOutcome::Partial { done, total, text }) => {
                progress::set_progress(&spinner, done, total);
                format!("{done} of {total} {text}")
            }
            Err(error) if error.is_unavailable() => "temporarily unavailable".to_owned(),
            Err(error) => return Err(error),
        };
        progress::set_message(&spinner, &format!("{label}: {status}"));
        if Instant::now() >= deadline {
            let text = format!("{label}: not done after {} s: {status}", limit.as_secs());
            return Err(CliError::unavailable(
                text,
                "the operation continues in the background; check again later, or wait longer with --wait",
            ));
        }
    }
}
