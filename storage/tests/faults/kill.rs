//! Sends SIGKILL at each durable step, and checks that acknowledged writes survive and no write is partial.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use covey_state::GroupId;
use covey_storage::{Encryption, Keyring, RaftDb, RaftDbConfig, SnapshotManifest, StateDb, StateDbConfig};
use tempfile::TempDir;

use crate::storage::data_dir::key;
use crate::storage::sample::{apply, contents, durably, log_entries, puts};

/// Environment variables with the child's task, directory and kill point. Unset in the parent.
const TASK: &str = "COVEY_KILL_TASK";
const DIRECTORY: &str = "COVEY_KILL_DIRECTORY";
const POINT: &str = "COVEY_KILL_POINT";

/// How many times a fail point is skipped before it kills.
const SKIPS: u64 = 3;

const ID: GroupId = GroupId::new(5);
const NEIGHBOUR: GroupId = GroupId::new(6);

/// Entry point of the child process.
#[test]
#[ignore = "subprocess"]
fn child_that_is_killed_at_a_durable_step() {
    let task = std::env::var(TASK).unwrap();
    let directory = std::env::var(DIRECTORY).unwrap();
    let point = std::env::var(POINT).unwrap();
    let scenario = fail::FailScenario::setup();
    match task.as_str() {
        "log" => append_until_killed(Path::new(&directory), &point),
        "state" => apply_until_killed(Path::new(&directory), &point),
        "export" => export_until_killed(Path::new(&directory), &point),
        "install" => install_until_killed(Path::new(&directory), &point),
        unknown => panic!("unknown task {unknown}"),
    }
    scenario.teardown();
}

/// Kills this process at the fail point, after skipping it `skips` times.
fn die_at(point: &str, skips: u64) {
    let passed = AtomicU64::new(0);
    fail::cfg_callback(point, move || {
        if passed.fetch_add(1, Ordering::SeqCst) < skips {
            return;
        }
        let id = std::process::id().to_string();
        Command::new("kill").args(["-9", &id]).status().unwrap();
        // The signal may take a moment to arrive; the process must do nothing until then.
        loop {
            std::thread::park();
        }
    })
    .unwrap();
}

fn report(label: &str, number: u64) {
    writeln!(std::io::stdout().lock(), "{label} {number}").unwrap();
}

/// Runs the child until it has died, and returns the last number that it printed for each name.
fn run(task: &str, directory: &Path, point: &str) -> BTreeMap<String, u64> {
    let output = Command::new(std::env::current_exe().unwrap())
        .args([
            "--ignored",
            "--exact",
            "faults::kill::child_that_is_killed_at_a_durable_step",
            "--nocapture",
        ])
        .env(TASK, task)
        .env(DIRECTORY, directory)
        .env(POINT, point)
        .stderr(Stdio::inherit())
        .output()
        .unwrap();
    let signal = std::os::unix::process::ExitStatusExt::signal(&output.status);
    assert_eq!(signal, Some(9), "{point}: the child must die at the point");
    let reported = String::from_utf8(output.stdout).unwrap();
    // The test's own name may precede the first of them on its line.
    let numbers = reported.lines().filter_map(|line| {
        let (before, number) = line.rsplit_once(' ')?;
        let label = before.rsplit(' ').next()?;
        Some((label.to_owned(), number.parse().ok()?))
    });
    numbers.collect()
}

/// Enables encryption if the directory has a keyring.
fn encryption_of(directory: &Path) -> Encryption {
    if Keyring::exists_in(directory) {
        Encryption::with(Keyring::open(directory, &[key(1)]).unwrap()).unwrap()
    } else {
        Encryption::default()
    }
}

fn open_log(directory: &Path) -> RaftDb {
    let config = RaftDbConfig {
        encryption: encryption_of(directory),
        ..RaftDbConfig::default()
    };
    RaftDb::open(&directory.join("raft"), config).unwrap()
}

fn open_state(directory: &Path) -> StateDb {
    let config = StateDbConfig {
        encryption: encryption_of(directory),
        ..StateDbConfig::default()
    };
    StateDb::open(&directory.join("state"), config).unwrap()
}

/// Creates one plaintext and one encrypted directory.
fn plain_and_encrypted() -> [TempDir; 2] {
    let directories = [TempDir::new().unwrap(), TempDir::new().unwrap()];
    Keyring::create(directories[1].path(), &key(1)).unwrap();
    directories
}

fn append_until_killed(directory: &Path, point: &str) {
    let db = open_log(directory);
    die_at(point, SKIPS);
    let log = db.group(ID);
    for index in 0.. {
        durably(|done| log.append(log_entries(ID, index..index + 1), done)).unwrap();
        durably(|done| log.save_vote(Bytes::from(index.to_string()), done)).unwrap();
        report("durable", index);
        if index % 4 == 3 {
            durably(|done| log.purge(index - 2, Bytes::from_static(b"purged"), done)).unwrap();
            report("purged", index - 2);
        }
    }
}

