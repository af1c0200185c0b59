//! One access path for a run search.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;

use super::judge::Judge;
use super::sieve::Sieve;
use super::source::{Keys, Largest, Listed, Scope, Source};
use crate::state_reader::{Fault, StateReader};
use crate::tracking::{Indexed, Lifecycle, MetricValue, Place, Rank};

/// Bounds on the runs evaluated per step. The minimum amortizes a step's fixed cost.
const RUNS_PER_STEP_MAX: usize = 100;
const RUNS_PER_STEP_MIN: usize = 20;
/// The number of index keys that cost about as much as evaluating one run.
const KEYS_PER_RUN: usize = 10;

/// The requested page of results.
#[derive(Clone, Copy)]
pub(super) struct Page<'a> {
    pub(super) after: Option<&'a Place>,
    pub(super) limit: usize,
    pub(super) lifecycle: Lifecycle,
}

/// How a path's runs relate to the result.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Follows {
    /// Contains all matching runs in no particular order, so it must be scanned to the end.
    Nothing,
    /// Likewise, and its runs are the candidates for one condition.
    Condition,
    /// In result order.
    Start,
    /// Ordered by the primary sort metric. Omits runs without that metric or with NaN.
    Metric {
        /// Whether the largest values come first.
        descending: bool,
    },
}

/// An access path and its progress.
pub(super) struct Way {
    scope: Scope,
    follows: Follows,
    source: Source,
    /// Runs read but not yet evaluated, in order.
    runs: VecDeque<Listed>,
    found: BTreeSet<Place>,
}

impl Way {
    fn new(scope: Scope, follows: Follows, source: Source) -> Self {
        Self {
            scope,
            follows,
            source,
            runs: VecDeque::new(),
            found: BTreeSet::new(),
        }
    }

    /// Scans an index range that contains every run.
    pub(super) fn through_all(scope: Scope, range: Range<Indexed>) -> Self {
        Self::new(scope, Follows::Nothing, Source::Upwards(Keys::new(range)))
    }

    /// Scans the index range of one condition's candidates.
    pub(super) fn through(scope: Scope, range: Range<Indexed>) -> Self {
        Self::new(scope, Follows::Condition, Source::Upwards(Keys::new(range)))
    }

    /// Looks up these run ids, which need not exist.
    pub(super) fn through_these(scope: Scope, runs: &[String]) -> Self {
        let nothing = Indexed::Metric(String::new(), MetricValue::MIN);
        let runs = runs.iter().map(|run| (MetricValue::NAN, run.clone()));
        Self {
            runs: runs.collect(),
            ..Self::through_all(scope, nothing.clone()..nothing)
        }
    }

    /// Scans an index range that is in result order.
    pub(super) fn along(scope: Scope, range: Range<Indexed>) -> Self {
        Self::new(scope, Follows::Start, Source::Upwards(Keys::new(range)))
    }

    /// Scans the sort metric's index. `None` if only runs without a value remain.
    pub(super) fn along_metric(
        scope: Scope,
        (metric, descending): (&str, bool),
        after: Option<&Place>,
    ) -> Option<Self> {
        let first = match after.and_then(|after| after.ranks.first()) {
            None if descending => MetricValue::NAN,
            None => MetricValue::MIN,
            Some(rank) => rank.number(descending)?,
        };
        let value = |value| Indexed::Metric(metric.to_owned(), value);
        let source = match descending {
            true => Source::Downwards(Largest::from(metric.to_owned(), first)),
            false => Source::Upwards(Keys::new(value(first)..value(MetricValue::NAN))),
        };
        Some(Self::new(scope, Follows::Metric { descending }, source))
    }

    /// The matches found.
    pub(super) fn found(self) -> BTreeSet<Place> {
        self.found
    }

    /// Advances one step, skipping runs that fail the prefilter. Returns whether the result is complete.
    pub(super) fn step(
        &mut self,
        view: &dyn StateReader,
        (judge, sieve): (&Judge<'_>, &mut Sieve),
        page: Page<'_>,
    ) -> Result<bool, Fault> {
        let at_once = page.limit.clamp(RUNS_PER_STEP_MIN, RUNS_PER_STEP_MAX);
        match self.follows {
            Follows::Nothing | Follows::Condition if !self.source.is_over() => {
                self.runs
                    .extend(self.source.read(view, self.scope, at_once * KEYS_PER_RUN)?);
                if self.follows == Follows::Condition && self.source.is_over() {
                    sieve.add(self.runs.iter().map(|(_, run)| run.as_str()));
                }
                return Ok(self.has_all(page.limit));
            }
            Follows::Nothing | Follows::Condition => {}
            Follows::Start | Follows::Metric { .. } => self.read_on(view, sieve, at_once)?,
        }
        let mut judged = Vec::with_capacity(at_once);
        while judged.len() < at_once
            && let Some((_, run)) = self.runs.pop_front()
        {
            if sieve.passes(&run) {
                judged.push(run);
            }
        }
        for (place, is_deleted) in judge.places(self.scope, &judged)? {
            if page.lifecycle.takes(is_deleted) && page.after.is_none_or(|after| place > *after) {
                self.found.insert(place);
            }
        }
        while self.found.len() > page.limit {
            self.found.pop_last();
        }
        Ok(self.has_all(page.limit))
    }

    /// Reads until there are enough runs to evaluate, which takes many keys if the prefilter is selective.
    fn read_on(&mut self, view: &dyn StateReader, sieve: &Sieve, at_once: usize) -> Result<(), Fault> {
        let mut keys = 0;
        while self.runs.len() < at_once && keys < at_once * KEYS_PER_RUN && !self.source.is_over() {
            let read = self.source.read(view, self.scope, at_once)?;
            // Even an empty read has a cost.
            keys += read.len().max(1);
            self.runs
                .extend(read.into_iter().filter(|(_, run)| sieve.passes(run)));
        }
        Ok(())
    }

    /// Whether no remaining run can be part of the result.
    fn has_all(&self, limit: usize) -> bool {
        let is_full = self.found.len() >= limit;
        let is_over = self.source.is_over() && self.runs.is_empty();
        match self.follows {
            Follows::Nothing | Follows::Condition => is_over,
            Follows::Start => is_full || is_over,
            Follows::Metric { descending } => {
                let next = self.runs.front().map(|(value, _)| *value);
                let next = next.or_else(|| self.source.next_value());
                // Runs that this path omits sort last.
                let next = next.map_or(Rank::Last, |value| Rank::of_number(value, descending));
                let worst = self.found.last().and_then(|place| place.ranks.first());
                is_full && worst.is_some_and(|worst| *worst < next)
            }
        }
    }
}
