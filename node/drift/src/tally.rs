//! Counts the rows that one node has served for one deployment and has not yet sent through the log.
//!
//! Invariants: a served row is counted once, in the window of its event time; counters are removed when they are taken for a
//! flush; memory is bounded, and what did not fit is counted as lost. While flushes succeed, new requests wait for capacity, and no
//! prediction of an admitted request is dropped.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use covey_ml::drift::entities::{EntityCounts, RowKeys};
use covey_ml::frame::Frame;
use covey_ml::profile::segments::SegmentCounts;
use covey_ml::{ProfileCounts, ReferenceProfile};
use covey_runtime::error::Failure;
use covey_state::monitoring::monitor::{LoggedPrediction, WindowCounts, WindowDetails};
use covey_state::monitoring::prediction_log::ServedRows;
use covey_state::registry::VersionId;
use covey_state::{ClusterFeature, ClusterVersion, Timestamp};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use super::counts::{self, SegmentedCounts};
use super::prediction_buffer::{LoggedColumns, PredictionBuffer, PredictionEntry};

/// The maximum number of windows per flush. The rest wait for the next.
pub(super) const WINDOWS_PER_FLUSH_MAX: usize = 100;
/// The maximum number of buffered windows. Rows for further windows are dropped.
const BUFFERED_WINDOWS_MAX: usize = 1_000;
/// A flush takes no further window once it has this many segment counters.
const SEGMENT_COUNTERS_PER_FLUSH_MAX: usize = 1 << 20;
/// The maximum number of buffered segment counters. Further rows are counted in their window, but in no segment.
const BUFFERED_SEGMENT_COUNTERS_MAX: usize = 1 << 24;
/// How long a request waits for the prediction log before it is rejected as busy.
const CAPACITY_WAIT_MAX: Duration = Duration::from_secs(1);
/// The pause before a client should retry such a request.
const BUSY_RETRY_AFTER: Duration = Duration::from_millis(100);

/// Rows that were served together.
#[derive(Debug, Clone, Copy)]
pub struct ScoredBatch<'a> {
    /// The version that served them.
    pub version: &'a VersionId,
    /// Its profile; without one the rows cannot be counted.
    pub profile: Option<&'a ReferenceProfile>,
    /// The inputs that it read.
    pub inputs: &'a Frame,
    /// Its predictions; a row with NaN has no prediction, and is not counted unless it `has_result`.
    pub predictions: &'a [f64],
    /// Whether each row was served even if its prediction is NaN, as by a model with typed columns. May be empty.
    pub has_result: &'a [bool],
    /// The event time of each row, or of all of them.
    pub at: &'a [Timestamp],
    /// The join keys of each row, or none at all.
    pub keys: &'a [RowKeys],
    /// The caller's id of each row, or none at all; an empty id is not logged.
    pub ids: &'a [String],
    /// The keys and features of the request, for the predictions with an id.
    pub columns: &'a LoggedColumns,
    /// Length of a window, in microseconds.
    pub window_micros: i64,
}

impl ScoredBatch<'_> {
    fn is_predicted(&self, row: usize) -> bool {
        !self.predictions[row].is_nan() || self.has_result.get(row) == Some(&true)
    }
}

/// The contents of one flush.
#[derive(Debug, Clone, PartialEq, Default)]
pub(super) struct Delta {
    pub(super) rows: u64,
    pub(super) windows: Vec<(VersionId, Timestamp, WindowCounts)>,
    /// One for each window, or none before cluster version 3.
    pub(super) details: Vec<WindowDetails>,
    pub(super) served: Vec<ServedRows>,
}

impl Delta {
    /// The predictions as a cluster at version 1 keeps them, without their keys and features.
    pub(super) fn logged(&self) -> Vec<LoggedPrediction> {
        let each = |rows: &ServedRows| {
            let rows = rows.clone();
            let entries = rows.ids.into_iter().zip(rows.scores).zip(rows.at);
            entries.map(move |((id, score), at)| LoggedPrediction {
                id,
                version: rows.version.clone(),
                score,
                at,
            })
        };
        self.served.iter().flat_map(each).collect()
    }
}

/// Counters and logged predictions of one deployment.
#[derive(Debug, Default)]
pub struct Tally {
    state: Mutex<TallyState>,
    is_full: AtomicBool,
    /// Wakes the requests that wait for capacity.
    capacity: Notify,
}

#[derive(Debug, Default)]
struct TallyState {
    /// By version, start and length.
    windows: BTreeMap<(VersionId, Timestamp, i64), BufferedWindow>,
    segment_counters: usize,
    predictions: PredictionBuffer,
    lost: u64,
    /// Whether the last flush failed. Serving then continues, and predictions beyond the buffer's limit are dropped.
    is_stalled: bool,
}

