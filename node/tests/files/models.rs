//! Predictions for the rows of files, and labels that are reported later.

use std::fmt::Write;

use covey_testkit::terminal::Terminal;
use serde_json::Value;

use super::input;

fn definitions(directory: &str, name: &str) -> String {
    std::fs::read_to_string(input(&format!("{directory}/{name}.yaml"))).unwrap()
}

/// Customers return at a rate of 90% at branch 001, 10% at 002, and 50% at 010.
fn visits() -> String {
    let mut csv = "visit_id,event_time,branch,minutes,came_back\n".to_owned();
    for number in 0..300 {
        let (branch, tenths) = [("001", 9), ("002", 1), ("010", 5)][number % 3];
        let day = 1 + number / 24;
        let hour = number % 24;
        let turn = number / 3;
        let minutes = 5 + turn * 7 % 50;
        let came_back = turn % 10 < tenths;
        writeln!(
            csv,
            "{number:05},2024-01-{day:02}T{hour:02}:00:00Z,{branch},{minutes},{came_back}"
        )
        .unwrap();
    }
    csv
}

fn scores(predicted: &Value) -> Vec<f64> {
    let rows = predicted.as_array().unwrap().iter();
    rows.map(|row| row["prediction"].as_f64().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_row_gets_the_same_score_in_every_input_format() {
    let (_nodes, terminal) = Terminal::start(&definitions("branches", "definitions")).await;
    let visits = terminal.file("visits.csv", visits().as_bytes());
    assert_eq!(terminal.push("visits", &visits).0, 300);
    terminal.apply(&definitions("branches", "training"));
    let row = ["predict", "comes-back", "--row", "branch=001", "minutes=20"];
    let first = scores(&terminal.eventually(&row, |_| true).await)[0];
    assert!(first > 0.7, "{first}");
    let csv = input("branches/ask.csv");
    let jsonl = input("branches/ask.jsonl");
    let predict = |file: &str, extra_args: &[&str]| {
        terminal.json(&[&["predict", "comes-back", "--file", file], extra_args].concat())
    };
    let expected = scores(&predict(&csv, &["--id-column", "id"]));
    assert!(expected[0] == first && expected[1] < 0.3, "{expected:?}");
    for (file, extra_args) in [
        (&jsonl, &["--id-column", "id"][..]),
        (&csv, &["--raw"]),
        (&jsonl, &["--raw"]),
    ] {
        let predictions = predict(file, extra_args);
        assert_eq!(scores(&predictions), expected, "{file} {extra_args:?}");
        assert_eq!(
            (&predictions[1]["id"], &predictions[1]["branch"]),
            (&"00018".into(), &"002".into())
        );
    }
    let raw = terminal.json(&[
        "predict",
        "comes-back",
        "--raw",
        "--row",
        "branch=001",
        "minutes=20",
    ]);
    assert_eq!(scores(&raw)[0], first);
    terminal.json(&["drift", "flush", "comes-back"]);
    let joined = terminal.json(&[
        "label",
        "push",
        "comes-back",
        "--file",
        &input("branches/outcomes.csv"),
    ]);
    assert_eq!(
        (&joined["joined"], &joined["refused"]),
        (&3.into(), &0.into()),
        "{joined}"
    );
    let later = terminal.file("later.csv", b"ID;Label\n00017;maybe\n00018;\n00019;no\n");
    let (joined, output) = terminal.json_and_stderr(&["label", "push", "comes-back", "--file", &later]);
    assert_eq!(
        (&joined["refused"], &joined["came_before"]),
        (&1.into(), &1.into()),
        "{joined}"
    );
    assert!(
        output.contains("line 2") && output.contains("`maybe`") && output.contains("no label yet"),
        "{output}"
    );
}

/// Orders of 40 customers; the more expensive ones are returned.
fn orders() -> String {
    let mut csv = "order_id,event_time,customer_id,amount,channel,returned\n".to_owned();
    for number in 0..400 {
        let day = 1 + number / 24;
        let hour = number % 24;
        let customer = number % 40;
        let amount = 5 + number * 37 % 190;
        let channel = ["online", "shop"][number % 2];
        let returned = amount > 60 + number % 70;
        writeln!(
            csv,
            "{number},2024-02-{day:02}T{hour:02}:00:00Z,k{customer},{amount},{channel},{returned}"
        )
        .unwrap();
    }
    csv
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_invalid_row_gets_an_error_and_the_others_get_predictions() {
    let (_nodes, terminal) = Terminal::start(&definitions("orders", "definitions")).await;
    let mut customers = "customer_id,event_time,orders_so_far\nk1,2024-02-10,50\n".to_owned();
    (0..40).for_each(|number| writeln!(customers, "k{number},2024-01-01,{number}").unwrap());
    assert_eq!(
        terminal
            .push("customers", &terminal.file("customers.csv", customers.as_bytes()))
            .0,
        41
    );
    assert_eq!(
        terminal
            .push("orders", &terminal.file("orders.csv", orders().as_bytes()))
            .0,
        400
    );
    terminal.apply(&definitions("orders", "training"));
    let file = input("orders/ask.csv");
    let predictions = terminal
        .eventually(&["predict", "returns", "--file", &file], |_| true)
        .await;
    let rows = predictions.as_array().unwrap();
    let is_unscored = |row: &&Value| row["prediction"].is_null();
    assert_eq!(
        (rows.len(), rows.iter().filter(is_unscored).count()),
        (6, 1),
        "{predictions}"
    );
    let reason = rows[1]["reason"].as_str().unwrap();
    assert!(reason.starts_with("line 3, column `amount`: `n/a`"), "{reason}");

    let mut batch = "customer_id,amount,channel\n".to_owned();
    for number in 0..1200 {
        let amount = if number == 1100 { "n/a".to_owned() } else { (10 + number % 90).to_string() };
        writeln!(batch, "k{},{amount},shop", number % 40).unwrap();
    }
    batch.push_str(",,\n,5,shop\n");
    let batch = terminal.file("night.csv", batch.as_bytes());
    let (predictions, output) = terminal.json_and_stderr(&["predict", "returns", "--file", &batch]);
    let rows = predictions.as_array().unwrap();
    assert_eq!((rows.len(), rows.iter().filter(is_unscored).count()), (1200, 1));
    assert!(
        output.contains("without a key skipped: 1") && output.contains("1199 predictions"),
        "{output}"
    );

    let (stdout, _) = terminal.exits_with(1, "predict returns --row customer_id=k1 amount=n/a channel=shop");
    assert!(stdout.contains("`n/a` is not a number"), "{stdout}");
    each_row_uses_its_own_timestamp(&terminal);
}

fn each_row_uses_its_own_timestamp(terminal: &Terminal) {
    let rows = "order;customer_id;amount;channel;Event_Time\n1;k1;20;shop;2024-02-01\n2;k1;20;shop;2024-02-20 08:30\n3;k1;20;shop;\n";
    let file = terminal.file("timed.csv", rows.as_bytes());
    let predict = [
        "predict",
        "returns",
        "--file",
        &file,
        "--features",
        "--id-column",
        "order",
    ];
    let predictions = terminal.json(&predict);
    let features = |row: usize| {
        (
            &predictions[row]["order"],
            &predictions[row]["customers__orders_so_far"],
        )
    };
    assert_eq!(features(0), (&"1".into(), &1.into()));
    assert_eq!(features(1), (&"2".into(), &50.into()));
    assert!(
        predictions[2]["reason"].as_str().unwrap().contains("event_time"),
        "{predictions}"
    );
    let fixed_time = terminal.json(&[&predict[..], &["--as-of", "2024-02-01"]].concat());
    assert!(
        (0..3).all(|row| fixed_time[row]["customers__orders_so_far"] == 1),
        "{fixed_time}"
    );
}
