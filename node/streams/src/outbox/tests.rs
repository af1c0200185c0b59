//! Tests of [`Outboxes::step`]. The test is the shell: it ticks once per second, and completes effects when it chooses to.

use std::collections::{BTreeMap, BTreeSet};

use covey_state::rows::derivation::OutboxEntry;
use covey_state::{Rejection, Timestamp};
use tokio::time::Instant;

use super::machine::Page;
use super::*;
use crate::Error;

const FIRST: OutboxId = outbox(1);
const SECOND: OutboxId = outbox(2);
const CATALOG: LogTime = LogTime {
    time: Timestamp::MIN,
    index: 4,
};
const BY_WRITER: Coverage = Coverage {
    catalog: CATALOG,
    covers_dropped: false,
};
const BY_LEADER: Coverage = Coverage {
    catalog: CATALOG,
    covers_dropped: true,
};

/// One node, with its replicas of the groups that it leads.
struct Node {
    outboxes: Outboxes,
    now: Instant,
    /// The applied index and the entries of each outbox.
    led: BTreeMap<OutboxId, (u64, Page)>,
    can_claim: bool,
}

impl Node {
    fn new() -> Self {
        Self {
            outboxes: Outboxes::default(),
            now: Instant::now(),
            led: BTreeMap::new(),
            can_claim: true,
        }
    }

    /// A leader that has just found these entries.
    fn leading(outboxes: &[OutboxId], entries: impl IntoIterator<Item = u64> + Clone) -> Self {
        let mut node = Self::new();
        for outbox in outboxes {
            node.apply_writes(*outbox, entries.clone());
        }
        assert_eq!(node.tick(), []);
        node
    }

    fn apply_writes(&mut self, outbox: OutboxId, entries: impl IntoIterator<Item = u64>) {
        let (applied, page) = self.led.entry(outbox).or_default();
        for index in entries {
            *applied = index;
            page.insert(index, entry());
        }
    }

    fn apply_claim(&mut self, outbox: OutboxId, index: u64) {
        let (applied, page) = self.led.get_mut(&outbox).unwrap();
        *applied += 1;
        page.get_mut(&index).unwrap().claimed = Some(*applied);
    }

    fn apply_removal(&mut self, outbox: OutboxId, index: u64) {
        self.led.get_mut(&outbox).unwrap().1.remove(&index);
    }

    /// The input for [`Effect::List`].
    fn list(&self, outbox: OutboxId, from: u64, limit: usize) -> Input {
        let entries = self.led[&outbox].1.range(from..).take(limit);
        let page = entries.map(|(index, entry)| (*index, entry.clone()));
        Input::Listed(outbox, Ok(page.collect()))
    }

    /// Completes all reads at once, and returns the other effects.
    fn step(&mut self, input: Input) -> Vec<Effect> {
        let mut others = Vec::new();
        for effect in self.outboxes.step(self.now, input) {
            match effect {
                Effect::List { outbox, from, limit } => {
                    others.extend(self.step(self.list(outbox, from, limit)))
                }
                other => others.push(other),
            }
        }
        others
    }

    fn next_tick(&mut self) -> Input {
        self.now += INTERVAL;
        let led = self.led.iter().map(|(outbox, (applied, _))| (*outbox, *applied));
        Input::Tick {
            led: led.collect(),
            can_claim: self.can_claim,
        }
    }

    fn tick(&mut self) -> Vec<Effect> {
        let input = self.next_tick();
        self.step(input)
    }

    /// Asserts that nothing happens before the last of these seconds, and returns the effects of that one.
    #[track_caller]
    fn after(&mut self, seconds: u64) -> Vec<Effect> {
        for second in 1..seconds {
            assert_eq!(self.tick(), [], "after {second} s");
        }
        self.tick()
    }

    fn push(&mut self, outbox: OutboxId, index: u64) {
        assert_eq!(self.step(Input::Written(outbox, index)), []);
        assert_eq!(self.step(Input::Derived(outbox, index, CATALOG)), []);
    }

    fn finish(&mut self, effect: Effect, result: Result<(), Error>) {
        let Effect::Acknowledge {
            outbox,
            entries,
            coverage,
        } = effect
        else {
            panic!("{effect:?} is no acknowledgment");
        };
        let input = Input::Acknowledged {
            outbox,
            entries,
            coverage,
            result,
        };
        assert_eq!(self.step(input), []);
    }

    fn failure(&self) -> Option<String> {
        self.outboxes.failure().map(ToString::to_string)
    }
}

const fn outbox(group: u64) -> OutboxId {
    OutboxId {
        stream: ViewId::new(7),
        group: GroupId::new(group),
    }
}

fn entry() -> OutboxEntry {
    OutboxEntry {
        at: Timestamp::MIN,
        events: Vec::new(),
        dropped: Vec::new(),
        dropped_times: Vec::new(),
        claimed: None,
    }
}

