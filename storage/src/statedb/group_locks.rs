//! Per-group locks that serialize installs and erasures.

use std::collections::BTreeSet;

use covey_state::GroupId;
use parking_lot::{Condvar, Mutex, MutexGuard};

/// The groups whose data is being replaced or erased.
#[derive(Default)]
pub(super) struct GroupLocks {
    locked: Mutex<BTreeSet<GroupId>>,
    released: Condvar,
}

/// Grants exclusive access to replace or erase a group's data.
pub(super) struct GroupLockGuard<'a> {
    locks: &'a GroupLocks,
    group: GroupId,
}

impl GroupLocks {
    /// Waits until no other install or erasure of the group is in progress.
    pub(super) fn acquire(&self, group: GroupId) -> GroupLockGuard<'_> {
        let mut locked = self.lock();
        self.released
            .wait_while(&mut locked, |locked| locked.contains(&group));
        locked.insert(group);
        GroupLockGuard { locks: self, group }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeSet<GroupId>> {
        self.locked.lock()
    }
}

impl Drop for GroupLockGuard<'_> {
    fn drop(&mut self) {
        self.locks.lock().remove(&self.group);
        self.locks.released.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn lock_blocks_only_the_same_group() {
        let locks = GroupLocks::default();
        let first = locks.acquire(GroupId::new(1));
        drop(locks.acquire(GroupId::new(2)));
        let (sender, receiver) = mpsc::channel();
        std::thread::scope(|threads| {
            threads.spawn(|| {
                let _second = locks.acquire(GroupId::new(1));
                sender.send(()).unwrap();
            });
            assert!(receiver.try_recv().is_err());
            drop(first);
            receiver.recv().unwrap();
        });
    }
}
