//! The storage of a node: a directory, a small file system in memory that can be filled, or one that can lose power.

use std::fs::File;
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};

use super::system::{run, run_cleanup};
use super::volatile::{DataLoss, Volatile};

/// The size of the small file system, as a mount option.
const TMPFS_SIZE: &str = "size=384m";
/// The name of the file that fills the disk.
const FILLER_FILE: &str = "filling";

/// The kind of storage that nodes use.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum DiskKind {
    /// A directory
    Directory,
    /// A small tmpfs for each node, which can become full; needs root
    Tmpfs,
    /// A FUSE file system that can become full and lose power; needs root
    Volatile,
}

/// The storage of one node.
pub(crate) struct Disk {
    kind: DiskKind,
    mount: PathBuf,
    volatile: OnceLock<Volatile>,
}

impl Disk {
    /// Storage at this mount point, which is created later by [`Disk::create`].
    pub(crate) fn plan(kind: DiskKind, mount: PathBuf) -> Self {
        let volatile = OnceLock::new();
        Self {
            kind,
            mount,
            volatile,
        }
    }

    /// The directory for the node's data.
    pub(crate) fn data(&self) -> PathBuf {
        self.mount.join("data")
    }

    /// Creates the storage, unless it exists.
    pub(crate) async fn create(&self) -> Result<()> {
        if self.mount.is_dir() {
            return Ok(());
        }
        std::fs::create_dir_all(&self.mount)
            .with_context(|| format!("cannot create {}", self.mount.display()))?;
        match self.kind {
            DiskKind::Directory => Ok(()),
            DiskKind::Tmpfs => {
                let mount_point = self.mount.display().to_string();
                run(
                    "mount",
                    &["-t", "tmpfs", "-o", TMPFS_SIZE, "covey-jepsen", &mount_point],
                )
                .await?;
                Ok(())
            }
            DiskKind::Volatile => {
                let mounted = Volatile::mount(&self.mount)?;
                self.volatile
                    .set(mounted)
                    .map_err(|_| anyhow!("the disk is already mounted"))
            }
        }
    }

    /// Deletes the node's data.
    pub(crate) fn wipe(&self) -> Result<()> {
        let data = self.data();
        match std::fs::remove_dir_all(&data) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(error).with_context(|| format!("cannot remove {}", data.display()))
            }
            _ => Ok(()),
        }
    }

    /// Fills the disk completely.
    pub(crate) async fn fill(&self) -> Result<u64> {
        match self.kind {
            DiskKind::Directory => bail!("cannot fill a plain directory: it would fill the host's disk"),
            DiskKind::Tmpfs => {}
            DiskKind::Volatile => self.volatile()?.set_full(true),
        }
        let path = self.mount.join(FILLER_FILE);
        tokio::task::spawn_blocking(move || fill_up(&path)).await?
    }

    /// Frees the space again.
    pub(crate) fn free_space(&self) -> Result<()> {
        if self.kind == DiskKind::Volatile {
            self.volatile()?.set_full(false);
            return Ok(());
        }
        std::fs::remove_file(self.mount.join(FILLER_FILE)).context("cannot remove the filler file")
    }

    /// Makes every sync take this long.
    pub(crate) fn slow_down(&self, sync: Duration) -> Result<()> {
        self.volatile()?.slow_down(sync);
        Ok(())
    }

    /// Removes the delay of syncs. Returns how many were delayed.
    pub(crate) fn speed_up(&self) -> Result<u64> {
        Ok(self.volatile()?.speed_up())
    }

    /// Cuts the power: from now on, nothing becomes durable.
    pub(crate) fn cut_power(&self) -> Result<()> {
        self.volatile()?.cut_power();
        Ok(())
    }

    /// Discards everything that was not synced, and restores the power. The node must be stopped.
    pub(crate) fn lose_power(&self, seed: u64) -> Result<DataLoss> {
        Ok(self.volatile()?.lose_power(seed))
    }

    fn volatile(&self) -> Result<&Volatile> {
        self.volatile
            .get()
            .context("power loss and slow syncs require a volatile disk")
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        if self.kind == DiskKind::Tmpfs && self.mount.is_dir() {
            run_cleanup("umount", &["-l", &self.mount.display().to_string()]);
        }
    }
}

/// Writes until the disk is full. Returns the number of written bytes.
fn fill_up(path: &Path) -> Result<u64> {
    let mut file = match File::create(path) {
        Err(error) if error.kind() == ErrorKind::StorageFull => return Ok(0),
        created => created.context("cannot fill the disk")?,
    };
    let mut bytes = 0;
    // Writes large blocks first, and then fills the remaining space with smaller ones.
    for chunk in [1 << 20, 1 << 12, 1] {
        let zeros = vec![0_u8; chunk];
        loop {
            match file.write_all(&zeros) {
                Ok(()) => bytes += chunk as u64,
                Err(error) if error.kind() == ErrorKind::StorageFull => break,
                Err(error) => return Err(error).context("cannot fill the disk"),
            }
        }
    }
    Ok(bytes)
}
