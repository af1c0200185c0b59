//! Orders at 1,500 merchants from 2,500 devices in 1,200 postcodes. Expensive orders are returned, and so are those of a few
//! merchants. pycaret/pycaret#1477, catboost/catboost#628 and alteryx/evalml#472 are about such columns.

use std::collections::BTreeMap;
use std::fmt::Write;

use covey_testkit::nodes::Nodes;
use covey_testkit::terminal::Terminal;
use serde_json::Value;

use crate::jobs::start_node;

const DEFINITIONS: &str = "\
kind: Entity
name: order
join_keys: [{name: order_id, type: int64}]
---
kind: FeatureView
name: orders
entity: order
columns:
  - {name: merchant, type: string}
  - {name: device, type: string}
  - {name: postcode, type: string}
  - {name: amount, type: float64}
  - {name: returned, type: bool}
---
kind: FeatureService
name: returns
request:
  - {name: merchant, type: string}
  - {name: device, type: string}
  - {name: postcode, type: string}
  - {name: amount, type: float64}
";

/// The number of orders in the training set.
const ORDERS: u32 = 4_000;

fn orders() -> String {
    // The fractional parts of the multiples of an irrational number are evenly distributed.
    let spread = |number: u32, factor: f64| (f64::from(number) * factor).fract();
    let mut csv = "order_id,event_time,merchant,device,postcode,amount,returned\n".to_owned();
    for number in 0..ORDERS {
        let merchant = match number {
            0..1_500 => number,
            // Most orders belong to the first merchants.
            _ => (spread(number, 0.618_033_988).powi(3) * 1_500.0) as u32,
        };
        let device = number * 7 % 2_500;
        let postcode = number * 11 % 1_200;
        let amount = 5.0 + 195.0 * spread(number, 0.754_877_666);
        let chance = if merchant < 40 { 0.85 } else { amount / 400.0 };
        let returned = spread(number, 0.569_840_291) < chance;
        let at = jiff::Timestamp::from_second(1_704_067_200 + i64::from(number) * 1_200).unwrap();
        writeln!(
            csv,
            "{number},{at},m{merchant},d{device},p{postcode},{amount:.2},{returned}"
        )
        .unwrap();
    }
    csv
}

/// Counts the values of a column that occur in at least `rows_min` rows. Training treats rarer ones as one value.
fn frequent(column: usize, rows_min: u64) -> u64 {
    let mut rows: BTreeMap<String, u64> = BTreeMap::new();
    for line in orders().lines().skip(1) {
        *rows
            .entry(line.split(',').nth(column).unwrap().to_owned())
            .or_default() += 1;
    }
    rows.values().filter(|rows| **rows >= rows_min).count() as u64
}

/// A node with the training set `returns`.
pub(crate) async fn with_orders() -> (Nodes, Terminal) {
    let (nodes, terminal) = start_node(DEFINITIONS).await;
    let rows = terminal.file("orders.csv", &orders());
    terminal.succeeds(&format!("feature push orders --file {rows}"));
    terminal.succeeds(
        "dataset build returns --service returns --spine-view orders --label returned --from 2024-01-01 --until 2025-01-01",
    );
    (nodes, terminal)
}

fn prediction(response: &Value) -> f64 {
    response[0]["prediction"].as_f64().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn high_cardinality_ids_are_truncated_to_frequent_values_and_the_job_reports_the_count() {
    let (_nodes, terminal) = with_orders().await;
    // Trees distinguish the 255 most frequent values, however rare, plus every value with at least four rows.
    let tree_counts = [2, 3, 4].map(|column| frequent(column, 4).max(255));
    for (algorithm, settings, expected) in [
        (
            "logistic_regression",
            "",
            [2, 3, 4].map(|column| frequent(column, 5)),
        ),
        ("random_forest", "--set trees=5", tree_counts),
    ] {
        let trained = terminal.json(&format!(
            "train --dataset returns --algorithm {algorithm} --model {algorithm} --alias champion --wait {settings}"
        ));
        assert_eq!(trained["state"], "succeeded", "{trained}");
        let cut = trained["cut_features"].as_object().unwrap();
        let retained = |feature: &str| cut[feature].as_u64().unwrap();
        assert_eq!(
            ["merchant", "device", "postcode"].map(retained),
            expected,
            "{cut:?}"
        );
    }
    terminal.succeeds("deploy returns --model logistic_regression --alias champion");
    let predict = |merchant: &str| {
        let row = format!("predict returns --row merchant={merchant} device=d1 postcode=p1 amount=20");
        prediction(&terminal.json(&row))
    };
    assert!(
        predict("m3") > predict("m700") + 0.2,
        "a merchant with many returns scores higher"
    );
    assert_eq!(
        predict("m1499"),
        predict("new"),
        "rare and unseen values share one category"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn excluded_features_are_not_required_for_prediction() {
    let (_nodes, terminal) = with_orders().await;
    let train = "train --dataset returns --algorithm logistic_regression --model returns --wait --alias";
    terminal.succeeds(&format!("{train} champion --exclude device --exclude postcode"));
    terminal.succeeds("deploy returns --model returns --alias champion");
    let minimal = terminal.json("predict returns --row merchant=m3 amount=20");
    let full = terminal.json("predict returns --row merchant=m3 device=d1 postcode=p1 amount=20");
    assert_eq!(prediction(&minimal), prediction(&full));
    let error = terminal.fails("predict returns --row merchant=m3");
    assert!(error.contains("`amount`"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn resubmitting_a_job_is_idempotent_and_a_different_job_with_its_id_is_rejected() {
    let (_nodes, terminal) = with_orders().await;
    let train = |extra_args: &str| {
        format!(
            "train --dataset returns --model returns --exclude device --exclude postcode --id first {extra_args}"
        )
    };
    let first = terminal.json(&train("--algorithm naive_bayes --wait"));
    assert_eq!(terminal.json(&train("--algorithm naive_bayes --wait")), first);
    let error = terminal.fails(&train("--algorithm linear_regression"));
    assert!(error.contains("another job `first` exists already"), "{error}");
    assert_eq!(terminal.list("model versions returns").len(), 1);
}
