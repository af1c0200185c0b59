//! A register with read, write and compare-and-set.

use std::collections::BTreeMap;

use crate::checker::{History, Model, Operation};

/// A register that holds a number, initially 0.
#[derive(Debug, Clone, Copy, Default)]
pub struct CasRegister;

/// The requests to a register.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RegisterCall {
    /// Reads the value.
    Read,
    /// Writes this value.
    Write(u64),
    /// Sets a new value if the register holds the expected one.
    CompareAndSet {
        /// The expected value.
        expected: u64,
        /// The new value.
        new: u64,
    },
}

/// The responses of a register.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RegisterOutput {
    /// The current value.
    Value(u64),
    /// The value was written.
    Done,
    /// The register did not hold the expected value, and did not change.
    Mismatch,
}

impl CasRegister {
    /// Reduces the number of operations with unknown outcomes, so that the checker has fewer possibilities to try. The verdict
    /// does not change if every value is written by only one operation.
    ///
    /// If the outcome of a write or compare-and-set is unknown but its value was observed, the operation took effect before the
    /// end of the operation that observed the value. A compare-and-set also observes the value that it expected, if its own new
    /// value was observed. A value that was never observed can only matter to a compare-and-set that failed with a mismatch. If
    /// there is none, the operation is left out.
    #[must_use]
    pub fn resolve_unknown(history: History<Self>) -> History<Self> {
        let mismatch =
            |operation: &Operation<_, _>| matches!(operation.end, Some((RegisterOutput::Mismatch, _)));
        let mismatch = history.iter().any(mismatch);
        let seen = observed_values(&history);
        let resolve = |operation: Operation<RegisterCall, RegisterOutput>| {
            let value = match (operation.call, &operation.end) {
                (_, Some(_)) | (RegisterCall::Read, None) => return operation,
                (RegisterCall::Write(value) | RegisterCall::CompareAndSet { new: value, .. }, None) => value,
            };
            match seen.get(&value) {
                Some(at) => {
                    Operation::answered(operation.call, operation.called_at, RegisterOutput::Done, *at)
                }
                None if mismatch => operation,
                None => operation.excluded(),
            }
        };
        history.into_iter().map(resolve).collect()
    }
}

/// The observed values, each with the earliest time by which it had been observed.
fn observed_values(history: &History<CasRegister>) -> BTreeMap<u64, u64> {
    let mut seen: BTreeMap<u64, u64> = BTreeMap::new();
    let mut observe = |value: u64, at: u64| {
        let first = seen.entry(value).or_insert(u64::MAX);
        let earlier = at < *first;
        *first = at.min(*first);
        earlier.then_some((value, at))
    };
    let mut unknown_cas: BTreeMap<u64, u64> = BTreeMap::new();
    let mut worklist = Vec::new();
    for operation in history {
        match (operation.call, &operation.end) {
            (RegisterCall::Read, Some((RegisterOutput::Value(value), at))) => {
                worklist.extend(observe(*value, *at))
            }
            (RegisterCall::CompareAndSet { expected, .. }, Some((RegisterOutput::Done, at))) => {
                worklist.extend(observe(expected, *at));
            }
            (RegisterCall::CompareAndSet { expected, new }, None) => {
                unknown_cas.insert(new, expected);
            }
            _ => {}
        }
    }
    // Follows the chain of compare-and-sets with unknown outcomes: if a new value was observed, so was the value that it
    // replaced.
    while let Some((value, at)) = worklist.pop() {
        worklist.extend(
            unknown_cas
                .get(&value)
                .and_then(|expected| observe(*expected, at)),
        );
    }
    seen
}

impl Model for CasRegister {
    type State = u64;
    type Call = RegisterCall;
    type Output = RegisterOutput;

    fn initial(&self) -> u64 {
        0
    }

    fn step(&self, state: &u64, call: &RegisterCall, response: Option<&RegisterOutput>) -> Option<u64> {
        use RegisterOutput::{Done, Mismatch, Value};
        match (call, response) {
            (RegisterCall::Read, None) => Some(*state),
            (RegisterCall::Read, Some(Value(seen))) => (seen == state).then_some(*state),
            (RegisterCall::Write(value), None | Some(Done)) => Some(*value),
            (RegisterCall::CompareAndSet { expected, new }, None) => {
                Some(if expected == state { *new } else { *state })
            }
            (RegisterCall::CompareAndSet { expected, new }, Some(Done)) => {
                (expected == state).then_some(*new)
            }
            (RegisterCall::CompareAndSet { expected, .. }, Some(Mismatch)) => {
                (expected != state).then_some(*state)
            }
            (RegisterCall::Read, Some(Done | Mismatch))
            | (RegisterCall::Write(_), Some(Value(_) | Mismatch))
            | (RegisterCall::CompareAndSet { .. }, Some(Value(_))) => None,
        }
    }
}
