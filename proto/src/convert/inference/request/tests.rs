//! Tests gRPC requests that standard clients do not produce.

use bytes::Bytes;

use super::*;
use crate::inference::infer_parameter::ParameterChoice;
use crate::inference::model_infer_request::{InferInputTensor, InferRequestedOutputTensor};
use crate::inference::{InferParameter, InferTensorContents};

fn tensor(name: &str, rows: i64) -> InferInputTensor {
    InferInputTensor {
        name: name.to_owned(),
        datatype: "INT8".to_owned(),
        shape: vec![rows],
        ..InferInputTensor::default()
    }
}

fn request(tensors: &[(&str, i64)]) -> ModelInferRequest {
    let data = |rows: &i64| Bytes::from(vec![7; usize::try_from(*rows).unwrap()]);
    ModelInferRequest {
        model_name: "m".to_owned(),
        inputs: tensors.iter().map(|(name, rows)| tensor(name, *rows)).collect(),
        raw_input_contents: tensors.iter().map(|(_, rows)| data(rows)).collect(),
        ..ModelInferRequest::default()
    }
}

fn error_message(request: ModelInferRequest) -> String {
    InferRequest::try_from(request).unwrap_err().to_string()
}

#[test]
fn inputs_must_be_consistent() {
    assert_eq!(
        error_message(request(&[("a", 2), ("b", 3)])),
        "input 'b' batch size does not match other inputs for 'm'"
    );
    assert_eq!(
        error_message(request(&[("a", 2), ("a", 2)])),
        "input 'a' already exists in request"
    );
    assert_eq!(
        error_message(request(&[])),
        "the request for model 'm' has 0 input tensors, expected 1 to 10000"
    );
}

#[test]
fn a_tensor_among_several_is_flattened_and_keeps_its_shape() {
    let mut wide = request(&[("a", 1), ("b", 2)]);
    wide.inputs[1].shape = vec![1, 2];
    let columns = InferRequest::try_from(wide).unwrap().columns;
    assert_eq!(columns.names, ["a", "b[0]", "b[1]"]);
    assert_eq!(
        (columns.shapes[0].name.as_str(), &columns.shapes[0].shape[..]),
        ("b", &[2][..])
    );
}

#[test]
fn each_input_must_have_its_data() {
    let mut incomplete = request(&[("a", 2), ("b", 2)]);
    incomplete.raw_input_contents.pop();
    assert_eq!(
        error_message(incomplete.clone()),
        "unable to find data for input tensor 'b' for model 'm' in request."
    );
    incomplete.inputs.truncate(1);
    incomplete.raw_input_contents.push(Bytes::new());
    assert_eq!(
        error_message(incomplete),
        "unexpected additional input data for model 'm'"
    );
    let mut both = request(&[("a", 2)]);
    both.inputs[0].contents = Some(InferTensorContents::default());
    assert!(error_message(both).starts_with("contents field must not be specified"));
}

#[test]
fn shared_memory_is_not_supported() {
    let region = InferParameter {
        parameter_choice: Some(ParameterChoice::StringParam("gpu".to_owned())),
    };
    let mut shared = request(&[("a", 2)]);
    let parameters = [("shared_memory_region".to_owned(), region)].into();
    shared.inputs[0].parameters = parameters;
    let error = InferRequest::try_from(shared).unwrap_err();
    assert_eq!(error.to_string(), "Unable to find shared memory region: 'gpu'");
    assert_eq!(error.code(), tonic::Code::NotFound);
}

#[test]
fn versions_are_positive_integers() {
    assert_eq!(version(""), Ok(None));
    assert_eq!(version("12"), Ok(Some(12)));
    for text in ["0", "-1", "latest", "1.0"] {
        assert!(version(text).is_err(), "{text}");
    }
}

#[test]
fn duplicate_output_is_rejected() {
    let output = InferRequestedOutputTensor {
        name: "prediction".to_owned(),
        ..InferRequestedOutputTensor::default()
    };
    let twice = ModelInferRequest {
        outputs: vec![output; 2],
        ..request(&[("a", 1)])
    };
    assert_eq!(
        error_message(twice),
        "output 'prediction' already exists in request"
    );
}

#[test]
fn a_single_tensor_called_input_stands_for_the_only_input() {
    let columns = |name| InferRequest::try_from(request(&[(name, 1)])).unwrap().columns;
    assert!(columns("input").in_order);
    assert!(!columns("wind").in_order);
}
