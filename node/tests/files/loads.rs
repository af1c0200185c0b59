//! `covey feature push --replace`: a file atomically replaces a view's rows, and the old rows are deleted from disk.

use covey_testkit::nodes::until;
use covey_testkit::terminal::Terminal;
use serde_json::json;

const SHOPS: &str = "\
kind: Entity
name: shop
join_keys: [{name: shop_id, type: int64}]
---
kind: FeatureView
name: shops
entity: shop
columns: [{name: visits, type: int64, min: 0}]
aggregates: [{column: visits, function: sum, window: 1d}]
---
kind: FeatureService
name: shops
views: [{view: shops}]
";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_replaces_all_rows_atomically_and_the_old_rows_are_deleted() {
    let (_nodes, terminal) = Terminal::start(SHOPS).await;
    let file = |rows: &str| {
        terminal.file(
            "shops.csv",
            format!("shop_id,event_time,visits\n{rows}").as_bytes(),
        )
    };
    let visits = |shop: u32| terminal.feature("shops", &format!("shop_id={shop}"), "visits");
    let keys = || -> u64 {
        let results = terminal.json(&["verify"]);
        results
            .as_array()
            .unwrap()
            .iter()
            .map(|group| group["keys"].as_u64().unwrap())
            .sum()
    };
    let many: String = (0..2_000).map(|shop| format!("{shop},2024-06-02,5\n")).collect();
    assert_eq!(terminal.push("shops", &file(&many)).0, 2_000);
    assert!(keys() > 4_000, "a current row and history for each");

    for (rows, reason) in [
        ("1,2024-06-01,7\n2,2024-06-01,-1\n", "rows were rejected"),
        ("", "there are no rows"),
    ] {
        let output = terminal.fails(&["feature", "push", "shops", "--replace", "--file", &file(rows)]);
        assert!(
            output.contains(reason) && output.contains("is unchanged"),
            "{output}"
        );
        assert_eq!((visits(1), visits(2)), (json!(5), json!(5)));
    }
    let (_, output) = terminal.json_and_stderr(&[
        "feature",
        "push",
        "shops",
        "--replace",
        "--file",
        &file("1,2024-06-01,7\n"),
    ]);
    assert!(output.contains("as version 2"), "{output}");
    assert_eq!((visits(1), visits(2)), (json!(7), json!(null)));
    until("the old rows are deleted", async || (keys() < 400).then_some(())).await;
    assert_eq!(visits(1), json!(7));
}
