//! A disk that can lose power and can be slow: a file system in memory, mounted through FUSE. It tracks what has been synced, and
//! discards the rest on demand.
//!
//! The module implements the FUSE protocol itself, because it needs only twenty of the kernel's requests. It gives the guarantees
//! of a journaling file system: synced bytes survive; of unsynced appends any prefix may survive; a name is durable after a sync
//! of its directory or its file; a rename is atomic.

mod bytes;
mod hardware;
mod server;
mod volume;
mod wire;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use parking_lot::Mutex;
use rand::SeedableRng;
use rand_xoshiro::Xoshiro256PlusPlus;

pub(crate) use bytes::DataLoss;
use volume::Volume;

/// A mounted file system; dropping it unmounts it.
pub(crate) struct Volatile {
    mount: PathBuf,
    volume: Arc<Mutex<Volume>>,
}

impl Volatile {
    /// Mounts an empty file system on an existing directory.
    pub(crate) fn mount(mount_point: &Path) -> Result<Self> {
        let volume = Arc::new(Mutex::new(Volume::new()));
        let device = server::attach(mount_point)
            .with_context(|| format!("cannot mount on {}", mount_point.display()))?;
        let served = volume.clone();
        std::thread::Builder::new()
            .name("volatile".to_owned())
            .spawn(move || server::serve(&device, &served))
            .context("cannot spawn the FUSE thread")?;
        Ok(Self {
            mount: mount_point.to_owned(),
            volume,
        })
    }

    /// Cuts the power: from now on nothing becomes durable, not even by syncs in progress. This must precede the kill of
    /// a process, because a killed process still waits for its sync to finish, while a power failure does not.
    pub(crate) fn cut_power(&self) {
        self.volume().hardware.cut_power();
    }

    /// Discards everything that was not synced, and restores the power. The processes that used the file system must have exited.
    pub(crate) fn lose_power(&self, seed: u64) -> DataLoss {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        self.volume().lose_power(&mut rng)
    }

    /// Sets whether the disk is full.
    pub(crate) fn set_full(&self, full: bool) {
        self.volume().set_full(full);
    }

    /// Makes every sync take this long.
    pub(crate) fn slow_down(&self, sync: Duration) {
        self.volume().hardware.slow_down(sync);
    }

    /// Removes the delay of syncs. Returns how many were delayed.
    pub(crate) fn speed_up(&self) -> u64 {
        self.volume().hardware.speed_up()
    }

    fn volume(&self) -> parking_lot::MutexGuard<'_, Volume> {
        self.volume.lock()
    }
}

impl Drop for Volatile {
    fn drop(&mut self) {
        // An error means that the file system has already been unmounted.
        let _ = rustix::mount::unmount(&self.mount, rustix::mount::UnmountFlags::DETACH);
    }
}
