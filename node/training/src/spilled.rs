//! Bins of a training set that have no room in memory: a file without a name in the data directory, encrypted like all others. It is gone
//! when nobody has it open any more, however the node ends.
//!
//! Invariant: there is always as much room left on the disk as all such a file may take.

use std::{fs, io};

use covey_ml::boosting::binned::{Keep, Store};
use covey_runtime::byte_count::ByteCount;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_storage::NewFile;
use uuid::Uuid;

/// The share of the free disk that the bins of one training may take.
const SHARE: u64 = 2;

/// The file.
#[derive(Debug)]
struct Spilled(NewFile);

impl Store for Spilled {
    fn write(&self, place: u64, bytes: &[u8]) -> io::Result<()> {
        self.0.write_at(place, bytes)
    }

    fn read(&self, place: u64, bytes: &mut [u8]) -> io::Result<()> {
        self.0.read_at(place, bytes)
    }
}

/// Makes one of the files that take so many bytes together.
pub(super) fn keep(context: &Context, bytes: u64) -> Result<Keep, Failure> {
    context.disks.admit_file()?;
    let free = context.disks.here().0.free;
    if bytes > free / SHARE {
        let (needed, free) = (ByteCount(bytes), ByteCount(free));
        return Err(refused(io::Error::new(
            io::ErrorKind::StorageFull,
            format!("{needed} are needed, and {free} are free"),
        )));
    }
    let path = context.config.store_path(&format!("bins-{}", Uuid::new_v4()));
    let file = context.groups.statedb().encryption().create(&path);
    let file = file.map_err(refused)?;
    fs::remove_file(&path).map_err(refused)?;
    Ok(Keep::In(Box::new(Spilled(file))))
}

fn refused(error: io::Error) -> Failure {
    Failure::Unavailable {
        what: "room on the disk for growing trees on this training set".to_owned(),
        source: Some(Box::new(error)),
    }
}
