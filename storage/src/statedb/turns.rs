//! Per-group locks that serialize installs and erasures.

use std::collections::BTreeSet;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};

use covey_state::GroupId;

/// The groups whose data is being replaced or erased.
#[derive(Default)]
pub(super) struct Turns {
    taken: Mutex<BTreeSet<GroupId>>,
    given: Condvar,
}

/// Grants exclusive access to replace or erase a group's data.
pub(super) struct Turn<'a> {
    turns: &'a Turns,
    group: GroupId,
}

impl Turns {
    /// Waits until no other install or erasure of the group is in progress.
    pub(super) fn take(&self, group: GroupId) -> Turn<'_> {
        let mut taken = self
            .given
            .wait_while(self.lock(), |taken| taken.contains(&group))
            .unwrap_or_else(PoisonError::into_inner);
        taken.insert(group);
        Turn { turns: self, group }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeSet<GroupId>> {
        self.taken.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.turns.lock().remove(&self.group);
        self.turns.given.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn a_group_waits_for_its_own_turn_and_for_nobody_elses() {
        let turns = Turns::default();
        let first = turns.take(GroupId::new(1));
        drop(turns.take(GroupId::new(2)));
        let (told, heard) = mpsc::channel();
        std::thread::scope(|threads| {
            threads.spawn(|| {
                let _second = turns.take(GroupId::new(1));
                told.send(()).unwrap();
            });
            assert!(heard.try_recv().is_err());
            drop(first);
            heard.recv().unwrap();
        });
    }
}
