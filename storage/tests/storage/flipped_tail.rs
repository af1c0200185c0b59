//! Bit flips in record headers at the end of a WAL, which resemble torn writes.

use std::fs;
use std::path::PathBuf;

use covey_state::GroupId;
use covey_storage::{Error, RaftDb, RaftDbConfig};
use tempfile::TempDir;

use crate::storage::sample::{durably, log_entries};

const ID: GroupId = GroupId::new(1);
/// Checksum, length and type come before the bytes of a record.
const LENGTH_OFFSET: usize = 4;
const TYPE_OFFSET: usize = 6;

fn open(directory: &TempDir) -> Result<RaftDb, Error> {
    RaftDb::open(directory.path(), RaftDbConfig::default())
}

/// Writes a log of three synced jobs. Returns the file and the offset of its last record.
fn write_log(directory: &TempDir) -> (PathBuf, usize) {
    let db = open(directory).unwrap();
    let mut record_start = 0;
    let files = || {
        fs::read_dir(directory.path())
            .unwrap()
            .map(|entry| entry.unwrap().path())
    };
    let file = files()
        .find(|path| path.extension().is_some_and(|extension| extension == "log"))
        .unwrap();
    for job in 0..3 {
        record_start = usize::try_from(fs::metadata(&file).unwrap().len()).unwrap();
        durably(|done| db.group(ID).append(log_entries(ID, job * 2..job * 2 + 2), done)).unwrap();
    }
    (file, record_start)
}

fn flip(file: &PathBuf, offset: usize, bit: u32) {
    let mut bytes = fs::read(file).unwrap();
    bytes[offset] ^= 1 << bit;
    fs::write(file, bytes).unwrap();
}

#[test]
fn bit_flip_in_last_record_length_is_not_treated_as_torn_tail() {
    for offset in [LENGTH_OFFSET, LENGTH_OFFSET + 1] {
        for bit in 0..8 {
            let directory = TempDir::new().unwrap();
            let (file, record_start) = write_log(&directory);
            flip(&file, record_start + offset, bit);
            let error = open(&directory).err().unwrap();
            assert!(error.is_corruption(), "byte {offset}, bit {bit}: {error}");
            assert!(
                error.to_string().contains(&*directory.path().to_string_lossy()),
                "{error}"
            );
        }
    }
}

#[test]
fn bit_flip_in_record_type_fails_instead_of_hanging() {
    for bit in 0..8 {
        let directory = TempDir::new().unwrap();
        let (file, record_start) = write_log(&directory);
        flip(&file, record_start + TYPE_OFFSET, bit);
        let error = open(&directory).err().unwrap();
        assert!(error.is_corruption(), "bit {bit}: {error}");
    }
}
