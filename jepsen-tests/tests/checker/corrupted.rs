//! Corrupts correct histories in the ways in which databases fail. The checker must find each error, wherever in the history it
//! is.

use covey_jepsen::checker::{Limits, Operation, Verdict, check};
use covey_jepsen::model::{AppendList, CasRegister, ListCall, ListOutput, RegisterCall, RegisterOutput};
use rand::Rng;
use rand::seq::SliceRandom;

use crate::checker::generated::{self, ListHistory, RegisterHistory, Shape};

const SEEDS: u64 = 200;
/// The minimum number of histories that must be corrupted.
const CORRUPTED_MIN: usize = 100;

const SHAPE: Shape = Shape {
    clients: 5,
    operations: 80,
    unknown: 0.04,
};

/// Corrupts the register histories of all seeds, and checks that exactly the corrupted ones are rejected.
fn assert_register_corruption_detected(corrupt: impl Fn(&mut RegisterHistory, u64) -> Option<()>) {
    let mut corrupted = 0;
    for seed in 0..SEEDS {
        let mut history = generated::register(seed, SHAPE);
        let changed = corrupt(&mut history, seed).is_some();
        corrupted += usize::from(changed);
        let verdict = check(&CasRegister, &history, Limits::default());
        match verdict {
            Verdict::Linearizable => assert!(!changed, "seed {seed}: corruption was not detected"),
            Verdict::Violation(_) => assert!(changed, "seed {seed} was not corrupted"),
            Verdict::Unknown(reason) => panic!("seed {seed}: {reason}"),
        }
    }
    assert!(corrupted >= CORRUPTED_MIN, "only {corrupted} were corrupted");
}

fn ended(operation: &Operation<RegisterCall, RegisterOutput>) -> u64 {
    operation.end.as_ref().map_or(u64::MAX, |(_, at)| *at)
}

/// Finds a read, an acknowledged write that ended before it, and a value that was read before that write.
fn overwritten(history: &RegisterHistory, seed: u64) -> Option<(usize, usize, u64)> {
    let mut candidates = Vec::new();
    for (write, overwriting) in history.iter().enumerate() {
        let RegisterCall::Write(_) = overwriting.call else {
            continue;
        };
        let before = history
            .iter()
            .find_map(|earlier| match (&earlier.call, &earlier.end) {
                (RegisterCall::Read, Some((RegisterOutput::Value(value), at)))
                    if *at < overwriting.called_at =>
                {
                    Some(*value)
                }
                _ => None,
            });
        let later = history.iter().enumerate().filter(|(_, read)| {
            let is_read = read.call == RegisterCall::Read && read.end.is_some();
            is_read && read.called_at > ended(overwriting)
        });
        candidates.extend(later.filter_map(|(read, _)| Some((read, write, before?))));
    }
    candidates.choose(&mut generated::seeded_rng(seed)).copied()
}

#[test]
fn stale_read_is_detected() {
    assert_register_corruption_detected(|history, seed| {
        let (read, _, value) = overwritten(history, seed)?;
        history[read].end.as_mut()?.0 = RegisterOutput::Value(value);
        Some(())
    });
}

#[test]
fn lost_acknowledged_write_is_detected() {
    assert_register_corruption_detected(|history, seed| {
        // From the write until the end of a later read, every read returns the old value.
        let (read, write, value) = overwritten(history, seed)?;
        let from = history[write].called_at;
        let until = ended(&history[read]);
        for (number, operation) in history.iter_mut().enumerate() {
            let in_between = operation.called_at > from && number != write;
            if let Some((RegisterOutput::Value(seen), at)) = &mut operation.end
                && in_between
                && *at <= until
            {
                *seen = value;
            }
        }
        Some(())
    });
}

#[test]
fn compare_and_set_that_succeeds_twice_is_detected() {
    assert_register_corruption_detected(|history, seed| {
        let successful: Vec<(u64, u64)> = history
            .iter()
            .filter_map(|operation| match (&operation.call, &operation.end) {
                (RegisterCall::CompareAndSet { expected, .. }, Some((RegisterOutput::Done, at))) => {
                    Some((*expected, *at))
                }
                _ => None,
            })
            .collect();
        let (expected, at) = *successful.choose(&mut generated::seeded_rng(seed))?;
        let second = RegisterCall::CompareAndSet { expected, new: 1_000 };
        history.push(Operation::answered(second, at + 1, RegisterOutput::Done, at + 2));
        Some(())
    });
}

#[test]
fn value_that_was_never_written_is_detected() {
    assert_register_corruption_detected(|history, seed| {
        let reads = history.iter_mut().filter_map(|operation| operation.end.as_mut());
        let mut values: Vec<&mut RegisterOutput> = reads
            .map(|(response, _)| response)
            .filter(|response| matches!(response, RegisterOutput::Value(_)))
            .collect();
        let chosen = generated::seeded_rng(seed).gen_range(0..values.len());
        *values[chosen] = RegisterOutput::Value(1_000);
        Some(())
    });
}

fn items(operation: &mut Operation<ListCall, ListOutput>) -> Option<&mut Vec<u64>> {
    match &mut operation.end {
        Some((ListOutput::Items(items), _)) => Some(items),
        _ => None,
    }
}

/// Corrupts one of the reads that returned at least two items, but not the first of them.
fn assert_list_corruption_detected(corrupt: impl Fn(&mut Vec<u64>)) {
    let mut corrupted = 0;
    for seed in 0..SEEDS {
        let mut history: ListHistory = generated::list(seed, SHAPE);
        let mut long: Vec<&mut Vec<u64>> = history
            .iter_mut()
            .filter_map(items)
            .filter(|items| items.len() >= 2)
            .collect();
        if long.len() < 2 {
            continue;
        }
        let chosen = generated::seeded_rng(seed).gen_range(1..long.len());
        // Another read must return the same items in the right order; otherwise the change may not be an error.
        if long[chosen].len() > long[chosen - 1].len() && chosen + 1 == long.len() {
            continue;
        }
        corrupt(long[chosen]);
        corrupted += 1;
        let verdict = check(
            &AppendList,
            &AppendList::resolve_unknown(history),
            Limits::default(),
        );
        assert!(
            matches!(verdict, Verdict::Violation(_)),
            "seed {seed}: {verdict:?}"
        );
    }
    assert!(corrupted >= CORRUPTED_MIN, "only {corrupted} were corrupted");
}

#[test]
fn reordered_appends_are_detected() {
    assert_list_corruption_detected(|items| {
        let last = items.len() - 1;
        items.swap(last - 1, last);
    });
}

#[test]
fn duplicate_append_is_detected() {
    assert_list_corruption_detected(|items| items.insert(1, items[0]));
}

#[test]
fn lost_append_is_detected() {
    assert_list_corruption_detected(|items| {
        items.remove(0);
    });
}
