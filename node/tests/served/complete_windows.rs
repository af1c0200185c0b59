//! Drift is evaluated for complete windows only. An incomplete window triggers nothing.

use serde_json::Value;

use crate::served::shop::{open, user_of, visit};

/// The pipeline has all the rows it needs, so a run would show up immediately.
const MONITORING: &str = "\
kind: Pipeline
name: again
model: buys
alias: champion
dataset: buys
algorithm: logistic_regression
holdout: 3d
gate: {metric: log_loss, margin: -10.0}
cooldown: 1d
---
kind: Monitor
name: buys_drift
deployment: buys
window: 90d
rows_min: 10
watch: [spending__monthly]
pipeline: again
";

fn unknown_user(visit: usize) -> String {
    format!("nobody-{visit}")
}

fn known_user(visit: usize) -> String {
    format!("u{}", user_of(visit + 5_000))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_open_window_raises_no_alert_and_starts_no_training() {
    let (_nodes, shop) = open().await;
    shop.apply(MONITORING);
    visit(&shop, "now", 100, None, unknown_user);
    for _ in 0..2 {
        shop.json(&["drift", "flush", "buys"]);
        let windows = shop.json(&["drift", "list", "buys"]);
        let window = &windows[0];
        assert_eq!(
            (&window["rows"], &window["drifted"], &window["preliminary"]),
            (&100.into(), &true.into(), &true.into())
        );
        let none = Value::Array(Vec::new());
        assert_eq!(shop.json(&["drift", "alerts", "buys"]), none);
        assert_eq!(shop.json(&["pipeline", "runs"]), none);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_alert_on_a_partial_window_clears_when_the_full_window_has_no_drift() {
    let (_nodes, shop) = open().await;
    shop.apply(
        &MONITORING
            .replace("pipeline: again\n", "")
            .replace("window: 90d", "window: 1d"),
    );
    let flushed = |expected: (u64, usize)| {
        shop.json(&["drift", "flush", "buys"]);
        let windows = shop.json(&["drift", "list", "buys"]);
        let alerts = shop.list(&["drift", "alerts", "buys"]);
        assert_eq!(
            (windows[0]["rows"].as_u64(), alerts.len()),
            (Some(expected.0), expected.1),
            "{windows} {alerts:?}"
        );
        assert_eq!(windows[0]["preliminary"], false, "the window closed long ago");
    };
    visit(&shop, "first", 20, Some("2024-07-01"), unknown_user);
    flushed((20, 1));
    visit(&shop, "rest", 4_000, Some("2024-07-01T12:00:00Z"), known_user);
    flushed((4_020, 0));
}