#[derive(Debug)]
struct BufferedWindow {
    counts: ProfileCounts,
    entities: EntityCounts,
    /// The number of counters in `counts`, and in each segment.
    counters: usize,
    /// The segments of each column; `None` if the version has none for it.
    columns: BTreeMap<String, Option<SegmentCounts>>,
}

impl BufferedWindow {
    fn segment_counters(&self) -> usize {
        let segments = self.columns.values().flatten().map(SegmentCounts::occupied);
        segments.sum::<usize>() * self.counters
    }

    fn count_segments(
        &mut self,
        profile: &ReferenceProfile,
        columns: &[String],
        inputs: &Frame,
        predictions: &[f64],
    ) -> covey_ml::Result<()> {
        for column in columns {
            if !self.columns.contains_key(column) {
                self.columns
                    .insert(column.clone(), SegmentCounts::new(profile, column));
            }
            if let Some(Some(segments)) = self.columns.get_mut(column) {
                segments.observe(profile, inputs, predictions)?;
            }
        }
        Ok(())
    }

    fn into_counts(self) -> SegmentedCounts {
        let columns = self.columns.into_values().flatten();
        SegmentedCounts {
            whole: self.counts,
            segments: columns.flat_map(SegmentCounts::into_counts).collect(),
        }
    }
}

impl Tally {
    /// Counts served rows, in total and by each column in `segments`. Returns true if the buffer should be flushed immediately.
    pub fn count(&self, served: &ScoredBatch<'_>, segments: &[String]) -> bool {
        let mut state = self.lock();
        if let Some(profile) = served.profile {
            state.count(served, (profile, segments));
        }
        state.log(served);
        let full = state.predictions.should_flush()
            || state.windows.len() >= WINDOWS_PER_FLUSH_MAX
            || state.segment_counters >= BUFFERED_SEGMENT_COUNTERS_MAX / 4;
        full && !self.is_full.swap(true, Ordering::Relaxed)
    }

    /// Waits until the buffer can take the predictions of another request. Fails as busy if that takes too long.
    pub async fn wait_for_capacity(&self, deployment: &str, deadline: Instant) -> Result<(), Failure> {
        if self.has_capacity() {
            return Ok(());
        }
        let waiting = async {
            loop {
                // It receives notifications from the time of its creation.
                let freed = self.capacity.notified();
                if self.has_capacity() {
                    return;
                }
                freed.await;
            }
        };
        let until = deadline.min(Instant::now() + CAPACITY_WAIT_MAX);
        // Boxed, so that it does not enlarge the future of every prediction.
        Box::pin(timeout_at(until, waiting))
            .await
            .map_err(|_| Failure::Busy {
                what: format!("the prediction log of `{deployment}`"),
                retry_after: BUSY_RETRY_AFTER,
            })
    }

    fn has_capacity(&self) -> bool {
        let state = self.lock();
        state.is_stalled || !state.predictions.is_congested()
    }

    /// Records whether the last flush failed.
    pub(super) fn set_stalled(&self, is_stalled: bool) {
        self.lock().is_stalled = is_stalled;
        self.capacity.notify_waiters();
    }

    /// Moves all counters and predictions to a new tally, so that flushing them ends even if requests keep arriving.
    pub(super) fn detach(&self) -> Self {
        let mut state = self.lock();
        self.is_full.store(false, Ordering::Relaxed);
        let detached = TallyState {
            windows: std::mem::take(&mut state.windows),
            segment_counters: std::mem::take(&mut state.segment_counters),
            predictions: std::mem::take(&mut state.predictions),
            ..TallyState::default()
        };
        drop(state);
        self.capacity.notify_waiters();
        Self {
            state: Mutex::new(detached),
            ..Self::default()
        }
    }

    /// Removes one flush's worth of data for a cluster at `cluster`, if there is any.
    pub(super) fn take(&self, cluster: ClusterVersion) -> Option<Delta> {
        let mut state = self.lock();
        let mut delta = Delta::default();
        let mut counters = 0;
        while delta.windows.len() < WINDOWS_PER_FLUSH_MAX && counters < SEGMENT_COUNTERS_PER_FLUSH_MAX {
            let Some(((version, start, length), mut window)) = state.windows.pop_first() else {
                break;
            };
            counters += window.segment_counters();
            let EntityCounts(mut entities) = std::mem::take(&mut window.entities);
            if cluster.lacks(ClusterFeature::DriftNoise) {
                entities.clear();
            }
            let window = window.into_counts();
            delta.rows += window.whole.rows;
            delta
                .windows
                .push((version, start, counts::to_log(&window.whole, cluster)));
            if cluster.supports(ClusterFeature::DriftDetails) {
                delta.details.push(WindowDetails {
                    entities,
                    ..window.details(length)
                });
            }
        }
        state.segment_counters -= counters;
        delta.served = state.predictions.take();
        (delta != Delta::default()).then_some(delta)
    }

