//! The backtracking search for an order of the operations.

use std::collections::HashSet;
use std::time::Instant;

use super::placed::Placed;
use super::timeline::{Entry, Timeline};
use super::{Exhausted, Model, Operation, Verdict, Violation};

/// Steps between two checks of the deadline.
const STEPS_PER_LOOK: u64 = 1_024;

/// The state of a search.
pub(super) struct Search<'a, M: Model> {
    model: &'a M,
    history: &'a [Operation<M::Call, M::Answer>],
    timeline: Timeline,
    /// The object's state after the operations in the order.
    state: M::State,
    placed: Placed,
    /// The operations in the order, each with the index of its call in the timeline and the state before it.
    order: Vec<(usize, M::State)>,
    /// The (linearized set, state) pairs already visited.
    tried: HashSet<(Placed, M::State)>,
    tried_max: usize,
    /// The longest order from which the search had to backtrack, and the operation whose return stopped it.
    longest: Option<Violation>,
}

impl<'a, M: Model> Search<'a, M> {
    /// A search that caches at most `tried_max` (set, state) pairs.
    pub(super) fn new(model: &'a M, history: &'a [Operation<M::Call, M::Answer>], tried_max: usize) -> Self {
        Self {
            model,
            history,
            timeline: Timeline::of(history),
            state: model.initial(),
            placed: Placed::none_of(history.len()),
            order: Vec::new(),
            tried: HashSet::new(),
            tried_max,
            longest: None,
        }
    }

    /// Searches until an order is found, none can exist, or a limit is reached.
    pub(super) fn run(mut self, deadline: Instant) -> Verdict {
        let mut at = self.timeline.first();
        let mut steps = 0_u64;
        while !self.timeline.is_explained() {
            if steps.is_multiple_of(STEPS_PER_LOOK) && Instant::now() >= deadline {
                return Verdict::Unknown(Exhausted::Time);
            }
            steps += 1;
            if self.tried.len() > self.tried_max {
                return Verdict::Unknown(Exhausted::States);
            }
            let place = at.expect("a completed operation remains, so its return is ahead");
            at = match self.timeline.entry(place) {
                Entry::Call(number) if self.place(place, number) => self.timeline.first(),
                Entry::Call(_) => self.timeline.after(place),
                Entry::Return(number) => {
                    self.remember(number);
                    match self.take_back() {
                        Some(place) => self.timeline.after(place),
                        None => return self.violation(number),
                    }
                }
            };
        }
        Verdict::Linearizable
    }

    /// Appends an operation to the order, if its response is valid and the resulting set and state are new.
    fn place(&mut self, place: usize, number: usize) -> bool {
        let operation = &self.history[number];
        let answer = operation.end.as_ref().map(|(answer, _)| answer);
        let Some(state) = self.model.step(&self.state, &operation.call, answer) else {
            return false;
        };
        if answer.is_none() && state == self.state {
            // Taking effect would change nothing, so the operation can be skipped.
            return false;
        }
        self.placed.insert(number);
        if !self.tried.insert((self.placed.clone(), state.clone())) {
            self.placed.remove(number);
            return false;
        }
        let before = std::mem::replace(&mut self.state, state);
        self.order.push((place, before));
        self.timeline.lift(place, number);
        true
    }

    /// Removes the last operation from the order. Returns the index of its call in the timeline.
    fn take_back(&mut self) -> Option<usize> {
        let (place, before) = self.order.pop()?;
        self.state = before;
        let number = self.operation_at(place);
        self.placed.remove(number);
        self.timeline.put_back(place, number);
        Some(place)
    }

    fn operation_at(&self, place: usize) -> usize {
        match self.timeline.entry(place) {
            Entry::Call(number) | Entry::Return(number) => number,
        }
    }

    fn remember(&mut self, stuck_at: usize) {
        let longest = self.longest.as_ref().map_or(0, |found| found.order.len());
        if self.longest.is_none() || self.order.len() > longest {
            let order = self.order.iter().map(|(place, _)| self.operation_at(*place));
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
