//! Round-trip and error tests for JSON transcoding.

use prost::Message;

use super::*;
use crate::{inference, v1};

fn find_descriptor(name: &str) -> MessageDescriptor {
    SCHEMA.get_message_by_name(name).unwrap()
}

fn unlimited(_: u64) -> Result<(), ReserveError> {
    Ok(())
}

fn read<M: Message + Default>(name: &str, json: &str) -> M {
    let message = to_message(&find_descriptor(name), json.as_bytes(), unlimited);
    M::decode(
        message
            .unwrap_or_else(|error| panic!("{json}: {error}"))
            .as_slice(),
    )
    .unwrap()
}

fn to_json(
    descriptor: &MessageDescriptor,
    message: &[u8],
    mut reserve: impl FnMut(u64) -> Result<(), ReserveError>,
) -> Result<Vec<u8>, Error> {
    write::json(descriptor, message, &mut reserve)
}

fn to_json_string(name: &str, message: &impl Message) -> String {
    let json = to_json(&find_descriptor(name), &message.encode_to_vec(), unlimited).unwrap();
    String::from_utf8(json).unwrap()
}

fn error_message(name: &str, json: &str) -> String {
    to_message(&find_descriptor(name), json.as_bytes(), unlimited)
        .unwrap_err()
        .to_string()
}

/// A request with every kind of field that the API has.
fn push() -> v1::PushRequest {
    let value = |kind| v1::Value { kind: Some(kind) };
    let values = vec![
        value(v1::value::Kind::StringValue("a \"b\"\n\u{1}é".to_owned())),
        value(v1::value::Kind::Float64Value(-0.1)),
        value(v1::value::Kind::Int64Value(i64::MIN)),
        value(v1::value::Kind::BoolValue(false)),
        v1::Value::default(),
    ];
    let column = v1::TableColumn {
        name: "x".to_owned(),
        values,
    };
    v1::PushRequest {
        view: "card_payments".to_owned(),
        rows: Some(v1::Table {
            columns: vec![column],
            ..v1::Table::default()
        }),
        sequence: u64::MAX,
        request_id: vec![0, 255, 254].into(),
        copies: vec![1, 300, 70_000],
        ..v1::PushRequest::default()
    }
}

#[test]
fn message_round_trips_through_the_protobuf_json_mapping() {
    let json = to_json_string("covey.v1.PushRequest", &push());
    let expected = concat!(
        r#"{"view":"card_payments","rows":{"columns":[{"name":"x","values":["#,
        r#"{"stringValue":"a \"b\"\n\u0001é"},{"float64Value":-0.1},{"int64Value":"-9223372036854775808"},"#,
        r#"{"boolValue":false},{}]}]},"sequence":"18446744073709551615","requestId":"AP/+","copies":[1,300,70000]}"#,
    );
    assert_eq!(json, expected);
    assert_eq!(read::<v1::PushRequest>("covey.v1.PushRequest", &json), push());
}

