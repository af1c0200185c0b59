//! Cancelling long-running tree training jobs.

use std::time::Duration;

use covey_testkit::nodes::until;
use serde_json::Value;
use tokio::time::Instant;

use crate::jobs::merchant_ids::with_orders;
use crate::jobs::terminal::Terminal;

/// Jobs that take many minutes with [`SLOW`].
const BOOSTED: &str =
    "train --dataset returns --algorithm gradient_boosting --model returns --set n_estimators=5000";
const FOREST: &str =
    "train --dataset returns --algorithm random_forest --model returns --set trees=1000 --set depth_max=32";
/// Adds 100 ms to each training round.
const SLOW: &str = "training::round=sleep(100)";
/// Time limit for cancelling on a slow and busy machine; the training takes much longer.
const SOON: Duration = Duration::from_secs(45);

/// Starts a node with the training set `returns` and slowed-down training.
async fn slow() -> Terminal {
    let mut terminal = with_orders().await;
    assert!(terminal.node().stop().await, "the node exits cleanly");
    terminal.node().break_at(SLOW);
    terminal.node().start(None);
    terminal.nodes.settled(1).await;
    terminal
}

/// Submits a job and waits until it is training.
async fn begin(terminal: &Terminal, job: &str, id: &str) {
    terminal.json(&format!("{job} --id {id}"));
    terminal.eventually(&format!("job show {id}"), is_trained).await;
}

fn is_trained(job: &Value) -> bool {
    let progress = job["progress"].as_str().unwrap_or_default();
    progress.starts_with("trees: ") && progress.ends_with("4000 rows")
}

/// Counts a node's tree training threads.
fn growing_in(process: u32) -> usize {
    let threads = std::fs::read_dir(format!("/proc/{process}/task")).unwrap();
    let name = |thread: std::io::Result<std::fs::DirEntry>| {
        std::fs::read_to_string(thread.ok()?.path().join("comm")).ok()
    };
    threads
        .filter_map(name)
        .filter(|name| name.trim() == "trees")
        .count()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forest_that_is_cancelled_stops_growing() {
    let mut terminal = slow().await;
    let process = terminal.node().process().unwrap();
    begin(&terminal, FOREST, "endless").await;
    until("training threads start", || async { (growing_in(process) > 0).then_some(()) }).await;
    let begun = Instant::now();
    assert_eq!(terminal.json("job cancel endless")["state"], "cancelled");
    until("training threads exit", || async {
        (growing_in(process) == 0).then_some(())
    })
    .await;
    assert!(begun.elapsed() < SOON, "{:?}", begun.elapsed());
    assert_eq!(terminal.json("job show endless")["state"], "cancelled");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_is_told_to_stop_does_not_wait_for_a_job_and_takes_it_up_again() {
    let mut terminal = slow().await;
    begin(&terminal, BOOSTED, "boosted").await;
    begin(&terminal, FOREST, "forest").await;
    let begun = Instant::now();
    assert!(terminal.node().stop().await, "the node exits cleanly");
    assert!(begun.elapsed() < SOON, "{:?}", begun.elapsed());
    terminal.node().start(None);
    terminal.nodes.settled(1).await;
    for job in ["boosted", "forest"] {
        terminal.eventually(&format!("job show {job}"), is_trained).await;
        terminal.json(&format!("job cancel {job}"));
    }
}
