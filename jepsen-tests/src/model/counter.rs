//! A counter of items and of the sum of their sizes.

use crate::checker::Model;

/// A counter, initially 0.
#[derive(Debug, Clone, Copy, Default)]
pub struct Counter;

/// The requests to a counter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CounterCall {
    /// Reads the number of items and the sum of their sizes.
    Read,
    /// Adds an item of this size.
    Add(i64),
}

/// The responses of a counter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CounterOutput {
    Total {
        /// The number of items.
        count: u64,
        /// The sum of their sizes.
        sum: i64,
    },
    /// The item was added.
    Done,
}

impl Model for Counter {
    /// The number of items and the sum of their sizes.
    type State = (u64, i64);
    type Call = CounterCall;
    type Output = CounterOutput;

    fn initial(&self) -> (u64, i64) {
        (0, 0)
    }

    fn step(
        &self,
        state: &(u64, i64),
        call: &CounterCall,
        response: Option<&CounterOutput>,
    ) -> Option<(u64, i64)> {
        match (call, response) {
            (CounterCall::Read, None) => Some(*state),
            (CounterCall::Read, Some(CounterOutput::Total { count, sum })) => {
                ((*count, *sum) == *state).then_some(*state)
            }
            (CounterCall::Add(size), None | Some(CounterOutput::Done)) => Some((state.0 + 1, state.1 + size)),
            (CounterCall::Read, Some(CounterOutput::Done))
            | (CounterCall::Add(_), Some(CounterOutput::Total { .. })) => None,
        }
    }
}
