//! Routine operations: backups of a serving cluster, schedules, alert silences, and diagnostics.

use std::process::Command;

use covey_testkit::nodes::Nodes;
use covey_testkit::process::succeed;
use covey_testkit::terminal::Terminal;
use serde_json::Value;

use crate::jobs::alias::{PREDICT, with_deployment};
use crate::jobs::merchant_ids::with_orders;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_skips_an_erased_training_set_and_the_restored_model_predicts_identically() {
    let (lost, mut terminal) = with_deployment().await;
    let before = terminal.json(PREDICT);
    terminal.succeeds("feature erase --entity order_id=7");
    terminal.fails(&format!(
        "dataset download returns --to {}",
        terminal.file("gone.parquet", "")
    ));
    let backups = tempfile::tempdir().unwrap();
    terminal.succeeds(&format!("backup create {}", backups.path().display()));
    drop(lost);
    let mut nodes = Nodes::empty();
    let first = nodes.next_node();
    succeed(first.command("restore").arg(backups.path()));
    terminal.connect(&first);
    nodes.resume(first);
    let after = terminal.eventually(PREDICT, |_| true).await;
    assert_eq!(after[0]["prediction"], before[0]["prediction"]);
}

/// The findings of `covey doctor`, which must all be notices, apart from those about the host that runs the test.
fn notices(terminal: &Terminal) -> Value {
    let findings: Vec<Value> = serde_json::from_slice(&terminal.run("doctor").stdout).unwrap();
    let is_about_host = |finding: &Value| {
        ["disk", "limits", "memory"]
            .iter()
            .any(|it| finding["topic"] == *it)
    };
    let own: Vec<Value> = findings.into_iter().filter(|it| !is_about_host(it)).collect();
    assert!(own.iter().all(|it| it["severity"] == "notice"), "{own:?}");
    own.into()
}

const UNATTENDED: &str = "\
kind: Pipeline
name: often
model: returns
alias: champion
dataset: returns
algorithm: naive_bayes
holdout: 7d
gate: {metric: average_precision}
cooldown: 0s
schedule: {cron: '* * * * *', time_zone: Europe/Berlin}
---
kind: AlertRule
name: stale
watch: freshness
above: 1h
";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_schedule_starts_a_run_an_alert_can_be_silenced_and_a_bundle_holds_no_rows() {
    let (_nodes, terminal) = with_orders().await;
    terminal.apply(UNATTENDED);
    let mentions = |part: &'static str| move |listed: &Value| listed.to_string().contains(part);
    terminal.eventually("alert list", mentions("view/orders")).await;
    assert!(terminal.json("alert rules")[0]["silent_until"].is_null());
    terminal.succeeds("alert silence stale --for 2h");
    assert!(terminal.json("alert rules")[0]["silent_until"].is_string());

    assert!(mentions("1 of 3 nodes")(&notices(&terminal)));
    let bundle = terminal.path("bundle.tar");
    terminal.succeeds(&format!("debug bundle --file {bundle}"));
    let unpacked = Command::new("tar").args(["-xOf", &bundle]).output().unwrap();
    let text = String::from_utf8_lossy(&unpacked.stdout);
    assert!(text.contains("covey_requests_total") && text.contains("dead-after") && !text.contains("m1499"));

    terminal
        .eventually(
            "pipeline runs often",
            mentions("schedule * * * * * Europe/Berlin"),
        )
        .await;
}
