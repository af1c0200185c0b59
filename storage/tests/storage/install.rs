//! Exports and installs: an installed group equals the exported one, and other groups are not affected.

use std::fs;

use covey_state::{GroupId, ViewId};
use covey_storage::{Error, StateDb, StateDbConfig};
use tempfile::TempDir;

use crate::storage::sample::{apply, contents, puts};

const ID: GroupId = GroupId::new(5);

/// Small files, so that a table needs several.
fn config() -> StateDbConfig {
    StateDbConfig {
        export_file_bytes: 2_000,
        ..StateDbConfig::default()
    }
}

fn open(directory: &TempDir) -> StateDb {
    StateDb::open(directory.path(), config()).unwrap()
}

#[test]
fn install_replaces_existing_data() {
    let source_dir = TempDir::new().unwrap();
    let target_dir = TempDir::new().unwrap();
    let files = TempDir::new().unwrap();
    let source = open(&source_dir);
    apply(&source.group(ID), puts(1, 300), "at 300");
    apply(&source.group(GroupId::new(6)), puts(9, 3), "not exported");
    let manifest = source.group(ID).export(files.path()).unwrap();
    apply(&source.group(ID), puts(2, 3), "after the export");
    assert!(manifest.files.len() > 3, "{} files", manifest.files.len());
    assert_eq!(manifest.files.iter().map(|file| file.keys).sum::<u64>(), 901);

    let target = open(&target_dir);
    for neighbour in [4, 6] {
        apply(
            &target.group(GroupId::new(neighbour)),
            puts(neighbour, 4),
            "neighbour",
        );
    }
    apply(&target.group(ID), puts(7, 400), "old");
    let old = target.group(ID).read();
    let neighbours = [4, 6].map(|id| contents(&target.group(GroupId::new(id)).read()).unwrap());
    target.group(ID).install(&manifest, files.path()).unwrap();

    let mut expected = contents(&source.group(ID).read()).unwrap();
    let installed = contents(&target.group(ID).read()).unwrap();
    for change in puts(2, 3) {
        if let covey_state::Change::Put(key, _) = change {
            expected.remove(&key);
        }
    }
    let mut unchanged = installed.clone();
    unchanged.retain(|key, _| expected.contains_key(key));
    assert_eq!(unchanged, expected);
    assert_eq!(installed.len(), 901);
    assert_eq!(target.group(ID).applied().unwrap().unwrap(), "at 300");
    assert_eq!(contents(&old).unwrap().len(), 1201, "an older view is unaffected");

    drop((old, target));
    let target = open(&target_dir);
    assert_eq!(contents(&target.group(ID).read()).unwrap(), installed);
    assert_eq!(
        [4, 6].map(|id| contents(&target.group(GroupId::new(id)).read()).unwrap()),
        neighbours
    );
}

#[test]
fn install_through_stale_handle_does_not_restore_erased_group() {
    let source_dir = TempDir::new().unwrap();
    let target_dir = TempDir::new().unwrap();
    let files = TempDir::new().unwrap();
    let source = open(&source_dir).group(ID);
    apply(&source, puts(1, 20), "source");
    let manifest = source.export(files.path()).unwrap();
    let db = open(&target_dir);
    let stale = db.group(ID);
    db.group(ID).clear().unwrap();
    let result = stale.install(&manifest, files.path());
    assert!(matches!(result, Err(Error::Erased { .. })), "{result:?}");
    assert!(contents(&db.group(ID).read()).unwrap().is_empty());
    drop((stale, db));
    let db = open(&target_dir);
    assert_eq!(db.groups().unwrap(), []);
    assert_eq!(
        fs::read_dir(target_dir.path().join("installing"))
            .unwrap()
            .count(),
        0
    );
}

#[test]
fn empty_group_exports_and_installs() {
    let source_dir = TempDir::new().unwrap();
    let target_dir = TempDir::new().unwrap();
    let files = TempDir::new().unwrap();
    let manifest = open(&source_dir).group(ID).export(files.path()).unwrap();
    assert_eq!((manifest.applied.clone(), manifest.bytes()), (None, 0));
    let target = open(&target_dir).group(ID);
    apply(&target, puts(1, 2), "old");
    target.install(&manifest, files.path()).unwrap();
    assert!(contents(&target.read()).unwrap().is_empty());
    assert_eq!(target.applied().unwrap(), None);
}

