//! Client side of the protocol: requests to remote inference servers, and their responses.
//!
//! Invariant: a response has the requested number of rows, all numeric and of equal width.

use bytes::{BufMut as _, Bytes, BytesMut};
use covey_state::Value;

use super::datatype::Datatype;
use super::error::{InferError, Input};
use super::response::dimensions;
use super::tensor::{Data, Tensor};
use crate::inference::model_infer_request::{InferInputTensor, InferRequestedOutputTensor};
use crate::inference::{ModelInferRequest, ModelInferResponse};

/// One input column.
#[derive(Debug, Clone)]
pub enum InputColumn<'a> {
    /// Numbers, NaN where missing.
    Numbers(&'a [f64]),
    /// Strings. A missing value is sent as an empty string, because the protocol has no null.
    Strings(Vec<Option<&'a str>>),
}

/// A request to a remote server.
#[derive(Debug, Clone)]
pub struct RemoteInferRequest<'a> {
    /// The remote model name.
    pub model: &'a str,
    pub rows: usize,
    /// The inputs with their remote names, in order.
    pub inputs: Vec<(&'a str, InputColumn<'a>)>,
    /// If set, all inputs are sent as columns of one tensor with this name. It cannot hold strings.
    pub single_tensor: Option<&'a str>,
    /// The requested output; `None` for all.
    pub output: Option<&'a str>,
}

/// The numeric outputs of a response.
#[derive(Debug, Clone, PartialEq)]
pub struct OutputMatrix {
    /// Values per row.
    pub width: usize,
    /// The values in row-major order.
    pub values: Vec<f64>,
}

impl From<RemoteInferRequest<'_>> for ModelInferRequest {
    fn from(remote: RemoteInferRequest<'_>) -> Self {
        let rows = remote.rows;
        let mut request = Self {
            model_name: remote.model.to_owned(),
            ..Self::default()
        };
        let tensor = |name: &str, datatype: Datatype, width: usize| InferInputTensor {
            name: name.to_owned(),
            datatype: datatype.name().to_owned(),
            shape: dimensions(&[rows, width]),
            ..InferInputTensor::default()
        };
        if let Some(name) = remote.single_tensor {
            let width = remote.inputs.len();
            request.inputs.push(tensor(name, Datatype::Fp64, width));
            request
                .raw_input_contents
                .push(encode_row_major(rows, &remote.inputs));
        } else {
            for (name, column) in &remote.inputs {
                let (datatype, bytes) = match column {
                    InputColumn::Numbers(numbers) => (Datatype::Fp64, numbers_as_bytes(numbers)),
                    InputColumn::Strings(strings) => (Datatype::Bytes, strings_as_bytes(strings)),
                };
                request.inputs.push(tensor(name, datatype, 1));
                request.raw_input_contents.push(bytes);
            }
        }
        let requested = remote.output.map(|name| InferRequestedOutputTensor {
            name: name.to_owned(),
            ..InferRequestedOutputTensor::default()
        });
        request.outputs.extend(requested);
        request
    }
}

