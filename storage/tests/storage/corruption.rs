//! A bit flip in any file is detected and reported, and the corrupt data is never served.

use std::fs;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use covey_state::{Change, GroupId, Key, Record, Row, StateReader, Value};
use covey_storage::{ArtifactStore, Position, Split, StateDb, StateDbConfig};
use rocksdb::{DB, Options};
use tempfile::TempDir;

use crate::storage::sample::{apply, contents, noise, row, storage_error};

const ID: GroupId = GroupId::new(2);
const NEIGHBOUR: GroupId = GroupId::new(3);
/// Larger than a table block, so that every value has a block to itself.
const LARGE: usize = 20_000;

pub(crate) fn files_with_suffix(directory: &Path, suffix: &str) -> Vec<PathBuf> {
    let files = fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    files
        .filter(|path| path.to_string_lossy().ends_with(suffix))
        .collect()
}

/// Flips one bit in the only occurrence of `needle` in the files.
pub(crate) fn flip_where(files: &[PathBuf], needle: &[u8]) {
    let mut flipped = 0;
    for path in files {
        let mut bytes = fs::read(path).unwrap();
        let offsets: Vec<usize> = bytes
            .windows(needle.len())
            .enumerate()
            .filter(|(_, window)| *window == needle)
            .map(|(at, _)| at)
            .collect();
        for at in offsets {
            bytes[at + needle.len() / 2] ^= 0x10;
            fs::write(path, &bytes).unwrap();
            flipped += 1;
        }
    }
    assert_eq!(flipped, 1, "the needle must occur exactly once in {files:?}");
}

pub(crate) fn flip_value(put: impl FnOnce(&[u8]) -> Result<(), rocksdb::Error>, mut value: Vec<u8>) {
    let middle = value.len() / 2;
    value[middle] ^= 1;
    put(&value).unwrap();
}

fn open_state(directory: &TempDir) -> StateDb {
    StateDb::open(directory.path(), StateDbConfig::default()).unwrap()
}

/// A row with an incompressible string as large as a block.
fn large_row(number: u64) -> Row {
    let text = noise(ID, number, LARGE)
        .iter()
        .map(|byte| char::from(33 + byte % 90))
        .collect();
    Row {
        values: vec![Value::String(text)],
        ..row(number)
    }
}

fn large_key(number: i64) -> Key {
    Key::Latest(
        covey_state::entity::EntityKey::integer(number),
        covey_state::ViewId::new(1),
    )
}

fn write_large_rows(directory: &TempDir) {
    let group = open_state(directory).group(ID);
    let changes =
        (0..5).map(|number| Change::Put(large_key(number), Record::Row(large_row(number.cast_unsigned()))));
    apply(&group, changes.collect(), "applied");
}

/// Asserts that every read of the corrupt row fails, other rows are served, and exports fail.
fn assert_row_3_is_corrupt(directory: &TempDir) {
    let group = open_state(directory).group(ID);
    let view = group.read();
    for fault in [
        view.get(&large_key(3)).unwrap_err(),
        view.get_many(&[large_key(2), large_key(3)]).unwrap_err(),
        contents(&view).unwrap_err(),
    ] {
        let error = storage_error(&fault);
        assert!(error.is_corruption(), "{error}");
        assert!(
            error
                .to_string()
                .starts_with("state of group g2, table latest, key Latest("),
            "{error}"
        );
    }
    assert_eq!(view.get(&large_key(2)).unwrap(), Some(Record::Row(large_row(2))));
    let files = TempDir::new().unwrap();
    assert!(group.export(files.path()).unwrap_err().is_corruption());
    let whole = Split::At(vec![Position::end()]);
    let error = view.checksums(&Position::default(), &whole).unwrap_err();
    assert!(error.is_corruption(), "{error}");
    let message = error.to_string();
    assert!(
        message.contains("table latest, key Latest(") && message.contains(".sst"),
        "{message}"
    );
}

#[test]
fn bit_flip_in_state_table_is_reported() {
    let directory = TempDir::new().unwrap();
    write_large_rows(&directory);
    drop(open_state(&directory));
    let Value::String(text) = &large_row(3).values[0] else {
        unreachable!("the row holds a string")
    };
    let tables = files_with_suffix(&directory.path().join("db"), ".sst");
    flip_where(&tables, &text.as_bytes()[100..140]);
    assert_row_3_is_corrupt(&directory);
}

