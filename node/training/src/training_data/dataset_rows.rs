//! A training set's rows on this node: decoded on first use and cached or, if they do not fit, read from disk one partition at
//! a time.
//!
//! Invariant: a partition has the same rows either way, and partitions read from disk never exceed their memory reservation.

use std::borrow::Borrow;
use std::ops::Range;
use std::sync::Arc;

use covey_ml::frame::Frame;
use covey_ml::training::execute::PartitionCache;
use covey_ml::training::growing::PartitionSpan;
use covey_ml::training::task::Task;
use covey_runtime::artifacts::CHUNK_CACHE_BYTES;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::memory::{Budget, Lease, LeaseOwner, Purpose};
use covey_state::jobs::dataset::DatasetManifest;
use parking_lot::{Mutex, MutexGuard};

use crate::training_data::stored_dataset::StoredDataset;
use crate::workers::worker::NAME;

/// The purpose of the memory for data cached between tasks.
const CACHING: Purpose = Purpose {
    what: "caching results for this training set",
    hint: "train on fewer rows or features",
};
/// The purpose of the memory for partitions that are read from disk.
const READING: Purpose = Purpose {
    what: "reading a partition of this training set",
    hint: "train on fewer rows or features",
};

/// The rows of a training set with their reserved memory, which is released when the last user has dropped them.
pub(crate) struct TrainingRows {
    file: StoredDataset,
    source: Source,
    ranges: Vec<PartitionSpan>,
    _memory: Lease,
    /// Per-partition data cached between tasks, its size, and its memory.
    round_cache: Mutex<Option<(PartitionCaches, u64, Lease)>>,
}

enum Source {
    /// Each partition, once this node has used it.
    Decoded(Vec<Mutex<Option<Arc<Frame>>>>),
    /// Reread each time. Reading a partition holds one of the locks.
    OnDisk(Vec<Mutex<()>>),
}

pub(crate) type PartitionCaches = Arc<Vec<Mutex<PartitionCache>>>;

/// The rows of a partition while they are used.
pub(crate) struct Partition<'a> {
    frame: Arc<Frame>,
    _slot: Option<MutexGuard<'a, ()>>,
}

impl Borrow<Frame> for Partition<'_> {
    fn borrow(&self) -> &Frame {
        &self.frame
    }
}

impl TrainingRows {
    /// Rows that stay in memory once decoded, in partitions of these sizes. The lease covers all of them.
    pub(crate) fn decoded(file: StoredDataset, sizes: &[u64], memory: Lease) -> Self {
        let frames = sizes.iter().map(|_| Mutex::default()).collect();
        Self::new(file, Source::Decoded(frames), sizes, memory)
    }

    /// Rows that stay on disk. `decoded_bytes` is the memory that all of them would need.
    pub(crate) fn on_disk(
        jobs: &Budget,
        file: StoredDataset,
        dataset: &DatasetManifest,
        decoded_bytes: u64,
    ) -> Result<Self, Failure> {
        let largest = dataset.partitions.iter().max().copied().unwrap_or(0);
        let partition = (decoded_bytes / dataset.rows.max(1) + 1) * largest;
        let reserve = |slots: u64| {
            let bytes = partition.saturating_mul(slots) + CHUNK_CACHE_BYTES;
            jobs.reserve(LeaseOwner::unique(NAME), READING, bytes)
                .map(|memory| (memory, slots))
        };
        let cores = std::thread::available_parallelism().map_or(1, usize::from) as u64;
        // Half of the budget is left for scores and gradients, which grow when this node takes over from another.
        let slots = (jobs.caller_limit() / 2 / partition.max(1)).clamp(1, cores);
        let (memory, slots) = reserve(slots).or_else(|_| reserve(1))?;
        let source = Source::OnDisk((0..slots).map(|_| Mutex::default()).collect());
        Ok(Self::new(file, source, &dataset.partitions, memory))
    }

