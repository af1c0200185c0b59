//! Dry runs: plans a sequence of commands without applying them.
//!
//! Invariant: each command gets the response it would get in the log after its predecessors, and the group's map is not modified.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use crate::key::Key;
use crate::machine::change::Change;
use crate::machine::decision::{PlanFn, Position};
use crate::machine::output::CommandOutput;
use crate::machine::rejection::Rejection;
use crate::machine::request::Request;
use crate::machine::state_reader::{Fault, StateReader};
use crate::record::Record;

/// An overlay of uncommitted changes on a group's map.
pub struct DryRunState<'a> {
    map: &'a dyn StateReader,
    last: Position,
    /// Pending puts and deletes.
    changed: BTreeMap<Key, Option<Record>>,
    /// Pending range deletes. Only later puts are visible in these ranges.
    cleared: Vec<(Key, Key)>,
}

impl<'a> DryRunState<'a> {
    /// Starts from a map applied up to `last`.
    pub fn new(map: &'a dyn StateReader, last: Position) -> Self {
        Self {
            map,
            last,
            changed: BTreeMap::new(),
            cleared: Vec::new(),
        }
    }

    /// Returns the response that a request would get from `plan`.
    ///
    /// # Errors
    /// When the map cannot be read.
    pub fn apply(
        &mut self,
        plan: PlanFn,
        request: &Request,
    ) -> Result<Result<CommandOutput, Rejection>, Fault> {
        self.last.index += 1;
        let decision = plan(self, self.last, request)?;
        self.record(decision.changes);
        Ok(decision.outcome)
    }

    /// The records that the overlay adds or replaces.
    pub fn into_puts(self) -> impl Iterator<Item = (Key, Record)> {
        self.changed
            .into_iter()
            .filter_map(|(key, record)| Some((key, record?)))
    }

    /// Adds changes to the overlay.
    pub fn record(&mut self, changes: impl IntoIterator<Item = Change>) {
        for change in changes {
            match change {
                Change::Put(key, record) => drop(self.changed.insert(key, Some(record))),
                Change::Delete(key) => drop(self.changed.insert(key, None)),
                Change::DeleteRange(from, until) => {
                    self.changed.retain(|key, _| *key < from || *key >= until);
                    self.cleared.push((from, until));
                }
            }
        }
    }

    /// Whether the overlay deletes or replaces the record at `key`.
    fn shadows(&self, key: &Key) -> bool {
        let is_cleared = |(from, until): &(Key, Key)| from <= key && key < until;
        self.changed.contains_key(key) || self.cleared.iter().any(is_cleared)
    }
}

impl StateReader for DryRunState<'_> {
    fn get(&self, key: &Key) -> Result<Option<Record>, Fault> {
        if self.shadows(key) {
            Ok(self.changed.get(key).cloned().flatten())
        } else {
            self.map.get(key)
        }
    }

    fn scan(&self, from: &Key, visit: &mut dyn FnMut(Key, Record) -> ControlFlow<()>) -> Result<(), Fault> {
        let later = self
            .changed
            .range(from..)
            .filter(|(key, _)| key.table() == from.table());
        let put = later.filter_map(|(key, record)| Some((key.clone(), record.clone()?)));
        let mut put = put.peekable();
        let mut flow = ControlFlow::Continue(());
        self.map.scan(from, &mut |key, record| {
            while flow.is_continue()
                && let Some((earlier, record)) = put.next_if(|(next, _)| *next < key)
            {
                flow = visit(earlier, record);
            }
            if flow.is_continue() && !self.shadows(&key) {
                flow = visit(key, record);
            }
            flow
        })?;
        while flow.is_continue()
            && let Some((key, record)) = put.next()
        {
            flow = visit(key, record);
        }
        Ok(())
    }
}