#[test]
fn maps_enums_and_non_finite_numbers_round_trip() {
    let spec = v1::VersionSpec {
        metrics: [("auc".to_owned(), 0.0), ("loss".to_owned(), f64::INFINITY)].into(),
        ..v1::VersionSpec::default()
    };
    let json = to_json_string("covey.v1.VersionSpec", &spec);
    assert_eq!(json, r#"{"metrics":{"auc":0.0,"loss":"Infinity"}}"#);
    assert_eq!(read::<v1::VersionSpec>("covey.v1.VersionSpec", &json), spec);

    let statuses = v1::FeatureStatuses {
        statuses: vec![v1::FeatureStatus::Present.into(), 99],
    };
    let json = to_json_string("covey.v1.FeatureStatuses", &statuses);
    assert_eq!(json, r#"{"statuses":["FEATURE_STATUS_PRESENT",99]}"#);
    assert_eq!(
        read::<v1::FeatureStatuses>("covey.v1.FeatureStatuses", &json),
        statuses
    );

    let reply = v1::PredictReply {
        predictions: vec![f64::NAN, 1e300],
        ..v1::PredictReply::default()
    };
    let json = to_json_string("covey.v1.PredictReply", &reply);
    assert_eq!(json, r#"{"predictions":["NaN",1e+300]}"#);

    let tensor = inference::InferTensorContents {
        fp32_contents: vec![0.1, f32::NEG_INFINITY],
        int_contents: vec![-1],
        ..inference::InferTensorContents::default()
    };
    let json = to_json_string("inference.InferTensorContents", &tensor);
    assert_eq!(json, r#"{"intContents":[-1],"fp32Contents":[0.1,"-Infinity"]}"#);
    assert_eq!(
        read::<inference::InferTensorContents>("inference.InferTensorContents", &json),
        tensor
    );
}

#[test]
fn alternative_name_and_number_spellings_are_accepted() {
    let json = r#"{"as_of_micros": ["1767225600000000", 5, 1e3], "priority": "2", "version": 7.0, "ids": null, "raw": true}"#;
    let request: v1::PredictRequest = read("covey.v1.PredictRequest", json);
    assert_eq!(request.as_of_micros, [1_767_225_600_000_000, 5, 1_000]);
    assert_eq!((request.priority, request.version, request.raw), (2, 7, true));
    let unpadded: v1::PushRequest = read("covey.v1.PushRequest", r#"{"requestId": "AP_-AA"}"#);
    assert_eq!(unpadded.request_id, [0, 255, 254, 0].as_slice());
    let empty: v1::PredictRequest = read("covey.v1.PredictRequest", " \n");
    assert_eq!(empty, v1::PredictRequest::default());
}

#[test]
fn error_names_the_field_and_the_problem() {
    let cases = [
        (
            r#"{"deploymnt": "x"}"#,
            "the request is invalid: `deploymnt` is not a field of PredictRequest; valid fields: deployment, rows,",
        ),
        (
            r#"{"rows": {"columns": [{"name": "a"}, {"values": [{"float64Value": "x"}]}]}}"#,
            "rows.columns[1].values[0].float64_value is invalid: \"x\" is not a number",
        ),
        (
            r#"{"priority": -1}"#,
            "priority is invalid: `-1` is not an unsigned 64-bit integer",
        ),
        (
            r#"{"version": 1.5}"#,
            "version is invalid: `1.5` is not an unsigned 64-bit integer",
        ),
        (r#"{"raw": 1}"#, "raw is invalid: `1` is not true or false"),
        (
            r#"{"raw": true, "raw": true}"#,
            "the request is invalid: duplicate field `raw`",
        ),
        (
            r#"{"asOfMicros": [1, null]}"#,
            "as_of_micros[1] is invalid: invalid type: null, expected a 64-bit integer",
        ),
        (
            r#"{"asOfMicros": 1}"#,
            "as_of_micros is invalid: invalid type: integer `1`, expected a list",
        ),
        (
            r#"{"rows": []}"#,
            "rows is invalid: invalid type: sequence, expected an object with the fields of Table",
        ),
        (
            r#"{"raw": tru}"#,
            "raw is invalid: expected ident at line 1 column 12",
        ),
        (
            r#"{} {}"#,
            "the request is invalid: trailing characters at line 1 column 4",
        ),
        (
            "[]",
            "the request is invalid: invalid type: sequence, expected an object with the fields of PredictRequest",
        ),
    ];
    for (json, expected) in cases {
        let error = error_message("covey.v1.PredictRequest", json);
        assert!(error.starts_with(expected), "{json}: {error}");
    }
    let both = r#"{"spec": {"alias": "champion", "version": 1}}"#;
    let error = error_message("covey.v1.ApplyDeploymentRequest", both);
    assert_eq!(
        error,
        "spec is invalid: only one of `alias` and `version` may be set"
    );
    let kind = r#"{"entities": [{"joinKeys": [{"dataType": "INT"}]}]}"#;
    let error = error_message("covey.v1.ApplyCatalogRequest", kind);
    assert!(
        error.starts_with("entities[0].join_keys[0].data_type is invalid: \"INT\" is not one of DATA_TYPE_"),
        "{error}"
    );
    let metric = error_message("covey.v1.VersionSpec", r#"{"metrics": {"auc": "high"}}"#);
    assert!(
        metric.starts_with("metrics[\"auc\"] is invalid: \"high\" is not a number"),
        "{metric}"
    );
}

#[test]
fn every_allocation_is_reserved_first() {
    let body = format!(r#"{{"copies": [{}1]}}"#, "1,".repeat(100_000));
    let mut reserved = 0;
    let message = to_message(
        &find_descriptor("covey.v1.PushRequest"),
        body.as_bytes(),
        |bytes| {
            reserved += bytes;
            Ok(())
        },
    );
    let message = message.unwrap();
    assert!(
        (message.len() as u64..3 * message.len() as u64).contains(&reserved),
        "{reserved}"
    );
    let mut remaining = 1_000;
    let mut reserve = |bytes| {
        if bytes <= remaining {
            remaining -= bytes;
            Ok(())
        } else {
            Err("no more".into())
        }
    };
    let result = to_message(
        &find_descriptor("covey.v1.PushRequest"),
        body.as_bytes(),
        &mut reserve,
    );
    assert!(matches!(result, Err(Error::OutOfMemory(reason)) if reason.to_string() == "no more"));
    let result = to_json(&find_descriptor("covey.v1.PushRequest"), &message, &mut reserve);
    assert!(matches!(result, Err(Error::OutOfMemory(reason)) if reason.to_string() == "no more"));
}

#[test]
fn long_string_reserves_memory_for_each_copy() {
    let text = r"\n".repeat(100_000);
    for field in ["view", "requestId"] {
        let body = format!(r#"{{"{field}": "{text}"}}"#);
        let mut reserved = 0;
        // Invalid base64 has already been unescaped when it is rejected.
        let _ = to_message(
            &find_descriptor("covey.v1.PushRequest"),
            body.as_bytes(),
            |bytes| {
                reserved += bytes;
                Ok(())
            },
        );
        assert!(reserved >= 2 * text.len() as u64, "{field}: {reserved}");
    }
}

#[test]
fn deep_nesting_is_rejected_without_stack_overflow() {
    for bracket in ["[", r#"{"rows":"#] {
        error_message("covey.v1.PredictRequest", &bracket.repeat(1_000_000));
    }
}

#[test]
fn malformed_message_is_an_error_and_never_a_partial_response() {
    let shape = find_descriptor("covey.v1.PushRequest");
    let encoded = push().encode_to_vec();
    for end in 1..encoded.len() {
        // Truncating at a field boundary gives a valid, shorter message.
        if let Ok(json) = to_json(&shape, &encoded[..end], unlimited) {
            let message = to_message(&shape, &json, unlimited).unwrap();
            assert_eq!(message.len(), end);
        }
    }
    let twice = [encoded.clone(), encoded].concat();
    let error = to_json(&shape, &twice, unlimited).unwrap_err().to_string();
    assert!(error.contains("in two places"), "{error}");
}

#[test]
fn only_public_methods_are_found() {
    let predict = Method::from_name("covey.v1.Serving/Predict").unwrap();
    assert!(
        predict.is_unary()
            && !Method::from_name("covey.v1.Features/PushStream")
                .unwrap()
                .is_unary()
    );
    let request = predict
        .request_from_json(br#"{"deployment": "fraud"}"#, unlimited)
        .unwrap();
    assert_eq!(
        v1::PredictRequest::decode(request.as_slice()).unwrap().deployment,
        "fraud"
    );
    let reply = v1::PredictReply {
        version: 3,
        ..v1::PredictReply::default()
    };
    let response = predict
        .response_to_json(&reply.encode_to_vec(), unlimited)
        .unwrap();
    assert_eq!(response, br#"{"version":"3"}"#);
    for name in [
        "covey.v1.Serving/Made",
        "covey.node.v1.NodePeer/Predict",
        "covey.v1.Serving",
        "",
    ] {
        assert!(Method::from_name(name).is_none(), "{name}");
    }
}