#[test]
fn bit_flip_in_group_marker_is_reported_on_open() {
    let directory = TempDir::new().unwrap();
    {
        let db = open_state(&directory);
        apply(
            &db.group(ID),
            crate::storage::sample::puts(1, 3),
            "a marker that stands in one place",
        );
    }
    drop(open_state(&directory));
    let tables = files_with_suffix(&directory.path().join("db"), ".sst");
    flip_where(&tables, b"a marker that stands in one place");
    let opened = StateDb::open(directory.path(), StateDbConfig::default());
    let error = opened.map(drop).unwrap_err();
    assert!(error.is_corruption(), "{error}");
}

#[test]
fn record_checksum_detects_corruption_before_write() {
    let directory = TempDir::new().unwrap();
    write_large_rows(&directory);
    let tables = ["default", "records", "latest", "history", "tiles"];
    let raw = DB::open_cf(&Options::default(), directory.path().join("db"), tables).unwrap();
    let latest = raw.cf_handle("latest").unwrap();
    let key = raw
        .iterator_cf(latest, rocksdb::IteratorMode::Start)
        .nth(3)
        .unwrap()
        .unwrap()
        .0;
    flip_value(
        |value| raw.put_cf(latest, &key, value),
        raw.get_cf(latest, &key).unwrap().unwrap(),
    );
    drop(raw);
    assert_row_3_is_corrupt(&directory);
}

#[test]
fn rewrite_removes_corrupt_block_of_erased_group() {
    let directory = TempDir::new().unwrap();
    write_large_rows(&directory);
    {
        let db = open_state(&directory);
        apply(
            &db.group(NEIGHBOUR),
            crate::storage::sample::puts(1, 9),
            "neighbour",
        );
    }
    drop(open_state(&directory));
    let Value::String(text) = &large_row(3).values[0] else {
        unreachable!("the row holds a string")
    };
    let tables = || files_with_suffix(&directory.path().join("db"), ".sst");
    flip_where(&tables(), &text.as_bytes()[100..140]);
    let db = open_state(&directory);
    let expected = contents(&db.group(NEIGHBOUR).read()).unwrap();
    db.group(ID).clear().unwrap();
    db.rewrite_at_next_start().unwrap();
    drop(db);
    let db = open_state(&directory);
    assert_eq!(contents(&db.group(NEIGHBOUR).read()).unwrap(), expected);
    assert_eq!(
        db.group(NEIGHBOUR).applied().unwrap(),
        Some(Bytes::from_static(b"neighbour"))
    );
    assert_eq!(db.groups().unwrap(), [NEIGHBOUR]);
    drop(db);
    let corrupt_files = tables()
        .iter()
        .filter(|path| {
            let bytes = fs::read(path).unwrap();
            bytes
                .windows(40)
                .any(|window| *window == text.as_bytes()[200..240])
        })
        .count();
    assert_eq!(corrupt_files, 0, "no file contains the corrupt block");
    assert!(
        !directory.path().join("db.rewrite").exists(),
        "it is not rewritten again"
    );
}

#[test]
fn rewrite_drops_only_the_corrupt_group() {
    let directory = TempDir::new().unwrap();
    write_large_rows(&directory);
    apply(
        &open_state(&directory).group(NEIGHBOUR),
        crate::storage::sample::puts(1, 9),
        "neighbour",
    );
    drop(open_state(&directory));
    let Value::String(text) = &large_row(3).values[0] else {
        unreachable!("the row holds a string")
    };
    flip_where(
        &files_with_suffix(&directory.path().join("db"), ".sst"),
        &text.as_bytes()[100..140],
    );
    open_state(&directory).rewrite_at_next_start().unwrap();
    assert_eq!(open_state(&directory).groups().unwrap(), [NEIGHBOUR]);
}

#[test]
fn bit_flip_in_artifact_is_reported_and_repaired_by_put() {
    let directory = TempDir::new().unwrap();
    let store = ArtifactStore::open(directory.path()).unwrap();
    let chunk = noise(ID, 1, 5_000);
    let digest = store.put(&chunk).unwrap();
    let bucket = directory.path().join(&digest.to_string()[..2]);
    flip_where(&files_with_suffix(&bucket, &digest.to_string()), &chunk[100..140]);
    let error = store.get(digest).unwrap_err();
    assert!(error.is_corruption(), "{error}");
    assert!(
        error.to_string().starts_with(&format!("artifact {digest} in")),
        "{error}"
    );
    store.put(&chunk).unwrap();
    assert_eq!(store.get(digest).unwrap(), chunk);
}
