//! Installs interrupted at every step: after the next start the group has either all of the old data or all of the new.

use bytes::Bytes;
use covey_state::{GroupId, StateReader};
use covey_storage::{Error, SnapshotManifest, StateDb, StateDbConfig};
use fail::FailScenario;
use tempfile::TempDir;

use crate::faults::isolation::passed_in_subprocess;
use crate::storage::sample::{apply, contents, puts, storage_error};

const ID: GroupId = GroupId::new(5);
const NEIGHBOUR: GroupId = GroupId::new(6);

/// The step after which the install fails, and the data that the group has after the next start.
const STEPS: [(&str, ExpectedData); 8] = [
    ("install::copied_one_file", ExpectedData::Old),
    ("install::staged", ExpectedData::Old),
    ("install::marked", ExpectedData::New),
    ("install::removed", ExpectedData::New),
    ("install::flushed", ExpectedData::New),
    ("install::ingested_one_table", ExpectedData::New),
    ("install::ingested", ExpectedData::New),
    ("install::finished", ExpectedData::New),
];

#[derive(Debug, Clone, Copy, PartialEq)]
enum ExpectedData {
    Old,
    New,
}

fn open(directory: &TempDir) -> StateDb {
    StateDb::open(directory.path(), StateDbConfig::default()).unwrap()
}

/// Exports a snapshot of the new data to its own directory.
fn export_new_data(files: &TempDir) -> SnapshotManifest {
    let source = TempDir::new().unwrap();
    let group = open(&source).group(ID);
    apply(&group, puts(1, 50), "new");
    group.export(files.path()).unwrap()
}

fn with_old_data(directory: &TempDir) -> StateDb {
    let db = open(directory);
    apply(&db.group(ID), puts(2, 70), "old");
    apply(&db.group(NEIGHBOUR), puts(3, 5), "neighbour");
    db
}

fn assert_intact(db: &StateDb, expected: ExpectedData, point: &str) {
    let (applied, changes) = match expected {
        ExpectedData::Old => ("old", puts(2, 70)),
        ExpectedData::New => ("new", puts(1, 50)),
    };
    assert_eq!(db.group(ID).applied().unwrap().unwrap(), applied, "{point}");
    let actual = contents(&db.group(ID).read()).unwrap();
    assert_eq!(actual.len(), changes.len(), "{point}");
    for change in changes {
        if let covey_state::Change::Put(key, record) = change {
            assert_eq!(actual.get(&key), Some(&record), "{point}");
        }
    }
    assert_eq!(
        contents(&db.group(NEIGHBOUR).read()).unwrap().len(),
        puts(3, 5).len(),
        "{point}"
    );
}

fn staged_directories(directory: &TempDir) -> usize {
    std::fs::read_dir(directory.path().join("installing"))
        .unwrap()
        .count()
}

#[test]
fn interrupted_install_is_atomic() {
    if passed_in_subprocess() {
        return;
    }
    for (point, expected) in STEPS {
        let scenario = FailScenario::setup();
        let directory = TempDir::new().unwrap();
        let files = TempDir::new().unwrap();
        let manifest = export_new_data(&files);
        let db = with_old_data(&directory);
        fail::cfg(point, "1*return").unwrap();
        assert!(
            matches!(
                db.group(ID).install(&manifest, files.path()),
                Err(Error::Injected(_))
            ),
            "{point}"
        );
        drop(db);
        // The sender's files are not needed again.
        drop(files);
        let db = open(&directory);
        assert_intact(&db, expected, point);
        assert_eq!(staged_directories(&directory), 0, "{point}");
        scenario.teardown();
    }
}

#[test]
fn finishing_an_install_may_be_interrupted_too() {
    if passed_in_subprocess() {
        return;
    }
    for (point, _) in &STEPS[3..7] {
        let scenario = FailScenario::setup();
        let directory = TempDir::new().unwrap();
        let files = TempDir::new().unwrap();
        let manifest = export_new_data(&files);
        let db = with_old_data(&directory);
        fail::cfg(*point, "3*return").unwrap();
        assert!(db.group(ID).install(&manifest, files.path()).is_err());
        drop(db);
        for _ in 0..2 {
            assert!(
                StateDb::open(directory.path(), StateDbConfig::default()).is_err(),
                "{point}"
            );
        }
        assert_intact(&open(&directory), ExpectedData::New, point);
        scenario.teardown();
    }
}

