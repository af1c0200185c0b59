//! Limits a node's concurrent membership changes and schedules them round-robin.
//!
//! Invariant: groups that fail repeatedly do not starve the others.

use std::sync::{Arc, Mutex};

use covey_state::GroupId;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::locked;

/// A limited number of slots.
pub(super) struct Turns {
    free: Arc<Semaphore>,
    /// The group that got a slot last.
    last: Mutex<GroupId>,
}

impl Turns {
    pub(super) fn new(count: usize) -> Self {
        Self {
            free: Arc::new(Semaphore::new(count)),
            last: Mutex::new(GroupId::CONTROL),
        }
    }

    /// Rotates items sorted by group to start after the group that last got a slot.
    pub(super) fn in_turn<T>(&self, mut wanted: Vec<T>, group: impl Fn(&T) -> GroupId) -> Vec<T> {
        let last = *locked(&self.last);
        let served = wanted.partition_point(|wish| group(wish) <= last);
        wanted.rotate_left(served);
        wanted
    }

    /// Acquires a slot that is released on drop, or returns `None` if none is free.
    pub(super) fn take(&self, group: GroupId) -> Option<OwnedSemaphorePermit> {
        let slot = Arc::clone(&self.free).try_acquire_owned().ok()?;
        *locked(&self.last) = group;
        Some(slot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_that_fail_again_and_again_do_not_keep_the_others_waiting() {
        let turns = Turns::new(2);
        let wanted: Vec<GroupId> = (0..5).map(GroupId::new).collect();
        let pass = || {
            let given = turns.in_turn(wanted.clone(), |group| *group).into_iter();
            let taken: Vec<_> = given
                .map_while(|group| Some((group.get(), turns.take(group)?)))
                .collect();
            taken.iter().map(|(group, _)| *group).collect::<Vec<_>>()
        };
        assert_eq!([pass(), pass(), pass()], [[1, 2], [3, 4], [0, 1]]);
    }
}
