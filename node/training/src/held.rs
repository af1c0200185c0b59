//! A training set's rows on this node: decoded in memory or, if they do not fit, read from disk one partition at a time.
//!
//! Invariant: a partition has the same rows either way, and partitions read from disk never exceed their memory reservation.

use std::borrow::{Borrow, Cow};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use covey_features::frames::DatasetFile;
use covey_ml::frame::Frame;
use covey_ml::training::answer::Kept as KeptRows;
use covey_ml::training::growing::Place;
use covey_ml::training::task::Task;
use covey_runtime::artifacts::{KEPT_BYTES, Stored};
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::memory::{Budget, Holder, Lease, Purpose};
use covey_state::dataset::DatasetManifest;

use super::worker::NAME;

/// The purpose of the memory for data cached between clustering rounds.
const KEEPING: Purpose = Purpose {
    what: "clustering this training set",
    hint: "train on fewer rows or features",
};
/// The purpose of the memory for partitions that are read from disk.
const READING: Purpose = Purpose {
    what: "reading a partition of this training set",
    hint: "train on fewer rows or features",
};

/// The rows of a training set with their reserved memory, which is released when the last user has dropped them.
pub(crate) struct Held {
    source: Source,
    places: Vec<Place>,
    _memory: Lease,
    /// Per-partition data cached between clustering rounds, and its memory.
    kept: Mutex<Option<(KeptPartitions, Lease)>>,
}

enum Source {
    Decoded(Vec<Frame>),
    /// Reread each time. Reading a partition holds one of the locks.
    OnDisk(Stored, Vec<Mutex<()>>),
}

/// One for each partition.
pub(super) type KeptPartitions = Arc<Vec<Mutex<KeptRows>>>;

/// The rows of a partition while they are used.
pub(super) struct Partition<'a> {
    frame: Cow<'a, Frame>,
    _turn: Option<MutexGuard<'a, ()>>,
}

impl Borrow<Frame> for Partition<'_> {
    fn borrow(&self) -> &Frame {
        &self.frame
    }
}

impl Held {
    /// Decoded rows.
    pub(super) fn decoded(frames: Vec<Frame>, memory: Lease) -> Self {
        Self {
            places: Place::of_all(frames.iter().map(Frame::rows)),
            source: Source::Decoded(frames),
            _memory: memory,
            kept: Mutex::default(),
        }
    }

    /// Rows that stay on disk. `weight` is the memory that all of them would need.
    pub(super) fn on_disk(
        jobs: &Budget,
        file: Stored,
        (dataset, weight): (&DatasetManifest, u64),
    ) -> Result<Self, Failure> {
        let largest = dataset.partitions.iter().max().copied().unwrap_or(0);
        let partition = (weight / dataset.rows.max(1) + 1) * largest;
        let take = |turns: usize| {
            let bytes = partition.saturating_mul(turns as u64) + KEPT_BYTES;
            jobs.take(Holder::unnamed(NAME), READING, bytes)
                .map(|memory| (memory, turns))
        };
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let (memory, turns) = take(cores).or_else(|_| take(1))?;
        let size = |rows: &u64| usize::try_from(*rows).unwrap_or(usize::MAX);
        Ok(Self {
            places: Place::of_all(dataset.partitions.iter().map(size)),
            source: Source::OnDisk(file, (0..turns).map(|_| Mutex::default()).collect()),
            _memory: memory,
            kept: Mutex::default(),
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
    pub(super) fn place(&self, number: u32) -> Result<Place, Failure> {
        let place = usize::try_from(number)
            .ok()
            .and_then(|number| self.places.get(number));
        place.copied().ok_or_else(|| {
            let reason = format!("partition {number} of {} does not exist", self.places.len());
            Failure::invalid("partitions", reason)
        })
    }

    /// A partition's rows. Other readers may block until they are dropped, so a caller must not hold two partitions at once.
    pub(super) fn partition(&self, place: &Place) -> Result<Partition<'_>, Failure> {
        match &self.source {
            Source::Decoded(frames) => Ok(Partition {
                frame: Cow::Borrowed(&frames[place.number]),
                _turn: None,
            }),
            Source::OnDisk(file, turns) => {
                let turn = &turns[place.number % turns.len()];
                let turn = turn.lock().unwrap_or_else(PoisonError::into_inner);
                let rows = place.first as u64..(place.first + place.rows) as u64;
                Ok(Partition {
                    frame: Cow::Owned(DatasetFile::open(file.clone())?.range(rows)?),
                    _turn: Some(turn),
                })
            }
        }
    }

    /// The data cached by earlier rounds. A task of another kind drops it, and nothing is cached without enough memory.
    pub(super) fn kept(&self, context: &Context, task: &Task) -> KeptPartitions {
        let rows = self.places.first().map_or(0, |place| place.rows_of_all as u64);
        let bytes = task.kept_bytes(rows);
        let mut kept = self.kept.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((known, _)) = kept.as_ref().filter(|_| bytes > 0) {
            return Arc::clone(known);
        }
        let new: KeptPartitions = Arc::new(self.places.iter().map(|_| Mutex::default()).collect());
        let take = || context.memory.jobs.take(Holder::unnamed(NAME), KEEPING, bytes);
        *kept = match bytes {
            0 => None,
            _ => take().ok().map(|lease| (Arc::clone(&new), lease)),
        };
        new
    }
}
