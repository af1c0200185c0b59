//! The wall clocks of the nodes. For each node a file contains its offset from the clock of this machine.
//!
//! Invariant: all nodes have the same date, including those that are down or not started yet. A fault on a single clock moves it
//! relative to this common time, and then back to it.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicI64, Ordering};

use anyhow::{Context, Result};
use tokio::process::Command;

/// The path at which Debian installs libfaketime, below `/usr/lib/<architecture>`.
const FAKETIME: &str = "faketime/libfaketimeMT.so.1";

/// The seconds that a next-day fault advances all clocks: one hour more than a group's 24-hour deduplication window.
pub(crate) const DAY: i64 = 25 * 3_600;
/// The maximum number of next-day faults per run.
pub(crate) const DAYS_MAX: i64 = 8;

/// The clocks of a fleet.
pub(crate) struct Clocks {
    files: Vec<PathBuf>,
    days: AtomicI64,
}

impl Clocks {
    /// Whether libfaketime is installed.
    pub(crate) fn is_supported() -> bool {
        faketime().is_some()
    }

    /// Creates unshifted clocks for `count` nodes, with their files in `directory`.
    pub(super) fn create(directory: &Path, count: usize) -> Result<Self> {
        let clocks = Self {
            files: (1..=count).map(|number| file(directory, number)).collect(),
            days: AtomicI64::new(0),
        };
        clocks.set_all(0)?;
        Ok(clocks)
    }

    /// The seconds by which all clocks are ahead of this machine's clock.
    pub(crate) fn ahead(&self) -> i64 {
        self.days.load(Ordering::Relaxed) * DAY
    }

    /// Moves a node's clock by this many seconds relative to the other nodes; 0 corrects it.
    pub(crate) fn set_skew(&self, number: usize, seconds: i64) -> Result<()> {
        set(&self.files[number - 1], self.ahead() + seconds)
    }

    /// Advances all clocks permanently by [`DAY`]. Returns false if the run has used up its days.
    pub(crate) fn next_day(&self) -> Result<bool> {
        let days = self.days.load(Ordering::Relaxed);
        if days == DAYS_MAX {
            return Ok(false);
        }
        self.set_all((days + 1) * DAY)?;
        self.days.store(days + 1, Ordering::Relaxed);
        Ok(true)
    }

    fn set_all(&self, seconds: i64) -> Result<()> {
        self.files.iter().try_for_each(|file| set(file, seconds))
    }
}

/// The file with the clock offset of a node.
fn file(directory: &Path, number: usize) -> PathBuf {
    directory.join(format!("node-{number}.clock"))
}

fn set(file: &Path, seconds: i64) -> Result<()> {
    // Replaces the file atomically, so that the process never reads an incomplete one.
    let new = file.with_extension("new");
    std::fs::write(&new, format!("{seconds:+}"))
        .and_then(|()| std::fs::rename(&new, file))
        .with_context(|| format!("cannot write {}", file.display()))
}

/// Makes the process of a node use the clock of the fleet in `directory`. Its monotonic clock is not changed, as on a machine
/// whose time is set.
pub(super) fn apply_faketime(command: &mut Command, directory: &Path, number: usize) {
    if let Some(library) = faketime() {
        command
            .env("LD_PRELOAD", library)
            .env("FAKETIME_TIMESTAMP_FILE", file(directory, number))
            .env("FAKETIME_CACHE_DURATION", "1")
            .env("FAKETIME_DONT_FAKE_MONOTONIC", "1")
            .env("NO_FAKE_STAT", "1");
    }
}

/// The path of libfaketime, if it is installed.
fn faketime() -> Option<PathBuf> {
    let directories = std::fs::read_dir("/usr/lib").ok()?.filter_map(Result::ok);
    directories
        .map(|directory| directory.path().join(FAKETIME))
        .find(|library| library.is_file())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skew_is_relative_to_the_shared_day_and_days_are_limited() {
        let directory = tempfile::tempdir().unwrap();
        let clocks = Clocks::create(directory.path(), 3).unwrap();
        let offsets =
            || [1, 2, 3].map(|number| std::fs::read_to_string(file(directory.path(), number)).unwrap());
        assert_eq!(offsets(), ["+0"; 3]);
        clocks.set_skew(2, -30).unwrap();
        assert_eq!(offsets(), ["+0", "-30", "+0"]);
        assert!(clocks.next_day().unwrap());
        assert_eq!(offsets(), ["+90000"; 3]);
        clocks.set_skew(2, -30).unwrap();
        assert_eq!(offsets(), ["+90000", "+89970", "+90000"]);
        clocks.set_skew(2, 0).unwrap();
        assert_eq!(offsets(), ["+90000"; 3]);
        let mut more = 0;
        for _ in 0..=DAYS_MAX {
            if clocks.next_day().unwrap() {
                more += 1;
            }
        }
        assert_eq!(more, DAYS_MAX - 1);
        assert_eq!(clocks.ahead(), DAYS_MAX * DAY);
    }
}
