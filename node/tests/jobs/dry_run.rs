//! The cluster validates a dry run, and `--prune` removes what the files do not define.

use crate::jobs::merchant_ids::with_orders;

/// Each of these refers to the one before it, and none exists yet.
const NEW: &str = "\
kind: Namespace
name: shops
---
kind: Entity
name: shop
namespace: shops
join_keys: [{name: shop_id, type: int64}]
---
kind: FeatureView
name: sales
entity: shop
columns: [{name: amount, type: float64}]
---
kind: FeatureService
name: sales
views: [{view: sales}]
";

const INVALID: &str = "\
kind: FeatureView
name: orders
entity: order
columns: [{name: amount, type: string}]
---
kind: FeatureService
name: lost
views: [{view: nowhere}]
";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dry_run_reports_every_rejection_and_changes_nothing() {
    let (_nodes, terminal) = with_orders().await;
    let new = terminal.file("new.yaml", NEW);
    let invalid = terminal.file("wrong.yaml", INVALID);
    let error = terminal.fails(&format!("apply -f {new} -f {invalid} --dry-run"));
    assert!(
        error.contains("FeatureView `orders`: ") && error.contains("FeatureService `lost`: "),
        "{error}"
    );
    assert!(!error.contains("`sales`") && !error.contains("`shop`"), "{error}");
    let changes = |line: &str| {
        let listed = terminal.json(&format!("apply -f {new} {line}"));
        let rows = listed.as_array().unwrap().iter();
        rows.map(|row| row["change"].as_str().unwrap().to_owned())
            .collect::<Vec<_>>()
            .join(" ")
    };
    for line in ["--prune FeatureService --dry-run", "--prune FeatureService"] {
        assert_eq!(changes(line), "create create create create remove");
    }
    assert_eq!(
        changes("--prune FeatureService --dry-run"),
        "unchanged unchanged unchanged unchanged"
    );
}
