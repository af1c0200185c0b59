//! Inference responses.

use bytes::{BufMut as _, Bytes, BytesMut};

use super::outputs::{Output, OutputData};
use crate::inference::infer_parameter::ParameterChoice;
use crate::inference::model_infer_response::InferOutputTensor;
use crate::inference::{InferParameter, InferTensorContents, ModelInferResponse, ModelStreamInferResponse};

/// An inference response.
#[derive(Debug, Clone, PartialEq)]
pub struct InferResponse {
    /// The name of the model, as in the request.
    pub model: String,
    /// The model version that served the request.
    pub version: u64,
    /// The id of the request.
    pub id: String,
    pub outputs: Vec<Output>,
    /// Whether outputs are binary unless the request specifies otherwise.
    pub binary: bool,
    /// The request's parameters that had no effect.
    pub ignored: Vec<String>,
}

/// The response parameter that lists the request's parameters without an effect, separated by commas.
pub(super) const IGNORED: &str = "ignored_parameters";

impl OutputData {
    /// Encodes the elements as little-endian bytes, with length-prefixed strings.
    pub(super) fn to_bytes(&self) -> Bytes {
        let mut bytes = BytesMut::new();
        match self {
            Self::Numbers(numbers) => {
                bytes.reserve(8 * numbers.len());
                numbers.iter().for_each(|number| bytes.put_f64_le(*number));
            }
            Self::Floats(numbers) => numbers.iter().for_each(|number| bytes.put_f32_le(*number)),
            Self::Integers(numbers) => numbers.iter().for_each(|number| bytes.put_i64_le(*number)),
            Self::Flags(flags) => flags.iter().for_each(|flag| bytes.put_u8((*flag).into())),
            Self::Strings(strings) => {
                bytes.reserve(strings.iter().map(|text| 4 + text.len()).sum());
                for text in strings {
                    bytes.put_u32_le(u32::try_from(text.len()).unwrap_or(u32::MAX));
                    bytes.put_slice(text.as_bytes());
                }
            }
        }
        bytes.freeze()
    }
}

impl From<OutputData> for InferTensorContents {
    fn from(data: OutputData) -> Self {
        let mut contents = Self::default();
        match data {
            OutputData::Numbers(numbers) => contents.fp64_contents = numbers,
            OutputData::Floats(numbers) => contents.fp32_contents = numbers,
            OutputData::Integers(numbers) => contents.int64_contents = numbers,
            OutputData::Flags(flags) => contents.bool_contents = flags,
            OutputData::Strings(strings) => {
                contents.bytes_contents = strings.into_iter().map(Bytes::from).collect();
            }
        }
        contents
    }
}

impl From<InferResponse> for ModelInferResponse {
    fn from(result: InferResponse) -> Self {
        let mut response = Self {
            model_name: result.model,
            model_version: result.version.to_string(),
            id: result.id,
            ..Self::default()
        };
        if !result.ignored.is_empty() {
            let parameter_choice = Some(ParameterChoice::StringParam(result.ignored.join(",")));
            response
                .parameters
                .insert(IGNORED.to_owned(), InferParameter { parameter_choice });
        }
        for output in result.outputs {
            let mut tensor = InferOutputTensor {
                name: output.name.clone(),
                datatype: output.datatype().name().to_owned(),
                shape: dimensions(&output.shape),
                ..InferOutputTensor::default()
            };
            // All outputs use the same encoding, because clients index raw outputs by position.
            if result.binary {
                response.raw_output_contents.push(output.data.to_bytes());
            } else {
                tensor.contents = Some(output.data.into());
            }
            response.outputs.push(tensor);
        }
        response
    }
}

/// Builds the stream message for the response to request `id`, or for its error.
pub fn to_stream_response(result: Result<InferResponse, String>, id: String) -> ModelStreamInferResponse {
    let (error_message, response) = match result {
        Ok(result) => (String::new(), result.into()),
        Err(reason) => (
            reason,
            ModelInferResponse {
                id,
                ..ModelInferResponse::default()
            },
        ),
    };
    ModelStreamInferResponse {
        error_message,
        infer_response: Some(response),
    }
}

pub(super) fn dimensions(shape: &[usize]) -> Vec<i64> {
    let dimension = |size: &usize| i64::try_from(*size).unwrap_or(i64::MAX);
    shape.iter().map(dimension).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample_response(binary: bool) -> InferResponse {
        let output = |name: &str, data| Output {
            name: name.to_owned(),
            shape: vec![2],
            data,
            binary: None,
        };
        let strings = ["on time", "é"].map(str::to_owned).to_vec();
        InferResponse {
            model: "delays".to_owned(),
            version: 3,
            id: "7".to_owned(),
            outputs: vec![
                output("prediction", OutputData::Numbers(vec![0.5, f64::NAN])),
                output("label", OutputData::Strings(strings)),
            ],
            binary,
            ignored: Vec::new(),
        }
    }

    #[test]
    fn outputs_are_either_all_bytes_or_all_typed() {
        let raw = ModelInferResponse::from(sample_response(true));
        assert_eq!(raw.model_version, "3");
        assert_eq!(raw.outputs[1].datatype, "BYTES");
        assert!(raw.outputs.iter().all(|output| output.contents.is_none()));
        assert_eq!(raw.raw_output_contents[0][..8], 0.5f64.to_le_bytes());
        assert_eq!(
            raw.raw_output_contents[1],
            b"\x07\0\0\0on time\x02\0\0\0\xc3\xa9"[..]
        );
        let typed = ModelInferResponse::from(sample_response(false));
        assert!(typed.raw_output_contents.is_empty());
        let contents = typed.outputs[0].contents.as_ref().unwrap();
        assert_eq!(contents.fp64_contents[0], 0.5);
    }

    #[test]
    fn an_error_in_a_stream_names_its_request() {
        let message = to_stream_response(Err("no".to_owned()), "7".to_owned());
        assert_eq!(message.error_message, "no");
        assert_eq!(message.infer_response.unwrap().id, "7");
        let message = to_stream_response(Ok(sample_response(true)), "7".to_owned());
        assert_eq!(message.error_message, "");
    }
}
