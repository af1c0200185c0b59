//! Spills training bins that do not fit in memory to an unlinked file in the data directory, encrypted like all others. The file
//! disappears when it is closed, however the node exits.
//!
//! Invariant: spilling leaves at least as much disk space free as the files can take.

use std::{fs, io};

use covey_ml::boosting::binned::{BinStorage, Store};
use covey_runtime::byte_count::ByteCount;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_storage::NewFile;
use uuid::Uuid;

/// One training's bins may use the free disk space divided by this.
const FREE_SPACE_DIVISOR: u64 = 2;

#[derive(Debug)]
struct SpillFile(NewFile);

impl Store for SpillFile {
    fn write(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.0.write_at(offset, bytes)
    }

    fn read(&self, offset: u64, bytes: &mut [u8]) -> io::Result<()> {
        self.0.read_at(offset, bytes)
    }
}

/// Creates one of the spill files, which together take `bytes`.
pub(crate) fn create(context: &Context, bytes: u64) -> Result<BinStorage, Failure> {
    context.disks.admit_file()?;
    let free = context.disks.local().0.free;
    if bytes > free / FREE_SPACE_DIVISOR {
        let needed = ByteCount(bytes);
        let free = ByteCount(free);
        return Err(disk_error(io::Error::new(
            io::ErrorKind::StorageFull,
            format!("{needed} are needed, and {free} are free"),
        )));
    }
    let path = context.config.store_path(&format!("bins-{}", Uuid::new_v4()));
    let file = context.groups.statedb().encryption().create(&path);
    let file = file.map_err(disk_error)?;
    fs::remove_file(&path).map_err(disk_error)?;
    Ok(BinStorage::Spilled(Box::new(SpillFile(file))))
}

fn disk_error(error: io::Error) -> Failure {
    Failure::Unavailable {
        what: "disk space for growing trees on this training set".to_owned(),
        source: Some(Box::new(error)),
    }
}