/// Encodes all inputs in row-major order.
fn encode_row_major(rows: usize, inputs: &[(&str, InputColumn<'_>)]) -> Bytes {
    let mut bytes = BytesMut::with_capacity(8 * rows * inputs.len());
    for row in 0..rows {
        for (_, column) in inputs {
            bytes.put_f64_le(match column {
                InputColumn::Numbers(numbers) => numbers[row],
                InputColumn::Strings(_) => f64::NAN,
            });
        }
    }
    bytes.freeze()
}

fn numbers_as_bytes(numbers: &[f64]) -> Bytes {
    let mut bytes = BytesMut::with_capacity(8 * numbers.len());
    numbers.iter().for_each(|number| bytes.put_f64_le(*number));
    bytes.freeze()
}

fn strings_as_bytes(strings: &[Option<&str>]) -> Bytes {
    let mut bytes = BytesMut::new();
    for text in strings {
        let text = text.unwrap_or_default();
        bytes.put_u32_le(u32::try_from(text.len()).unwrap_or(u32::MAX));
        bytes.put_slice(text.as_bytes());
    }
    bytes.freeze()
}

impl OutputMatrix {
    /// Decodes a response with `rows` rows, concatenating the columns of all tensors. If one output is requested, the others are
    /// ignored, because many servers always return all of them.
    ///
    /// # Errors
    /// An [`InferError`], whose message refers to the remote outputs as inputs.
    pub fn read(
        response: ModelInferResponse,
        rows: usize,
        requested: Option<&str>,
    ) -> Result<Self, InferError> {
        let model = response.model_name;
        let mut raw = response.raw_output_contents.into_iter();
        let mut columns = Vec::new();
        for output in response.outputs {
            let raw = raw.next();
            if requested.is_some_and(|requested| requested != output.name) {
                continue;
            }
            let input = Input {
                name: output.name.clone(),
                model: model.clone(),
            };
            let data = match (output.contents, raw) {
                // Servers that answer with bytes leave the other form out, or empty.
                (_, Some(bytes)) => Data::Raw(bytes),
                (Some(contents), None) => Data::Typed(contents),
                (None, None) => return Err(InferError::NoData(input)),
            };
            let tensor = Tensor {
                name: output.name,
                datatype: output.datatype,
                shape: output.shape,
                data,
            };
            for column in tensor.into_columns(&model)? {
                if column.len() != rows {
                    return Err(InferError::Size {
                        input,
                        unit: "row count",
                        expected: rows,
                        actual: column.len(),
                    });
                }
                columns.push(to_numbers(&input, column)?);
            }
        }
        let row = |row: usize| columns.iter().map(move |column: &Vec<f64>| column[row]);
        Ok(Self {
            width: columns.len(),
            values: (0..rows).flat_map(row).collect(),
        })
    }
}

fn to_numbers(input: &Input, column: Vec<Value>) -> Result<Vec<f64>, InferError> {
    let number = |(position, value)| match value {
        Value::Null => Ok(f64::NAN),
        Value::Float64(number) => Ok(number),
        Value::Bool(flag) => Ok(f64::from(u8::from(flag))),
        #[allow(clippy::cast_precision_loss, reason = "classes and counts are far smaller")]
        Value::Int64(number) => Ok(number as f64),
        value => Err(InferError::Element {
            input: input.clone(),
            position,
            reason: format!("is {value}, which is not a number"),
        }),
    };
    column.into_iter().enumerate().map(number).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::convert::inference::request::InferRequest;
    use crate::inference::InferTensorContents;
    use crate::inference::model_infer_response::InferOutputTensor;

    fn output(name: &str, datatype: &str, shape: &[i64]) -> InferOutputTensor {
        InferOutputTensor {
            name: name.to_owned(),
            datatype: datatype.to_owned(),
            shape: shape.to_vec(),
            ..InferOutputTensor::default()
        }
    }

    #[test]
    fn client_request_round_trips_through_the_server_decoder() {
        let remote = RemoteInferRequest {
            model: "delays",
            rows: 2,
            inputs: vec![
                ("wind", InputColumn::Numbers(&[1.5, f64::NAN])),
                ("origin", InputColumn::Strings(vec![Some("JFK"), None])),
            ],
            single_tensor: None,
            output: None,
        };
        let read = InferRequest::try_from(ModelInferRequest::from(remote)).unwrap();
        assert_eq!(read.columns.names, ["wind", "origin"]);
        let text = |text: &str| Value::String(text.to_owned());
        assert_eq!(
            read.columns.values,
            [
                vec![Value::Float64(1.5), Value::Null],
                vec![text("JFK"), text("")]
            ]
        );
    }

    #[test]
    fn all_inputs_fit_into_one_tensor_row_by_row() {
        let remote = RemoteInferRequest {
            model: "delays",
            rows: 2,
            inputs: vec![
                ("a", InputColumn::Numbers(&[1.0, 2.0])),
                ("b", InputColumn::Numbers(&[3.0, 4.0])),
            ],
            single_tensor: Some("input"),
            output: Some("predict"),
        };
        let request = ModelInferRequest::from(remote);
        assert_eq!(request.inputs[0].shape, [2, 2]);
        assert_eq!(request.outputs[0].name, "predict");
        let read = InferRequest::try_from(request).unwrap();
        let column = |one, other| vec![Value::Float64(one), Value::Float64(other)];
        assert_eq!(read.columns.values, [column(1.0, 2.0), column(3.0, 4.0)]);
    }

    #[test]
    fn numbers_of_several_outputs_belong_to_the_same_row() {
        let mut label = output("label", "INT64", &[2]);
        label.contents = Some(InferTensorContents {
            int64_contents: vec![7, 8],
            ..InferTensorContents::default()
        });
        let mut probabilities = output("shares", "FP64", &[2, 2]);
        probabilities.contents = Some(InferTensorContents {
            fp64_contents: vec![0.25, 0.75, 0.5, f64::NAN],
            ..InferTensorContents::default()
        });
        let response = ModelInferResponse {
            outputs: vec![label, probabilities],
            ..ModelInferResponse::default()
        };
        let requested = OutputMatrix::read(response.clone(), 2, Some("label")).unwrap();
        assert_eq!((requested.width, requested.values), (1, vec![7.0, 8.0]));
        let read = OutputMatrix::read(response, 2, None).unwrap();
        assert_eq!(
            (read.width, &read.values[..5]),
            (3, &[7.0, 0.25, 0.75, 8.0, 0.5][..])
        );
        assert!(read.values[5].is_nan());
    }

    #[test]
    fn response_with_wrong_row_count_or_strings_is_rejected() {
        let response = |datatype: &str, shape: &[i64], bytes: &'static [u8]| ModelInferResponse {
            outputs: vec![output("predict", datatype, shape)],
            raw_output_contents: vec![Bytes::from_static(bytes)],
            ..ModelInferResponse::default()
        };
        let short = OutputMatrix::read(response("INT8", &[1], &[1]), 2, None)
            .unwrap_err()
            .to_string();
        assert!(
            short.contains("row count") && short.contains("predict"),
            "{short}"
        );
        let text = OutputMatrix::read(response("BYTES", &[1], b"\x02\0\0\0no"), 1, None)
            .unwrap_err()
            .to_string();
        assert!(text.contains("which is not a number"), "{text}");
        assert!(OutputMatrix::read(response("INT8", &[2], &[1]), 2, None).is_err());
    }
}