#[test]
fn group_accepts_writes_and_installs_after_install() {
    let source_dir = TempDir::new().unwrap();
    let target_dir = TempDir::new().unwrap();
    let source = open(&source_dir).group(ID);
    let target = open(&target_dir).group(ID);
    for round in 0..3 {
        let files = TempDir::new().unwrap();
        apply(&source, puts(round, 20), "source");
        let manifest = source.export(files.path()).unwrap();
        target.install(&manifest, files.path()).unwrap();
        assert_eq!(
            contents(&target.read()).unwrap(),
            contents(&source.read()).unwrap()
        );
        apply(&target, puts(round + 100, 5), "target");
        assert!(contents(&target.read()).unwrap().len() > contents(&source.read()).unwrap().len());
    }
}

#[test]
fn corrupt_or_mismatched_snapshot_changes_nothing() {
    let source_dir = TempDir::new().unwrap();
    let files = TempDir::new().unwrap();
    let db = open(&source_dir);
    apply(&db.group(ID), puts(1, 100), "applied");
    let manifest = db.group(ID).export(files.path()).unwrap();
    let before = contents(&db.group(ID).read()).unwrap();
    let error = db.group(GroupId::new(6)).install(&manifest, files.path());
    assert!(matches!(error, Err(Error::WrongGroup { .. })), "{error:?}");

    let name = &manifest.files.last().unwrap().name;
    let path = files.path().join(name);
    let mut bytes = fs::read(&path).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 4;
    fs::write(&path, bytes).unwrap();
    let error = db.group(ID).install(&manifest, files.path()).unwrap_err();
    assert!(error.is_corruption(), "{error}");
    assert!(error.to_string().contains(name), "{error}");

    fs::remove_file(&path).unwrap();
    let error = db.group(ID).install(&manifest, files.path());
    assert!(matches!(error, Err(Error::File { .. })), "{error:?}");
    assert_eq!(contents(&db.group(ID).read()).unwrap(), before);
    drop(db);
    assert_eq!(contents(&open(&source_dir).group(ID).read()).unwrap(), before);
}

#[test]
fn snapshot_files_are_ingested_without_copying() {
    use std::os::unix::fs::MetadataExt as _;
    let source_dir = TempDir::new().unwrap();
    let target_dir = TempDir::new().unwrap();
    let files = TempDir::new().unwrap();
    let source = open(&source_dir).group(ID);
    apply(&source, puts(1, 300), "source");
    let manifest = source.export(files.path()).unwrap();
    let inode = |path: &std::path::Path| fs::metadata(path).unwrap().ino();
    let sent: std::collections::BTreeSet<u64> = manifest
        .files
        .iter()
        .map(|file| inode(&files.path().join(&file.name)))
        .collect();
    let db = open(&target_dir);
    db.group(ID).install(&manifest, files.path()).unwrap();
    let tables = fs::read_dir(target_dir.path().join("db")).unwrap();
    let inodes = tables.map(|entry| inode(&entry.unwrap().path()));
    assert_eq!(inodes.filter(|inodes| sent.contains(inodes)).count(), sent.len());
    // The receiver may delete the files after the install.
    drop(files);
    drop(db);
    assert_eq!(
        contents(&open(&target_dir).group(ID).read()).unwrap(),
        contents(&source.read()).unwrap()
    );
}

#[test]
fn large_install_succeeds_while_old_view_is_open() {
    let source_dir = TempDir::new().unwrap();
    let target_dir = TempDir::new().unwrap();
    let files = TempDir::new().unwrap();
    let source = open(&source_dir).group(ID);
    let target = open(&target_dir).group(ID);
    apply(&source, puts(1, 2_000), "source");
    apply(&target, puts(7, 2_500), "old");
    let old = target.read();
    let manifest = source.export(files.path()).unwrap();
    assert!(manifest.files.len() > 40, "{} files", manifest.files.len());
    target.install(&manifest, files.path()).unwrap();
    assert_eq!(contents(&old).unwrap().len(), 7_501);
    assert_eq!(
        contents(&target.read()).unwrap(),
        contents(&source.read()).unwrap()
    );
}

#[test]
fn row_feeds_list_commits_and_end_at_an_install_or_a_clear() {
    let directory = TempDir::new().unwrap();
    let files = TempDir::new().unwrap();
    let db = open(&directory);
    let [feed, other] = [1, 2].map(|view| db.row_feed(ViewId::new(view), Box::new(|| ())));
    feed.track(ID);
    other.track(ID);
    apply(&db.group(ID), puts(1, 3), "at 3");
    assert_eq!((feed.backlog(), other.backlog()), (3, 0));
    let manifest = db.group(ID).export(files.path()).unwrap();
    db.group(ID).install(&manifest, files.path()).unwrap();
    assert!(!feed.is_tracked(ID));
    feed.track(ID);
    db.group(ID).clear().unwrap();
    assert!(!feed.is_tracked(ID));
}
