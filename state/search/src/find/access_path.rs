//! One access path for a run search.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;

use super::matcher::RunMatcher;
use super::prefilter::Prefilter;
use super::source::{DescendingScan, IndexEntry, RangeScan, Scope, Source};
use crate::{Lifecycle, Rank, RunSortKey};
use covey_state::machine::state_reader::{Fault, StateReader};
use covey_state::registry::tracking::{IndexValue, MetricValue};

/// Bounds on the runs evaluated per step. The minimum amortizes a step's fixed cost.
const RUNS_PER_STEP_MAX: usize = 100;
const RUNS_PER_STEP_MIN: usize = 20;
/// The number of index keys that cost about as much as evaluating one run.
const KEYS_PER_RUN: usize = 10;

/// The requested page of results.
#[derive(Clone, Copy)]
pub(super) struct Page<'a> {
    pub(super) after: Option<&'a RunSortKey>,
    pub(super) limit: usize,
    pub(super) lifecycle: Lifecycle,
}

/// How a path's runs relate to the result.
#[derive(Clone, Copy, PartialEq, Eq)]
enum PathKind {
    /// Contains all matching runs in no particular order, so it must be scanned to the end.
    Unordered,
    /// Likewise, and its runs are the candidates for one condition.
    Condition,
    ResultOrder,
    /// Ordered by the primary sort metric. Omits runs without that metric or with NaN.
    Metric {
        /// Whether the largest values come first.
        descending: bool,
    },
}

/// An access path and its progress.
pub(super) struct AccessPath {
    scope: Scope,
    kind: PathKind,
    source: Source,
    /// Runs read but not yet evaluated, in order.
    runs: VecDeque<IndexEntry>,
    found: BTreeSet<RunSortKey>,
}

impl AccessPath {
    fn new(scope: Scope, kind: PathKind, source: Source) -> Self {
        Self {
            scope,
            kind,
            source,
            runs: VecDeque::new(),
            found: BTreeSet::new(),
        }
    }

    /// Scans an index range that contains every run.
    pub(super) fn full_scan(scope: Scope, range: Range<IndexValue>) -> Self {
        Self::new(
            scope,
            PathKind::Unordered,
            Source::Ascending(RangeScan::new(range)),
        )
    }

    /// Scans the index range of one condition's candidates.
    pub(super) fn condition_scan(scope: Scope, range: Range<IndexValue>) -> Self {
        Self::new(
            scope,
            PathKind::Condition,
            Source::Ascending(RangeScan::new(range)),
        )
    }

    /// Looks up these run ids, which need not exist.
    pub(super) fn id_lookup(scope: Scope, runs: &[String]) -> Self {
        let bound = IndexValue::Metric(String::new(), MetricValue::MIN);
        let runs = runs.iter().map(|run| (MetricValue::NAN, run.clone()));
        Self {
            runs: runs.collect(),
            ..Self::full_scan(scope, bound.clone()..bound)
        }
    }

    /// Scans an index range that is in result order.
    pub(super) fn ordered_scan(scope: Scope, range: Range<IndexValue>) -> Self {
        Self::new(
            scope,
            PathKind::ResultOrder,
            Source::Ascending(RangeScan::new(range)),
        )
    }

    /// Scans the sort metric's index. `None` if only runs without a value remain.
    pub(super) fn metric_scan(
        scope: Scope,
        metric: &str,
        descending: bool,
        after: Option<&RunSortKey>,
    ) -> Option<Self> {
        let first = match after.and_then(|after| after.ranks.first()) {
            None if descending => MetricValue::NAN,
            None => MetricValue::MIN,
            Some(rank) => rank.number(descending)?,
        };
        let value = |value| IndexValue::Metric(metric.to_owned(), value);
        let source = if descending {
            Source::Descending(DescendingScan::starting_at(metric.to_owned(), first))
        } else {
            Source::Ascending(RangeScan::new(value(first)..value(MetricValue::NAN)))
        };
        Some(Self::new(scope, PathKind::Metric { descending }, source))
    }

    /// The matches found.
    pub(super) fn into_matches(self) -> BTreeSet<RunSortKey> {
        self.found
    }

    /// Advances one step, skipping runs that fail the prefilter. Returns whether the result is complete.
    pub(super) fn step(
        &mut self,
        view: &dyn StateReader,
        matcher: &RunMatcher<'_>,
        prefilter: &mut Prefilter,
        page: Page<'_>,
    ) -> Result<bool, Fault> {
        let batch_size = page.limit.clamp(RUNS_PER_STEP_MIN, RUNS_PER_STEP_MAX);
        match self.kind {
            PathKind::Unordered | PathKind::Condition if !self.source.is_exhausted() => {
                self.runs
                    .extend(self.source.read(view, self.scope, batch_size * KEYS_PER_RUN)?);
                if self.kind == PathKind::Condition && self.source.is_exhausted() {
                    prefilter.add(self.runs.iter().map(|(_, run)| run.as_str()));
                }
                return Ok(self.is_complete(page.limit));
            }
            PathKind::Unordered | PathKind::Condition => {}
            PathKind::ResultOrder | PathKind::Metric { .. } => {
                self.fill_buffer(view, prefilter, batch_size)?
            }
        }
        let mut candidates = Vec::with_capacity(batch_size);
        while candidates.len() < batch_size
            && let Some((_, run)) = self.runs.pop_front()
        {
            if prefilter.passes(&run) {
                candidates.push(run);
            }
        }
        for (key, is_deleted) in matcher.matching_keys(self.scope, &candidates)? {
            if page.lifecycle.includes(is_deleted) && page.after.is_none_or(|after| key > *after) {
                self.found.insert(key);
            }
        }
        while self.found.len() > page.limit {
            self.found.pop_last();
        }
        Ok(self.is_complete(page.limit))
    }

    /// Reads until there are enough runs to evaluate, which takes many keys if the prefilter is selective.
    fn fill_buffer(
        &mut self,
        view: &dyn StateReader,
        prefilter: &Prefilter,
        batch_size: usize,
    ) -> Result<(), Fault> {
        let mut keys = 0;
        while self.runs.len() < batch_size && keys < batch_size * KEYS_PER_RUN && !self.source.is_exhausted()
        {
            let read = self.source.read(view, self.scope, batch_size)?;
            // Even an empty read has a cost.
            keys += read.len().max(1);
            self.runs
                .extend(read.into_iter().filter(|(_, run)| prefilter.passes(run)));
        }
        Ok(())
    }

    /// Whether no remaining run can be part of the result.
    fn is_complete(&self, limit: usize) -> bool {
        let is_full = self.found.len() >= limit;
        let is_exhausted = self.source.is_exhausted() && self.runs.is_empty();
        match self.kind {
            PathKind::Unordered | PathKind::Condition => is_exhausted,
            PathKind::ResultOrder => is_full || is_exhausted,
            PathKind::Metric { descending } => {
                let next = self.runs.front().map(|(value, _)| *value);
                let next = next.or_else(|| self.source.next_value());
                // Runs that this path omits sort last.
                let next = next.map_or(Rank::Last, |value| Rank::of_number(value, descending));
                let worst = self.found.last().and_then(|key| key.ranks.first());
                is_full && worst.is_some_and(|worst| *worst < next)
            }
        }
    }
}