#[test]
fn corrupt_file_in_interrupted_install_affects_only_its_group() {
    if passed_in_subprocess() {
        return;
    }
    let scenario = FailScenario::setup();
    let directory = TempDir::new().unwrap();
    let files = TempDir::new().unwrap();
    let manifest = export_new_data(&files);
    let db = with_old_data(&directory);
    fail::cfg("install::removed", "1*return").unwrap();
    assert!(db.group(ID).install(&manifest, files.path()).is_err());
    drop(db);
    let staging = std::fs::read_dir(directory.path().join("installing")).unwrap();
    let staged = staging.map(|entry| entry.unwrap().path()).next().unwrap();
    let file = staged.join(&manifest.files[0].name);
    let mut bytes = std::fs::read(&file).unwrap();
    bytes[0] ^= 1;
    std::fs::write(&file, bytes).unwrap();
    let db = open(&directory);
    assert_eq!(db.group(ID).applied().unwrap(), None, "the group must be rebuilt");
    assert!(contents(&db.group(ID).read()).unwrap().is_empty());
    assert_eq!(
        contents(&db.group(NEIGHBOUR).read()).unwrap().len(),
        puts(3, 5).len()
    );
    scenario.teardown();
}

#[test]
fn install_does_not_block_other_groups() {
    if passed_in_subprocess() {
        return;
    }
    for (point, _) in &STEPS[2..7] {
        let scenario = FailScenario::setup();
        let directory = TempDir::new().unwrap();
        let files = TempDir::new().unwrap();
        let manifest = export_new_data(&files);
        let db = with_old_data(&directory);
        let (sender, receiver) = std::sync::mpsc::channel();
        let others = db.clone();
        // Any shared lock held at this point would block the other thread.
        fail::cfg_callback(*point, move || {
            let others = others.clone();
            let done = std::sync::mpsc::channel();
            std::thread::spawn(move || {
                let neighbour = others.group(NEIGHBOUR);
                apply(&neighbour, puts(4, 5), "meanwhile");
                let read = contents(&neighbour.read()).unwrap().len();
                let rejected = contents(&others.group(ID).read()).is_err();
                done.0.send((read, rejected)).unwrap();
            });
            sender
                .send(done.1.recv_timeout(std::time::Duration::from_secs(20)))
                .unwrap();
        })
        .unwrap();
        db.group(ID).install(&manifest, files.path()).unwrap();
        let (read, rejected) = receiver
            .recv()
            .unwrap()
            .unwrap_or_else(|_| panic!("{point}: other groups are blocked"));
        assert!(read > puts(3, 5).len(), "{point}");
        assert_eq!(
            rejected,
            *point != "install::marked",
            "{point}: only the installing group rejects reads"
        );
        assert_has_new_data(&db, point);
        scenario.teardown();
    }
}

fn assert_has_new_data(db: &StateDb, point: &str) {
    assert_eq!(db.group(ID).applied().unwrap().unwrap(), "new", "{point}");
    assert_eq!(
        contents(&db.group(ID).read()).unwrap().len(),
        puts(1, 50).len(),
        "{point}"
    );
}

#[test]
fn group_is_unavailable_until_failed_install_is_retried() {
    if passed_in_subprocess() {
        return;
    }
    let scenario = FailScenario::setup();
    let directory = TempDir::new().unwrap();
    let files = TempDir::new().unwrap();
    let manifest = export_new_data(&files);
    let db = with_old_data(&directory);
    let before = db.group(ID).read();
    fail::cfg("install::ingested_one_table", "1*return").unwrap();
    assert!(db.group(ID).install(&manifest, files.path()).is_err());
    let key = covey_state::Key::Clock;
    for view in [db.group(ID).read(), db.snapshot().group(ID)] {
        let fault = view.get(&key).unwrap_err();
        assert!(
            matches!(storage_error(&fault), Error::InstallUnfinished { group: ID }),
            "{fault:?}"
        );
        assert!(contents(&view).is_err());
    }
    assert!(matches!(
        db.group(ID).batch().commit(Bytes::new()),
        Err(Error::InstallUnfinished { .. })
    ));
    assert_eq!(
        contents(&before).unwrap().len(),
        puts(2, 70).len(),
        "an older view is unaffected"
    );
    assert!(contents(&db.group(NEIGHBOUR).read()).is_ok());
    // A second attempt needs no restart.
    db.group(ID).install(&manifest, files.path()).unwrap();
    assert_intact(&db, ExpectedData::New, "second attempt");
    drop(before);
    drop(db);
    let db = open(&directory);
    assert_intact(&db, ExpectedData::New, "after a restart");
    assert_eq!(staged_directories(&directory), 0);
    scenario.teardown();
}
