//! Fixture: a shop that predicts whether a visitor buys something. The spending of 200 users is known, the feature for
//! credits has no values yet, and the model was trained on 1,500 visits.

use std::fmt::Write;

use covey_testkit::nodes::Nodes;
use covey_testkit::terminal::Terminal;
use serde_json::Value;

const CATALOG: &str = "\
kind: Entity
name: user
join_keys: [{name: user_id, type: string}]
---
kind: Entity
name: visit
join_keys: [{name: visit_id, type: int64}]
---
kind: FeatureView
name: spending
entity: user
columns:
  - {name: monthly, type: float64, nullable: true}
  - {name: plan, type: string, nullable: true}
  - {name: credits, type: float64, nullable: true}
---
kind: FeatureView
name: visits
entity: visit
columns: [{name: user_id, type: string}, {name: pages, type: int64}, {name: bought, type: bool}]
---
kind: FeatureService
name: buys
views: [{view: spending}]
request: [{name: pages, type: int64}]
";

const MODEL_DEFINITIONS: &str = "\
kind: Dataset
name: buys
service: buys
spine: {view: visits, from: \"2024-01-01\", until: \"2024-06-01\"}
label: bought
---
kind: Training
id: first
dataset: buys
algorithm: logistic_regression
model: buys
alias: champion
---
kind: Deployment
name: buys
model: buys
alias: champion
log_predictions: true
";

/// Reproducible numbers that are evenly distributed between 0 and 1.
fn spread(number: usize, factor: f64) -> f64 {
    (number as f64 * factor).fract()
}

/// A user's monthly spending.
pub(crate) fn monthly(user: usize) -> f64 {
    (spread(user + 1, 0.618_033_988) * 10_000.0).round() / 100.0
}

/// The user of a visit.
pub(crate) fn user_of(visit: usize) -> usize {
    (spread(visit + 1, 0.754_877_666) * 200.0) as usize
}

/// Starts the cluster, creates the objects and waits until the model is served.
pub(crate) async fn open() -> (Nodes, Terminal) {
    let (nodes, shop) = Terminal::start(CATALOG).await;
    let mut spending = "user_id,event_time,monthly,plan,credits\n".to_owned();
    for user in 0..200 {
        let plan = ["free", "pro"][user % 2];
        writeln!(spending, "u{user},2024-01-01,{},{plan},", monthly(user)).unwrap();
    }
    push(&shop, "spending", &spending);
    let mut visits = "visit_id,event_time,user_id,pages,bought\n".to_owned();
    for visit in 0..1_500 {
        let user = user_of(visit);
        let day = 1 + visit % 28;
        let pages = 1 + visit % 20;
        let bought = spread(visit + 1, 0.569_840_29) < monthly(user) / 120.0;
        writeln!(
            visits,
            "{visit},2024-02-{day:02}T12:00:00Z,u{user},{pages},{bought}"
        )
        .unwrap();
    }
    push(&shop, "visits", &visits);
    shop.apply(MODEL_DEFINITIONS);
    let is_ready = |shown: &Value| shown["replicas"][0]["state"] == "ready";
    shop.eventually("deploy show buys", is_ready).await;
    (nodes, shop)
}

/// Pushes CSV rows, none of which may be rejected.
pub(crate) fn push(shop: &Terminal, view: &str, rows: &str) {
    let file = shop.file("rows.csv", rows);
    assert_eq!(
        shop.json(&["feature", "push", view, "--file", &file])["refused"],
        0
    );
}

/// Requests predictions for visits as of a given time, each with the id `PREFIX-NUMBER`. `user` selects the user of a visit.
pub(crate) fn visit(
    shop: &Terminal,
    prefix: &str,
    count: usize,
    as_of: Option<&str>,
    user: impl Fn(usize) -> String,
) -> Value {
    let mut csv = "id,user_id,pages\n".to_owned();
    for visit in 0..count {
        writeln!(csv, "{prefix}-{visit},{},{}", user(visit), 1 + visit % 20).unwrap();
    }
    let file = shop.file("asked.csv", &csv);
    let mut predict = vec![
        "predict",
        "buys",
        "--file",
        &file,
        "--id-column",
        "id",
        "--features",
    ];
    predict.extend(as_of.iter().flat_map(|at| ["--as-of", at]));
    shop.json(&predict)
}

/// Reports labels. Returns the printed counts.
pub(crate) fn label(shop: &Terminal, labels: &[(&str, bool)]) -> Value {
    let mut csv = "id,label\n".to_owned();
    for (id, label) in labels {
        writeln!(csv, "{id},{label}").unwrap();
    }
    let file = shop.file("labels.csv", &csv);
    shop.json(&["label", "push", "buys", "--file", &file])
}
