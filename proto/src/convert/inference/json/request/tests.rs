//! Tests HTTP requests that standard clients do not produce.

use super::*;
use crate::convert::inference::datatype::Datatype;
use crate::convert::inference::request::Columns;
use covey_state::Value;

fn request(body: &str, header: Option<&str>) -> Result<InferRequest, InferError> {
    infer_request("m", "", &Bytes::copy_from_slice(body.as_bytes()), header)
}

fn error_message(body: &str, header: Option<&str>) -> String {
    request(body, header).unwrap_err().to_string()
}

#[test]
fn data_may_be_nested_and_unknown_fields_are_ignored() {
    let body = r#"{"model_name": "x", "inputs": [{"name": "input-0", "shape": [2, 2], "datatype": "FP32",
        "data": [[1, 2], [3, 4]], "content_type": "np"}], "parameters": {"headers": {}}}"#;
    let columns = request(body, None).unwrap().columns;
    let column = |one, other| vec![Value::Float64(one), Value::Float64(other)];
    assert_eq!(columns.values, [column(1.0, 3.0), column(2.0, 4.0)]);
    assert!(columns.in_order);
}

#[test]
fn body_length_mismatch_is_rejected() {
    let body = r#"{"inputs": [{"name": "x", "shape": [1], "datatype": "INT8", "parameters": {"binary_data_size": 1}}]}"#;
    let header = body.len().to_string();
    assert_eq!(
        error_message(body, Some(&header)),
        "input byte size mismatch for input 'x' for model 'm'. Expected 1, got 0"
    );
    assert!(request(&format!("{body}\x07"), Some(&header)).is_ok());
    assert_eq!(
        error_message(&format!("{body}\x07\x07"), Some(&header)),
        "unexpected additional input data for model 'm'"
    );
    assert_eq!(
        error_message("{}", Some("3")),
        "inference header size should be in range (0, 2), got: 3"
    );
    assert!(error_message("{", None).starts_with("failed to parse the request JSON buffer: EOF"));
    assert!(error_message("{}", None).contains("missing field `inputs`"));
}

#[test]
fn missing_data_and_unsupported_json_datatypes_are_rejected() {
    let body = |datatype: &str, data: &str| {
        format!(r#"{{"inputs": [{{"name": "x", "shape": [1], "datatype": "{datatype}"{data}}}]}}"#)
    };
    assert_eq!(
        error_message(&body("INT8", ""), None),
        "unable to find data for input tensor 'x' for model 'm' in request."
    );
    assert_eq!(
        error_message(&body("FP16", r#", "data": [1]"#), None),
        "receiving FP16 data via JSON is not supported. Please use the binary data format for input x"
    );
    assert_eq!(
        error_message(&body("INT5", r#", "data": [1]"#), None),
        "invalid datatype 'INT5' for input 'x' for model 'm'"
    );
}

#[test]
fn a_body_without_json_is_the_data_of_the_only_input() {
    let model = |datatype| ServedModel {
        name: "m".to_owned(),
        inputs: vec![("x".to_owned(), datatype)],
        ..ServedModel::default()
    };
    let columns = |datatype, body: &'static [u8]| -> Columns {
        let request = raw_request(&model(datatype), "", Bytes::from_static(body)).unwrap();
        assert!(request.binary);
        request.columns
    };
    assert_eq!(
        columns(Datatype::Int8, &[1, 2]).values,
        [vec![Value::Int64(1), Value::Int64(2)]]
    );
    let text = vec![Value::String("JFK".to_owned())];
    assert_eq!(columns(Datatype::Bytes, b"JFK").values, [text]);
    let two = ServedModel {
        inputs: vec![("x".to_owned(), Datatype::Int8); 2],
        ..model(Datatype::Int8)
    };
    assert!(raw_request(&two, "", Bytes::new()).is_err());
}