#[test]
fn a_committer_killed_at_any_step_keeps_every_acknowledged_entry_and_vote() {
    let points = [
        "raftdb::before_write",
        "raftdb::after_write",
        "raftdb::before_sync",
        "raftdb::after_sync",
    ];
    for (point, directory) in points
        .iter()
        .flat_map(|point| plain_and_encrypted().map(|dir| (point, dir)))
    {
        let reported = run("log", directory.path(), point);
        let log = open_log(directory.path()).group(ID);
        let bounds = log.bounds().unwrap();
        let Some(durable) = reported.get("durable") else {
            panic!("{point}: nothing was acknowledged before the kill");
        };
        let last = bounds.last.unwrap().index;
        assert!(
            last >= *durable,
            "{point}: entry {durable} is lost, the log ends at {last}"
        );
        let vote: u64 = std::str::from_utf8(&log.vote().unwrap().unwrap())
            .unwrap()
            .parse()
            .unwrap();
        assert!(vote >= *durable, "{point}: vote {durable} is lost");
        let recovered = log.read(bounds.first_index..last + 1, usize::MAX).unwrap();
        assert_eq!(
            recovered,
            log_entries(ID, bounds.first_index..last + 1),
            "{point}"
        );
    }
}

fn apply_until_killed(directory: &Path, point: &str) {
    let db = open_state(directory);
    let group = db.group(ID);
    die_at(point, SKIPS);
    for round in 1.. {
        let mut batch = group.batch();
        for change in puts(round, 5) {
            batch.stage(change);
        }
        batch.commit(Bytes::from(round.to_string())).unwrap();
        report("applied", round);
        db.flush().unwrap();
        report("flushed", round);
    }
}

#[test]
fn killed_state_keeps_complete_batches_and_flushed_data() {
    let points = [
        "statedb::before_commit",
        "statedb::after_commit",
        "statedb::before_flush",
        "statedb::after_flush",
    ];
    for (point, directory) in points
        .iter()
        .flat_map(|point| plain_and_encrypted().map(|dir| (point, dir)))
    {
        let reported = run("state", directory.path(), point);
        let group = open_state(directory.path()).group(ID);
        let applied = group.applied().unwrap().unwrap();
        let applied: u64 = std::str::from_utf8(&applied).unwrap().parse().unwrap();
        assert!(
            applied >= reported["flushed"],
            "{point}: {applied} of {reported:?}"
        );
        let reference = TempDir::new().unwrap();
        let expected = StateDb::open(reference.path(), StateDbConfig::default())
            .unwrap()
            .group(ID);
        for round in 1..=applied {
            apply(&expected, puts(round, 5), "reference");
        }
        assert_eq!(
            contents(&group.read()).unwrap(),
            contents(&expected.read()).unwrap(),
            "{point}: marker and state agree"
        );
    }
}

/// The old data of the group and of its neighbour.
fn with_old_data(directory: &Path) -> StateDb {
    let db = StateDb::open(directory, StateDbConfig::default()).unwrap();
    apply(&db.group(ID), puts(2, 70), "old");
    apply(&db.group(NEIGHBOUR), puts(3, 5), "neighbour");
    db
}

fn export_until_killed(directory: &Path, point: &str) {
    let db = with_old_data(&directory.join("db"));
    db.flush().unwrap();
    die_at(point, 0);
    db.group(ID).export(&directory.join("first")).unwrap();
}

#[test]
fn killed_export_changes_nothing_and_can_be_retried() {
    for point in ["export::finished_one_file", "export::synced"] {
        let directory = TempDir::new().unwrap();
        run("export", directory.path(), point);
        let db = StateDb::open(&directory.path().join("db"), StateDbConfig::default()).unwrap();
        let group = db.group(ID);
        assert_eq!(
            contents(&group.read()).unwrap().len(),
            puts(2, 70).len(),
            "{point}"
        );
        let files = directory.path().join("second");
        let manifest = group.export(&files).unwrap();
        let other = TempDir::new().unwrap();
        let copy = StateDb::open(other.path(), StateDbConfig::default())
            .unwrap()
            .group(ID);
        copy.install(&manifest, &files).unwrap();
        assert_eq!(
            contents(&copy.read()).unwrap(),
            contents(&group.read()).unwrap(),
            "{point}"
        );
    }
}

fn export_new_data(files: &Path) -> SnapshotManifest {
    let source = TempDir::new().unwrap();
    let group = StateDb::open(source.path(), StateDbConfig::default())
        .unwrap()
        .group(ID);
    apply(&group, puts(1, 50), "new");
    group.export(files).unwrap()
}

fn install_until_killed(directory: &Path, point: &str) {
    let manifest = export_new_data(&directory.join("files"));
    let db = with_old_data(&directory.join("db"));
    db.flush().unwrap();
    die_at(point, 0);
    db.group(ID).install(&manifest, &directory.join("files")).unwrap();
}

#[test]
fn killed_install_is_atomic_and_spares_other_groups() {
    for (point, applied, records) in [
        ("install::copied_one_file", "old", puts(2, 70)),
        ("install::staged", "old", puts(2, 70)),
        ("install::marked", "new", puts(1, 50)),
        ("install::flushed", "new", puts(1, 50)),
        ("install::removed", "new", puts(1, 50)),
        ("install::ingested_one_table", "new", puts(1, 50)),
        ("install::ingested", "new", puts(1, 50)),
        ("install::finished", "new", puts(1, 50)),
    ] {
        let directory = TempDir::new().unwrap();
        run("install", directory.path(), point);
        let path = directory.path().join("db");
        let db = StateDb::open(&path, StateDbConfig::default()).unwrap();
        assert_eq!(db.group(ID).applied().unwrap().unwrap(), applied, "{point}");
        assert_eq!(
            contents(&db.group(ID).read()).unwrap().len(),
            records.len(),
            "{point}"
        );
        let neighbour = contents(&db.group(NEIGHBOUR).read()).unwrap();
        assert_eq!(neighbour.len(), puts(3, 5).len(), "{point}");
        let leftovers = std::fs::read_dir(path.join("installing")).unwrap().count();
        assert_eq!(leftovers, 0, "{point}: no staged files remain");
    }
}
