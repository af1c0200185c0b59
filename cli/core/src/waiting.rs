//! Waits for the cluster to reach a state, and shows the progress meanwhile.

use std::time::Duration;

use tokio::time::{Instant, interval};

use crate::error::CliError;
use crate::progress;

/// The interval at which the cluster is polled.
const POLL: Duration = Duration::from_millis(300);

/// The result of one poll.
pub enum Look<T> {
    /// The state is reached.
    Reached(T),
    /// The state is not reached yet; the text describes the progress.
    NotYet(String),
    /// The state is not reached yet, and the progress can be counted.
    Part {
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
    what: &str,
    limit: Duration,
    mut look: impl AsyncFnMut() -> Result<Look<T>, CliError>,
) -> Result<T, CliError> {
    let spinner = progress::spinner(what);
    let until = Instant::now() + limit;
    let mut ticks = interval(POLL);
    loop {
        ticks.tick().await;
        let far = match look().await {
            Ok(Look::Reached(found)) => {
                spinner.finish_and_clear();
                return Ok(found);
            }
            Ok(Look::NotYet(far)) => far,
            Ok(Look::Part { done, total, text }) => {
                progress::show_part(&spinner, done, total);
                format!("{done} of {total} {text}")
            }
            Err(error) if error.is_unavailable() => "temporarily unavailable".to_owned(),
            Err(error) => return Err(error),
        };
        spinner.set_message(format!("{what}: {far}"));
        if Instant::now() >= until {
            let text = format!("{what}: not done after {} s: {far}", limit.as_secs());
            return Err(CliError::unavailable(
                text,
                "the operation continues in the background; check again later, or wait longer with --wait",
            ));
        }
    }
}
