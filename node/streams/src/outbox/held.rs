//! The entries of one outbox that this node is working on, from their write until their acknowledgment. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use covey_state::machine::validation::ROWS_MAX;
use tokio::time::Instant;

use super::{ACKNOWLEDGMENT_TIME_MAX, CLAIM_INTERVAL, Coverage, Effect, OutboxId};
use crate::Error;

/// This node's drains skip all of these entries.
#[derive(Debug, Default)]
pub(super) struct Held {
    /// By log index, each with the time of its write, its last claim or the end of its derivation.
    entries: BTreeMap<u64, (Stage, Instant)>,
    /// Why the last acknowledgment failed.
    failure: Option<Arc<Error>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// A push is deriving it.
    Deriving,
    /// The next tick acknowledges it.
    Derived(Coverage),
    /// Its acknowledgment is in flight.
    Acknowledging(Coverage),
    /// The group has handled its acknowledgment. If the coverage was not enough, the entry is still there, and a drain will find it.
    Finished,
}

impl Held {
    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(super) fn contains(&self, index: u64) -> bool {
        self.entries.contains_key(&index)
    }

    pub(super) const fn failure(&self) -> Option<&Arc<Error>> {
        self.failure.as_ref()
    }

    pub(super) fn written(&mut self, now: Instant, index: u64) {
        self.entries.entry(index).or_insert((Stage::Deriving, now));
    }

    pub(super) fn derived(&mut self, now: Instant, index: u64, coverage: Coverage) {
        self.entries.insert(index, (Stage::Derived(coverage), now));
    }

    pub(super) fn abandoned(&mut self, index: u64) {
        if matches!(self.entries.get(&index), Some((Stage::Deriving, _))) {
            self.entries.remove(&index);
        }
    }

    /// A failed acknowledgment is sent again by the next tick, unless the group has rejected it.
    pub(super) fn acknowledged(
        &mut self,
        entries: &BTreeSet<u64>,
        coverage: Coverage,
        result: Result<(), Error>,
    ) {
        let next = match result {
            Ok(()) | Err(Error::Rejected(_)) => Stage::Finished,
            Err(_) => Stage::Derived(coverage),
        };
        for index in entries {
            if let Some((stage, _)) = self.entries.get_mut(index)
                && *stage == Stage::Acknowledging(coverage)
            {
                *stage = next;
            }
        }
        self.failure = result.err().map(Arc::new);
    }

    /// Drops the entries that are acknowledged, or that have waited too long for it.
    pub(super) fn forget_finished(&mut self, now: Instant) {
        self.entries.retain(|_, (stage, since)| match stage {
            Stage::Deriving | Stage::Acknowledging(_) => true,
            Stage::Derived(_) => now - *since < ACKNOWLEDGMENT_TIME_MAX,
            Stage::Finished => false,
        });
    }

    /// Acknowledges all derived entries, without waiting for earlier acknowledgments.
    pub(super) fn acknowledgments(&mut self, outbox: OutboxId) -> Vec<Effect> {
        let mut by_coverage = BTreeMap::<Coverage, Vec<u64>>::new();
        for (index, (stage, _)) in &mut self.entries {
            if let Stage::Derived(coverage) = *stage {
                *stage = Stage::Acknowledging(coverage);
                by_coverage.entry(coverage).or_default().push(*index);
            }
        }
        let mut effects = Vec::new();
        for (coverage, indexes) in by_coverage {
            effects.extend(batches(&indexes).map(|entries| Effect::Acknowledge {
                outbox,
                entries,
                coverage,
            }));
        }
        effects
    }

    /// Claims the entries whose pushes have been deriving for [`CLAIM_INTERVAL`] since their write or their last claim.
    pub(super) fn claims(&mut self, now: Instant, outbox: OutboxId) -> Vec<Effect> {
        let mut indexes = Vec::new();
        for (index, (stage, since)) in &mut self.entries {
            if *stage == Stage::Deriving && now - *since >= CLAIM_INTERVAL {
                *since = now;
                indexes.push(*index);
            }
        }
        let claims = batches(&indexes).map(|entries| Effect::Claim { outbox, entries });
        claims.collect()
    }
}

/// Divides log indexes into sets that fit in a command.
fn batches(indexes: &[u64]) -> impl Iterator<Item = BTreeSet<u64>> {
    indexes.chunks(ROWS_MAX).map(|it| it.iter().copied().collect())
}
