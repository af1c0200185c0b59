//! Requests recorded from the Triton and KServe Python clients by `record_triton.py` and `record_kserve.py`.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use covey_proto::convert::inference::error::InferError;
use covey_proto::convert::inference::json;
use covey_proto::convert::inference::request::{InferRequest, RequestedOutput};
use covey_proto::inference::{ModelInferRequest, RepositoryModelLoadRequest};
use covey_state::Value;
use prost::Message;

fn file(name: &str) -> Bytes {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/clients");
    std::fs::read(directory.join(name)).unwrap().into()
}

fn over_grpc(name: &str) -> Result<InferRequest, InferError> {
    InferRequest::try_from(ModelInferRequest::decode(file(name)).unwrap())
}

fn over_http(name: &str) -> InferRequest {
    let mut file = file(name);
    let end = file.iter().position(|byte| *byte == b'\n').unwrap();
    let header = file.split_to(end + 1);
    let header = std::str::from_utf8(&header[..end]).unwrap();
    let header = Some(header).filter(|header| !header.is_empty());
    json::infer_request("delays", "", &file, header).unwrap()
}

/// The columns of most requests.
fn columns() -> Vec<Vec<Value>> {
    let wind = vec![Value::Float64(3.5), Value::Null, Value::Float64(7.25)];
    let origin = ["JFK", "LGA", "é"].map(|origin| Value::String(origin.to_owned()));
    vec![wind, origin.to_vec()]
}

#[test]
fn every_client_and_encoding_gives_the_same_columns() {
    let requests = [
        over_grpc("triton-columns.grpc").unwrap(),
        over_grpc("kserve-lists.grpc").unwrap(),
        over_http("triton-binary.http"),
        over_http("triton-json.http"),
        over_http("kserve-binary.http"),
    ];
    for request in requests {
        assert_eq!(request.columns.names, ["wind", "origin"]);
        assert_eq!(request.columns.values, columns());
        assert!(!request.columns.in_order);
        assert_eq!(
            (request.model.as_str(), request.id.as_str()),
            ("delays", "order-17")
        );
    }
}

#[test]
fn triton_parameters_and_outputs_are_parsed() {
    let request = over_grpc("triton-columns.grpc").unwrap();
    let options = request.options;
    assert_eq!(
        (request.version, options.priority, options.raw),
        (Some(3), 2, true)
    );
    assert_eq!(options.timeout, Some(Duration::from_millis(250)));
    let output = |name: &str, classes| RequestedOutput {
        name: name.to_owned(),
        classes,
        binary: None,
    };
    assert_eq!(
        request.outputs,
        [output("prediction", None), output("probabilities", Some(2))]
    );
    assert!(
        over_http("triton-binary.http").binary,
        "the client requested binary outputs"
    );
    let json = over_http("triton-json.http");
    assert_eq!((json.binary, json.outputs[0].binary), (false, Some(false)));
}

#[test]
fn one_tensor_may_have_all_inputs_in_order() {
    let request = over_grpc("triton-matrix.grpc").unwrap();
    let column = |one, other| vec![Value::Float64(one), Value::Float64(other)];
    assert!(request.columns.in_order);
    assert_eq!(
        request.columns.values,
        [column(0.0, 3.0), column(1.0, 4.0), column(2.0, 5.0)]
    );
}

#[test]
fn mixed_typed_and_raw_contents_are_rejected() {
    assert_eq!(
        over_grpc("kserve-both-forms.grpc").unwrap_err().to_string(),
        "contents field must not be specified when using raw_input_contents for 'origin' for model 'delays'"
    );
    assert!(!over_grpc("kserve-lists.grpc").unwrap().binary);
}

#[test]
fn kserve_sends_the_name_of_a_model_in_the_first_field() {
    let request = RepositoryModelLoadRequest::decode(file("kserve-load.grpc")).unwrap();
    assert_eq!(
        (request.repository_name.as_str(), request.model_name.as_str()),
        ("delays", "")
    );
}
