//! Decides whether a cached result for a span of the prediction log still holds.

use std::collections::BTreeMap;

use covey_state::{GroupId, Timestamp};
use tokio::time::Instant;

use super::settings::Plan;
use super::spans::{LogState, Span};

/// Periodic readers accept an outdated result for this many times as long as it took to compute, which limits their CPU use.
const THROTTLE_FACTOR: u32 = 10;

/// The conditions under which a result holds.
pub(super) struct Validity {
    /// For each group that numbers its changes, the last one that it includes.
    changes: BTreeMap<GroupId, u64>,
    /// The erasures that it includes; see [`LogState::erased`].
    erased: u64,
    /// When a default label becomes due or a prediction expires.
    valid_until: Timestamp,
    /// Until when periodic readers may use it regardless of changes.
    throttled_until: Instant,
    /// Whether the span had no windows.
    is_empty: bool,
}

/// Whether a result must include every change.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Freshness {
    Exact,
    Throttled,
}

impl Validity {
    /// The validity of a result whose computation began at `started` and has just ended.
    pub(super) fn new(state: &LogState, started: Instant, valid_until: Timestamp, is_empty: bool) -> Self {
        let mut changes = BTreeMap::new();
        for (group, stored) in &state.groups {
            changes.extend(stored.as_ref().map(|stored| (*group, stored.newest.any)));
        }
        Self {
            changes,
            erased: state.erased,
            valid_until,
            throttled_until: Instant::now() + started.elapsed() * THROTTLE_FACTOR,
            is_empty,
        }
    }

    pub(super) fn holds(&self, plan: &Plan, state: &LogState, span: Span, freshness: Freshness) -> bool {
        if self.erased != state.erased {
            return false;
        }
        if freshness == Freshness::Throttled && Instant::now() < self.throttled_until {
            return true;
        }
        let has_defaults = plan.rule.default_label().is_some() && plan.rule.is_mature(span.start);
        // New predictions do not affect a span without labels, which is the usual state of the current day.
        let needs_labels = self.is_empty && !has_defaults && !plan.estimates;
        let is_included = state.groups.iter().all(|(group, changes)| {
            let (Some(included), Some(changes)) = (self.changes.get(group), changes) else {
                return false;
            };
            let last = changes.between(span.start, span.end);
            *included >= if needs_labels { last.labels } else { last.any }
        });
        is_included && plan.now < self.valid_until
    }
}
