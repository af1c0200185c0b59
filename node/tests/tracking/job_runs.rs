//! Covey's own jobs are runs of the experiment `Covey`.

use std::fmt::Write;

use covey_testkit::terminal::Terminal;

const DEFINITIONS: &str = "\
kind: Entity
name: shop
join_keys: [{name: shop, type: string}]
---
kind: FeatureView
name: sales
entity: shop
columns:
  - {name: amount, type: float64}
  - {name: sold_out, type: bool}
---
kind: FeatureService
name: demand
views: [{view: sales, features: [amount]}]
";

/// Sales of 20 shops on 5 days; every third one is sold out.
fn sales() -> String {
    let mut csv = "shop,event_time,amount,sold_out\n".to_owned();
    for number in 0..100 {
        let shop = number % 20;
        let day = 1 + number / 20;
        let sold_out = number % 3 == 0;
        let amount = if sold_out { 90 + number % 10 } else { 10 + number % 10 };
        writeln!(csv, "s{shop},2024-01-{day:02}T12:00:00Z,{amount},{sold_out}").unwrap();
    }
    csv
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_training_job_is_a_run_with_its_losses_and_result() {
    let (_nodes, terminal) = Terminal::start(DEFINITIONS).await;
    let rows = terminal.file("sales.csv", &sales());
    terminal.json(&["feature", "push", "sales", "--file", &rows]);
    terminal.json(
        "dataset build demand --service demand --label sold_out --spine-view sales --from 2024-01-01 --until 2024-02-01",
    );
    terminal.json("train --dataset demand --algorithm logistic_regression --model demand --id first --wait");

    let find = [
        "run",
        "list",
        "Covey",
        "--where",
        "tags.`covey.job` = 'first' AND status = 'FINISHED'",
    ];
    // The experiment is created with its first run.
    let runs = terminal.eventually(&find, |runs| runs.get(0).is_some()).await;
    let shown = terminal.json(&["run", "show", runs[0]["run"].as_str().unwrap()]);
    assert_eq!(shown["tags"]["covey.model"], "demand/1");
    assert_eq!(shown["params"]["algorithm"], "logistic_regression");
    assert_eq!(shown["datasets"][0], "demand@1");
    assert!(shown["metrics"]["loss"].as_f64().unwrap() < 0.7, "{shown}");
}
