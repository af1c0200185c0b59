//! The bounded queue in front of a replica. It is a counter, because the mailbox of an actor is unbounded.
//!
//! Invariant: at most `limit` permits exist at the same time, and dropping a permit always releases it, whatever the outcome of
//! its request.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

/// The counter of one replica. Clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Admission {
    waiting: Arc<AtomicU32>,
}

/// A slot in a replica's queue.
#[derive(Debug)]
pub(crate) struct Permit {
    waiting: Arc<AtomicU32>,
}

impl Admission {
    /// A permit, unless there are already `limit` of them.
    pub(crate) fn try_acquire(&self, limit: u32) -> Option<Permit> {
        let increment = |waiting: u32| (waiting < limit).then_some(waiting + 1);
        let acquired = self
            .waiting
            .fetch_update(Ordering::AcqRel, Ordering::Acquire, increment);
        acquired.ok().map(|_| Permit {
            waiting: Arc::clone(&self.waiting),
        })
    }

    /// The number of existing permits.
    pub(crate) fn waiting(&self) -> u32 {
        self.waiting.load(Ordering::Acquire)
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.waiting.fetch_sub(1, Ordering::AcqRel);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_queue_rejects_until_a_permit_is_released() {
        let admission = Admission::default();
        let first = admission.try_acquire(2).expect("the queue is empty");
        let _second = admission.try_acquire(2).expect("one more fits");
        assert!(admission.try_acquire(2).is_none());
        drop(first);
        assert_eq!(admission.waiting(), 1);
        assert!(admission.try_acquire(2).is_some());
    }
}