    /// Whether there is nothing to be flushed.
    pub fn is_empty(&self) -> bool {
        let state = self.lock();
        state.windows.is_empty() && state.predictions.is_empty()
    }

    /// Rows and predictions that were lost since the last call, because they did not fit.
    pub(super) fn take_lost(&self) -> u64 {
        std::mem::take(&mut self.lock().lost)
    }

    fn lock(&self) -> MutexGuard<'_, TallyState> {
        self.state.lock()
    }
}

impl TallyState {
    fn count(&mut self, served: &ScoredBatch<'_>, layout: (&ReferenceProfile, &[String])) {
        let start = |row: usize| at(served, row).floor_to(served.window_micros);
        let rows = served.inputs.rows();
        let is_predicted = |row: usize| served.is_predicted(row);
        let all_predicted = (0..rows).all(is_predicted);
        let is_uniform = served.at.len() == 1 && all_predicted;
        let mut starts: Vec<Timestamp> = (0..if is_uniform { rows.min(1) } else { rows })
            .map(start)
            .collect();
        let each = starts.clone();
        starts.sort_unstable();
        starts.dedup();
        for window in &starts {
            if starts.len() == 1 && all_predicted {
                self.add(
                    (served.version.clone(), *window, served.window_micros),
                    layout,
                    served.inputs,
                    served.predictions,
                    served.keys,
                );
                continue;
            }
            let is_selected = |(row, start): (usize, &Timestamp)| start == window && is_predicted(row);
            let mask: Vec<bool> = each.iter().enumerate().map(is_selected).collect();
            if !mask.contains(&true) {
                continue;
            }
            let predictions = served.predictions.iter().zip(&mask).filter(|(_, mask)| **mask);
            let predictions: Vec<f64> = predictions.map(|(prediction, _)| *prediction).collect();
            let keys = served.keys.iter().zip(&mask).filter(|(_, mask)| **mask);
            let keys: Vec<RowKeys> = keys.map(|(keys, _)| *keys).collect();
            match served.inputs.filter(&mask) {
                Ok(inputs) => self.add(
                    (served.version.clone(), *window, served.window_micros),
                    layout,
                    inputs.as_ref(),
                    &predictions,
                    &keys,
                ),
                Err(error) => tracing::error!(%error, "served rows not counted"),
            }
        }
    }

    fn add(
        &mut self,
        window: (VersionId, Timestamp, i64),
        (profile, columns): (&ReferenceProfile, &[String]),
        inputs: &Frame,
        predictions: &[f64],
        keys: &[RowKeys],
    ) {
        if self.windows.len() >= BUFFERED_WINDOWS_MAX && !self.windows.contains_key(&window) {
            self.lost += inputs.rows() as u64;
            return;
        }
        let window = self.windows.entry(window).or_insert_with(|| BufferedWindow {
            counts: ProfileCounts::zero(profile),
            entities: EntityCounts::default(),
            counters: profile.reference.counters(),
            columns: BTreeMap::new(),
        });
        window.entities.observe(keys);
        let mut result = window.counts.observe(profile, inputs, predictions);
        if result.is_ok() && !columns.is_empty() {
            if self.segment_counters >= BUFFERED_SEGMENT_COUNTERS_MAX {
                self.lost += inputs.rows() as u64;
                return;
            }
            let before = window.segment_counters();
            result = window.count_segments(profile, columns, inputs, predictions);
            self.segment_counters += window.segment_counters() - before;
        }
        if let Err(error) = result {
            tracing::error!(%error, "served rows do not fit the profile of their version");
            self.lost += inputs.rows() as u64;
        }
    }

    fn log(&mut self, served: &ScoredBatch<'_>) {
        for (row, (id, score)) in served.ids.iter().zip(served.predictions).enumerate() {
            if id.is_empty() || !served.is_predicted(row) {
                continue;
            }
            let prediction = PredictionEntry {
                version: served.version,
                id,
                at: at(served, row),
                score: *score,
                source: (served.columns, row),
            };
            let is_dropped = self.is_stalled && self.predictions.is_full();
            if is_dropped || !self.predictions.add(&prediction) {
                self.lost += 1;
            }
        }
    }
}

fn at(served: &ScoredBatch<'_>, row: usize) -> Timestamp {
    match served.at {
        [one] => *one,
        each => each[row],
    }
}

#[cfg(test)]
mod tests;
