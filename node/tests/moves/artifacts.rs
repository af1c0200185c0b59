//! Artifacts survive membership changes, and missing copies are reported.

use std::fs;
use std::future::ready;
use std::path::{Path, PathBuf};

use covey_state::Digest;
use covey_testkit::http;
use covey_testkit::nodes::{Node, Nodes, until};
use covey_testkit::terminal::Terminal;
use serde_json::Value as Json;
use tempfile::TempDir;

const MODEL: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../examples/flights/models/lightgbm.txt"
);
const DEFINITIONS: &str = "
{kind: Entity, name: card, join_keys: [{name: card_id, type: string}]}
---
{kind: FeatureView, name: cards, entity: card, columns: [{name: age, type: float64}]}
---
{kind: FeatureService, name: fraud, views: [{view: cards, features: [age]}]}
";

/// A CLI user with a working directory.
struct User(TempDir);

impl User {
    /// Registers the model `delay@1` and builds the training set `examples@1`.
    fn seed(node: &Node) -> Self {
        let user = Self(tempfile::tempdir().unwrap());
        fs::write(user.path("spine.csv"), "card_id,at\nc1,2026-01-01T00:00:00Z\n").unwrap();
        fs::write(user.path("definitions.yaml"), DEFINITIONS).unwrap();
        fs::copy(MODEL, user.path("model.txt")).unwrap();
        user.run(node, "apply -f definitions.yaml", 0);
        user.run(
            node,
            "dataset build examples --service fraud --spine-file spine.csv --timestamp at",
            0,
        );
        user.run(node, "model import delay --file model.txt", 0);
        user.run(node, "dataset download examples@1 --to original.parquet", 0);
        user
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Runs a command, checks its exit code, and returns its JSON output and its messages.
    fn run(&self, node: &Node, line: &str, exit_code: i32) -> (Json, String) {
        let terminal = Terminal::new(node);
        let output = terminal
            .command(line)
            .current_dir(self.0.path())
            .output()
            .unwrap();
        let messages = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.code(), Some(exit_code), "{line}: {messages}");
        (
            serde_json::from_slice(&output.stdout).unwrap_or_default(),
            messages,
        )
    }

    fn assert_dataset_intact(&self, node: &Node) {
        self.run(node, "dataset download examples@1 --to copy.parquet", 0);
        assert_same(&self.path("copy.parquet"), &self.path("original.parquet"));
        fs::remove_file(self.path("copy.parquet")).unwrap();
    }

    fn assert_model_intact(&self, node: &Node) {
        self.run(node, "model download delay@1 --to copy", 0);
        assert_same(&self.path("copy/model.txt"), Path::new(MODEL));
        fs::remove_dir_all(self.path("copy")).unwrap();
    }
}

fn assert_same(found: &Path, expected: &Path) {
    let [found, expected] = [found, expected].map(|path| Digest::of(&fs::read(path).unwrap()));
    assert_eq!(found, expected);
}

/// Where a node stores the model, which fits in one chunk.
fn model_chunk(node: &Node) -> PathBuf {
    let name = Digest::of(&fs::read(MODEL).unwrap()).to_string();
    node.dir().join("artifacts").join(&name[..2]).join(name)
}

/// A node writes each chunk here first, so it cannot store any while this directory is missing.
fn staging(node: &Node) -> PathBuf {
    node.dir().join("artifacts/unfinished")
}

async fn wait_for_counts(node: &Node, missing_copies: u64, lost_files: u64) {
    until("the status has the expected artifact counts", || async {
        let health = node.status().await?.artifacts?;
        ((health.files, health.missing_copies, health.lost_files) == (3, missing_copies, lost_files))
            .then_some(())
    })
    .await;
}

