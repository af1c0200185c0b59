//! A history as a linked list of calls and returns, sorted by time. Removing an operation from the list and restoring it both
//! take constant time.
//!
//! Invariant: entries are restored in the reverse order of their removal, so the links that a removed entry keeps are valid when
//! it is restored.

use super::Operation;

/// The index of the list head, before the first entry.
const HEAD: usize = 0;

/// A call or a return.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Entry {
    /// The call of the operation at this position in the history.
    Call(usize),
    /// The return of the operation at this position in the history.
    Return(usize),
}

/// The list. Entries are numbered from 1 in time order.
#[derive(Debug)]
pub(super) struct Timeline {
    entries: Vec<Entry>,
    next: Vec<usize>,
    previous: Vec<usize>,
    /// For each operation the index of its return; `None` if it has none.
    returns: Vec<Option<usize>>,
    /// The number of returns in the list.
    open: usize,
}

impl Timeline {
    /// Builds the list. At equal times calls come before returns, so that such operations overlap.
    pub(super) fn new<C, A>(history: &[Operation<C, A>]) -> Self {
        let calls = history
            .iter()
            .enumerate()
            .map(|(number, operation)| (operation.called_at, 0, Entry::Call(number)));
        let ends = history.iter().enumerate().filter_map(|(number, operation)| {
            let (_, at) = operation.end.as_ref()?;
            Some(((*at).max(operation.called_at), 1, Entry::Return(number)))
        });
        let mut events: Vec<(u64, u8, Entry)> = calls.chain(ends).collect();
        events.sort_by_key(|(at, rank, _)| (*at, *rank));
        let mut returns = vec![None; history.len()];
        for (index, (_, _, entry)) in events.iter().enumerate() {
            if let Entry::Return(number) = entry {
                returns[*number] = Some(index + 1);
            }
        }
        let slots = events.len() + 1;
        Self {
            entries: events.into_iter().map(|(_, _, entry)| entry).collect(),
            next: (1..=slots).map(|slot| slot % slots).collect(),
            previous: (0..slots)
                .map(|slot| slot.checked_sub(1).unwrap_or(slots - 1))
                .collect(),
            open: returns.iter().flatten().count(),
            returns,
        }
    }

    /// Whether every completed operation has been removed from the list.
    pub(super) fn is_complete(&self) -> bool {
        self.open == 0
    }

    /// The index of the first entry, if there is one.
    pub(super) fn first(&self) -> Option<usize> {
        self.after(HEAD)
    }

    /// The index of the next entry, if there is one.
    pub(super) fn after(&self, slot: usize) -> Option<usize> {
        Some(self.next[slot]).filter(|next| *next != HEAD)
    }

    /// The entry at this index.
    pub(super) fn entry(&self, slot: usize) -> Entry {
        self.entries[slot - 1]
    }

    /// Removes an operation: the call at index `slot`, and its return.
    pub(super) fn lift(&mut self, slot: usize, number: usize) {
        self.unlink(slot);
        if let Some(end) = self.returns[number] {
            self.unlink(end);
            self.open -= 1;
        }
    }

    /// Restores an operation: the call that was at index `slot`, and its return.
    pub(super) fn unlift(&mut self, slot: usize, number: usize) {
        if let Some(end) = self.returns[number] {
            self.link(end);
            self.open += 1;
        }
        self.link(slot);
    }

    fn unlink(&mut self, slot: usize) {
        let previous = self.previous[slot];
        let next = self.next[slot];
        self.next[previous] = next;
        self.previous[next] = previous;
    }

    fn link(&mut self, slot: usize) {
        let previous = self.previous[slot];
        let next = self.next[slot];
        self.next[previous] = slot;
        self.previous[next] = slot;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn walk(timeline: &Timeline) -> Vec<Entry> {
        std::iter::successors(timeline.first(), |slot| timeline.after(*slot))
            .map(|slot| timeline.entry(slot))
            .collect()
    }

    #[test]
    fn entries_are_ordered_and_restored_in_place() {
        let history = [
            Operation::answered('a', 0, (), 5),
            Operation::answered('b', 5, (), 9),
            Operation::unknown('c', 6),
        ];
        let mut timeline = Timeline::new(&history);
        let all = [
            Entry::Call(0),
            Entry::Call(1),
            Entry::Return(0),
            Entry::Call(2),
            Entry::Return(1),
        ];
        assert_eq!(walk(&timeline), all);
        timeline.lift(2, 1);
        timeline.lift(1, 0);
        assert_eq!(walk(&timeline), [Entry::Call(2)]);
        assert!(timeline.is_complete());
        timeline.unlift(1, 0);
        timeline.unlift(2, 1);
        assert_eq!(walk(&timeline), all);
        assert!(!timeline.is_complete());
    }

    #[test]
    fn an_empty_history_has_no_entries() {
        let timeline = Timeline::new::<(), ()>(&[]);
        assert_eq!(walk(&timeline), []);
        assert!(timeline.is_complete());
    }
}
