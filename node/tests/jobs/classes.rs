//! Payments that are legitimate, fraudulent or charged back: the classes keep their names from the label column to the predictions.

use std::fmt::Write;

use crate::jobs::start_node;

const DEFINITIONS: &str = "\
kind: Entity
name: payment
join_keys: [{name: payment_id, type: int64}]
---
kind: FeatureView
name: payments
entity: payment
columns:
  - {name: amount, type: float64}
  - {name: country, type: string}
  - {name: outcome, type: string}
---
kind: FeatureService
name: outcome
request: [{name: amount, type: float64}, {name: country, type: string}]
";

fn payments() -> String {
    let mut csv = "payment_id,event_time,amount,country,outcome\n".to_owned();
    for number in 0..900 {
        let amount = number * 7 % 100;
        let country = ["nl", "de", "fr"][number % 3];
        let outcome = match amount {
            80.. => "fraud",
            60.. if country == "fr" => "chargeback",
            _ => "none",
        };
        let at = jiff::Timestamp::from_second(1_704_067_200 + number as i64 * 600).unwrap();
        writeln!(csv, "{number},{at},{amount},{country},{outcome}").unwrap();
    }
    csv
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn classes_keep_their_names_from_the_label_column_to_the_predictions() {
    let (_nodes, terminal) = start_node(DEFINITIONS).await;
    let rows = terminal.file("payments.csv", &payments());
    terminal.succeeds(&format!("feature push payments --file {rows}"));
    terminal.succeeds(
        "dataset build payments --service outcome --spine-view payments --label outcome --from 2024-01-01 --until 2024-02-01",
    );
    let trained = terminal.json(
        "train --dataset payments --algorithm gradient_boosting --model outcome --alias champion --wait",
    );
    assert!(
        trained["metrics"]["recall:chargeback"].as_f64() > Some(0.9),
        "{trained}"
    );
    let names = ["chargeback", "fraud", "none"];
    assert_eq!(
        terminal.json("model show outcome")["classes"],
        serde_json::json!(names)
    );

    terminal.succeeds("deploy outcome --model outcome --alias champion");
    for (amount, country, outcome) in [(90, "de", "fraud"), (70, "fr", "chargeback"), (70, "nl", "none")] {
        let response = terminal.json(&format!(
            "predict outcome --row amount={amount} country={country}"
        ));
        assert_eq!(response[0]["label"], outcome, "{response}");
        assert_eq!(
            response[0]["prediction"],
            names.iter().position(|name| *name == outcome).unwrap() as f64
        );
        assert!(response[0][outcome].as_f64() > Some(0.5), "{response}");
    }

    let report = terminal.json("model report outcome");
    assert_eq!(report["classes"][1]["name"], "fraud", "{report}");
    assert_eq!(report["trained_on"]["dataset"], "payments");
    assert_eq!(report["importance"][0]["feature"], "amount");

    // ONNX Runtime would return the class names, and so does Covey after importing the file.
    let file = terminal.file("model.onnx", "");
    terminal.succeeds(&format!("model export outcome --format onnx --to {file}"));
    terminal.succeeds(&format!(
        "model import copy --file {file} --service outcome --alias champion"
    ));
    assert_eq!(
        terminal.json("model show copy")["classes"],
        serde_json::json!(names)
    );
    let error = terminal.fails("model report copy");
    assert!(error.contains("was not trained here"), "{error}");
    assert!(error.contains("`covey drift performance"), "{error}");
    let error =
        terminal.fails("train --dataset payments --algorithm linear_regression --model outcome --wait");
    assert!(error.contains("strings are classes"), "{error}");
}
