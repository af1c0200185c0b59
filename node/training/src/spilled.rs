//! Spills training bins that do not fit in memory to an unlinked file in the data directory, encrypted like all others. The file
//! disappears when it is closed, however the node exits.
//!
//! Invariant: spilling leaves at least as much disk space free as the files can take.

use std::{fs, io};

use covey_ml::boosting::binned::{Keep, Store};
use covey_runtime::byte_count::ByteCount;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_storage::NewFile;
use uuid::Uuid;

/// One training's bins may use the free disk space divided by this.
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

/// Creates one of the spill files, which together take `bytes`.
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
        what: "disk space for growing trees on this training set".to_owned(),
        source: Some(Box::new(error)),
    }
}
