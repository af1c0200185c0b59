//! API calls over plain HTTP: the Connect protocol, with JSON and with protobuf.

use std::io::{Read as _, Write as _};

use covey_proto::v1;
use covey_testkit::http::{call, send};
use covey_testkit::nodes::Nodes;
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use prost::Message as _;
use serde_json::{Value as Json, json};

use crate::serving::world::{START, keys, trips};
use crate::serving::{request, start_with_model};

const PREDICT: &str = "covey.v1.Serving/Predict";

#[tokio::test(flavor = "multi_thread")]
async fn every_unary_call_is_served_over_plain_http() {
    let cluster = start_with_model(1, 1).await;
    predictions_match_grpc(&cluster).await;
    pushed_rows_can_be_read(&cluster).await;
    an_error_names_its_field_and_matches_the_grpc_error(&cluster).await;
    malformed_calls_get_a_hint(&cluster).await;
    large_messages_are_compressed_both_ways(&cluster).await;
    every_openapi_path_is_served(&cluster).await;
}

async fn predictions_match_grpc(cluster: &Nodes) {
    let sample = &trips(1..2, 0.0)[..3];
    let predict_request = v1::PredictRequest {
        return_features: true,
        ..request(keys(sample), false)
    };
    let expected = cluster
        .serving(0)
        .predict(predict_request.clone())
        .await
        .unwrap()
        .into_inner();
    let values: Vec<Json> = sample
        .iter()
        .map(|trip| json!({ "stringValue": trip.id }))
        .collect();
    let body = json!({
        "deployment": "live",
        "rows": { "columns": [{ "name": "trip", "values": values }] },
        "return_features": true,
    });
    let response = call(cluster.node(0).api(), PREDICT, &body).await;
    let reply = response.json();
    assert_eq!(
        (response.status, &reply["version"]),
        (200, &json!("1")),
        "{reply}"
    );
    assert_eq!(reply["predictions"], json!(expected.predictions));
    assert_eq!(
        reply["features"]["columns"][1]["values"][0]["stringValue"],
        sample[0].origin
    );
    assert_eq!(response.header("covey-request-id").len(), 32);

    let request = format!("POST /{PREDICT}");
    let headers = "Content-Type: application/proto\nConnect-Protocol-Version: 1";
    let response = send(
        cluster.node(0).api(),
        &request,
        headers,
        &predict_request.encode_to_vec(),
    )
    .await;
    assert_eq!(response.header("content-type"), "application/proto");
    let reply = v1::PredictReply::decode(response.body.as_slice()).unwrap();
    assert_eq!(reply.predictions, expected.predictions);
}

async fn pushed_rows_can_be_read(cluster: &Nodes) {
    let column = |name: &str, value: Json| json!({ "name": name, "values": [value] });
    let at = (START + 7).to_string();
    let rows = json!({ "columns": [
        column("trip", json!({ "stringValue": "by-hand" })),
        column("wind", json!({ "float64Value": 2.5 })),
        column("event_time", json!({ "timestampMicros": at })),
        column("origin", json!({ "stringValue": "JFK" })),
        column("late", json!({ "int64Value": 0 })),
        column("asked", json!({ "timestampMicros": at })),
    ] });
    let pushed = json!({ "view": "trips", "rows": rows });
    let pushed = call(cluster.node(0).api(), "covey.v1.Features/Push", &pushed)
        .await
        .json();
    assert_eq!(pushed["accepted"], "1", "{pushed}");
    let read_request = json!({
        "service": "delay",
        "entities": { "columns": [column("trip", json!({ "stringValue": "by-hand" }))] },
        "consistency": { "atLeast": { "positions": pushed["positions"] } },
    });
    let read = call(
        cluster.node(0).api(),
        "covey.v1.Features/GetOnlineFeatures",
        &read_request,
    )
    .await
    .json();
    assert_eq!(
        read["features"]["columns"][0]["values"],
        json!([{ "float64Value": 2.5 }]),
        "{read}"
    );
    assert_eq!(read["statuses"][0]["statuses"], json!(["FEATURE_STATUS_PRESENT"]));
}

