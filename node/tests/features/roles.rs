//! A service that reads one view for the buyer and for the seller of a trade.

use std::time::{SystemTime, UNIX_EPOCH};

use arrow_array::RecordBatch;
use arrow_array::cast::AsArray;
use arrow_array::types::Float64Type;
use covey_proto::inference::ModelMetadataRequest;
use covey_proto::inference::grpc_inference_service_client::GrpcInferenceServiceClient;
use covey_proto::v1;
use covey_proto::v1::spine::{Kind, ServedSpine, ViewSpine};
use covey_testkit::nodes::{Nodes, until};
use covey_testkit::registry::download;

use crate::features::Features;
use crate::features::definitions::{HOUR, NOON, column, entity, flag, float, push, table, text, timestamp};
use crate::features::training_sets::build;

const FEATURES: [&str; 2] = [
    "buyer__payments__amount_sum_1h",
    "seller__payments__amount_sum_1h",
];

/// A catalog with user payments, trades between two users, and a service that reads both parties.
fn trades() -> v1::ApplyCatalogRequest {
    let view = |name: &str, entity: &str, columns| v1::FeatureView {
        name: name.to_owned(),
        entity: entity.to_owned(),
        columns,
        ..v1::FeatureView::default()
    };
    let mut payments = view(
        "payments",
        "user",
        vec![column("amount", v1::DataType::Float64, false)],
    );
    payments.aggregates.push(v1::Aggregate {
        column: "amount".to_owned(),
        function: v1::AggregateFunction::Sum.into(),
        window_micros: HOUR,
        ..v1::Aggregate::default()
    });
    let trades = view(
        "trades",
        "trade",
        vec![
            column("buyer_id", v1::DataType::String, false),
            column("seller_id", v1::DataType::String, false),
            column("cheated", v1::DataType::Bool, false),
        ],
    );
    let party = |role: &str| v1::ViewSelection {
        view: "payments".to_owned(),
        features: vec!["amount_sum_1h".to_owned()],
        role: role.to_owned(),
        keys: [("user_id".to_owned(), format!("{role}_id"))].into(),
        ..v1::ViewSelection::default()
    };
    v1::ApplyCatalogRequest {
        entities: vec![entity("user", "user_id"), entity("trade", "trade_id")],
        views: vec![payments, trades],
        services: vec![v1::FeatureService {
            name: "risk".to_owned(),
            views: vec![party("buyer"), party("seller")],
            ..v1::FeatureService::default()
        }],
        atomic: false,
        expected_version: None,
    }
}

#[tokio::test]
async fn a_view_is_read_for_buyer_and_seller_online_and_in_training_sets() {
    let nodes = Nodes::start(1, 4).await;
    let mut features = nodes.features(0);
    features.apply_catalog(trades()).await.unwrap();
    let users = ["ann", "bob", "cid"];
    let amounts = [1.0, 20.0, 300.0];
    let payments = table([
        ("user_id", users.map(text).to_vec()),
        ("event_time", vec![timestamp(NOON); 3]),
        ("amount", amounts.map(float).to_vec()),
    ]);
    features.push(push("payments", payments)).await.unwrap();
    let at = NOON + HOUR / 2;
    let parties = || {
        [
            ("buyer_id", ["ann", "bob"].map(text).to_vec()),
            ("seller_id", ["cid", "ann"].map(text).to_vec()),
        ]
    };
    let [buyers, sellers] = parties();
    let trades = table([
        ("trade_id", ["1", "2"].map(text).to_vec()),
        ("event_time", vec![timestamp(at); 2]),
        buyers,
        sellers,
        ("cheated", vec![flag(true), flag(false)]),
    ]);
    features.push(push("trades", trades)).await.unwrap();

    let request = |entities| v1::GetOnlineFeaturesRequest {
        service: "risk".to_owned(),
        entities: Some(entities),
        as_of_micros: vec![at],
        consistency: Some(crate::features::linearizable()),
        packed: false,
        extended_statuses: true,
        max_input_lag_micros: None,
    };
    let reply = features.get_online_features(request(table(parties()))).await;
    let reply = reply.unwrap().into_inner();
    let expected = [[1.0, 20.0], [300.0, 1.0]];
    for (name, expected) in FEATURES.into_iter().zip(expected) {
        assert_eq!(
            crate::features::column(&reply, name),
            expected.map(float),
            "{name}"
        );
    }
    let [buyers, _] = parties();
    let error = features
        .get_online_features(request(table([buyers])))
        .await
        .unwrap_err();
    assert!(
        error
            .message()
            .contains("join key `seller_id` (string) of view `payments` is missing"),
        "{error:?}"
    );

    let batch = build_and_read(&nodes, &mut features, Kind::View(every_trade()), "cheated").await;
    for (name, expected) in FEATURES.into_iter().zip(expected) {
        assert_eq!(floats(&batch, name), expected, "{name}");
    }
}

fn every_trade() -> ViewSpine {
    ViewSpine {
        view: "trades".to_owned(),
        until_micros: i64::MAX,
        ..ViewSpine::default()
    }
}

/// Builds the training set `trades` from these examples, and reads it.
async fn build_and_read(nodes: &Nodes, features: &mut Features, spine: Kind, label: &str) -> RecordBatch {
    let spec = v1::DatasetSpec {
        negative_sampling: None,
        keep: Vec::new(),
        name: "trades".to_owned(),
        service: "risk".to_owned(),
        spine: Some(v1::Spine { kind: Some(spine) }),
        label: label.to_owned(),
    };
    let manifest = build(features, spec).await.unwrap();
    let file = download(nodes.registry(0), manifest.artifact.unwrap()).await;
    let reader =
        parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder::try_new(bytes::Bytes::from(file));
    reader.unwrap().build().unwrap().next().unwrap().unwrap()
}

