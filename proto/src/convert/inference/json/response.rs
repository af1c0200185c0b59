//! HTTP inference responses.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::convert::inference::outputs::{Output, OutputData};
use crate::convert::inference::response::{IGNORED, InferResponse};

#[derive(Serialize)]
struct Body<'a> {
    model_name: &'a str,
    model_version: String,
    #[serde(skip_serializing_if = "str::is_empty")]
    id: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    parameters: Option<BTreeMap<&'static str, String>>,
    outputs: Vec<Tensor<'a>>,
}

#[derive(Serialize)]
struct Tensor<'a> {
    name: &'a str,
    datatype: &'static str,
    shape: &'a [usize],
    #[serde(skip_serializing_if = "Option::is_none")]
    parameters: Option<Binary>,
    #[serde(skip_serializing_if = "Option::is_none")]
    data: Option<&'a OutputData>,
}

#[derive(Serialize)]
struct Binary {
    binary_data_size: usize,
}

impl Serialize for OutputData {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Numbers(numbers) => numbers.serialize(serializer),
            Self::Strings(strings) => strings.serialize(serializer),
            Self::Floats(numbers) => numbers.serialize(serializer),
            Self::Integers(numbers) => numbers.serialize(serializer),
            Self::Flags(flags) => flags.serialize(serializer),
        }
    }
}

/// Encodes the response body. Also returns the JSON length if binary outputs follow the JSON.
pub fn infer_response(response: &InferResponse) -> serde_json::Result<(Vec<u8>, Option<usize>)> {
    let mut raw = Vec::new();
    let tensor = |output: &'_ Output| {
        let bytes = output
            .binary
            .unwrap_or(response.binary)
            .then(|| output.data.to_bytes());
        let size = bytes.as_ref().map(bytes::Bytes::len);
        raw.extend(bytes);
        size
    };
    let sizes: Vec<Option<usize>> = response.outputs.iter().map(tensor).collect();
    let outputs = response.outputs.iter().zip(sizes);
    let body = Body {
        model_name: &response.model,
        model_version: response.version.to_string(),
        id: &response.id,
        parameters: (!response.ignored.is_empty()).then(|| [(IGNORED, response.ignored.join(","))].into()),
        outputs: outputs
            .map(|(output, size)| Tensor {
                name: &output.name,
                datatype: output.datatype().name(),
                shape: &output.shape,
                parameters: size.map(|binary_data_size| Binary { binary_data_size }),
                data: size.is_none().then_some(&output.data),
            })
            .collect(),
    };
    let mut bytes = serde_json::to_vec(&body)?;
    if raw.is_empty() {
        return Ok((bytes, None));
    }
    let length = bytes.len();
    raw.iter().for_each(|tensor| bytes.extend_from_slice(tensor));
    Ok((bytes, Some(length)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_output_uses_the_requested_encoding() {
        let output = |name: &str, binary| Output {
            name: name.to_owned(),
            shape: vec![2],
            data: OutputData::Numbers(vec![0.5, f64::NAN]),
            binary,
        };
        let mut response = InferResponse {
            model: "delays".to_owned(),
            version: 3,
            id: String::new(),
            outputs: vec![output("prediction", None), output("other", Some(true))],
            binary: false,
            ignored: Vec::new(),
        };
        let (body, length) = infer_response(&response).unwrap();
        let (json, raw) = body.split_at(length.unwrap());
        assert_eq!(
            std::str::from_utf8(json).unwrap(),
            r#"{"model_name":"delays","model_version":"3","outputs":[{"name":"prediction","datatype":"FP64","shape":[2],"data":[0.5,null]},{"name":"other","datatype":"FP64","shape":[2],"parameters":{"binary_data_size":16}}]}"#
        );
        assert_eq!(raw[..8], 0.5f64.to_le_bytes());
        response.outputs.pop();
        assert_eq!(infer_response(&response).unwrap().1, None);
    }
}
