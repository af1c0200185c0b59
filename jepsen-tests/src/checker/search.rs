//! The backtracking search for an order of the operations.

use std::collections::HashSet;
use std::time::Instant;

use super::bitset::OperationSet;
use super::timeline::{Entry, Timeline};
use super::{Exhausted, Model, Operation, Verdict, Violation};

/// Steps between two checks of the deadline.
const STEPS_PER_DEADLINE_CHECK: u64 = 1_024;

/// The state of a search.
pub(super) struct Search<'a, M: Model> {
    model: &'a M,
    history: &'a [Operation<M::Call, M::Output>],
    timeline: Timeline,
    /// The object's state after the operations in the order.
    state: M::State,
    linearized: OperationSet,
    /// The operations in the order, each with the index of its call in the timeline and the state before it.
    order: Vec<(usize, M::State)>,
    /// The (linearized set, state) pairs already visited.
    visited: HashSet<(OperationSet, M::State)>,
    visited_max: usize,
    /// The longest order from which the search had to backtrack, and the operation whose return stopped it.
    longest: Option<Violation>,
}

impl<'a, M: Model> Search<'a, M> {
    /// A search that caches at most `visited_max` (set, state) pairs.
    pub(super) fn new(
        model: &'a M,
        history: &'a [Operation<M::Call, M::Output>],
        visited_max: usize,
    ) -> Self {
        Self {
            model,
            history,
            timeline: Timeline::new(history),
            state: model.initial(),
            linearized: OperationSet::with_capacity(history.len()),
            order: Vec::new(),
            visited: HashSet::new(),
            visited_max,
            longest: None,
        }
    }

    /// Searches until an order is found, none can exist, or a limit is reached.
    pub(super) fn run(mut self, deadline: Instant) -> Verdict {
        let mut at = self.timeline.first();
        let mut steps = 0_u64;
        while !self.timeline.is_complete() {
            if steps.is_multiple_of(STEPS_PER_DEADLINE_CHECK) && Instant::now() >= deadline {
                return Verdict::Unknown(Exhausted::Time);
            }
            steps += 1;
            if self.visited.len() > self.visited_max {
                return Verdict::Unknown(Exhausted::States);
            }
            let index = at.expect("a completed operation remains, so its return is ahead");
            at = match self.timeline.entry(index) {
                Entry::Call(number) if self.try_linearize(index, number) => self.timeline.first(),
                Entry::Call(_) => self.timeline.after(index),
                Entry::Return(number) => {
                    self.record_longest(number);
                    match self.backtrack() {
                        Some(index) => self.timeline.after(index),
                        None => return self.violation(number),
                    }
                }
            };
        }
        Verdict::Linearizable
    }

    /// Appends an operation to the order, if its response is valid and the resulting set and state are new.
    fn try_linearize(&mut self, index: usize, number: usize) -> bool {
        let operation = &self.history[number];
        let response = operation.end.as_ref().map(|(response, _)| response);
        let Some(state) = self.model.step(&self.state, &operation.call, response) else {
            return false;
        };
        if response.is_none() && state == self.state {
            // Taking effect would change nothing, so the operation can be skipped.
            return false;
        }
        self.linearized.insert(number);
        if !self.visited.insert((self.linearized.clone(), state.clone())) {
            self.linearized.remove(number);
            return false;
        }
        let before = std::mem::replace(&mut self.state, state);
        self.order.push((index, before));
        self.timeline.lift(index, number);
        true
    }

    /// Removes the last operation from the order. Returns the index of its call in the timeline.
    fn backtrack(&mut self) -> Option<usize> {
        let (index, before) = self.order.pop()?;
        self.state = before;
        let number = self.operation_at(index);
        self.linearized.remove(number);
        self.timeline.unlift(index, number);
        Some(index)
    }

    fn operation_at(&self, index: usize) -> usize {
        match self.timeline.entry(index) {
            Entry::Call(number) | Entry::Return(number) => number,
        }
    }

    fn record_longest(&mut self, stuck_at: usize) {
        let longest = self.longest.as_ref().map_or(0, |found| found.order.len());
        if self.longest.is_none() || self.order.len() > longest {
            let order = self.order.iter().map(|(index, _)| self.operation_at(*index));
            self.longest = Some(Violation {
                order: order.collect(),
                stuck_at,
            });
        }
    }

    fn violation(self, stuck_at: usize) -> Verdict {
        Verdict::Violation(self.longest.unwrap_or(Violation {
            order: Vec::new(),
            stuck_at,
        }))
    }
}
