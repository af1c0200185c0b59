//! Index scans for access paths: ascending, or descending by metric value.

use std::ops::{ControlFlow, Range};

use covey_state::key::Key;
use covey_state::machine::state_reader::{Fault, StateReader};
use covey_state::registry::tracking::{IndexValue, MetricValue, RunKind};

/// The run kind and experiment being searched.
pub(super) type Scope = (RunKind, u64);

/// A run id from the index, with its value for a metric index and NaN otherwise.
pub(super) type IndexEntry = (MetricValue, String);

/// An index scan in progress.
pub(super) enum Source {
    Ascending(RangeScan),
    /// A descending scan of a metric.
    Descending(DescendingScan),
}

impl Source {
    /// Reads `keys` runs, or fewer at the end. A descending scan returns one batch of any size.
    pub(super) fn read(
        &mut self,
        view: &dyn StateReader,
        scope: Scope,
        keys: usize,
    ) -> Result<Vec<IndexEntry>, Fault> {
        match self {
            Self::Ascending(range) => range.read(view, scope, keys),
            Self::Descending(scan) => scan.read(view, scope),
        }
    }

    /// Whether the scan is complete.
    pub(super) const fn is_exhausted(&self) -> bool {
        match self {
            Self::Ascending(range) => range.next.is_none(),
            Self::Descending(scan) => scan.top == 0,
        }
    }

    /// A bound that no unread run sorts before; `None` at the end.
    pub(super) const fn next_value(&self) -> Option<MetricValue> {
        match self {
            Self::Ascending(RangeScan {
                next: Some((IndexValue::Metric(_, value), _)),
                ..
            }) => Some(*value),
            Self::Ascending(_) => None,
            Self::Descending(scan) => match scan.top {
                0 => None,
                top => Some(MetricValue::from_bits(top - 1)),
            },
        }
    }
}

/// A range of the index.
pub(super) struct RangeScan {
    /// The resume position; `None` at the end.
    next: Option<(IndexValue, String)>,
    end: IndexValue,
}

impl RangeScan {
    pub(super) fn new(range: Range<IndexValue>) -> Self {
        Self {
            next: Some((range.start, String::new())),
            end: range.end,
        }
    }

    fn read(&mut self, view: &dyn StateReader, scope: Scope, keys: usize) -> Result<Vec<IndexEntry>, Fault> {
        let mut runs = Vec::new();
        let Some((indexed, run)) = self.next.take() else {
            return Ok(runs);
        };
        let from = Key::RunIndex(scope.0, scope.1, indexed, run);
        view.scan(&from, &mut |key, _| match key {
            Key::RunIndex(kind, experiment, indexed, run)
                if (kind, experiment) == scope && indexed < self.end =>
            {
                if runs.len() == keys {
                    self.next = Some((indexed, run));
                    return ControlFlow::Break(());
                }
                let value = match indexed {
                    IndexValue::Metric(_, value) => value,
                    IndexValue::Started(_) | IndexValue::Text(..) => MetricValue::NAN,
                };
                runs.push((value, run));
                ControlFlow::Continue(())
            }
            _ => ControlFlow::Break(()),
        })?;
        Ok(runs)
    }
}

/// Batch size of a descending scan, and the count up to which all remaining runs are read at once.
const DESCENDING_BATCH: usize = 100;
const DESCENDING_READ_ALL_MAX: usize = 1_000;

/// Scans runs by descending metric value, excluding NaN.
///
/// Stores only scan forward, so this bisects the range below the largest value until it holds few enough runs. That takes a few
/// dozen short reads regardless of the number of runs, and fewer for later batches.
pub(super) struct DescendingScan {
    metric: String,
    /// The runs with this value or higher have been read.
    top: u64,
    /// The width of the range that is tried first.
    width: u64,
}

impl DescendingScan {
    /// Starts at `value`, inclusive.
    pub(super) const fn starting_at(metric: String, value: MetricValue) -> Self {
        let top = match value {
            MetricValue::NAN => value.bits(),
            value => value.bits() + 1,
        };
        Self {
            metric,
            top,
            width: top,
        }
    }

    fn read(&mut self, view: &dyn StateReader, scope: Scope) -> Result<Vec<IndexEntry>, Fault> {
        let value = |bits| IndexValue::Metric(self.metric.clone(), MetricValue::from_bits(bits));
        let mut low = 0;
        let mut start = self.top.saturating_sub(self.width);
        while self.top > 0 {
            let limit = match start {
                // A single value cannot be bisected.
                start if self.top - start <= 1 => usize::MAX,
                0 => DESCENDING_READ_ALL_MAX,
                _ => DESCENDING_BATCH,
            };
            let mut range = RangeScan::new(value(start)..value(self.top));
            let runs = range.read(view, scope, limit)?;
            if range.next.is_some() {
                // The range holds too many runs and these are the smallest, so search above them.
                low = runs.last().map_or(start, |(last, _)| last.bits());
            } else {
                let width = self.top - start;
                self.width = match runs.len() {
                    few if few < DESCENDING_BATCH / 2 => width.saturating_mul(2),
                    _ => width,
                };
                self.top = start;
                if !runs.is_empty() {
                    return Ok(runs.into_iter().rev().collect());
                }
            }
            start = low + (self.top - low) / 2;
        }
        Ok(Vec::new())
    }
}