    fn new(file: StoredDataset, source: Source, sizes: &[u64], memory: Lease) -> Self {
        let size = |rows: &u64| usize::try_from(*rows).unwrap_or(usize::MAX);
        Self {
            file,
            source,
            ranges: PartitionSpan::from_sizes(sizes.iter().map(size)),
            _memory: memory,
            round_cache: Mutex::default(),
        }
    }

    /// Whether rows stay in memory.
    pub(crate) fn is_decoded(&self) -> bool {
        matches!(self.source, Source::Decoded(_))
    }

    /// Fetches the row groups of those partitions that are not in memory.
    pub(crate) async fn fetch(&self, partitions: &[u32]) -> Result<(), Failure> {
        for number in partitions {
            let range = self.locate(*number)?;
            let is_cached = match &self.source {
                Source::Decoded(frames) => frames[range.number]
                    .try_lock()
                    .is_some_and(|frame| frame.is_some()),
                Source::OnDisk(_) => false,
            };
            if !is_cached {
                self.file.fetch(row_range(&range)).await?;
            }
        }
        Ok(())
    }

    /// The location of a partition.
    pub(crate) fn locate(&self, number: u32) -> Result<PartitionSpan, Failure> {
        let range = usize::try_from(number)
            .ok()
            .and_then(|number| self.ranges.get(number));
        range.copied().ok_or_else(|| {
            let reason = format!("partition {number} of {} does not exist", self.ranges.len());
            Failure::invalid("partitions", reason)
        })
    }

    /// A partition's rows. Other readers may block until they are dropped, so a caller must not hold two partitions at once.
    pub(crate) fn partition(&self, range: &PartitionSpan) -> Result<Partition<'_>, Failure> {
        let read = || self.file.read(row_range(range)).map(Arc::new);
        match &self.source {
            Source::Decoded(frames) => {
                let mut cached = frames[range.number].lock();
                let frame = cached.clone().map_or_else(read, Ok)?;
                *cached = Some(Arc::clone(&frame));
                Ok(Partition { frame, _slot: None })
            }
            Source::OnDisk(slots) => {
                let slot = &slots[range.number % slots.len()];
                let slot = slot.lock();
                Ok(Partition {
                    frame: read()?,
                    _slot: Some(slot),
                })
            }
        }
    }

    /// A copy of these rows, if all their partitions have been decoded.
    pub(crate) fn copy_decoded(&self, rows: Range<usize>) -> Option<Frame> {
        let Source::Decoded(frames) = &self.source else {
            return None;
        };
        let mut slices = Vec::new();
        for (span, frame) in self.ranges.iter().zip(frames) {
            let start = rows.start.max(span.first);
            let end = rows.end.min(span.first + span.rows);
            if start < end {
                let frame = frame.lock().clone()?;
                slices.push(frame.slice(start - span.first..end - span.first).ok()?);
            }
        }
        if slices.len() > 1 { Frame::concat(&slices).ok() } else { slices.pop() }
    }

    /// The data cached by earlier tasks. A task of another kind drops it, and nothing is cached without enough memory.
    pub(crate) fn round_cache(&self, context: &Context, task: &Task) -> Option<PartitionCaches> {
        let rows = self.ranges.first().map_or(0, |range| range.total_rows as u64);
        let bytes = task.cache_bytes(rows);
        let mut cache = self.round_cache.lock();
        cache.take_if(|(_, reserved, _)| *reserved != bytes);
        if matches!(task, Task::Report { .. }) {
            // The report is a job's last task.
            return cache.take().map(|(cached, ..)| cached);
        }
        if cache.is_none() && bytes > 0 {
            let lease = context
                .memory
                .jobs
                .reserve(LeaseOwner::unique(NAME), CACHING, bytes);
            let new: PartitionCaches = Arc::new(self.ranges.iter().map(|_| Mutex::default()).collect());
            *cache = lease.ok().map(|lease| (new, bytes, lease));
        }
        cache.as_ref().map(|(cached, ..)| Arc::clone(cached))
    }
}

fn row_range(range: &PartitionSpan) -> Range<u64> {
    range.first as u64..(range.first + range.rows) as u64
}