fn derive(outbox: OutboxId, entries: impl IntoIterator<Item = u64>) -> Effect {
    let entries = entries.into_iter().map(|index| (index, entry())).collect();
    Effect::Derive { outbox, entries }
}

fn acknowledge(outbox: OutboxId, entries: impl IntoIterator<Item = u64>, coverage: Coverage) -> Effect {
    Effect::Acknowledge {
        outbox,
        entries: entries.into_iter().collect(),
        coverage,
    }
}

fn claim(outbox: OutboxId, index: u64) -> Effect {
    let entries = BTreeSet::from([index]);
    Effect::Claim { outbox, entries }
}

fn timeout() -> Error {
    Error::Io("timeout".into())
}

#[test]
fn derived_entries_are_acknowledged_once_in_a_batch_per_outbox_and_catalog() {
    let mut node = Node::new();
    let newer = Coverage {
        catalog: LogTime { index: 5, ..CATALOG },
        ..BY_WRITER
    };
    node.push(FIRST, 1);
    node.push(FIRST, 2);
    node.push(SECOND, 1);
    node.step(Input::Derived(FIRST, 3, newer.catalog));
    node.step(Input::Written(FIRST, 4));
    node.step(Input::Abandoned(FIRST, 4));
    let expected = [
        acknowledge(FIRST, [1, 2], BY_WRITER),
        acknowledge(FIRST, [3], newer),
        acknowledge(SECOND, [1], BY_WRITER),
    ];
    assert_eq!(node.tick(), expected);
    assert_eq!(node.after(30), []);
}

#[test]
fn acknowledgment_waits_neither_for_a_drain_nor_for_an_earlier_acknowledgment() {
    let mut node = Node::leading(&[FIRST], [1]);
    assert_eq!(node.after(10), [derive(FIRST, [1])]);
    for index in [2, 3] {
        node.apply_writes(FIRST, [index]);
        node.push(FIRST, index);
        assert_eq!(node.tick(), [acknowledge(FIRST, [index], BY_WRITER)]);
    }
}

#[test]
fn drain_takes_only_entries_that_are_old_enough() {
    let mut node = Node::leading(&[FIRST], [1, 2]);
    assert_eq!(node.after(4), []);
    node.apply_writes(FIRST, [3]);
    assert_eq!(node.after(6), [derive(FIRST, [1, 2])]);
    assert_eq!(node.step(Input::Drained(FIRST, Ok(CATALOG))), []);
    assert_eq!(node.tick(), [acknowledge(FIRST, [1, 2], BY_LEADER)]);
    // The first two are still in the outbox, because their acknowledgment is in flight.
    assert_eq!(node.after(4), [derive(FIRST, [3])]);
}

#[test]
fn leader_skips_its_own_entry_until_the_push_gives_up() {
    let mut node = Node::leading(&[FIRST], [1, 2]);
    node.can_claim = false;
    node.step(Input::Written(FIRST, 1));
    assert_eq!(node.after(10), [derive(FIRST, [2])]);
    node.step(Input::Drained(FIRST, Ok(CATALOG)));
    assert_eq!(node.tick(), [acknowledge(FIRST, [2], BY_LEADER)]);
    assert_eq!(node.after(60), []);
    node.step(Input::Abandoned(FIRST, 1));
    assert_eq!(node.tick(), [derive(FIRST, [1])]);
}

#[test]
fn writer_claims_an_entry_only_while_its_derivation_is_slow() {
    let mut node = Node::new();
    node.step(Input::Written(FIRST, 1));
    node.step(Input::Written(SECOND, 5));
    assert_eq!(node.after(2), [claim(FIRST, 1), claim(SECOND, 5)]);
    node.step(Input::Abandoned(SECOND, 5));
    assert_eq!(node.after(2), [claim(FIRST, 1)]);
    node.step(Input::Derived(FIRST, 1, CATALOG));
    assert_eq!(node.tick(), [acknowledge(FIRST, [1], BY_WRITER)]);
    assert_eq!(node.after(30), []);
}

#[test]
fn leader_leaves_an_entry_to_another_node_until_its_claims_end() {
    let mut node = Node::leading(&[FIRST], [1]);
    for _ in 0..20 {
        assert_eq!(node.after(3), []);
        node.apply_claim(FIRST, 1);
    }
    let entries = node.led[&FIRST].1.clone();
    let outbox = FIRST;
    assert_eq!(node.after(11), [Effect::Derive { outbox, entries }]);
}

#[test]
fn abandoned_entry_is_found_behind_pages_of_claimed_ones() {
    let mut node = Node::leading(&[FIRST], 1..=70);
    for index in 1..70 {
        node.apply_claim(FIRST, index);
    }
    assert_eq!(node.after(10), [derive(FIRST, [70])]);
}

