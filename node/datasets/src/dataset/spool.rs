//! Holds the intermediate batches of a build: in memory while the budget allows, and otherwise in an unlinked file in the data
//! directory, which is encrypted like all others and disappears when it is closed.
//!
//! Invariants: builds leave half of the memory for jobs to training, and a file leaves at least as much disk space free as it takes.

use std::sync::Arc;
use std::{fs, io};

use arrow_array::RecordBatch;
use arrow_ipc::reader::StreamReader;
use arrow_ipc::writer::StreamWriter;
use arrow_schema::ArrowError;
use arrow_select::concat::concat_batches;
use covey_features::arrays;
use covey_runtime::byte_count::ByteCount;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::memory::{Lease, LeaseOwner};
use covey_storage::NewFile;
use parking_lot::Mutex;
use uuid::Uuid;

use super::inputs::Build;
use super::memory::BUILDING;

/// Batches stay in memory while at most the budget for jobs divided by this is in use.
const MEMORY_DIVISOR: u64 = 2;
/// The owner of the reserved memory.
const OWNER: &str = "dataset build";

/// A file and an offset in it.
type FilePosition = (Arc<NewFile>, u64);

/// A store for batches. Clones share the file, which is deleted with the last of its batches.
#[derive(Clone)]
pub(super) struct Spool {
    ctx: Context,
    /// The name of the dataset, outside whose regions no file is written.
    dataset: Arc<str>,
    /// The end of the file, once a batch did not fit in memory.
    file: Arc<Mutex<Option<FilePosition>>>,
}

/// A stored batch. Clones share it.
#[derive(Clone)]
pub(super) struct SpooledBatch {
    pub(super) rows: usize,
    /// The size of its values.
    pub(super) bytes: u64,
    location: Location,
}

#[derive(Clone)]
enum Location {
    Memory(Arc<(RecordBatch, Lease)>),
    /// The offset and length of an Arrow IPC stream.
    File(Arc<NewFile>, u64, usize),
}

impl Spool {
    pub(super) fn new(build: Build<'_>) -> Self {
        Self {
            ctx: build.ctx.clone(),
            dataset: build.spec.name.as_str().into(),
            file: Arc::default(),
        }
    }

    /// Stores a batch. Blocks, and fails with a transient error if the disk is full.
    pub(super) fn put(&self, batch: RecordBatch) -> Result<SpooledBatch, Failure> {
        let rows = batch.num_rows();
        let bytes = arrays::bytes(batch.columns());
        let location = match self.reserve(batch.get_array_memory_size() as u64) {
            Some(lease) => Location::Memory(Arc::new((batch, lease))),
            None => {
                self.ctx.groups.require_inside(&self.dataset)?;
                let encoded = encode(&batch, bytes as usize).map_err(arrays::failed)?;
                self.ctx.disks.admit_file()?;
                let (file, offset) = self.allocate(encoded.len() as u64).map_err(disk_error)?;
                file.write_at(offset, &encoded).map_err(disk_error)?;
                Location::File(file, offset, encoded.len())
            }
        };
        Ok(SpooledBatch {
            rows,
            bytes,
            location,
        })
    }

    fn reserve(&self, bytes: u64) -> Option<Lease> {
        fail::fail_point!("build::spill", |_| None);
        let budget = &self.ctx.memory.jobs;
        if budget.used() + bytes > budget.caller_limit() / MEMORY_DIVISOR {
            return None;
        }
        budget.reserve(LeaseOwner::unique(OWNER), BUILDING, bytes).ok()
    }

    /// The file, and the offset of `bytes` unused bytes in it.
    fn allocate(&self, bytes: u64) -> io::Result<FilePosition> {
        let mut state = self.file.lock();
        let (file, offset) = match &*state {
            Some((file, length)) => (Arc::clone(file), *length),
            None => {
                fail::fail_point!("build::disk_full", |_| Err(io::ErrorKind::StorageFull.into()));
                let path = self.ctx.config.store_path(&format!("join-{}", Uuid::new_v4()));
                let file = self.ctx.groups.statedb().encryption().create(&path)?;
                fs::remove_file(&path)?;
                (Arc::new(file), 0)
            }
        };
        let length = offset + bytes;
        let (volume, _) = self.ctx.disks.local();
        let is_measured = volume.bytes > 0;
        if is_measured && length > volume.free {
            let length = ByteCount(length);
            let free = ByteCount(volume.free);
            let reason = format!("a temporary file has reached {length}, and only {free} are free");
            return Err(io::Error::new(io::ErrorKind::StorageFull, reason));
        }
        *state = Some((Arc::clone(&file), length));
        Ok((file, offset))
    }
}

impl SpooledBatch {
    /// The batch. Blocks.
    pub(super) fn load(&self) -> Result<RecordBatch, Failure> {
        let (file, offset, length) = match &self.location {
            Location::Memory(held) => return Ok(held.0.clone()),
            Location::File(file, offset, length) => (file, *offset, *length),
        };
        let what = "reading a temporary file of a build";
        let mut encoded = vec![0; length];
        file.read_at(offset, &mut encoded)
            .map_err(|error| Failure::internal(what, error))?;
        let mut reader = StreamReader::try_new(&encoded[..], None).map_err(arrays::failed)?;
        let batch = reader.next().transpose().map_err(arrays::failed)?;
        batch.ok_or_else(|| Failure::internal(what, "a batch is missing"))
    }
}

/// The rows of at least one batch, in their order. Blocks.
pub(super) fn load_all(batches: Vec<SpooledBatch>) -> Result<RecordBatch, Failure> {
    let loaded = batches.iter().map(SpooledBatch::load);
    let loaded: Vec<RecordBatch> = loaded.collect::<Result<_, _>>()?;
    concat_batches(&loaded[0].schema(), &loaded).map_err(arrays::failed)
}

/// The size of the values in these batches.
pub(super) fn total_bytes(batches: &[SpooledBatch]) -> u64 {
    batches.iter().map(|batch| batch.bytes).sum()
}

fn encode(batch: &RecordBatch, capacity: usize) -> Result<Vec<u8>, ArrowError> {
    let mut writer = StreamWriter::try_new(Vec::with_capacity(capacity + capacity / 8), &batch.schema())?;
    writer.write(batch)?;
    writer.into_inner()
}

fn disk_error(error: io::Error) -> Failure {
    Failure::Unavailable {
        what: "disk space for the temporary files of this training set".to_owned(),
        source: Some(Box::new(error)),
    }
}
