//! File liveness. A chunk referenced by a record is stored on every replica of that record's group; unreferenced chunks may be
//! deleted.
//!
//! Invariant: scanning from each of [`scan_start_keys`] finds every record for which [`referenced_by`] returns a file.

use crate::id::Timestamp;
use crate::key::Key;
use crate::record::Record;
use crate::registry::Artifact;

/// The first possible key of each kind of record that references files.
pub fn scan_start_keys() -> Vec<Key> {
    vec![
        Key::ModelVersion(String::new(), 0),
        Key::Dataset(String::new(), 0),
        Key::Job(String::new()),
        Key::RunFile(String::new(), String::new()),
    ]
}

/// The files that a record keeps alive.
pub fn referenced_by(record: &Record) -> Vec<&Artifact> {
    match erased_at(record) {
        // The record remains, but its files must be deleted.
        Some(_) => Vec::new(),
        None => record.files(),
    }
}

/// When the files of a record were erased; `None` if they were not.
pub const fn erased_at(record: &Record) -> Option<Timestamp> {
    if let Record::Dataset(manifest) = record {
        manifest.erased_at
    } else if let Record::Job(job) = record {
        job.erased_at
    } else {
        None
    }
}
