//! Cancelling long-running tree training jobs.

use std::time::Duration;

use covey_testkit::nodes::{Nodes, until};
use covey_testkit::terminal::Terminal;
use serde_json::Value;
use tokio::time::Instant;

use crate::jobs::merchant_ids::with_orders;

/// Jobs that take many minutes with [`SLOW`].
const BOOSTED: &str =
    "train --dataset returns --algorithm gradient_boosting --model returns --set n_estimators=5000";
const FOREST: &str =
    "train --dataset returns --algorithm random_forest --model returns --set trees=1000 --set depth_max=32";
/// Adds 100 ms to each training round.
const SLOW: &str = "training::round=sleep(100)";
/// Time limit for cancelling on a slow and busy machine; the training takes much longer.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(45);

/// Starts a node with the training set `returns` and slowed-down training.
async fn with_slow_training() -> (Nodes, Terminal) {
    let (mut nodes, terminal) = with_orders().await;
    assert!(nodes.node_mut(0).stop().await, "the node exits cleanly");
    nodes.node_mut(0).set_fail_points(SLOW);
    nodes.node_mut(0).start(None);
    nodes.settled(1).await;
    (nodes, terminal)
}

/// Submits a job and waits until it is training.
async fn start_job(terminal: &Terminal, job: &str, id: &str) {
    terminal.succeeds(&format!("{job} --id {id}"));
    terminal.eventually(&format!("job show {id}"), is_training).await;
}

fn is_training(job: &Value) -> bool {
    let progress = job["progress"].as_str().unwrap_or_default();
    progress.starts_with("trees: ") && progress.ends_with("4000 rows")
}

/// Counts a node's tree training threads.
fn training_threads(pid: u32) -> usize {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).unwrap();
    let name = |thread: std::io::Result<std::fs::DirEntry>| {
        std::fs::read_to_string(thread.ok()?.path().join("comm")).ok()
    };
    threads
        .filter_map(name)
        .filter(|name| name.trim() == "trees")
        .count()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cancelled_forest_stops_training() {
    let (nodes, terminal) = with_slow_training().await;
    let pid = nodes.node(0).pid().unwrap();
    start_job(&terminal, FOREST, "endless").await;
    until("training threads start", || async {
        (training_threads(pid) > 0).then_some(())
    })
    .await;
    let started = Instant::now();
    assert_eq!(terminal.json("job cancel endless")["state"], "cancelled");
    until("training threads exit", || async {
        (training_threads(pid) == 0).then_some(())
    })
    .await;
    assert!(started.elapsed() < CANCEL_TIMEOUT, "{:?}", started.elapsed());
    assert_eq!(terminal.json("job show endless")["state"], "cancelled");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shutdown_does_not_wait_for_jobs_and_they_resume_after_a_restart() {
    let (mut nodes, terminal) = with_slow_training().await;
    start_job(&terminal, BOOSTED, "boosted").await;
    start_job(&terminal, FOREST, "forest").await;
    let started = Instant::now();
    assert!(nodes.node_mut(0).stop().await, "the node exits cleanly");
    assert!(started.elapsed() < CANCEL_TIMEOUT, "{:?}", started.elapsed());
    nodes.node_mut(0).start(None);
    nodes.settled(1).await;
    for job in ["boosted", "forest"] {
        terminal.eventually(&format!("job show {job}"), is_training).await;
        terminal.succeeds(&format!("job cancel {job}"));
    }
}
