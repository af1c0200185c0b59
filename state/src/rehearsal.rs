//! Decides commands one after the other without carrying them out, for a dry run.
//!
//! Invariant: each command gets the answer that it would get in the log after those before it, and the group's map is only read.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use crate::answer::Answer;
use crate::change::Change;
use crate::key::Key;
use crate::plan::{Position, plan};
use crate::record::Record;
use crate::rejection::Rejection;
use crate::request::Request;
use crate::state_reader::{Fault, StateReader};

/// A group's map as it would be.
pub struct Rehearsal<'a> {
    map: &'a dyn StateReader,
    last: Position,
    /// What would have been put, or deleted.
    changed: BTreeMap<Key, Option<Record>>,
    /// The ranges that would have been deleted: only what was put since is in them.
    cleared: Vec<(Key, Key)>,
}

impl<'a> Rehearsal<'a> {
    /// Begins with a map that has come to this position.
    pub fn new(map: &'a dyn StateReader, last: Position) -> Self {
        Self {
            map,
            last,
            changed: BTreeMap::new(),
            cleared: Vec::new(),
        }
    }

    /// The answer that a request would get.
    ///
    /// # Errors
    /// When the map cannot be read.
    pub fn ask(&mut self, request: &Request) -> Result<Result<Answer, Rejection>, Fault> {
        self.last.index += 1;
        let decision = plan(self, self.last, request)?;
        for change in decision.changes {
            match change {
                Change::Put(key, record) => drop(self.changed.insert(key, Some(record))),
                Change::Delete(key) => drop(self.changed.insert(key, None)),
                Change::DeleteRange(from, until) => {
                    self.changed.retain(|key, _| *key < from || *key >= until);
                    self.cleared.push((from, until));
                }
            }
        }
        Ok(decision.outcome)
    }

    /// Whether what the map has under a key would be gone or replaced.
    fn hides(&self, key: &Key) -> bool {
        let is_cleared = |(from, until): &(Key, Key)| from <= key && key < until;
        self.changed.contains_key(key) || self.cleared.iter().any(is_cleared)
    }
}

impl StateReader for Rehearsal<'_> {
    fn get(&self, key: &Key) -> Result<Option<Record>, Fault> {
        match self.hides(key) {
            true => Ok(self.changed.get(key).cloned().flatten()),
            false => self.map.get(key),
        }
    }

    fn scan(&self, from: &Key, visit: &mut dyn FnMut(Key, Record) -> ControlFlow<()>) -> Result<(), Fault> {
        let later = self
            .changed
            .range(from..)
            .filter(|(key, _)| key.table() == from.table());
        let put = later.filter_map(|(key, record)| Some((key.clone(), record.clone()?)));
        let (mut put, mut flow) = (put.peekable(), ControlFlow::Continue(()));
        self.map.scan(from, &mut |key, record| {
            while flow.is_continue()
                && let Some((earlier, record)) = put.next_if(|(next, _)| *next < key)
            {
                flow = visit(earlier, record);
            }
            if flow.is_continue() && !self.hides(&key) {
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
