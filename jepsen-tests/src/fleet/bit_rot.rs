//! Flips random bits on a node's disk: in its log, its state or a snapshot.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use rand::Rng;
use rand::seq::SliceRandom;
use rand_xoshiro::Xoshiro256PlusPlus;

/// The role of a corrupted file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FileRole {
    /// A table of the log database.
    LogTable,
    /// The write-ahead log of the log database.
    LogJournal,
    /// A table of the state database.
    StateTable,
    /// The write-ahead log of the state database.
    StateJournal,
    Snapshot,
}

impl FileRole {
    /// All roles.
    const ALL: [Self; 5] = [
        Self::LogTable,
        Self::LogJournal,
        Self::StateTable,
        Self::StateJournal,
        Self::Snapshot,
    ];

    /// A description of the role.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::LogTable => "a table of the log",
            Self::LogJournal => "the write-ahead log of the log",
            Self::StateTable => "a table of the state",
            Self::StateJournal => "the write-ahead log of the state",
            Self::Snapshot => "a snapshot",
        }
    }

    /// Whether a running node reads such files and does not append to them.
    fn is_read_while_running(self) -> bool {
        match self {
            Self::LogTable | Self::StateTable | Self::Snapshot => true,
            Self::LogJournal | Self::StateJournal => false,
        }
    }

    /// The node's files with this role and their lengths, without empty ones.
    fn files(self, data: &Path) -> Vec<(PathBuf, u64)> {
        let (directory, extension) = match self {
            Self::LogTable => ("raft", Some("sst")),
            Self::LogJournal => ("raft", Some("log")),
            Self::StateTable => ("state/db", Some("sst")),
            Self::StateJournal => ("state/db", Some("log")),
            Self::Snapshot => ("snapshots", None),
        };
        let mut files = Vec::new();
        collect_files(&data.join(directory), &mut files);
        let fits = |path: &Path| {
            extension.is_none_or(|extension| path.extension().is_some_and(|actual| actual == extension))
        };
        files.retain(|(path, bytes)| *bytes > 0 && fits(path));
        // The file system lists files in no particular order; the choice must depend on the seed only.
        files.sort();
        files
    }
}

/// Whether the node is running while the bit is flipped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Node {
    Running,
    Stopped,
}

/// A flipped bit.
#[derive(Debug, Clone)]
pub(crate) struct BitFlip {
    /// The role of the corrupted file.
    pub(crate) role: FileRole,
    /// The path of the file.
    pub(crate) path: PathBuf,
    /// The position of the corrupted byte.
    pub(crate) offset: u64,
    /// The number of the flipped bit in the byte.
    pub(crate) bit: u8,
    /// The original byte.
    original: u8,
}

impl BitFlip {
    pub(crate) fn file_name(&self) -> String {
        let name = self.path.file_name().unwrap_or_default();
        name.to_string_lossy().into_owned()
    }

    /// Whether the corruption still exists; the file may have been deleted or rewritten.
    pub(crate) fn is_present(&self) -> Result<bool> {
        let name = || format!("cannot read {}", self.path.display());
        let file = match File::open(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
            opened => opened.with_context(name)?,
        };
        let mut byte = [0];
        match file.read_exact_at(&mut byte, self.offset) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(false),
            read => {
                read.with_context(name)?;
                Ok(byte[0] == self.original ^ (1 << self.bit))
            }
        }
    }

    /// Flips the bit back if the corruption still exists, and returns whether it did. The node must be stopped.
    pub(crate) fn undo(&self) -> Result<bool> {
        let is_present = self.is_present()?;
        if is_present {
            let name = || format!("cannot repair {}", self.path.display());
            let file = File::options().write(true).open(&self.path).with_context(name)?;
            write(&file, self.offset, self.original).with_context(name)?;
        }
        Ok(is_present)
    }
}

