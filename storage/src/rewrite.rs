//! Rewrites a database to get rid of a corrupt block.
//!
//! Erasing a group hides its data, but a corrupt block stays in its file until a compaction reads it, and RocksDB then stops
//! writes for all groups. A rewrite is therefore requested when a corrupt group is erased or a corrupt block stops the database.
//! The next start copies all intact data into a new database, which replaces the old one.
//!
//! 1. Build the new database next to the old one.
//! 2. Move the old one aside.
//! 3. Move the new one into its place.
//! 4. Remove the old one, then the request.
//!
//! A crash before step 2 leaves the old database and a partial new one, which is removed. After step 2, the new database is
//! complete and the next start resumes at step 3.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use crate::error::Error;
use crate::files;

/// The sibling paths used by a rewrite.
pub(crate) struct Rewrite {
    directory: PathBuf,
    request: PathBuf,
    old: PathBuf,
    /// The database being rewritten.
    pub(crate) current: PathBuf,
    /// Its replacement.
    pub(crate) new: PathBuf,
    /// Scratch directory for building the new database.
    pub(crate) work: PathBuf,
}

impl Rewrite {
    /// The rewrite of the database in a directory.
    pub(crate) fn new(current: &Path) -> Self {
        let sibling = |suffix: &str| {
            let mut name = OsString::from(current);
            name.push(suffix);
            PathBuf::from(name)
        };
        let parent = current.parent().filter(|parent| !parent.as_os_str().is_empty());
        Self {
            directory: parent.unwrap_or(Path::new(".")).to_owned(),
            request: sibling(".rewrite"),
            old: sibling(".old"),
            current: current.to_owned(),
            new: sibling(".new"),
            work: sibling(".rewriting"),
        }
    }

    /// Requests the rewrite at the next start.
    pub(crate) fn request(&self) -> Result<(), Error> {
        let file = File::create(&self.request).map_err(Error::file("create", &self.request))?;
        file.sync_all().map_err(Error::file("sync", &self.request))?;
        files::sync_dir(&self.directory)
    }

    /// Whether the next start will rewrite the database.
    pub(crate) fn is_requested(&self) -> bool {
        self.request.exists()
    }

    /// Logs that a corrupt block stopped the database, and requests a rewrite.
    pub(crate) fn report_corruption(&self, damage: &str) {
        let path = self.current.display();
        tracing::error!(%path, damage, "a corrupt block stopped the database; it will be rewritten at the next start");
        if let Err(error) = self.request() {
            tracing::error!(%error, "failed to persist the rewrite request");
        }
    }

    /// Finishes an interrupted rewrite and runs a requested one. `build` must build the new database durably.
    pub(crate) fn finish(&self, build: impl FnOnce(&Self) -> Result<(), Error>) -> Result<(), Error> {
        if !self.current.exists() && self.new.exists() {
            rename(&self.new, &self.current)?;
            files::sync_dir(&self.directory)?;
        }
        for leftover in [&self.new, &self.old, &self.work] {
            files::remove_dir(leftover)?;
        }
        if !self.request.exists() {
            return Ok(());
        }
        if self.current.exists() {
            tracing::warn!(path = %self.current.display(), "rewriting the database because corruption was detected");
            build(self)?;
            files::remove_dir(&self.work)?;
            fault!("rewrite::made");
            rename(&self.current, &self.old)?;
            fault!("rewrite::moved_aside");
            rename(&self.new, &self.current)?;
            files::sync_dir(&self.directory)?;
            fault!("rewrite::moved");
            files::remove_dir(&self.old)?;
        }
        fs::remove_file(&self.request).map_err(Error::file("remove", &self.request))?;
        files::sync_dir(&self.directory)
    }

    /// Removes the database and any leftovers from a rewrite.
    pub(crate) fn remove_all(&self) -> Result<(), Error> {
        for part in [&self.new, &self.old, &self.work, &self.current] {
            files::remove_dir(part)?;
        }
        match fs::remove_file(&self.request) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(Error::file("remove", &self.request)(error))
            }
            _ => files::sync_dir(&self.directory),
        }
    }
}

fn rename(from: &Path, to: &Path) -> Result<(), Error> {
    fs::rename(from, to).map_err(Error::file("rename", from))
}
