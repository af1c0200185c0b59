//! A pipeline whose champion was trained elsewhere.

use crate::jobs::single_class::{start, with_checks};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_imported_champion_is_evaluated_against_a_new_model() {
    let (_nodes, terminal) = with_checks().await;
    terminal.succeeds("dataset build early --service failure --label failed --spine-view checks --from 2024-01-01 --until 2024-02-01");
    terminal.succeeds("train --dataset early --algorithm gradient_boosting --model made_elsewhere --wait");
    for (format, day, champion) in [("lightgbm", "2024-02-20", 1), ("onnx", "2024-04-20", 3)] {
        let file = terminal.file(&format!("model.{format}"), "");
        terminal.succeeds(&format!(
            "model export made_elsewhere --format {format} --to {file}"
        ));
        terminal.succeeds(&format!(
            "model import failure --file {file} --service failure --alias champion"
        ));
        let run = terminal.json(&start(day));
        assert_eq!(
            (&run["stage"], &run["champion"]),
            (&"promoted".into(), &champion.into()),
            "{run}"
        );
        let metric = run["champion_metric"].as_f64().unwrap_or_default();
        assert!(metric > 0.7, "{format}: {run}");
    }
}
