//! How far views are behind their sources and streams. A background task measures that for the views that reads have recently asked about.
//!
//! Invariant: a measurement that is not renewed grows by its age, so an outage never looks like fresh data.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::Stream;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// How often the wanted views are measured.
pub const MEASURE_INTERVAL: Duration = Duration::from_secs(1);
/// A measurement counts as current for this long.
const CURRENT_MAX: Duration = Duration::from_secs(3);
/// A view is measured for this long after a read has asked about it.
const WANTED_TIMEOUT: Duration = Duration::from_secs(600);

/// The age of the oldest input of a view that is not readable yet.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct InputLag {
    /// [`Duration::MAX`] if it is unknown.
    pub lag: Duration,
    /// The source or stream that is behind, for messages.
    pub cause: String,
}

/// The measurements of one node.
#[derive(Default)]
pub struct InputLags {
    /// By view name.
    views: Mutex<BTreeMap<String, Entry>>,
    newly_wanted: watch::Sender<()>,
    measured: watch::Sender<()>,
}

struct Entry {
    wanted_at: Instant,
    measurement: Option<(Instant, InputLag)>,
}

impl InputLag {
    /// The lag of an input that cannot be measured.
    pub const fn unknown(cause: String) -> Self {
        let lag = Duration::MAX;
        Self { lag, cause }
    }

    /// The value of this measurement when it is this old.
    fn aged(&self, age: Duration) -> Self {
        let mut aged = self.clone();
        if age > CURRENT_MAX && age > self.lag {
            "this node has not been able to measure it".clone_into(&mut aged.cause);
        }
        if age > CURRENT_MAX || !self.lag.is_zero() {
            aged.lag = self.lag.saturating_add(age);
        }
        aged
    }
}

impl InputLags {
    /// The largest lag of these views. Waits until `deadline` for those that have not been measured yet.
    pub async fn largest(&self, views: &[&str], deadline: Instant) -> InputLag {
        let mut measured = self.measured.subscribe();
        loop {
            if let Some(largest) = self.largest_measured(views) {
                return largest;
            }
            if timeout_at(deadline, measured.changed()).await.is_err() {
                return InputLag::unknown("this node has not measured it yet".to_owned());
            }
        }
    }

    /// The views to measure.
    pub fn wanted(&self) -> Vec<String> {
        let mut views = self.views.lock();
        views.retain(|_, entry| entry.wanted_at.elapsed() < WANTED_TIMEOUT);
        views.keys().cloned().collect()
    }

    /// Has an item whenever a read asks about another view.
    pub fn on_newly_wanted(&self) -> impl Stream<Item = ()> + Send + use<> {
        futures::stream::unfold(self.newly_wanted.subscribe(), |mut changes| async move {
            changes.changed().await.ok()?;
            Some(((), changes))
        })
    }

    /// Stores the result of a measurement that began at `at`.
    pub fn record(&self, view: &str, at: Instant, lag: InputLag) {
        if let Some(entry) = self.views.lock().get_mut(view) {
            entry.measurement = Some((at, lag));
        }
        self.measured.send_replace(());
    }

    /// Marks the views as wanted. Returns `None` if one has no measurement.
    fn largest_measured(&self, views: &[&str]) -> Option<InputLag> {
        let now = Instant::now();
        let mut entries = self.views.lock();
        let mut largest = Some(InputLag::default());
        for view in views {
            let Some(entry) = entries.get_mut(*view) else {
                let entry = Entry {
                    wanted_at: now,
                    measurement: None,
                };
                entries.insert((*view).to_owned(), entry);
                self.newly_wanted.send_replace(());
                largest = None;
                continue;
            };
            entry.wanted_at = now;
            let current = entry.measurement.as_ref().map(|(at, lag)| lag.aged(now - *at));
            largest = largest.zip(current).map(|(one, other)| one.max(other));
        }
        largest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn seconds(count: u64) -> Duration {
        Duration::from_secs(count)
    }

    #[tokio::test(start_paused = true)]
    async fn the_lag_is_unknown_until_it_is_measured_and_grows_if_that_stops() {
        let lags = InputLags::default();
        let lag = async |views: &[&str]| lags.largest(views, Instant::now()).await.lag;
        assert_eq!(lag(&["cards", "shops"]).await, Duration::MAX);
        assert_eq!(lags.wanted(), ["cards", "shops"]);
        let behind = InputLag {
            lag: seconds(20),
            cause: "a source".to_owned(),
        };
        lags.record("cards", Instant::now(), InputLag::default());
        lags.record("shops", Instant::now(), behind);
        tokio::time::advance(seconds(2)).await;
        assert_eq!(lag(&["cards"]).await, Duration::ZERO);
        assert_eq!(lag(&["cards", "shops"]).await, seconds(22));
        tokio::time::advance(seconds(8)).await;
        assert_eq!(lag(&["cards"]).await, seconds(10));
        tokio::time::advance(WANTED_TIMEOUT).await;
        assert!(lags.wanted().is_empty());
    }
}