fn floats(batch: &RecordBatch, name: &str) -> Vec<f64> {
    let column = batch.column_by_name(name).unwrap();
    column.as_primitive::<Float64Type>().values().to_vec()
}

/// Stores one payment for each of ten users, with the user's number as the amount, and trades between them. Then deploys a model
/// trained on the trades.
async fn deploy(nodes: &Nodes, features: &mut Features) {
    features.apply_catalog(trades()).await.unwrap();
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_micros();
    let paid = now as i64 - HOUR / 4;
    let traded = now as i64 - HOUR / 8;
    let users = |factor: usize, count: usize| {
        let users = (0..count).map(move |number| format!("user{}", number * factor % 10));
        users.map(|user| text(&user)).collect::<Vec<_>>()
    };
    let payments = table([
        ("user_id", users(1, 10)),
        ("event_time", vec![timestamp(paid); 10]),
        ("amount", (0..10).map(f64::from).map(float).collect()),
    ]);
    features.push(push("payments", payments)).await.unwrap();
    let trades = table([
        (
            "trade_id",
            (0..40).map(|number| text(&number.to_string())).collect(),
        ),
        ("event_time", vec![timestamp(traded); 40]),
        ("buyer_id", users(1, 40)),
        ("seller_id", users(3, 40)),
        ("cheated", (0..40).map(|number| flag(number % 10 > 4)).collect()),
    ]);
    features.push(push("trades", trades)).await.unwrap();
    build_and_read(nodes, features, Kind::View(every_trade()), "cheated").await;
    let job = v1::SubmitJobRequest {
        id: "first".to_owned(),
        spec: Some(v1::JobSpec {
            dataset: "trades".to_owned(),
            algorithm: "logistic_regression".to_owned(),
            model: "risk".to_owned(),
            alias: "champion".to_owned(),
            ..v1::JobSpec::default()
        }),
    };
    let mut training = nodes.training(0);
    training.submit_job(job).await.unwrap();
    let deployment = v1::DeploymentSpec {
        name: "live".to_owned(),
        model: "risk".to_owned(),
        target: Some(v1::deployment_spec::Target::Alias("champion".to_owned())),
        replicas: 1,
        log_predictions: true,
        ..v1::DeploymentSpec::default()
    };
    let serving = nodes.serving(0);
    until("the model to be trained", async || {
        let spec = Some(deployment.clone());
        let request = v1::ApplyDeploymentRequest { spec };
        serving.clone().apply_deployment(request).await.ok()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn predictions_take_and_log_the_keys_of_each_role() {
    let nodes = Nodes::start(1, 1).await;
    let mut features = nodes.features(0);
    deploy(&nodes, &mut features).await;
    let parties = || {
        table([
            ("buyer_id", vec![text("user2"), text("user3")]),
            ("seller_id", vec![text("user7"), text("user2")]),
        ])
    };
    let request = v1::PredictRequest {
        deployment: "live".to_owned(),
        rows: Some(parties()),
        ids: vec!["a".to_owned(), "b".to_owned()],
        return_features: true,
        ..v1::PredictRequest::default()
    };
    let serving = nodes.serving(0);
    let reply = until("the model to be ready", async || {
        serving.clone().predict(request.clone()).await.ok()
    })
    .await;
    let columns = reply.into_inner().features.unwrap().columns;
    let expected = [[2.0, 3.0], [7.0, 2.0]];
    for (name, expected) in FEATURES.into_iter().zip(expected) {
        let column = columns.iter().find(|column| column.name == name).unwrap();
        assert_eq!(column.values, expected.map(float), "{name}");
    }

    let mut inference = GrpcInferenceServiceClient::new(nodes.channel_without_timeout(0));
    let metadata_request = ModelMetadataRequest {
        name: "live".to_owned(),
        version: String::new(),
    };
    let inputs = inference
        .model_metadata(metadata_request)
        .await
        .unwrap()
        .into_inner()
        .inputs;
    let names: Vec<&str> = inputs.iter().map(|input| input.name.as_str()).collect();
    assert_eq!(names, ["buyer_id", "seller_id"]);

    let flush = v1::FlushDriftRequest {
        deployment: "live".to_owned(),
    };
    let mut monitoring = nodes.monitoring(0);
    monitoring.flush_drift(flush).await.unwrap();
    let served = ServedSpine {
        deployment: "live".to_owned(),
        ..ServedSpine::default()
    };
    let batch = build_and_read(&nodes, &mut features, Kind::Served(served), "").await;
    for (name, expected) in FEATURES.into_iter().zip(expected) {
        assert_eq!(floats(&batch, name), expected, "{name}");
    }
    let sellers = batch.column_by_name("seller_id").unwrap().as_string::<i32>();
    let sellers: Vec<&str> = sellers.iter().flatten().collect();
    assert_eq!(sellers, ["user7", "user2"]);
}

#[tokio::test]
async fn a_role_with_an_unknown_join_key_is_rejected() {
    let nodes = Nodes::start(1, 1).await;
    let mut features = nodes.features(0);
    let mut declared = trades();
    declared.services[0].views[0].keys = [("card_id".to_owned(), "buyer_id".to_owned())].into();
    let error = features.apply_catalog(declared).await.unwrap_err();
    assert!(
        error
            .message()
            .contains("`card_id` is no join key of view `payments`"),
        "{error:?}"
    );
}