/// One node with replication factor 1, and a second one that holds no data group.
async fn unreplicated_pair() -> (Nodes, User) {
    let mut cluster = Nodes::empty();
    cluster.bootstrap(cluster.next_node(), 1, 1);
    cluster.settled(1).await;
    let user = User::seed(cluster.node(0));
    cluster.join();
    cluster.settled(2).await;
    if !crate::moves::settled(cluster.node(0), 1).await.0.contains("n1") {
        crate::moves::retry_while_unavailable(|| {
            crate::moves::move_replica(cluster.node(0).channel(), 1, "n2", "n1")
        })
        .await;
        cluster.settled(2).await;
    }
    (cluster, user)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn artifacts_survive_replacing_every_node_back_to_back() {
    let mut cluster = Nodes::empty();
    cluster.bootstrap(cluster.next_node(), 2, 3);
    for count in 2..=3 {
        cluster.join();
        cluster.settled(count).await;
    }
    let user = User::seed(cluster.node(0));
    for old in 0..3 {
        let new = cluster.join();
        cluster.settled(4).await;
        user.run(cluster.node(new), &format!("node decommission n{}", old + 1), 0);
        for remaining in old + 1..=new {
            assert_same(&model_chunk(cluster.node(remaining)), Path::new(MODEL));
        }
        user.run(cluster.node(new), &format!("node remove n{}", old + 1), 0);
        cluster.node_mut(old).kill();
    }
    user.assert_model_intact(cluster.node(5));
    user.assert_dataset_intact(cluster.node(5));
    let (backup, _) = user.run(cluster.node(5), "backup create backups", 0);
    assert_eq!(
        (&backup["files"], &backup["files_missing"]),
        (&3.into(), &0.into())
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_cannot_leave_until_its_artifacts_are_copied_intact() {
    let (mut cluster, user) = unreplicated_pair().await;
    let successor = cluster.node(1);
    fs::remove_dir(staging(successor)).unwrap();
    fs::write(model_chunk(successor), "a corrupt copy").unwrap();
    user.run(successor, "node decommission n1 --wait 0s", 0);
    until("the status reports missing copies", || async {
        successor
            .status()
            .await?
            .artifacts
            .filter(|health| health.missing_copies > 0)
    })
    .await;
    let (_, messages) = user.run(successor, "verify --group g1", 1);
    assert!(
        messages.contains("model delay@1 could not be copied to n2"),
        "{messages}"
    );
    let (_, messages) = user.run(successor, "node remove n1 --allow-artifact-loss", 1);
    assert!(
        messages.contains("still needed by") && messages.contains("g1"),
        "{messages}"
    );

    fs::create_dir(staging(successor)).unwrap();
    user.run(successor, "node decommission n1", 0);
    cluster.node_mut(0).kill();
    let successor = cluster.node(1);
    user.assert_model_intact(successor);
    user.assert_dataset_intact(successor);

    fs::remove_file(model_chunk(successor)).unwrap();
    let (_, messages) = user.run(successor, "node remove n1", 1);
    assert!(messages.contains("may hold the only copy"), "{messages}");
    user.run(successor, "node remove n1 --allow-artifact-loss", 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_version_is_registered_only_when_the_voters_of_its_group_store_its_files() {
    let (mut cluster, user) = unreplicated_pair().await;
    cluster.join();
    cluster.settled(3).await;
    let (_, voter) = crate::moves::settled(cluster.node(0), 1).await;
    let position = voter[1..].parse::<usize>().unwrap() - 1;
    let voter = cluster.node(position);
    let other = cluster.node((position + 1) % 3);
    fs::remove_dir(staging(voter)).unwrap();
    fs::remove_file(model_chunk(voter)).unwrap();
    // The upload reaches two of three nodes, but not the group's only voter.
    let (_, messages) = user.run(other, "model import second --file model.txt --timeout 5s", 3);
    assert!(messages.contains("artifact"), "{messages}");
    user.run(other, "model download second@1 --to copy", 1);
    fs::create_dir(staging(voter)).unwrap();
    user.run(other, "model import second --file model.txt", 0);
    assert_same(&model_chunk(voter), Path::new(MODEL));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn missing_and_corrupt_copies_are_repaired() {
    let cluster = Nodes::start(3, 1).await;
    until("every node is a voter", || async {
        (crate::moves::settled(cluster.node(0), 1).await.0.len() == 3).then_some(())
    })
    .await;
    let user = User::seed(cluster.node(0));
    for position in 0..3 {
        fs::write(model_chunk(cluster.node(position)), "a corrupt copy").unwrap();
        user.run(cluster.node(0), "verify", 0);
        assert_same(&model_chunk(cluster.node(position)), Path::new(MODEL));
    }
    let chunk = model_chunk(cluster.node(1));
    fs::remove_file(&chunk).unwrap();
    until("the leader restores the copy", || {
        ready(chunk.exists().then_some(()))
    })
    .await;
    assert_same(&chunk, Path::new(MODEL));
}

/// The findings of `covey doctor` about background tasks.
fn task_findings(terminal: &Terminal) -> Option<Vec<Json>> {
    let findings: Vec<Json> = serde_json::from_slice(&terminal.run("doctor").stdout).ok()?;
    Some(findings.into_iter().filter(|it| it["topic"] == "tasks").collect())
}

/// Waits for a notice about a node's tasks that contains `text`, and returns its description.
async fn wait_for_task_notice(terminal: &Terminal, node: &str, text: &str) -> String {
    let subject = format!("node/{node}");
    let is_expected = |it: &Json| it["subject"] == subject && it["what"].as_str().unwrap().contains(text);
    let found = until(&format!("the doctor reports `{text}` for {node}"), || async {
        task_findings(terminal)?.into_iter().find(is_expected)
    })
    .await;
    assert_eq!(found["severity"], "notice");
    let what = found["what"].as_str().unwrap();
    assert!(what.starts_with("background tasks keep failing: "), "{what}");
    what.to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn doctor_names_failing_tasks_with_their_node_and_cause_until_they_recover() {
    let scratch = Terminal::without_endpoint();
    let audit_fault = scratch.path("audit-fault");
    let fail_points = format!("audit::write=return({audit_fault})");
    let cluster = Nodes::start_in_order(3, 1, |_, node| node.set_fail_points(&fail_points)).await;
    let leader = until("every node is a voter", || async {
        let (voters, leader) = crate::moves::settled(cluster.node(0), 1).await;
        (voters.len() == 3).then_some(leader)
    })
    .await;

    // The leader cannot give n2 its copy of the model.
    fs::remove_dir(staging(cluster.node(1))).unwrap();
    let open = Terminal::new(cluster.node(0));
    open.succeeds(&["model", "import", "delay", "--file", MODEL]);
    let [admin, viewer] = ["admin", "viewer"].map(|role| {
        let created = open.json(&format!("token create a-{role} --role {role}"));
        Terminal::new(cluster.node(0)).with_variable("COVEY_TOKEN", created["token"].as_str().unwrap())
    });
    open.succeeds("auth enable");
    // n1 cannot write the record of a denial.
    fs::write(&audit_fault, "the device is gone").unwrap();
    until("the viewer is denied", || async {
        let messages = viewer.run("deploy remove shop").stderr;
        String::from_utf8_lossy(&messages)
            .contains("may not alter")
            .then_some(())
    })
    .await;

    wait_for_task_notice(
        &admin,
        "n1",
        "; audit: writing audit records failed: the device is gone",
    )
    .await;
    let repair = wait_for_task_notice(&admin, &leader, "; artifact repair: full replication of group").await;
    assert!(repair.contains("No such file or directory"), "{repair}");
    let audit = wait_for_task_notice(&viewer, "n1", "; audit: internal").await;
    assert!(!audit.contains("the device"), "{audit}");
    let repair = wait_for_task_notice(&viewer, &leader, "; artifact repair: unavailable").await;
    assert!(!repair.contains("replication"), "{repair}");

    fs::remove_file(&audit_fault).unwrap();
    fs::create_dir(staging(cluster.node(1))).unwrap();
    until("no task fails", || async {
        task_findings(&admin).filter(Vec::is_empty)
    })
    .await;
    assert_same(&model_chunk(cluster.node(1)), Path::new(MODEL));
    let has_denial = |records: &Json| records[0]["outcome"] == "denied";
    admin.eventually("audit list --by a-viewer", has_denial).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_artifact_is_reported_and_a_backup_saves_everything_else() {
    let cluster = Nodes::start(1, 1).await;
    let node = cluster.node(0);
    let user = User::seed(node);
    fs::write(model_chunk(node), "a corrupt copy").unwrap();
    let (_, messages) = user.run(node, "verify", 1);
    assert!(
        messages.contains("`model.txt` of model delay@1 has no reachable copy"),
        "{messages}"
    );
    let (findings, _) = user.run(node, "doctor", 1);
    assert!(
        findings
            .to_string()
            .contains("1 of 3 artifacts have no reachable copy"),
        "{findings}"
    );
    wait_for_counts(node, 0, 1).await;
    assert_eq!(user.run(node, "status", 0).0["artifacts_lost"], 1);
    let metrics = http::send(node.api(), "GET /metrics", "", b"").await;
    assert!(String::from_utf8_lossy(&metrics.body).contains("\ncovey_artifact_lost_files 1\n"));

    let mut restored = Nodes::empty();
    let target = restored.next_node();
    fs::create_dir(target.dir()).unwrap();
    std::os::unix::fs::symlink(target.dir(), user.path("restored")).unwrap();
    for (line, exit_code) in [
        ("backup create backups", 1),
        ("backup create accepted --allow-missing", 0),
        ("backup verify backups", 1),
        ("backup verify backups --allow-missing", 0),
        ("restore backups --data-dir restored", 0),
    ] {
        let (_, messages) = user.run(node, line, exit_code);
        assert!(
            messages.contains("not in the backup: `model.txt` of model delay@1"),
            "{line}: {messages}"
        );
    }
    restored.resume(target);
    restored.settled(1).await;
    user.assert_dataset_intact(restored.node(0));

    user.run(node, "model import again --file model.txt", 0);
    user.run(node, "verify", 0);
    user.assert_model_intact(node);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_artifact_that_was_erased_between_two_backups_is_not_lost() {
    let cluster = Nodes::start(1, 1).await;
    let node = cluster.node(0);
    let user = User::seed(node);
    user.run(node, "backup create backups", 0);
    let first_backup = jiff::Timestamp::now().as_second();
    fs::write(user.path("other.csv"), "card_id,at\nc2,2026-01-01T00:00:00Z\n").unwrap();
    user.run(
        node,
        "dataset build other --service fraud --spine-file other.csv --timestamp at",
        0,
    );
    user.run(node, "feature erase --entity card_id=c2", 0);
    user.run(node, "verify", 0);
    until("the next backup gets a different name", || {
        ready((jiff::Timestamp::now().as_second() > first_backup).then_some(()))
    })
    .await;
    let (backup, messages) = user.run(node, "backup create backups", 0);
    assert_eq!(backup["files_missing"], 0);
    assert!(!messages.contains("not in the backup"), "{messages}");
}
