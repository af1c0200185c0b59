//! Spine files for training sets. A node must parse them the same way that the CLI parses rows.

use covey_testkit::terminal::Terminal;
use serde_json::Value;

use super::input;

const BASKETS: &str = "\
kind: Entity
name: shop
join_keys: [{name: shop_id, type: string}]
---
kind: FeatureView
name: shops
entity: shop
columns: [{name: visits, type: int64}]
---
kind: FeatureService
name: baskets
views: [{view: shops}]
request: [{name: items, type: int64}]
";

fn build(terminal: &Terminal, file: &str) -> Value {
    terminal.json(&[&["dataset", "build", "baskets"], &options(file)[..]].concat())
}

fn options(file: &str) -> [&str; 8] {
    [
        "--service",
        "baskets",
        "--spine-file",
        file,
        "--timestamp",
        "at",
        "--label",
        "bad",
    ]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn examples_are_read_as_their_service_declares_them() {
    let (_nodes, terminal) = Terminal::start(BASKETS).await;
    let shops = terminal.file(
        "shops.csv",
        b"shop_id,event_time,visits\nS001,2024-01-01,12\nS002,2024-01-01,13\n",
    );
    assert_eq!(terminal.push("shops", &shops).0, 2);
    let built = build(&terminal, &input("cases/22_spine_int_as_float.parquet"));
    assert!(built["rows"].as_u64().unwrap() > 0, "{built}");
    assert_eq!(
        terminal.json(&["dataset", "verify", "baskets@1"])["identical"],
        true
    );

    let rows = "Shop_ID;AT;items;bad;remark\nS001;2024-06-03 10:00;1.0;True;x\nS002;2024-06-03 11:00;2;FALSE;\n;;;;\n";
    let built = build(&terminal, &terminal.file("examples.CSV", rows.as_bytes()));
    assert_eq!(built["rows"], 2);
    let rows = r#"[{"shop_id":"S001","at":"2024-06-03T10:00:00Z","items":1,"bad":0},{"shop_id":"S002","at":1717416000,"items":2.0,"bad":1}]"#;
    let built = build(&terminal, &terminal.file("examples.json", rows.as_bytes()));
    assert_eq!((&built["rows"], &built["version"]), (&2.into(), &3.into()));
    assert_eq!(
        terminal.json(&["dataset", "verify", "baskets"])["identical"],
        true
    );

    let rows = "shop_id,at,items,bad\nS001,2024-06-03,1,1\nS002,03/04/2024,2,0\n";
    let file = terminal.file("ambiguous.csv", rows.as_bytes());
    let error = terminal.fails(&[&["dataset", "build", "baskets"], &options(&file)[..]].concat());
    for part in ["line 3", "`at`", "`03/04/2024`", "2024-04-03"] {
        assert!(error.contains(part), "no `{part}` in {error}");
    }
}
