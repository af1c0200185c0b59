//! Divides a node's memory for Kafka among its sources.
//!
//! Invariant: no source can keep another from getting its share, however many there are. Prefetching and batches have separate
//! parts of the budget, and batches get theirs in order of arrival.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use covey_runtime::error::Failure;
use covey_runtime::memory::{Budget, Lease, LeaseOwner, Purpose};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// The name under which messages are charged to the memory budget. It differs from that of their writes, which release them.
const MEMORY_OWNER: &str = "kafka";
/// The range of the memory for the prefetched messages of a source, and the most that one partition can use.
const PREFETCH_BYTES_MIN: u64 = 4 << 10;
const PREFETCH_BYTES_MAX: u64 = 64 << 20;
const PARTITION_PREFETCH_BYTES_MAX: u64 = 8 << 20;
/// A new share needs new connections, so a share grows only by at least this factor.
const GROWTH_MIN: u64 = 4;
/// How long a source counts as busy after it has filled the prefetch queue of an idle one.
const BUSY_TIMEOUT: Duration = Duration::from_secs(60);
/// With more sources than this, those that are not busy fetch less often.
const EAGER_SOURCES_MAX: usize = 16;
/// The maximum memory of a batch with its rows. One larger message exceeds that.
const BATCH_BYTES_MAX: u64 = 16 << 20;
/// The maximum memory of a source's batches, in full batches.
const BATCHES_MAX: u64 = 8;
/// The batches of up to this many partitions fit into a source's memory at once, so that they can be merged.
const MERGED_PARTITIONS_MAX: usize = 8;
/// How long a batch waits for memory that other requests have.
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

const PREFETCHING: Purpose = Purpose {
    what: "prefetching Kafka messages",
    hint: "give the node more memory",
};
const DECODING: Purpose = Purpose {
    what: "decoding Kafka messages",
    hint: "give the node more memory",
};

/// The memory of all topic sources of a node.
pub(in crate::sources) struct TopicMemory {
    budget: Budget,
    /// The number of topic sources that the node reads.
    sources: AtomicUsize,
    /// The number of those that are busy.
    busy: AtomicUsize,
    /// The memory for batches, in KiB.
    batches: Arc<Semaphore>,
}

/// The part of one source.
pub(super) struct SourceMemory {
    node: Arc<TopicMemory>,
    /// When the source was last seen to be busy, if it counts as such.
    busy_at: Mutex<Option<Instant>>,
    /// Its limit within the memory for batches, in KiB.
    batches: Arc<Semaphore>,
    batches_bytes: u64,
}

pub(super) struct BatchMemory {
    lease: Lease,
    permits: [OwnedSemaphorePermit; 2],
}

impl TopicMemory {
    /// Takes up to three quarters of what one caller may reserve in a budget. The rest is for batches that exceed their size.
    pub(in crate::sources) fn new(budget: Budget) -> Self {
        Self {
            batches: semaphore(budget.caller_limit() / 2),
            sources: AtomicUsize::new(0),
            busy: AtomicUsize::new(0),
            budget,
        }
    }

    /// Sets the number of topic sources. Their readers adopt their new shares.
    pub(in crate::sources) fn set_sources(&self, count: usize) {
        self.sources.store(count, Ordering::Relaxed);
    }

    /// An equal part of an eighth. The count is rounded up, so that few changes of it change the parts.
    fn part(&self, count: &AtomicUsize) -> u64 {
        let parts = count.load(Ordering::Relaxed).next_power_of_two() as u64;
        (self.budget.caller_limit() / 8 / parts).clamp(PREFETCH_BYTES_MIN, PREFETCH_BYTES_MAX)
    }
}

impl SourceMemory {
    pub(super) fn new(node: Arc<TopicMemory>) -> Self {
        // This leaves the memory of a full batch to other sources.
        let bytes = (node.budget.caller_limit() / 8 * 3).min(BATCHES_MAX * BATCH_BYTES_MAX);
        Self {
            batches: semaphore(bytes),
            batches_bytes: bytes,
            busy_at: Mutex::default(),
            node,
        }
    }

    /// The source's current share for prefetching one of so many partitions. An eighth is divided among all sources, and another
    /// among the busy ones.
    pub(super) fn prefetch_bytes(&self, partitions: usize) -> u64 {
        let node = &self.node;
        let mut busy_at = self.busy_at();
        if busy_at.take_if(|at| at.elapsed() >= BUSY_TIMEOUT).is_some() {
            node.busy.fetch_sub(1, Ordering::Relaxed);
        }
        let count = if busy_at.is_some() { &node.busy } else { &node.sources };
        (node.part(count) / partitions as u64).min(PARTITION_PREFETCH_BYTES_MAX)
    }

    /// Whether the source is one of many, and not busy.
    pub(super) fn is_idle(&self) -> bool {
        self.node.sources.load(Ordering::Relaxed) > EAGER_SOURCES_MAX && self.busy_at().is_none()
    }

    /// Whether a consumer with this much memory for each partition should be replaced by one with the current share.
    pub(super) fn has_changed(&self, bytes: u64, partitions: usize) -> bool {
        let share = self.prefetch_bytes(partitions);
        share < bytes || share >= GROWTH_MIN * bytes.max(1)
    }

