//! Caches the links of a graph's base layer in one array, indexed by slot. Searches fill it.
//!
//! Invariant: the graph does not change during a lookup, and [`LinkCache::invalidate`] follows each insertion. So searches that fill
//! an entry concurrently write the same values.

use std::iter::repeat_with;
use std::sync::atomic::{AtomicU32, Ordering};

use covey_runtime::memory::{Budget, Lease, LeaseOwner};

use super::graph::Graph;
use super::maintenance::INDEXING;

/// The caches are not part of the indexes' share, so they never displace an index.
const OWNER: LeaseOwner<'static> = LeaseOwner {
    caller: "(vector links)",
    request: u128::MAX - 1,
    is_read: false,
};
const WORDS_PER_CACHE_LINE: usize = 16;

pub(super) struct LinkCache {
    /// For each slot, the version of its entry and its links. Unused links lead to the slot itself.
    words: Box<[AtomicU32]>,
    entry_words: usize,
    /// The version of valid entries; never 0.
    version: u32,
    _lease: Lease,
}

impl LinkCache {
    /// An empty cache; `None` if it does not fit.
    pub(super) fn new(budget: &Budget, slots: usize, connectivity: usize) -> Option<Self> {
        let entry_words = 1 + 2 * connectivity;
        let bytes = slots * entry_words * size_of::<u32>();
        if !fits(budget, bytes as u64) {
            return None;
        }
        let lease = budget.reserve(OWNER, INDEXING, bytes as u64).ok()?;
        Some(Self {
            words: repeat_with(AtomicU32::default)
                .take(slots * entry_words)
                .collect(),
            entry_words,
            version: 1,
            _lease: lease,
        })
    }

    pub(super) fn invalidate(&mut self) {
        self.version = self.version.wrapping_add(1).max(1);
    }

    /// Replaces `neighbors` with those of the slots. They may repeat, and may include the slots themselves.
    pub(super) fn neighbors(&self, graph: &Graph, slots: &[usize], neighbors: &mut Vec<usize>) {
        let entry = |slot: usize| &self.words[slot * self.entry_words..][..self.entry_words];
        // Loads all entries first, so that the CPU's cache misses overlap.
        let lines = slots
            .iter()
            .flat_map(|slot| entry(*slot).iter().step_by(WORDS_PER_CACHE_LINE));
        std::hint::black_box(lines.fold(0, |all, word| all | word.load(Ordering::Relaxed)));
        neighbors.clear();
        for &slot in slots {
            let version = &entry(slot)[0];
            let links = &entry(slot)[1..];
            if version.load(Ordering::Acquire) != self.version {
                for (link, key) in links.iter().zip(graph.base_links(slot, links.len())) {
                    link.store(u32::try_from(key).unwrap_or(slot as u32), Ordering::Relaxed);
                }
                version.store(self.version, Ordering::Release);
            }
            neighbors.extend(links.iter().map(|link| link.load(Ordering::Relaxed) as usize));
        }
    }
}

/// Whether caches with this many more bytes leave requests the memory that indexes cannot take.
pub(super) fn fits(budget: &Budget, bytes: u64) -> bool {
    budget.used() + bytes <= budget.caller_limit()
}