#[test]
fn entry_that_its_writers_acknowledgment_did_not_remove_is_drained() {
    // The group keeps an entry with dropped versions, or one that was derived with an old catalog.
    let mut node = Node::leading(&[FIRST], [1]);
    node.push(FIRST, 1);
    let sent = node.tick().remove(0);
    node.finish(sent, Ok(()));
    assert_eq!(node.after(9), [derive(FIRST, [1])]);
}

#[test]
fn failed_acknowledgment_is_reported_and_retried_without_another_derivation() {
    let mut node = Node::leading(&[FIRST], [1]);
    node.push(FIRST, 1);
    let sent = acknowledge(FIRST, [1], BY_WRITER);
    for second in 0..30 {
        assert_eq!(node.tick(), std::slice::from_ref(&sent));
        assert_eq!(node.failure().is_some(), second > 0);
        node.finish(sent.clone(), Err(timeout()));
    }
    node.tick();
    node.apply_removal(FIRST, 1);
    node.finish(sent, Ok(()));
    assert_eq!(node.failure(), None);
    assert_eq!(node.after(30), []);
}

#[test]
fn acknowledgment_is_given_up_after_a_rejection_or_five_minutes() {
    let attempts = |error: fn() -> Error| {
        let mut node = Node::new();
        node.push(FIRST, 1);
        let mut count = 0;
        while let Some(sent) = node.tick().pop() {
            node.finish(sent, Err(error()));
            assert!(node.failure().is_some());
            count += 1;
        }
        assert_eq!(node.failure(), None);
        count
    };
    assert_eq!(attempts(|| Rejection::Moved(FIRST.group).into()), 1);
    assert_eq!(attempts(timeout), 299);
}

#[test]
fn page_that_was_read_before_an_acknowledgment_is_not_derived() {
    let mut node = Node::leading(&[FIRST], [1]);
    node.push(FIRST, 1);
    let sent = node.tick().remove(0);
    assert_eq!(node.after(8), []);
    let tick = node.next_tick();
    assert_eq!(node.outboxes.step(node.now, tick).len(), 1);
    let oldest = node.list(FIRST, 0, 1);
    assert_eq!(node.outboxes.step(node.now, oldest).len(), 1);
    let stale = node.list(FIRST, 1, PAGE_ENTRIES);
    node.apply_removal(FIRST, 1);
    node.finish(sent, Ok(()));
    assert_eq!(node.tick(), []);
    assert_eq!(node.step(stale), []);
}

#[test]
fn failed_drain_acknowledges_nothing_and_is_reported_until_a_retry_succeeds() {
    let mut node = Node::leading(&[FIRST], [1]);
    assert_eq!(node.after(10), [derive(FIRST, [1])]);
    assert_eq!(node.step(Input::Drained(FIRST, Err(timeout()))), []);
    assert_eq!(node.tick(), [derive(FIRST, [1])]);
    assert_eq!(node.after(20), []);
    assert_eq!(node.failure().as_deref(), Some("timeout"));
    node.step(Input::Drained(FIRST, Ok(CATALOG)));
    assert_eq!(node.failure(), None);
}

#[test]
fn failure_of_a_drain_ends_when_another_node_removes_the_entry() {
    let mut node = Node::leading(&[FIRST], [1]);
    node.after(10);
    node.step(Input::Drained(FIRST, Err(timeout())));
    node.apply_removal(FIRST, 1);
    assert_eq!(node.tick(), []);
    assert_eq!(node.failure(), None);
}

#[test]
fn eight_outboxes_are_drained_at_once_and_others_take_turns_with_them() {
    let outboxes: Vec<OutboxId> = (1..=10).map(outbox).collect();
    let mut node = Node::leading(&outboxes, 1..=40);
    let first_pages: Vec<Effect> = outboxes.iter().map(|it| derive(*it, 1..=32)).collect();
    assert_eq!(node.after(10), first_pages[..8]);
    assert_eq!(node.after(5), []);
    // The first outbox never finishes its page.
    assert_eq!(node.step(Input::Drained(SECOND, Ok(CATALOG))), first_pages[8..9]);
    let failed = Input::Drained(outbox(3), Err(timeout()));
    assert_eq!(node.step(failed), first_pages[9..]);
    let drained = Input::Drained(outbox(4), Ok(CATALOG));
    assert_eq!(node.step(drained), [derive(SECOND, 33..=40)]);
}

#[test]
fn former_leader_finishes_its_page_and_waits_again_when_it_is_reelected() {
    let mut node = Node::leading(&[FIRST], 1..=40);
    assert_eq!(node.after(10), [derive(FIRST, 1..=32)]);
    let replicas = std::mem::take(&mut node.led);
    assert_eq!(node.tick(), []);
    assert_eq!(node.step(Input::Drained(FIRST, Ok(CATALOG))), []);
    node.led = replicas;
    assert_eq!(node.tick(), [acknowledge(FIRST, 1..=32, BY_LEADER)]);
    assert_eq!(node.after(10), [derive(FIRST, 33..=40)]);
}
