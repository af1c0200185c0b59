//! The decisions of one node about all outboxes. Pure: the caller supplies the time, and performs the effects.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use covey_state::rows::derivation::{LogTime, OutboxEntry};
use tokio::time::Instant;

use super::held::Held;
use super::sweep::Sweep;
use super::{Coverage, DRAINS_MAX, OutboxId};
use crate::Error;

/// Outbox entries by log index.
pub(super) type Page = BTreeMap<u64, OutboxEntry>;

/// Something that has happened.
#[derive(Debug)]
pub enum Input {
    /// Another [`super::INTERVAL`] has passed.
    Tick {
        /// The outboxes whose groups this node leads, each with the group's applied index.
        led: BTreeMap<OutboxId, u64>,
        /// Whether the cluster version has claims.
        can_claim: bool,
    },
    /// A push on this node has written this entry, and is going to derive it.
    Written(OutboxId, u64),
    /// The push has given the entry's events to every view of this catalog.
    Derived(OutboxId, u64, LogTime),
    /// The push has ended without deriving the entry.
    Abandoned(OutboxId, u64),
    /// The result of [`Effect::List`].
    Listed(OutboxId, Result<Page, Error>),
    /// The result of [`Effect::Derive`]: the catalog whose views have the events.
    Drained(OutboxId, Result<LogTime, Error>),
    /// The result of [`Effect::Acknowledge`].
    Acknowledged {
        outbox: OutboxId,
        entries: BTreeSet<u64>,
        coverage: Coverage,
        result: Result<(), Error>,
    },
}

/// Something to do. No effect may wait for another one.
#[derive(Debug, Clone, PartialEq)]
pub enum Effect {
    /// Read entries from this node's replica, beginning at a log index.
    List {
        outbox: OutboxId,
        from: u64,
        limit: usize,
    },
    /// Derive these entries, including their dropped versions.
    Derive { outbox: OutboxId, entries: Page },
    /// Propose to remove these entries.
    Acknowledge {
        outbox: OutboxId,
        entries: BTreeSet<u64>,
        coverage: Coverage,
    },
    /// Propose a claim on these entries. It has no result, because the next claim follows anyway.
    Claim {
        outbox: OutboxId,
        entries: BTreeSet<u64>,
    },
}

/// What one node knows about the outboxes that it writes to or leads. Losing it only causes repeated derivations.
#[derive(Debug, Default)]
pub struct Outboxes {
    /// The entries that this node is deriving or acknowledging.
    held: BTreeMap<OutboxId, Held>,
    /// The leader's search for abandoned entries.
    sweeps: BTreeMap<OutboxId, Sweep>,
    /// The sweeps that wait for one of the [`DRAINS_MAX`] turns, longest first.
    queue: VecDeque<OutboxId>,
}

impl Outboxes {
    /// Handles an input at `now`, which must not decrease.
    pub fn step(&mut self, now: Instant, input: Input) -> Vec<Effect> {
        let mut effects = Vec::new();
        match input {
            Input::Tick { led, can_claim } => {
                self.tick_held(now, can_claim, &mut effects);
                self.tick_sweeps(now, &led, &mut effects);
            }
            Input::Written(outbox, index) => self.held(outbox).written(now, index),
            Input::Derived(outbox, index, catalog) => {
                let coverage = Coverage {
                    catalog,
                    covers_dropped: false,
                };
                self.held(outbox).derived(now, index, coverage);
            }
            Input::Abandoned(outbox, index) => self.held(outbox).abandoned(index),
            Input::Listed(outbox, result) => self.listed(outbox, result, &mut effects),
            Input::Drained(outbox, result) => self.drained(now, outbox, result, &mut effects),
            Input::Acknowledged {
                outbox,
                entries,
                coverage,
                result,
            } => self.held(outbox).acknowledged(&entries, coverage, result),
        }
        effects
    }

    /// A failure that has not been overcome yet. It remains while the work is retried.
    pub fn failure(&self) -> Option<&Arc<Error>> {
        let acknowledgments = self.held.values().filter_map(Held::failure);
        let drains = self.sweeps.values().filter_map(Sweep::failure);
        acknowledgments.chain(drains).next()
    }

    fn held(&mut self, outbox: OutboxId) -> &mut Held {
        self.held.entry(outbox).or_default()
    }

    fn tick_held(&mut self, now: Instant, can_claim: bool, effects: &mut Vec<Effect>) {
        for (outbox, held) in &mut self.held {
            // A page that is being read may still contain entries that have just been removed.
            if !self.sweeps.get(outbox).is_some_and(Sweep::is_listing) {
                held.forget_finished(now);
            }
            effects.extend(held.acknowledgments(*outbox));
            if can_claim {
                effects.extend(held.claims(now, *outbox));
            }
        }
        self.held.retain(|_, held| !held.is_empty());
    }

    fn tick_sweeps(&mut self, now: Instant, led: &BTreeMap<OutboxId, u64>, effects: &mut Vec<Effect>) {
        for outbox in led.keys() {
            self.sweeps.entry(*outbox).or_default();
        }
        for (outbox, sweep) in &mut self.sweeps {
            match led.get(outbox) {
                Some(applied) => effects.extend(sweep.tick(now, *outbox, *applied)),
                None => sweep.resign(),
            }
        }
        self.sweeps
            .retain(|outbox, sweep| led.contains_key(outbox) || !sweep.is_idle());
        self.queue.retain(|outbox| led.contains_key(outbox));
    }

    fn listed(&mut self, outbox: OutboxId, result: Result<Page, Error>, effects: &mut Vec<Effect>) {
        let Some(sweep) = self.sweeps.get_mut(&outbox) else {
            return;
        };
        let held = self.held.get(&outbox);
        let is_held = |index| held.is_some_and(|it| it.contains(index));
        if let Some(entries) = sweep.listed(result, is_held) {
            effects.push(Effect::Derive { outbox, entries });
        }
        self.pass_turn(outbox, effects);
    }

    fn drained(
        &mut self,
        now: Instant,
        outbox: OutboxId,
        result: Result<LogTime, Error>,
        effects: &mut Vec<Effect>,
    ) {
        let Some(sweep) = self.sweeps.get_mut(&outbox) else {
            return;
        };
        if let Some((entries, catalog)) = sweep.drained(result) {
            let coverage = Coverage {
                catalog,
                covers_dropped: true,
            };
            for index in entries {
                self.held(outbox).derived(now, index, coverage);
            }
        }
        self.pass_turn(outbox, effects);
    }

    /// Queues a sweep that has just advanced if it needs another page, and gives the free turns to the front of the queue.
    fn pass_turn(&mut self, advanced: OutboxId, effects: &mut Vec<Effect>) {
        if self.sweeps.get(&advanced).is_some_and(Sweep::is_queued) {
            self.queue.push_back(advanced);
        }
        let mut turns = self.sweeps.values().filter(|it| it.has_turn()).count();
        while turns < DRAINS_MAX
            && let Some(outbox) = self.queue.pop_front()
        {
            if let Some(list) = self.sweeps.get_mut(&outbox).and_then(|it| it.take_turn(outbox)) {
                effects.push(list);
                turns += 1;
            }
        }
    }
}
