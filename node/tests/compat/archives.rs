//! Opens a release's data directories, its backup, its expiring records and its source state with the built binary.

use std::path::{Path, PathBuf};

use covey_state::rows::suppression::{HashKey, ListFile, Suppression, SuppressionLevel};
use covey_testkit::nodes::{Node, until};
use covey_testkit::process::succeed;
use covey_testkit::terminal::Terminal;
use jiff::{SignedDuration, Timestamp};

use crate::compat::release::{self, QuerySet, Release};
use crate::compat::responses::assert_compatible;

const BACKUP: &str = "backup.tar.zst";
pub(crate) const ENCRYPTED: &str = "encrypted.tar.zst";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_data_directory_of_a_release_returns_its_recorded_responses() {
    for release in release::all() {
        let recorded = release.recorded_responses(QuerySet::Data);
        assert!(recorded.len() > 20, "only {} responses were read", recorded.len());
        let root = tempfile::tempdir().unwrap();
        let mut node = Node::new(root.path(), 1);
        release.data(node.dir());
        node.start(None);
        release.wait_until_serving(&node).await;
        assert_recorded(&release, &Terminal::new(&node), QuerySet::Data);
        assert!(node.stop().await, "{}", node.log());
    }
}

#[tokio::test]
async fn the_backup_of_a_release_restores_with_a_suppression_list() {
    let entry = Suppression {
        at: covey_state::Timestamp::from_micros(1),
        level: SuppressionLevel::Sources,
        is_pending: false,
        revision: covey_state::Timestamp::default(),
    };
    let list = ListFile {
        keys: vec![HashKey::new([7; 32])],
        entries: [(covey_state::Digest::of(b"unknown"), entry)].into(),
    };
    for release in release::with_file(BACKUP) {
        let root = tempfile::tempdir().unwrap();
        let backup = root.path().join("backup");
        let file = root.path().join("erased.list");
        release.extract(BACKUP, &backup);
        std::fs::write(&file, list.encode()).unwrap();
        let mut node = Node::new(root.path(), 1);
        let mut restore = node.command("restore");
        restore.arg(&backup).arg("--suppression-list").arg(&file);
        restore.arg("--backup-key-file").arg(release.key(root.path()));
        let output = restore.args(["--output", "json"]).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
        assert!(report["new_entries"] == 1 && report["unmatched"] == 1, "{report}");
        node.start(None);
        wait_for_deployments(&release, &Terminal::new(&node), &[]).await;
    }
}

#[tokio::test]
async fn the_encrypted_incremental_backup_of_a_release_restores_completely() {
    for release in release::with_file(BACKUP) {
        let root = tempfile::tempdir().unwrap();
        let backup = root.path().join("backup");
        release.extract(BACKUP, &backup);
        let mut node = Node::new(root.path(), 1);
        let mut restore = node.command("restore");
        restore.arg(&backup).arg("--backup-key-file");
        succeed(restore.arg(release.key(root.path())));
        node.start(None);
        let terminal = Terminal::new(&node);
        wait_for_deployments(&release, &terminal, &[]).await;
        assert_recorded(&release, &terminal, QuerySet::Data);
    }
}

#[tokio::test]
async fn the_encrypted_directory_of_a_release_opens_with_its_tokens_and_masking() {
    let built = Path::new(env!("CARGO_BIN_EXE_covey"));
    for release in release::with_file(ENCRYPTED) {
        assert_encrypted_directory_opens(&release, &[built]).await;
    }
}

#[tokio::test]
async fn the_expiring_records_of_a_release_are_kept_within_their_retention() {
    for release in release::with_file(QuerySet::Expiring.file()) {
        let root = tempfile::tempdir().unwrap();
        let covey = with_clock_at(release.recorded_at() + SignedDuration::from_hours(1), root.path());
        let mut node = Node::new(root.path(), 1);
        release.data(node.dir());
        node.set_binary(&covey);
        node.start(None);
        let terminal = Terminal::with_binary(&covey, &node);
        wait_for_deployments(&release, &terminal, &[]).await;
        assert_recorded(&release, &terminal, QuerySet::Expiring);
    }
}

#[cfg(feature = "lake")]
#[tokio::test]
async fn the_delta_source_of_a_release_resumes_and_catches_up() {
    for release in release::with_file(QuerySet::Resumed.file()) {
        let root = tempfile::tempdir().unwrap();
        let lake = release.lake();
        let allowed = lake.directory.path().to_str().unwrap();
        let mut node = Node::new(root.path(), 1).with(&["--allow-source", allowed]);
        release.data(node.dir());
        node.start(None);
        let terminal = Terminal::new(&node);
        wait_for_deployments(&release, &terminal, &[]).await;
        assert_recorded(&release, &terminal, QuerySet::Resumed);
    }
}

/// Runs each binary in turn on one copy of the encrypted directory. Each must return the recorded responses.
pub(crate) async fn assert_encrypted_directory_opens(release: &Release, binaries: &[&Path]) {
    let root = tempfile::tempdir().unwrap();
    let key = release.key(root.path());
    let mut node = Node::new(root.path(), 1).with(&["--key-file", key.to_str().unwrap()]);
    release.extract(ENCRYPTED, node.dir());
    for &covey in binaries {
        node.set_binary(covey);
        node.start(None);
        let terminal = Terminal::with_binary(covey, &node);
        wait_for_deployments(release, &terminal, &["--token", &release.admin_token()]).await;
        assert_recorded(release, &terminal, QuerySet::Encrypted);
        assert!(node.stop().await, "{}", node.log());
    }
}

fn assert_recorded(release: &Release, terminal: &Terminal, queries: QuerySet) {
    assert_compatible(&release.commit, &release.recorded_responses(queries), || {
        release.query(terminal, queries)
    });
}

/// Waits until every deployment has a ready replica.
async fn wait_for_deployments(release: &Release, terminal: &Terminal, options: &[&str]) {
    until("every deployment to be ready", || async {
        let output = terminal.run(&[&["deploy", "list"], options].concat());
        let listed: Vec<serde_json::Value> = serde_json::from_slice(&output.stdout).ok()?;
        (!listed.is_empty() && listed.iter().all(|deployment| deployment["ready"] == 1)).then_some(())
    })
    .await;
    release.wait_for_projects(terminal, options).await;
}

/// Writes a script that runs the built binary with a wall clock that currently shows `time`.
fn with_clock_at(time: Timestamp, directory: &Path) -> PathBuf {
    let library = std::fs::read_dir("/usr/lib")
        .unwrap()
        .map(|entry| entry.unwrap().path().join("faketime/libfaketimeMT.so.1"))
        .find(|library| library.is_file())
        .expect("this test needs libfaketime; as root: apt-get install -y libfaketime");
    let script = format!(
        "#!/bin/sh\nexport LD_PRELOAD='{}' FAKETIME={:+} FAKETIME_DONT_FAKE_MONOTONIC=1\nexec '{}' \"$@\"\n",
        library.display(),
        time.as_second() - Timestamp::now().as_second(),
        env!("CARGO_BIN_EXE_covey"),
    );
    let source = directory.join("script");
    std::fs::write(&source, script).unwrap();
    release::install(&source, directory.join("covey"), "755")
}
