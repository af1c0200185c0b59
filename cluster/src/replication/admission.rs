//! Admission control: the error for a full queue, and the limit on the bytes of proposals that a node holds in memory.
//!
//! Every proposal is admitted here before it waits for the disk or for a quorum, so the memory that a node uses for the proposals
//! of its clients is bounded, however many they send.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::config::HostConfig;
use crate::error::Error;

/// Estimated memory overhead of a proposal: its task and queue slots.
const OVERHEAD_BYTES: usize = 1_024;

/// A queue is full. Nothing was done.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Busy {
    /// The name of the queue.
    pub(crate) queue: Cow<'static, str>,
    pub(crate) limit: usize,
    /// When to try again.
    pub(crate) retry_after: Duration,
}

impl From<Busy> for Error {
    fn from(busy: Busy) -> Self {
        Self::Overloaded {
            queue: busy.queue,
            limit: busy.limit,
            retry_after: busy.retry_after,
        }
    }
}

/// The memory budget for proposals of a node.
#[derive(Debug)]
pub(crate) struct Admission {
    budget: Arc<Semaphore>,
    bytes_max: usize,
    retry_after: Duration,
}

impl Admission {
    pub(crate) fn new(config: &HostConfig) -> Self {
        Self {
            budget: Arc::new(Semaphore::new(config.proposal_bytes_max)),
            bytes_max: config.proposal_bytes_max,
            retry_after: config.retry_after,
        }
    }

    /// Reserves memory for an entry of `bytes` bytes; dropping the permit releases it. Fails if the budget is used up.
    pub(crate) fn admit(&self, bytes: usize) -> Result<OwnedSemaphorePermit, Busy> {
        let cost = u32::try_from(bytes + OVERHEAD_BYTES).unwrap_or(u32::MAX);
        let permit = Arc::clone(&self.budget).try_acquire_many_owned(cost);
        permit.map_err(|_| Busy {
            queue: Cow::Borrowed("proposal memory budget in bytes"),
            limit: self.bytes_max,
            retry_after: self.retry_after,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exhausted_budget_rejects_until_a_permit_is_released() {
        let admission = Admission::new(&HostConfig {
            proposal_bytes_max: 2 * (OVERHEAD_BYTES + 100),
            retry_after: Duration::from_millis(70),
            ..HostConfig::default()
        });
        let first = admission.admit(100).unwrap();
        let _second = admission.admit(100).unwrap();
        let busy = admission.admit(0).unwrap_err();
        assert_eq!(busy.limit, 2 * (OVERHEAD_BYTES + 100));
        assert_eq!(busy.retry_after, Duration::from_millis(70));
        drop(first);
        let _third = admission.admit(100).unwrap();
    }
}
