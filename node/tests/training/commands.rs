//! CLI tests: hyperparameter search, and importing a model that does not match its feature service.

use std::path::Path;

use covey_testkit::nodes::Nodes;
use covey_testkit::terminal::Terminal;

use crate::training::fixture::TrainingFixture;

/// Returns a command's stdout on success, or its stderr on failure.
fn covey(nodes: &Nodes, line: &str) -> Result<String, String> {
    let terminal = Terminal::new(nodes.node(0)).with_tables();
    let models = Path::new(env!("CARGO_MANIFEST_DIR")).join("../ml/formats/tests/data/onnx");
    let output = terminal.command(line).current_dir(models).output().unwrap();
    let [stdout, stderr] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
    if output.status.success() { Ok(stdout) } else { Err(stderr) }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_random_search_chooses_among_the_given_values() {
    let nodes = Nodes::start(1, 2).await;
    let fixture = TrainingFixture::prepare(&nodes, 0).await;
    let train = "train --dataset trips --algorithm gradient_boosting --model lateness --set n_estimators=5 --id tried --wait";
    let search = "--search random --trials 6 --folds 2 --try learning_rate=0.0001,0.3";
    covey(&nodes, &format!("{train} {search}")).unwrap();
    let metrics = fixture.job("tried").await.unwrap().metrics;
    assert_eq!(metrics["chosen:learning_rate"], 0.3);
    let shown = covey(&nodes, "job show tried").unwrap();
    assert!(shown.contains("learning_rate"), "{shown}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_model_with_inputs_missing_from_the_service_is_rejected_with_the_difference() {
    let nodes = Nodes::start(1, 2).await;
    TrainingFixture::prepare(&nodes, 0).await;
    let import = "model import linear --file linear_regression.onnx --service wind_only --inputs";
    let error = covey(&nodes, &format!("{import} trips__wind,b,c,d,e,f,g,h")).unwrap_err();
    let difference =
        "`h`, which service `wind_only` does not provide; it provides `trips__wind`, `trips__airport`";
    assert!(
        error.contains("the model reads `b`, ") && error.contains(difference),
        "{error}"
    );
    let error = covey(&nodes, &format!("{import} trips__wind")).unwrap_err();
    assert!(error.contains("inputs") && error.contains('8'), "{error}");
    let listed = covey(&nodes, "model list").unwrap();
    assert!(!listed.contains("linear"), "{listed}");
}