    pub(super) fn reserve_prefetch(&self, bytes: u64) -> Result<Lease, Failure> {
        self.node
            .budget
            .reserve(LeaseOwner::unique(MEMORY_OWNER), PREFETCHING, bytes)
    }

    /// Notes the memory that the messages of a batch had in the queue of one of so many partitions.
    pub(super) fn note_prefetched(&self, bytes: u64, partitions: usize) {
        let queue_bytes = self.node.part(&self.node.sources) / partitions as u64 / 4;
        if bytes >= queue_bytes && self.busy_at().replace(Instant::now()).is_none() {
            self.node.busy.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// The memory of a full batch.
    pub(super) fn batch_bytes(&self) -> u64 {
        (self.node.budget.caller_limit() / 8).min(BATCH_BYTES_MAX)
    }

    /// The memory of a batch from one of so many partitions.
    pub(super) fn partition_batch_bytes(&self, partitions: usize) -> u64 {
        let share = self.batches_bytes / partitions.clamp(1, MERGED_PARTITIONS_MAX) as u64;
        share.min(self.batch_bytes())
    }

    /// Whether two batches of each of so many partitions fit at once.
    pub(super) fn fits_two_rounds(&self, partitions: usize) -> bool {
        2 * partitions as u64 * self.partition_batch_bytes(partitions) <= self.batches_bytes
    }

    /// Waits for the memory of a batch from one of so many partitions.
    pub(super) async fn reserve_batch(&self, partitions: usize) -> Result<BatchMemory, Failure> {
        let bytes = self.partition_batch_bytes(partitions);
        let acquire = async |semaphore: &Arc<Semaphore>| {
            let permit = Arc::clone(semaphore)
                .acquire_many_owned((bytes >> 10) as u32)
                .await;
            permit.expect("the semaphore is never closed")
        };
        let permits = [acquire(&self.batches).await, acquire(&self.node.batches).await];
        let owner = LeaseOwner::unique(MEMORY_OWNER);
        let deadline = Instant::now() + WAIT_TIMEOUT;
        let lease = self
            .node
            .budget
            .reserve_or_wait(owner, DECODING, bytes, deadline)
            .await?;
        Ok(BatchMemory { lease, permits })
    }

    fn busy_at(&self) -> MutexGuard<'_, Option<Instant>> {
        self.busy_at.lock()
    }
}

impl Drop for SourceMemory {
    fn drop(&mut self) {
        if self.busy_at().is_some() {
            self.node.busy.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

impl BatchMemory {
    /// Changes it to the batch's actual size.
    pub(super) fn resize(&mut self, bytes: u64) -> Result<(), Failure> {
        self.lease.resize(DECODING, bytes)?;
        for permit in &mut self.permits {
            drop(
                permit.split(
                    permit
                        .num_permits()
                        .saturating_sub(bytes.div_ceil(1 << 10) as usize),
                ),
            );
        }
        Ok(())
    }
}

/// An empty reservation for the previous values that complete a batch of changes.
pub(super) fn previous_values(budget: &Budget) -> Result<(Lease, Purpose), Failure> {
    Ok((
        budget.reserve(LeaseOwner::unique(MEMORY_OWNER), DECODING, 0)?,
        DECODING,
    ))
}

fn semaphore(bytes: u64) -> Arc<Semaphore> {
    Arc::new(Semaphore::new((bytes >> 10) as usize))
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    /// The budget of a node with 1 GiB, and its sources.
    fn node(count: usize) -> (Budget, Vec<SourceMemory>) {
        let budget = Budget::new("requests", 256 << 20, 128 << 20);
        let node = Arc::new(TopicMemory::new(budget.clone()));
        node.set_sources(count);
        (
            budget,
            (0..count).map(|_| SourceMemory::new(Arc::clone(&node))).collect(),
        )
    }

    #[test]
    fn busy_source_among_idle_ones_prefetches_as_much_as_alone() {
        let alone = node(1).1[0].prefetch_bytes(4);
        let (_, sources) = node(200);
        let total = || {
            sources
                .iter()
                .map(|source| 4 * source.prefetch_bytes(4))
                .sum::<u64>()
        };
        let idle = sources[0].prefetch_bytes(4);
        sources[0].note_prefetched(idle, 4);
        assert!(sources[0].has_changed(idle, 4) && !sources[1].has_changed(idle, 4));
        assert_eq!(sources[0].prefetch_bytes(4), alone);
        for source in &sources {
            source.note_prefetched(idle, 4);
            assert!(total() <= 32 << 20);
        }
        assert!(sources[0].has_changed(alone, 4));
    }

    #[tokio::test]
    async fn stalled_source_leaves_memory_for_the_batches_of_others() {
        let (budget, sources) = node(2);
        let held: Vec<_> = std::iter::from_fn(|| sources[0].reserve_batch(4).now_or_never()).collect();
        assert_eq!(held.len(), 4);
        let mut small = Vec::new();
        for _ in 0..100 {
            small.push(sources[1].reserve_batch(4).await.unwrap());
            small.last_mut().unwrap().resize(1_000).unwrap();
        }
        drop((held, small));
        assert_eq!(budget.used(), 0);
    }
}
