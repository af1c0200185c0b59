//! A feature that becomes missing counts as drifted; a feature that was always missing does not.

use crate::served::shop::{open, user_of, visit};

const MONITOR: &str = "\
kind: Monitor
name: buys_drift
deployment: buys
window: 1h
rows_min: 100
watch: [spending__monthly, spending__plan]
";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn features_of_unknown_users_drift_and_an_always_null_column_does_not() {
    let (_nodes, shop) = open().await;
    shop.apply(MONITOR);
    let known = |visit| format!("u{}", user_of(visit + 5_000));
    let unknown = |visit| format!("eu-{}", known(visit));
    visit(&shop, "usual", 400, Some("2024-07-01T10:30:00Z"), known);
    visit(&shop, "half", 400, Some("2024-07-01T11:30:00Z"), |visit| {
        if visit % 2 == 0 { known(visit) } else { unknown(visit) }
    });
    visit(&shop, "none", 400, Some("2024-07-01T12:30:00Z"), unknown);
    shop.json(&["drift", "flush", "buys"]);

    let windows = shop.list(&["drift", "list", "buys"]);
    let drifted: Vec<_> = windows.iter().map(|window| &window["drifted"]).collect();
    assert_eq!(drifted, [false, true, true], "{windows:?}");
    for score in shop.list(&["drift", "list", "buys", "--features"]) {
        let hour = score["window"].as_str().unwrap();
        let went_missing =
            !hour.contains("T10") && score["feature"].as_str().unwrap().starts_with("spending__");
        let was_present = score["feature"] != "spending__credits";
        if score["feature"] != "prediction" {
            assert_eq!(score["drifted"], went_missing && was_present, "{score}");
        }
    }
    let alerts = shop.list(&["drift", "alerts", "buys"]);
    assert_eq!(alerts.len(), 2, "{alerts:?}");
    for alert in alerts {
        let features = alert["features"].as_array().unwrap();
        assert!(features.contains(&"spending__monthly".into()), "{alert}");
        assert!(features.contains(&"spending__plan".into()), "{alert}");
    }
}
