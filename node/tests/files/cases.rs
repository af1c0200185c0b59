//! Small files, one for each format that was once misread or rejected.

use covey_testkit::terminal::Terminal;
use serde_json::{Value, json};

use super::input;

const SHOPS: &str = "\
kind: Entity
name: shop
description:
join_keys: [{name: shop_id, type: string}]
---
kind: FeatureView
name: shops
entity: shop
columns:
  - {name: city, type: string, nullable: true}
  - {name: visits, type: int64, nullable: true}
  - {name: revenue, type: float64, nullable: true}
  - {name: open, type: bool, nullable: true}
  - {name: opened_at, type: timestamp, nullable: true}
---
kind: FeatureView
name: counted
entity: shop
columns: [{name: visits, type: int64}]
aggregates: [{column: visits, function: count, window: 1h}]
---
kind: FeatureService
name: shops
views: [{view: shops}]
";

/// The expected content of a file: the shop, the feature and its value.
type ExpectedFeature = (&'static str, &'static str, Value);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_csv_variant_is_stored_correctly() {
    let (_nodes, terminal) = Terminal::start(SHOPS).await;
    let cases: Vec<(&str, u64, Vec<ExpectedFeature>)> = vec![
        (
            "05_zone_name.csv",
            2,
            vec![
                ("S001", "opened_at", json!("2025-07-04T06:30:00Z")),
                ("S002", "opened_at", json!("2025-07-04T06:30:00Z")),
            ],
        ),
        (
            "08_header_case.csv",
            2,
            vec![("S001", "visits", json!(12)), ("S002", "city", json!("Bern"))],
        ),
        (
            "09_bool_as_pandas_and_excel.csv",
            2,
            vec![("S001", "open", json!(true)), ("S002", "open", json!(false))],
        ),
        (
            "10_missing_as_r_and_sql.csv",
            2,
            vec![
                ("S001", "visits", json!(12)),
                ("S001", "revenue", Value::Null),
                ("S002", "visits", Value::Null),
                ("S002", "revenue", json!(3.5)),
            ],
        ),
        ("15_utf16.csv", 1, vec![("S001", "city", json!("Zürich"))]),
        ("16_blank_rows_below.csv", 2, vec![("S002", "visits", json!(13))]),
        (
            "18_year_9999.csv",
            2,
            vec![("S001", "opened_at", json!("9999-12-31T00:00:00Z"))],
        ),
        ("19_SALES.CSV", 1, vec![("S001", "visits", json!(12))]),
    ];
    for (name, accepted, features) in cases {
        let (found, rejected, output) = terminal.push("shops", &input(&format!("cases/{name}")));
        assert_eq!((found, rejected), (accepted, 0), "{name}: {output}");
        for (shop, feature, expected) in features {
            let found = terminal.feature("shops", &format!("shop_id={shop}"), feature);
            assert_eq!(found, expected, "{name}: {feature} of {shop}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn third_party_parquet_files_are_read_correctly_or_rejected() {
    let (_nodes, terminal) = Terminal::start(SHOPS).await;
    let push = |name: &str| terminal.push("shops", &input(&format!("cases/{name}")));
    for name in [
        "03_int96_year_9999.parquet",
        "11_unused_decimal.parquet",
        "12_gzip.parquet",
    ] {
        let (accepted, rejected, output) = push(name);
        assert!(accepted > 0 && rejected == 0, "{name}: {output}");
        if name.starts_with("03") {
            let opened = terminal.feature("shops", "shop_id=S002", "opened_at");
            assert!(opened.as_str().unwrap().starts_with("9999-12-31"), "{opened}");
        } else {
            assert!(terminal.feature("shops", "shop_id=S001", "visits").is_i64());
        }
    }
    let (_, rejected, output) = push("07_uint64_hash.parquet");
    assert!(rejected > 0, "{output}");
    for part in ["visits", "int64", "first_line"] {
        assert!(output.contains(part), "no `{part}` in {output}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_invalid_timestamp_rejects_only_its_row_and_the_rest_count_once() {
    let (_nodes, terminal) = Terminal::start(SHOPS).await;
    let count = async |shop: &str, at: &str| {
        terminal.apply("kind: FeatureService\nname: counted\nviews: [{view: counted}]\n");
        let get = [
            "feature",
            "get",
            "counted",
            "--entity",
            shop,
            "--as-of",
            at,
            "--consistency",
            "linearizable",
        ];
        let found = terminal.eventually(&get, |_| true).await;
        let mut features = found.as_array().unwrap().iter();
        features
            .find(|found| found["feature"] == "counted__visits_count_1h")
            .unwrap()["value"]
            .clone()
    };
    let file = input("cases/01_bad_time_late.csv");
    let (pushed, output) =
        terminal.json_and_stderr(&["feature", "push", "counted", "--file", &file, "--batch-size", "2"]);
    assert_eq!((&pushed["accepted"], &pushed["refused"]), (&json!(10), &json!(1)));
    assert_eq!(pushed["reasons"][0]["first_line"], 12);
    let reason = pushed["reasons"][0]["reason"].as_str().unwrap();
    assert!(
        reason.contains("event_time") && reason.contains("2025-03-04"),
        "{reason}"
    );
    assert!(output.contains("push the whole file again"), "{output}");
    let corrected = terminal.file(
        "corrected.csv",
        b"shop_id,event_time,visits\nS001,2025-03-04T08:10:00Z,1\n",
    );
    assert_eq!(terminal.push("counted", &corrected).0, 1);
    assert_eq!(count("shop_id=S001", "2025-03-04T08:30:00Z").await, 11);

    let (accepted, rejected, output) = terminal.push("counted", &input("cases/02_one_row_refused.csv"));
    assert_eq!((accepted, rejected), (2, 1));
    for part in ["`n/a`", "`visits`", "push only those", "\"first_line\": 3"] {
        assert!(output.contains(part), "no `{part}` in {output}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_padded_key_is_stored_as_given_with_a_warning_and_a_row_without_a_key_is_skipped() {
    let (_nodes, terminal) = Terminal::start(SHOPS).await;
    let rows = "\u{feff}Visits of March\n\nShop_ID ;Event_Time;VISITS\nS001;2024-03-01;1\n S001;2024-03-02;99\n;;100\nTotal;;100\n";
    let file = terminal.file("report.csv", rows.as_bytes());
    let (accepted, rejected, output) = terminal.push("shops", &file);
    assert_eq!((accepted, rejected), (2, 0), "{output}");
    assert!(
        output.contains("WARNING: join key `shop_id` has leading or trailing spaces"),
        "{output}"
    );
    assert!(output.contains("rows: 1, the first in line 5"), "{output}");
    assert_eq!(terminal.feature("shops", "shop_id= S001", "visits"), 99);
    assert!(output.contains("skipped"), "{output}");
    assert_eq!(terminal.feature("shops", "shop_id=S001", "visits"), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_empty_description_is_accepted_and_errors_are_human_readable() {
    let (_nodes, terminal) = Terminal::start(SHOPS).await;
    terminal.json(&["apply", "-f", &input("cases/20_empty_description.yaml")]);
    let future = terminal.file("future.csv", b"shop_id,event_time,visits\nS001,2999-01-01,1\n");
    let (_, rejected, output) = terminal.push("shops", &future);
    assert_eq!(rejected, 1);
    assert!(
        output.contains("event time 2999-01-01T00:00:00Z is after") && output.contains("tolerance of 1h"),
        "{output}"
    );
    let letters = terminal.json(&["feature", "dead-letters", "shops"]).to_string();
    assert!(letters.contains("event time 2999-01-01T00:00:00Z"), "{letters}");
}
