//! A training set's rows on this node: decoded in memory or, if they do not fit, read from disk one partition at a time.
//!
//! Invariant: a partition has the same rows either way, and partitions read from disk never exceed their memory reservation.

use std::borrow::{Borrow, Cow};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use covey_features::frames::DatasetFile;
use covey_ml::frame::Frame;
use covey_ml::training::execute::PartitionCache;
use covey_ml::training::growing::PartitionSpan;
use covey_ml::training::task::Task;
use covey_runtime::artifacts::{CHUNK_CACHE_BYTES, LocalArtifact};
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::memory::{Budget, Lease, LeaseOwner, Purpose};
use covey_state::dataset::DatasetManifest;

use super::worker::NAME;

/// The purpose of the memory for data cached between clustering rounds.
const CLUSTERING: Purpose = Purpose {
    what: "clustering this training set",
    hint: "train on fewer rows or features",
};
/// The purpose of the memory for partitions that are read from disk.
const READING: Purpose = Purpose {
    what: "reading a partition of this training set",
    hint: "train on fewer rows or features",
};

/// The rows of a training set with their reserved memory, which is released when the last user has dropped them.
pub(crate) struct TrainingRows {
    source: Source,
    ranges: Vec<PartitionSpan>,
    _memory: Lease,
    /// Per-partition data cached between clustering rounds, and its memory.
    round_cache: Mutex<Option<(PartitionCaches, Lease)>>,
}

enum Source {
    Decoded(Vec<Frame>),
    /// Reread each time. Reading a partition holds one of the locks.
    OnDisk(LocalArtifact, Vec<Mutex<()>>),
}

/// One for each partition.
pub(super) type PartitionCaches = Arc<Vec<Mutex<PartitionCache>>>;

/// The rows of a partition while they are used.
pub(super) struct Partition<'a> {
    frame: Cow<'a, Frame>,
    _slot: Option<MutexGuard<'a, ()>>,
}

impl Borrow<Frame> for Partition<'_> {
    fn borrow(&self) -> &Frame {
        &self.frame
    }
}

impl TrainingRows {
    /// Decoded rows.
    pub(super) fn decoded(frames: Vec<Frame>, memory: Lease) -> Self {
        Self {
            ranges: PartitionSpan::from_sizes(frames.iter().map(Frame::rows)),
            source: Source::Decoded(frames),
            _memory: memory,
            round_cache: Mutex::default(),
        }
    }

    /// Rows that stay on disk. `decoded_bytes` is the memory that all of them would need.
    pub(super) fn on_disk(
        jobs: &Budget,
        file: LocalArtifact,
        (dataset, decoded_bytes): (&DatasetManifest, u64),
    ) -> Result<Self, Failure> {
        let largest = dataset.partitions.iter().max().copied().unwrap_or(0);
        let partition = (decoded_bytes / dataset.rows.max(1) + 1) * largest;
        let reserve = |slots: usize| {
            let bytes = partition.saturating_mul(slots as u64) + CHUNK_CACHE_BYTES;
            jobs.reserve(LeaseOwner::unique(NAME), READING, bytes)
                .map(|memory| (memory, slots))
        };
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let (memory, slots) = reserve(cores).or_else(|_| reserve(1))?;
        let size = |rows: &u64| usize::try_from(*rows).unwrap_or(usize::MAX);
        Ok(Self {
            ranges: PartitionSpan::from_sizes(dataset.partitions.iter().map(size)),
            source: Source::OnDisk(file, (0..slots).map(|_| Mutex::default()).collect()),
            _memory: memory,
            round_cache: Mutex::default(),
        })
    }

    /// Whether all rows are in memory.
    pub(super) fn is_decoded(&self) -> bool {
        matches!(self.source, Source::Decoded(_))
    }

    /// All rows, if they are in memory.
    pub(super) fn frames(&self) -> &[Frame] {
        match &self.source {
            Source::Decoded(frames) => frames,
            Source::OnDisk(..) => &[],
        }
    }

    /// The location of a partition.
    pub(super) fn locate(&self, number: u32) -> Result<PartitionSpan, Failure> {
        let range = usize::try_from(number)
            .ok()
            .and_then(|number| self.ranges.get(number));
        range.copied().ok_or_else(|| {
            let reason = format!("partition {number} of {} does not exist", self.ranges.len());
            Failure::invalid("partitions", reason)
        })
    }

    /// A partition's rows. Other readers may block until they are dropped, so a caller must not hold two partitions at once.
    pub(super) fn partition(&self, range: &PartitionSpan) -> Result<Partition<'_>, Failure> {
        match &self.source {
            Source::Decoded(frames) => Ok(Partition {
                frame: Cow::Borrowed(&frames[range.number]),
                _slot: None,
            }),
            Source::OnDisk(file, slots) => {
                let slot = &slots[range.number % slots.len()];
                let slot = slot.lock().unwrap_or_else(PoisonError::into_inner);
                let rows = range.first as u64..(range.first + range.rows) as u64;
                Ok(Partition {
                    frame: Cow::Owned(DatasetFile::open(file.clone())?.range(rows)?),
                    _slot: Some(slot),
                })
            }
        }
    }

    /// The data cached by earlier rounds. A task of another kind drops it, and nothing is cached without enough memory.
    pub(super) fn round_cache(&self, context: &Context, task: &Task) -> PartitionCaches {
        let rows = self.ranges.first().map_or(0, |range| range.total_rows as u64);
        let bytes = task.cache_bytes(rows);
        let mut cache = self.round_cache.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((cached, _)) = cache.as_ref().filter(|_| bytes > 0) {
            return Arc::clone(cached);
        }
        let new: PartitionCaches = Arc::new(self.ranges.iter().map(|_| Mutex::default()).collect());
        let reserve = || {
            context
                .memory
                .jobs
                .reserve(LeaseOwner::unique(NAME), CLUSTERING, bytes)
        };
        *cache = match bytes {
            0 => None,
            _ => reserve().ok().map(|lease| (Arc::clone(&new), lease)),
        };
        new
    }
}
