//! Nodes killed with SIGKILL at each durable step of building, receiving and installing a snapshot: nothing acknowledged is
//! lost, and nothing unfinished is left.

use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};

use crate::cluster::harness::{Cluster, GROUP, config, deadline, eventually, ids};

/// Environment variables with the child's directory and kill point. Unset in the parent.
const DIRECTORY: &str = "COVEY_KILL_DIRECTORY";
const POINT: &str = "COVEY_KILL_POINT";

/// The child process: a leader that has purged its log and a learner that needs a snapshot, in one process, which dies
/// at the given point.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "subprocess"]
async fn child_that_is_killed_at_a_step_of_a_snapshot() {
    let directory = std::env::var(DIRECTORY).unwrap();
    let cluster = Cluster::start_in(Path::new(&directory), 2, config()).await;
    let leader = &cluster.nodes[0];
    let learner = &cluster.nodes[1];
    let members = vec![leader.peer.clone()];
    leader.host().bootstrap_group(GROUP, members).await.unwrap();
    cluster.leader().await;
    leader.put("first", 1).await;
    fail::cfg_callback(std::env::var(POINT).unwrap(), || {
        let id = std::process::id().to_string();
        Command::new("kill").args(["-9", &id]).status().unwrap();
        // Block this thread until the signal arrives.
        loop {
            std::thread::park();
        }
    })
    .unwrap();
    learner.host().open_group(GROUP).await.unwrap();
    for number in 0.. {
        leader.put("last", number).await;
        writeln!(std::io::stdout().lock(), "acknowledged {number}").unwrap();
        if number == 200 {
            leader
                .host()
                .add_learner(GROUP, learner.peer.clone(), deadline())
                .await
                .unwrap();
        }
    }
}

/// Runs the child until it has died; returns the last number that it acknowledged.
fn run(directory: &Path, point: &str) -> u64 {
    let output = Command::new(std::env::current_exe().unwrap())
        .args([
            "--ignored",
            "--exact",
            "cluster::kills::child_that_is_killed_at_a_step_of_a_snapshot",
            "--nocapture",
        ])
        .env(DIRECTORY, directory)
        .env(POINT, point)
        .stderr(Stdio::inherit())
        .output()
        .unwrap();
    let signal = std::os::unix::process::ExitStatusExt::signal(&output.status);
    assert_eq!(signal, Some(9), "{point}: the child must die at the point");
    let stdout = String::from_utf8(output.stdout).unwrap();
    let last = stdout
        .lines()
        .filter_map(|line| line.split_once("acknowledged "))
        .next_back();
    last.expect("something was acknowledged").1.parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_killed_at_any_step_of_a_snapshot_lose_nothing_and_leave_nothing_unfinished() {
    for point in [
        "export::finished_one_file",
        "snapshot::exported",
        "snapshot::received_one_file",
        "install::marked",
        "install::ingested_one_table",
        "install::finished",
    ] {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().to_owned();
        let acknowledged = tokio::task::spawn_blocking(move || run(&path, point))
            .await
            .unwrap();
        let cluster = Cluster::start_in(directory.path(), 2, config()).await;
        let leader = &cluster.nodes[0];
        cluster.leader().await;
        let last = leader.read("last").await.unwrap();
        assert!(
            last >= acknowledged,
            "{point}: {acknowledged} was acknowledged, found {last}"
        );
        assert_eq!(leader.read("first").await, Some(1), "{point}");
        for node in ["1", "2"] {
            let group = directory
                .path()
                .join(node)
                .join("snapshots")
                .join(GROUP.to_string());
            // The leader may already be sending the snapshot again; then its files are gone soon.
            eventually(
                &format!("{point}: nothing unfinished is left on node {node}"),
                || {
                    let mut leftovers = std::fs::read_dir(&group).into_iter().flatten();
                    leftovers.next().is_none().then_some(())
                },
            )
            .await;
        }
        // The interrupted transfer can be completed.
        cluster.nodes[1].host().open_group(GROUP).await.unwrap();
        let learner = cluster.nodes[1].peer.clone();
        leader
            .host()
            .add_learner(GROUP, learner, deadline())
            .await
            .unwrap();
        leader
            .host()
            .change_voters(GROUP, ids([1, 2]), true, deadline())
            .await
            .unwrap();
        eventually("the same state on both", || {
            (cluster.nodes[1].number("last") == Some(last)).then_some(())
        })
        .await;
    }
}