async fn an_error_names_its_field_and_matches_the_grpc_error(cluster: &Nodes) {
    let address = cluster.node(0).api();
    let response = call(address, PREDICT, &json!({ "deploymnt": "live" })).await;
    let error = response.json();
    assert_eq!(
        (response.status, &error["code"]),
        (400, &json!("invalid_argument"))
    );
    let message = error["message"].as_str().unwrap();
    assert!(
        message.contains("`deploymnt` is not a field of PredictRequest"),
        "{message}"
    );

    let unnamed = v1::CreateModelRequest {
        name: "no name".to_owned(),
        ..v1::CreateModelRequest::default()
    };
    let grpc_error = cluster.registry(0).create_model(unnamed).await.unwrap_err();
    let unnamed = json!({ "name": "no name" });
    let response = call(address, "covey.v1.Registry/CreateModel", &unnamed).await;
    let error = response.json();
    assert_eq!(error["message"], grpc_error.message());
    let name = grpc_error.metadata().get("covey-code").unwrap();
    assert_eq!(response.header("covey-code"), name.to_str().unwrap());
    let detail = &error["details"][0];
    assert_eq!(detail["type"], "google.rpc.BadRequest", "{error}");
    let field = detail["debug"]["fieldViolations"][0]["field"].as_str().unwrap();
    assert!(grpc_error.message().starts_with(field), "{field}: {grpc_error}");

    let trip = json!({ "name": "trip", "values": [{ "stringValue": "trip-1" }] });
    let unknown = json!({ "deployment": "gone", "rows": { "columns": [trip] } });
    let response = call(address, PREDICT, &unknown).await;
    assert_eq!(
        (response.status, &response.json()["code"]),
        (404, &json!("not_found"))
    );
    for (method, header, expected) in [
        (PREDICT, "Connect-Timeout-Ms: soon", "connect-timeout-ms"),
        (PREDICT, "Connect-Protocol-Version: 2", "connect-protocol-version"),
        // Only writes require a UUID.
        (
            "covey.v1.Registry/CreateModel",
            "covey-request-id: order-17",
            "covey-request-id",
        ),
    ] {
        let headers = format!("Content-Type: application/json\n{header}");
        let response = send(address, &format!("POST /{method}"), &headers, b"{}").await;
        let message = response.json()["message"].to_string();
        assert!(
            response.status == 400 && message.contains(expected),
            "{response:?}"
        );
    }
}

async fn malformed_calls_get_a_hint(cluster: &Nodes) {
    let json = "Content-Type: application/json";
    let cases = [
        ("POST /covey.v1.Serving/Predct", json, 404, "/openapi.json"),
        ("GET /nothing", "", 404, "/openapi.json"),
        ("POST /covey.v1.Features/PushStream", json, 501, "gRPC only"),
        ("POST /covey.v1.Training/WatchJob", json, 501, "gRPC only"),
        ("POST /covey.node.v1.NodePeer/Predict", json, 501, "gRPC only"),
        ("GET /covey.v1.Serving/Predict", "", 405, "requires POST"),
        (
            "POST /covey.v1.Serving/Predict",
            "Content-Type: text/plain",
            415,
            "Content-Type: application/json",
        ),
        (
            "POST /covey.v1.Serving/Predict",
            "",
            415,
            "Content-Type: application/json",
        ),
    ];
    for (request, headers, status, expected) in cases {
        let response = send(cluster.node(0).api(), request, headers, b"{}").await;
        let message = response.json()["message"].as_str().unwrap().to_owned();
        assert!(
            response.status == status && message.contains(expected),
            "{request}: {response:?}"
        );
    }
}

async fn large_messages_are_compressed_both_ways(cluster: &Nodes) {
    let many = trips(0..4, 0.0);
    let values: Vec<Json> = many
        .iter()
        .map(|trip| json!({ "stringValue": trip.id }))
        .collect();
    let body = json!({
        "deployment": "live",
        "rows": { "columns": [{ "name": "trip", "values": values }] },
        "returnFeatures": true,
    });
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(body.to_string().as_bytes()).unwrap();
    let headers = "Content-Type: application/json\nContent-Encoding: gzip\nAccept-Encoding: gzip";
    let response = send(
        cluster.node(0).api(),
        &format!("POST /{PREDICT}"),
        headers,
        &encoder.finish().unwrap(),
    )
    .await;
    assert_eq!(
        (response.status, response.header("content-encoding")),
        (200, "gzip"),
        "{response:?}"
    );
    let mut text = String::new();
    GzDecoder::new(response.body.as_slice())
        .read_to_string(&mut text)
        .unwrap();
    let reply: Json = serde_json::from_str(&text).unwrap();
    assert_eq!(reply["predictions"].as_array().unwrap().len(), many.len());
}

/// Runs last, because it calls every method with an empty request.
async fn every_openapi_path_is_served(cluster: &Nodes) {
    let address = cluster.node(0).api();
    let openapi = send(address, "GET /openapi.json", "", b"").await.json();
    let paths = openapi["paths"].as_object().unwrap();
    assert!(paths.len() > 60, "{}", paths.len());
    for path in paths.keys() {
        let headers = "Content-Type: application/json\nConnect-Timeout-Ms: 5000";
        let response = send(address, &format!("POST {path}"), headers, b"{}").await;
        let reply = response.json();
        let is_missing = response.status == 404 && reply["code"] != "not_found";
        assert!(!is_missing && response.status != 500, "{path}: {response:?}");
    }
}
