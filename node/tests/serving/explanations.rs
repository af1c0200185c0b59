//! Prediction explanations for native and imported LightGBM models, over gRPC, KServe's `:explain` and the CLI.

use std::path::Path;

use covey_proto::v1;
use covey_proto::v1::value::Kind;
use covey_testkit::nodes::{Nodes, until};
use covey_testkit::terminal::Terminal;
use serde_json::{Value as Json, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tonic::Code;

use crate::serving::world::{self, inputs, keys, trips};
use crate::serving::{request, start_with_model};

/// A model with a categorical feature, plus rows and reference values from its library.
const SAMPLE: &str = "../ml/formats/tests/data/explained/lightgbm-categories";

#[tokio::test(flavor = "multi_thread")]
async fn every_node_explains_its_predictions() {
    let cluster = start_with_model(2, 1).await;
    native_models_are_explained_by_key_and_by_value(&cluster).await;
    boosted_trees_are_explained_too(&cluster).await;
    too_many_rows_are_rejected(&cluster).await;
    let reference = import_sample(&cluster).await;
    imported_model_explanations_match_its_library(&cluster, &reference).await;
    kserve_returns_the_same_values(&cluster, &reference).await;
    the_cli_prints_explanations(&cluster, &reference);
}

async fn predict_explained(
    cluster: &Nodes,
    node: usize,
    predict_request: v1::PredictRequest,
) -> v1::PredictReply {
    let predict_request = v1::PredictRequest {
        explain: true,
        ..predict_request
    };
    cluster
        .serving(node)
        .predict(predict_request)
        .await
        .unwrap()
        .into_inner()
}

/// Only one of the two nodes has the replica, so the other one forwards the request.
async fn native_models_are_explained_by_key_and_by_value(cluster: &Nodes) {
    let sample = &trips(1..2, 0.0)[..100];
    let by_value = predict_explained(cluster, 0, request(inputs(sample), true)).await;
    let explanations = by_value.explanations.as_ref().unwrap();
    assert_eq!(explanations.inputs, ["trips__wind", "trips__origin"]);
    assert_eq!(explanations.margins, ["prediction"]);
    assert_eq!(explanations.values.len(), sample.len() * 3);
    let mut by_wind = 0;
    for (margins, prediction) in explanations.rows().zip(&by_value.predictions) {
        let probability = 1.0 / (1.0 + (-margins[0].sum()).exp());
        assert!(
            (probability - prediction).abs() < 1e-12,
            "{margins:?}: {prediction}"
        );
        by_wind += usize::from(margins[0].contributions[0].0 == "trips__wind");
    }
    assert!(
        by_wind > 70,
        "wind is the top contributor in only {by_wind} of 100 rows"
    );
    let by_key = until("the rows to be replicated", async || {
        let reply = predict_explained(cluster, 1, request(keys(sample), false)).await;
        (reply.explanations == by_value.explanations).then_some(reply)
    });
    assert_eq!(by_key.await.predictions, by_value.predictions);
    let unexplained = cluster.serving(0).predict(request(inputs(sample), true)).await;
    assert_eq!(unexplained.unwrap().into_inner().explanations, None);

    let mut broken = inputs(&sample[..2]);
    broken.columns[0].values[0].kind = Some(Kind::StringValue("strong".to_owned()));
    let row_by_row = v1::PredictRequest {
        row_by_row: true,
        ..request(broken, true)
    };
    let values = predict_explained(cluster, 1, row_by_row)
        .await
        .explanations
        .unwrap()
        .values;
    assert!(values[..3].iter().all(|value| value.is_nan()));
    assert_eq!(values[3..], explanations.values[3..6]);
}

async fn boosted_trees_are_explained_too(cluster: &Nodes) {
    let spec = v1::JobSpec {
        algorithm: "gradient_boosting".to_owned(),
        parameters: [("num_leaves".to_owned(), 7.0)].into(),
        model: "trees".to_owned(),
        alias: "champion".to_owned(),
        ..v1::JobSpec::default()
    };
    let version = world::train_as(cluster, "trees", spec).await;
    world::deploy_model(cluster, "trees", "trees", 1, version).await;
    let sample = &trips(1..2, 0.0)[..100];
    for node in 0..2 {
        let predict_request = v1::PredictRequest {
            deployment: "trees".to_owned(),
            ..request(inputs(sample), true)
        };
        let reply = predict_explained(cluster, node, predict_request).await;
        let explanations = reply.explanations.unwrap();
        let mut by_wind = 0;
        for (margins, prediction) in explanations.rows().zip(&reply.predictions) {
            let probability = 1.0 / (1.0 + (-margins[0].sum()).exp());
            assert!(
                (probability - prediction).abs() < 1e-9,
                "{margins:?}: {prediction}"
            );
            by_wind += usize::from(margins[0].contributions[0].0 == "trips__wind");
        }
        assert!(
            by_wind > 70,
            "wind is the top contributor in only {by_wind} of 100 rows"
        );
    }
}

async fn too_many_rows_are_rejected(cluster: &Nodes) {
    let predict_request = v1::PredictRequest {
        explain: true,
        ..request(inputs(&trips(0..6, 0.0)[..1_001]), true)
    };
    let error = cluster.serving(0).predict(predict_request).await.unwrap_err();
    assert_eq!(error.code(), Code::InvalidArgument);
    assert!(error.message().contains("give 1 to 1000"), "{}", error.message());
}

/// Registers and deploys the sample, and reads its rows.
async fn import_sample(cluster: &Nodes) -> Json {
    let sample = Path::new(env!("CARGO_MANIFEST_DIR")).join(SAMPLE);
    let file = sample.with_extension("txt");
    let import = ["model", "import", "sample", "--alias", "champion", "--file"];
    Terminal::new(cluster.node(0)).succeeds(&[&import[..], &[file.to_str().unwrap()]].concat());
    world::deploy_model(cluster, "sample", "sample", 1, 1).await;
    let reference = std::fs::read(sample.with_extension("explained.json")).unwrap();
    serde_json::from_slice(&reference).unwrap()
}

fn numbers(words: &Json) -> Vec<f64> {
    let words = words.as_str().unwrap().split(' ');
    words.map(|word| word.parse().unwrap()).collect()
}

/// The columns of the sample, whose missing numbers are null.
fn columns(reference: &Json) -> Vec<(String, Vec<Json>)> {
    let columns = reference["columns"].as_array().unwrap().iter();
    let column = |column: &Json| {
        let values = match column.get("numbers") {
            Some(words) => numbers(words).into_iter().map(|value| json!(value)).collect(),
            None => column["texts"].as_array().unwrap().clone(),
        };
        (column["name"].as_str().unwrap().to_owned(), values)
    };
    columns.map(column).collect()
}

fn assert_close(actual: &[f64], expected: &[f64]) {
    assert_eq!(actual.len(), expected.len());
    let pairs = actual.iter().zip(expected);
    let difference = pairs.map(|(actual, expected)| (actual - expected).abs());
    assert!(
        difference.fold(0.0, f64::max) < 1e-12,
        "{actual:?} differ from {expected:?}"
    );
}

async fn imported_model_explanations_match_its_library(cluster: &Nodes, reference: &Json) {
    let value = |value: &Json| v1::Value {
        kind: match value {
            Json::String(text) => Some(Kind::StringValue(text.clone())),
            number => number.as_f64().map(Kind::Float64Value),
        },
    };
    let column = |(name, values): (String, Vec<Json>)| v1::TableColumn {
        name,
        values: values.iter().map(value).collect(),
    };
    let columns = columns(reference).into_iter().map(column).collect();
    let predict_request = v1::PredictRequest {
        deployment: "sample".to_owned(),
        ..request(
            v1::Table {
                columns,
                ..v1::Table::default()
            },
            true,
        )
    };
    let reply = predict_explained(cluster, 1, predict_request).await;
    assert_close(
        &reply.explanations.unwrap().values,
        &numbers(&reference["values"]),
    );
}

async fn kserve_returns_the_same_values(cluster: &Nodes, reference: &Json) {
    let columns = columns(reference);
    let row = |row: usize| columns.iter().map(|(_, values)| values[row].clone()).collect();
    let rows: Vec<Json> = (0..columns[0].1.len()).map(row).collect();
    let body = json!({ "instances": rows }).to_string();
    let mut stream = TcpStream::connect(cluster.node(0).api()).await.unwrap();
    let head = "POST /v1/models/sample:explain HTTP/1.0\r\ncontent-type: application/json\r\n";
    let request = format!("{head}content-length: {}\r\n\r\n{body}", body.len());
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    assert!(head.contains(" 200 "), "{response}");
    let body: Json = serde_json::from_str(body).unwrap();
    assert_same_values(reference, body["explanations"].as_array().unwrap(), |row| {
        &row["margins"][0]
    });
}

fn the_cli_prints_explanations(cluster: &Nodes, reference: &Json) {
    let columns = columns(reference);
    let row = |row: usize| -> Json {
        columns
            .iter()
            .map(|(name, values)| (name.clone(), values[row].clone()))
            .collect()
    };
    let rows: Vec<String> = (0..columns[0].1.len())
        .map(|index| row(index).to_string())
        .collect();
    let terminal = Terminal::new(cluster.node(0)).with_tables();
    let file = terminal.file("rows.jsonl", &rows.join("\n"));
    let predict = format!("predict sample --raw --file {file}");
    let explained = terminal.list(&format!("{predict} --explain --output json"));
    assert_same_values(reference, &explained, |row| &row["explanation"][0]);
    let stdout = terminal.succeeds(&format!("{predict} --explain"));
    let listed = terminal.list(&format!("{predict} --importance --output json"));
    let values = numbers(&reference["values"]);
    let first_input = values.iter().step_by(columns.len() + 1);
    let mean = first_input.map(|value| value.abs()).sum::<f64>() / rows.len() as f64;
    assert_eq!(listed[0]["input"], "x0");
    assert_close(&[listed[0]["mean_amount"].as_f64().unwrap()], &[mean]);
    assert!(
        stdout.contains("expected margin") && stdout.contains("+0.3572  x0"),
        "{stdout}"
    );
}

/// Compares the margin of each row with the library's values.
fn assert_same_values<'a>(reference: &Json, rows: &'a [Json], margin: impl Fn(&'a Json) -> &'a Json) {
    let columns = columns(reference);
    let values = rows.iter().flat_map(|row| {
        let margin = margin(row);
        let added = columns
            .iter()
            .map(|(name, _)| margin["added"][name].as_f64().unwrap());
        added
            .chain([margin["expected"].as_f64().unwrap()])
            .collect::<Vec<f64>>()
    });
    assert_close(&values.collect::<Vec<f64>>(), &numbers(&reference["values"]));
}
