//! A list to which numbers are appended and which is read as a whole.

use std::collections::{BTreeMap, BTreeSet};

use crate::checker::{History, Model, Operation};

/// A list, initially empty.
#[derive(Debug, Clone, Copy, Default)]
pub struct AppendList;

/// The requests to a list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ListCall {
    /// Reads the whole list.
    Read,
    /// Appends this number.
    Append(u64),
}

/// The responses of a list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ListOutput {
    /// The whole list, oldest item first.
    Items(Vec<u64>),
    /// The number was appended.
    Done,
}

impl AppendList {
    /// Reduces the number of operations with unknown outcomes, so that the checker has fewer possibilities to try. The verdict
    /// does not change if every item is appended by only one operation.
    ///
    /// An append with an unknown outcome whose item was read took effect before the end of that read. An append whose item was
    /// never read can be left out: a read returns all items, so no read came after it, and no other response depends on it.
    #[must_use]
    pub fn resolve_unknown(history: History<Self>) -> History<Self> {
        let mut seen: BTreeMap<u64, u64> = BTreeMap::new();
        for (response, ended_at) in history.iter().filter_map(|operation| operation.end.as_ref()) {
            if let ListOutput::Items(items) = response {
                for item in items.iter().collect::<BTreeSet<_>>() {
                    let first = seen.entry(*item).or_insert(*ended_at);
                    *first = (*first).min(*ended_at);
                }
            }
        }
        let resolve = |operation: Operation<ListCall, ListOutput>| {
            let (ListCall::Append(item), None) = (operation.call, &operation.end) else {
                return operation;
            };
            match seen.get(&item) {
                Some(at) => Operation::answered(operation.call, operation.called_at, ListOutput::Done, *at),
                None => operation.excluded(),
            }
        };
        history.into_iter().map(resolve).collect()
    }
}

impl Model for AppendList {
    type State = Vec<u64>;
    type Call = ListCall;
    type Output = ListOutput;

    fn initial(&self) -> Vec<u64> {
        Vec::new()
    }

    fn step(&self, state: &Vec<u64>, call: &ListCall, response: Option<&ListOutput>) -> Option<Vec<u64>> {
        match (call, response) {
            (ListCall::Read, None) => Some(state.clone()),
            (ListCall::Read, Some(ListOutput::Items(seen))) => (seen == state).then(|| state.clone()),
            (ListCall::Append(item), None | Some(ListOutput::Done)) => {
                let mut appended = state.clone();
                appended.push(*item);
                Some(appended)
            }
            (ListCall::Read, Some(ListOutput::Done)) | (ListCall::Append(_), Some(ListOutput::Items(_))) => {
                None
            }
        }
    }
}
