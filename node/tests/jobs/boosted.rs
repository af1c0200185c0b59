//! Boosted trees on the command line: trained, served, and exported to LightGBM.

use covey_testkit::terminal::Terminal;
use serde_json::Value;

use crate::jobs::merchant_ids::with_orders;

/// An order at a merchant whose orders are returned if they are expensive.
const ROW: &str = "merchant=m900 device=d1 postcode=p1";

/// Returns a deployment's prediction for an order of this amount.
fn predict(terminal: &Terminal, deployment: &str, amount: u32) -> f64 {
    let response: Value = terminal.json(&format!("predict {deployment} --row {ROW} amount={amount}"));
    response[0]["prediction"].as_f64().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn boosted_trees_predict_the_same_after_a_lightgbm_round_trip() {
    let (_nodes, terminal) = with_orders().await;
    let train =
        "train --dataset returns --algorithm gradient_boosting --model returns --alias champion --wait";
    let trained = terminal.json(&format!("{train} --set num_iterations=40 --set eta=0.2"));
    assert_eq!(trained["state"], "succeeded", "{trained}");
    assert_eq!(trained["metrics"]["trees"], 40.0, "{trained}");
    assert_eq!(trained["cut_features"]["merchant"], 255, "{trained}");
    let file = terminal.file("model.txt", "");
    terminal.succeeds(&format!("model export returns --format lightgbm --to {file}"));
    terminal.succeeds(&format!(
        "model import copy --file {file} --service returns --alias champion"
    ));
    for model in ["returns", "copy"] {
        terminal.succeeds(&format!("deploy {model} --model {model} --alias champion"));
    }
    assert!(
        predict(&terminal, "returns", 190) > predict(&terminal, "returns", 10) + 0.02,
        "expensive orders are returned"
    );
    for amount in [10, 60, 110, 190] {
        assert_eq!(
            predict(&terminal, "returns", amount),
            predict(&terminal, "copy", amount)
        );
    }
    let error = terminal.fails("model export copy --to nowhere.txt");
    assert!(error.contains("only models trained by Covey"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calibrated_trees_predict_the_same_after_an_onnx_round_trip_and_invalid_options_are_rejected() {
    let (_nodes, terminal) = with_orders().await;
    let train =
        "train --dataset returns --algorithm gradient_boosting --model returns --alias champion --wait";
    let error = terminal.fails(&format!("{train} --set objective=binari"));
    assert!(
        error.contains("objective is binari: must be one of binary"),
        "{error}"
    );
    terminal.succeeds(&format!(
        "{train} --set objective=binary --set calibration=isotonic"
    ));
    let file = terminal.file("model.onnx", "");
    terminal.succeeds(&format!("model export returns --format onnx --to {file}"));
    terminal.succeeds(&format!(
        "model import copy --file {file} --service returns --alias champion"
    ));
    for model in ["returns", "copy"] {
        terminal.succeeds(&format!("deploy {model} --model {model} --alias champion"));
    }
    for amount in [10, 60, 110, 190] {
        let original = predict(&terminal, "returns", amount);
        let copied = predict(&terminal, "copy", amount);
        assert!((original - copied).abs() < 1e-5, "{original} {copied}");
    }
    let error = terminal.fails("model export returns --format lightgbm --to nowhere.txt");
    assert!(error.contains("boosted trees without calibration"), "{error}");
}
