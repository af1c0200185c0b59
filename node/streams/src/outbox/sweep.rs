//! A leader's search for the abandoned entries of one outbox. Pure.
//!
//! Ages are measured in log indexes, because a group's clock may be ahead of the real time, and then stands still. Each tick notes the
//! group's applied index. The index that was noted [`GRACE`] ago is the *horizon*, and an entry is *abandoned* if its write and its last
//! claim are both at or below it. A new leader has no horizon at first, so writers have time to claim again after an election.
//!
//! Each tick reads only the oldest entry. If that is at or below the horizon, a sweep reads the outbox up to the horizon, one page per
//! turn, and derives the abandoned entries of each page. After a failure, the next tick begins again.

use std::collections::VecDeque;
use std::sync::Arc;

use covey_state::rows::derivation::LogTime;
use tokio::time::Instant;

use super::machine::Page;
use super::{Effect, GRACE, OutboxId, PAGE_ENTRIES};
use crate::Error;

/// It has at most one effect in flight.
#[derive(Debug, Default)]
pub(super) struct Sweep {
    /// The applied index at each tick of the last [`GRACE`], oldest first.
    applied: VecDeque<(Instant, u64)>,
    horizon: Option<u64>,
    phase: Phase,
    /// Why the last sweep failed.
    failure: Option<Arc<Error>>,
}

#[derive(Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Idle,
    /// The oldest entry is being read.
    Probing,
    /// It waits for a turn to read the page at this log index.
    Queued(u64),
    /// A page is being read.
    Listing,
    /// These entries are being derived. The sweep then continues at `next`, if any.
    Deriving { entries: Vec<u64>, next: Option<u64> },
}

impl Sweep {
    pub(super) const fn is_idle(&self) -> bool {
        matches!(self.phase, Phase::Idle)
    }

    pub(super) const fn is_queued(&self) -> bool {
        matches!(self.phase, Phase::Queued(_))
    }

    pub(super) const fn is_listing(&self) -> bool {
        matches!(self.phase, Phase::Listing)
    }

    pub(super) const fn has_turn(&self) -> bool {
        matches!(self.phase, Phase::Listing | Phase::Deriving { .. })
    }

    pub(super) const fn failure(&self) -> Option<&Arc<Error>> {
        self.failure.as_ref()
    }

    /// Advances the horizon, and reads the oldest entry unless a sweep is under way.
    pub(super) fn tick(&mut self, now: Instant, outbox: OutboxId, applied: u64) -> Option<Effect> {
        self.applied.push_back((now, applied));
        while let Some((_, index)) = self.applied.pop_front_if(|(at, _)| now - *at >= GRACE) {
            self.horizon = Some(index);
        }
        if self.horizon.is_none() || !self.is_idle() {
            return None;
        }
        self.phase = Phase::Probing;
        Some(Effect::List {
            outbox,
            from: 0,
            limit: 1,
        })
    }

    /// This node no longer leads the group. A page that is being derived is finished, and no other one is begun.
    pub(super) fn resign(&mut self) {
        self.applied.clear();
        self.horizon = None;
        if self.is_queued() {
            self.phase = Phase::Idle;
        }
    }

    /// Reads the next page, if the sweep is waiting for that.
    pub(super) fn take_turn(&mut self, outbox: OutboxId) -> Option<Effect> {
        let Phase::Queued(from) = self.phase else {
            return None;
        };
        self.phase = Phase::Listing;
        Some(Effect::List {
            outbox,
            from,
            limit: PAGE_ENTRIES,
        })
    }

    /// Returns the entries of a page that have to be derived, if any. `is_held` says which ones this node is already working on.
    pub(super) fn listed(
        &mut self,
        result: Result<Page, Error>,
        is_held: impl Fn(u64) -> bool,
    ) -> Option<Page> {
        let mut page = self.unless_failed(result)?;
        let horizon = self.horizon;
        let is_old = |index: u64| horizon.is_some_and(|horizon| index <= horizon);
        let last = page.keys().next_back().copied().filter(|index| is_old(*index));
        if self.phase == Phase::Probing {
            self.continue_at(last);
            return None;
        }
        let is_full = page.len() == PAGE_ENTRIES;
        let next = if is_full { last.map(|index| index + 1) } else { None };
        page.retain(|index, entry| is_old(*index) && entry.claimed.is_none_or(is_old) && !is_held(*index));
        if page.is_empty() {
            self.continue_at(next);
            return None;
        }
        let entries = page.keys().copied().collect();
        self.phase = Phase::Deriving { entries, next };
        Some(page)
    }

    /// Returns the entries that can now be acknowledged, and the catalog whose views have their events.
    pub(super) fn drained(&mut self, result: Result<LogTime, Error>) -> Option<(Vec<u64>, LogTime)> {
        let catalog = self.unless_failed(result)?;
        let Phase::Deriving { entries, next } = std::mem::take(&mut self.phase) else {
            return None;
        };
        self.failure = None;
        self.continue_at(next);
        Some((entries, catalog))
    }

    /// Waits for a turn to read from `next`, or ends the sweep.
    fn continue_at(&mut self, next: Option<u64>) {
        if let Some(from) = next
            && self.horizon.is_some()
        {
            self.phase = Phase::Queued(from);
        } else {
            self.phase = Phase::Idle;
            self.failure = None;
        }
    }

    /// Ends the sweep after a failure.
    fn unless_failed<T>(&mut self, result: Result<T, Error>) -> Option<T> {
        match result {
            Ok(value) => Some(value),
            Err(error) => {
                self.phase = Phase::Idle;
                self.failure = Some(Arc::new(error));
                None
            }
        }
    }
}
