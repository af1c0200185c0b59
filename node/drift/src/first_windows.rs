//! Completes a training reference from a version's first windows: with their noise if it has no timestamps, and also with their rows
//! if it is too small.
//!
//! Invariant: a window is compared only with earlier ones, so a replay and the live monitor agree.

use std::collections::btree_map::Entry;
use std::ops::ControlFlow;
use std::sync::Arc;

use covey_ml::drift::learning::{Learned, WINDOWS_MAX};
use covey_ml::drift::noise::WINDOWS_MIN;
use covey_ml::{ProfileCounts, ReferenceProfile};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::Timestamp;
use covey_state::monitoring::monitor::{DriftWindow, Monitor, ROWS_MIN_DEFAULT};
use covey_state::registry::VersionId;

use super::counts::SegmentedCounts;
use super::references::{Baseline, BaselineQuery, ProfiledVersion};

/// A smaller reference shows almost no change, whatever `rows_min` is.
pub(super) const REFERENCE_ROWS_MIN: u64 = 20;

/// The fewest training rows that are a reference, for a monitor's `rows_min`.
pub(super) fn reference_rows_min(rows_min: u64) -> u64 {
    rows_min.clamp(REFERENCE_ROWS_MIN, ROWS_MIN_DEFAULT)
}

/// Whether a training reference of this size is replaced by the first windows. Explicit thresholds apply to any reference.
pub(super) fn is_replaced(monitor: Option<&Monitor>, rows: u64) -> bool {
    let rows_min = monitor.map_or(ROWS_MIN_DEFAULT, |monitor| monitor.rows_min);
    monitor.is_none_or(|monitor| monitor.defaults.thresholds) && rows < reference_rows_min(rows_min)
}

/// The first windows of one version and length that have enough rows.
#[derive(Debug)]
pub(super) struct FirstWindows {
    profile: Arc<ReferenceProfile>,
    window_micros: i64,
    replaces_reference: bool,
    windows: Vec<(Timestamp, SegmentedCounts)>,
}

impl FirstWindows {
    pub(super) async fn read(
        context: &Context,
        caller: &Caller,
        profiled: &ProfiledVersion,
        query: BaselineQuery<'_>,
        monitor: Option<&Monitor>,
    ) -> Result<Self, Failure> {
        let rows_min = monitor.map_or(ROWS_MIN_DEFAULT, |monitor| monitor.rows_min);
        let window_micros = query.window_micros;
        let mut found = Vec::new();
        let add = |start: Timestamp, version: VersionId, window: DriftWindow| {
            let has_length = window
                .window_micros()
                .is_none_or(|length| length == window_micros);
            if version == profiled.id && has_length && window.counts.rows >= rows_min {
                found.push((start, window));
            }
            if found.len() < WINDOWS_MAX {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        };
        query
            .windows
            .visit(context, caller, query.deployment, Timestamp::MIN, add)
            .await?;
        let profile = Arc::clone(&profiled.profile);
        let mut windows = Vec::new();
        for (start, window) in found {
            windows.push((start, SegmentedCounts::from_log(&profile, &window)?));
        }
        Ok(Self {
            profile,
            window_micros,
            replaces_reference: is_replaced(monitor, profiled.profile.reference.rows),
            windows,
        })
    }

    /// The number of windows that one with this start learns from.
    pub(super) fn before(&self, start: Timestamp) -> usize {
        let count = self.windows.partition_point(|(earlier, _)| *earlier < start);
        if count < WINDOWS_MIN { 0 } else { count }
    }

    /// Completes the training baseline of the window with this start.
    pub(super) async fn complete(
        self: Arc<Self>,
        context: &Context,
        training: Baseline,
        start: Timestamp,
    ) -> Result<Baseline, Failure> {
        let learned = context.compute.run(move || self.learn(training, start)).await;
        learned.map_err(|error| Failure::internal("learning a drift baseline", error))
    }

    fn learn(&self, mut baseline: Baseline, start: Timestamp) -> covey_ml::Result<Baseline> {
        let earlier = &self.windows[..self.before(start)];
        let counts: Vec<ProfileCounts> = earlier.iter().map(|(_, counts)| counts.whole.clone()).collect();
        let Some(learned) = Learned::of(&self.profile, &counts)? else {
            return Ok(baseline);
        };
        baseline.learned = Some(learned.noise);
        if !self.replaces_reference {
            return Ok(baseline);
        }
        baseline.counts.whole = learned.counts;
        baseline.counts.segments.clear();
        for (start, counts) in learned.positions.iter().map(|position| &earlier[*position]) {
            let from = baseline.period.map_or(*start, |(from, _)| from);
            baseline.period = Some((from, start.plus_micros(self.window_micros)));
            for (segment, counts) in &counts.segments {
                match baseline.counts.segments.entry(segment.clone()) {
                    Entry::Occupied(mut sum) => sum.get_mut().merge(counts)?,
                    Entry::Vacant(entry) => {
                        entry.insert(counts.clone());
                    }
                }
            }
        }
        Ok(baseline)
    }
}