/// Flips a random bit in a node's data directory. Each role has the same probability, and within it each byte.
pub(crate) fn flip(data: &Path, node: Node, rng: &mut Xoshiro256PlusPlus) -> Result<BitFlip> {
    let mut roles: Vec<(FileRole, Vec<(PathBuf, u64)>)> = FileRole::ALL
        .into_iter()
        .filter(|role| node == Node::Stopped || role.is_read_while_running())
        .map(|role| (role, role.files(data)))
        .collect();
    roles.retain(|(_, files)| !files.is_empty());
    let (role, files) = roles
        .choose(rng)
        .with_context(|| format!("no file to corrupt under {}", data.display()))?;
    let (path, _) = files
        .choose_weighted(rng, |(_, bytes)| *bytes)
        .context("no file can be chosen")?;
    let name = || format!("cannot flip a bit of {}", path.display());
    let file = File::options()
        .read(true)
        .write(true)
        .open(path)
        .with_context(name)?;
    let bytes = file.metadata().with_context(name)?.len();
    let offset = rng.gen_range(0..bytes.max(1));
    let bit = rng.gen_range(0..8);
    let mut original = [0];
    file.read_exact_at(&mut original, offset).with_context(name)?;
    write(&file, offset, original[0] ^ (1 << bit)).with_context(name)?;
    Ok(BitFlip {
        role: *role,
        path: path.clone(),
        offset,
        bit,
        original: original[0],
    })
}

/// The database's own log for a file of the database, which is separate from the node's log.
pub(crate) fn database_log(path: &Path) -> String {
    let mut logs = Vec::new();
    collect_files(path.parent().unwrap_or(path), &mut logs);
    let is_log = |path: &PathBuf| {
        path.file_name()
            .is_some_and(|name| name.to_string_lossy().starts_with("LOG"))
    };
    let texts = logs
        .into_iter()
        .map(|(path, _)| path)
        .filter(is_log)
        .map(fs::read);
    let bytes: Vec<u8> = texts.filter_map(Result::ok).flatten().collect();
    String::from_utf8_lossy(&bytes).into_owned()
}

fn write(file: &File, offset: u64, byte: u8) -> io::Result<()> {
    file.write_all_at(&[byte], offset)?;
    // The corruption must survive a power failure as well.
    file.sync_all()
}

/// Collects all files below a directory, without those that are deleted meanwhile.
fn collect_files(directory: &Path, files: &mut Vec<(PathBuf, u64)>) {
    let Ok(entries) = fs::read_dir(directory) else {
        return;
    };
    for entry in entries.filter_map(Result::ok) {
        match entry.metadata() {
            Ok(metadata) if metadata.is_dir() => collect_files(&entry.path(), files),
            Ok(metadata) if metadata.is_file() => files.push((entry.path(), metadata.len())),
            _ => {}
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use rand::SeedableRng;

    use super::*;

    const FILES: [&str; 6] = [
        "raft/000007.sst",
        "raft/000008.log",
        "raft/MANIFEST-000005",
        "state/db/000009.sst",
        "state/db/000010.log",
        "snapshots/g1/0/record",
    ];

    fn node() -> tempfile::TempDir {
        let data = tempfile::tempdir().unwrap();
        for file in FILES {
            let path = data.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, [0x55; 100]).unwrap();
        }
        data
    }

    #[test]
    fn one_bit_of_one_file_is_flipped_and_flipped_back() {
        let data = node();
        let mut seen = std::collections::BTreeSet::new();
        for seed in 0..100 {
            let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
            let flipped = flip(data.path(), Node::Stopped, &mut rng).unwrap();
            seen.insert(flipped.role);
            let corrupt: Vec<(u8, u8)> = FILES
                .iter()
                .flat_map(|file| fs::read(data.path().join(file)).unwrap())
                .filter(|byte| *byte != 0x55)
                .map(|byte| (byte, byte ^ 0x55))
                .collect();
            assert_eq!(corrupt.len(), 1, "seed {seed}");
            assert_eq!(corrupt[0].1.count_ones(), 1, "seed {seed}");
            assert!(flipped.undo().unwrap() && !flipped.undo().unwrap(), "seed {seed}");
        }
        assert_eq!(seen.into_iter().collect::<Vec<_>>(), FileRole::ALL);
    }

    #[test]
    fn running_node_wal_is_spared_and_deleted_file_needs_no_repair() {
        let data = node();
        for seed in 0..50 {
            let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
            let flipped = flip(data.path(), Node::Running, &mut rng).unwrap();
            assert!(flipped.role.is_read_while_running(), "seed {seed}: {flipped:?}");
            assert!(flipped.undo().unwrap());
        }
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(1);
        let flipped = flip(data.path(), Node::Stopped, &mut rng).unwrap();
        fs::remove_file(&flipped.path).unwrap();
        assert!(!flipped.undo().unwrap());
    }
}
