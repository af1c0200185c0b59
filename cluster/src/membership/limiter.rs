//! Limits a node's concurrent membership changes and schedules them round-robin.
//!
//! Invariant: groups that fail repeatedly do not starve the others.

use std::sync::Arc;

use covey_state::GroupId;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A limited number of slots.
pub(super) struct RoundRobinLimiter {
    free: Arc<Semaphore>,
    /// The group that got a slot last.
    last: Mutex<GroupId>,
}

impl RoundRobinLimiter {
    pub(super) fn new(count: usize) -> Self {
        Self {
            free: Arc::new(Semaphore::new(count)),
            last: Mutex::new(GroupId::CONTROL),
        }
    }

    /// Rotates items sorted by group to start after the group that last got a slot.
    pub(super) fn rotate<T>(&self, mut pending: Vec<T>, group: impl Fn(&T) -> GroupId) -> Vec<T> {
        let last = *self.last.lock();
        let served = pending.partition_point(|item| group(item) <= last);
        pending.rotate_left(served);
        pending
    }

    /// Acquires a slot that is released on drop, or returns `None` if none is free.
    pub(super) fn try_acquire(&self, group: GroupId) -> Option<OwnedSemaphorePermit> {
        let slot = Arc::clone(&self.free).try_acquire_owned().ok()?;
        *self.last.lock() = group;
        Some(slot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failing_groups_do_not_starve_others() {
        let limiter = RoundRobinLimiter::new(2);
        let pending: Vec<GroupId> = (0..5).map(GroupId::new).collect();
        let pass = || {
            let ordered = limiter.rotate(pending.clone(), |group| *group).into_iter();
            let acquired: Vec<_> = ordered
                .map_while(|group| Some((group.get(), limiter.try_acquire(group)?)))
                .collect();
            acquired.iter().map(|(group, _)| *group).collect::<Vec<_>>()
        };
        assert_eq!([pass(), pass(), pass()], [[1, 2], [3, 4], [0, 1]]);
    }
}
