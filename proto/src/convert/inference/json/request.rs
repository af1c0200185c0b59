//! HTTP inference requests: a JSON object followed by any binary tensor data.

use bytes::Bytes;
use serde::Deserialize;

use super::params::{JsonParameters, to_grpc_parameters, to_json_texts};
use super::scalars::{Elements, read};
use crate::convert::inference::error::{InferError, Input};
use crate::convert::inference::model::ServedModel;
use crate::convert::inference::parameters;
use crate::convert::inference::request::{InferRequest, TENSORS_MAX, reject_shared_memory};
use crate::convert::inference::tensor::{Data, Tensor};
use crate::inference::ModelInferRequest;
use crate::inference::model_infer_request::InferRequestedOutputTensor;

/// The JSON object. Unused fields, such as the model name, are ignored.
#[derive(Deserialize)]
struct Body {
    #[serde(default)]
    id: Option<String>,
    #[serde(default)]
    parameters: Option<JsonParameters>,
    inputs: Vec<InputTensor>,
    #[serde(default)]
    outputs: Option<Vec<OutputTensor>>,
}

#[derive(Deserialize)]
struct InputTensor {
    name: String,
    datatype: String,
    shape: Vec<i64>,
    #[serde(default)]
    parameters: Option<JsonParameters>,
    #[serde(default)]
    data: Option<Elements>,
}

#[derive(Deserialize)]
struct OutputTensor {
    name: String,
    #[serde(default)]
    parameters: Option<JsonParameters>,
}

/// Parses a request body. `header` is the `Inference-Header-Content-Length` value: the length of the JSON object when binary data
/// follows it.
pub fn infer_request(
    model: &str,
    version: &str,
    body: &Bytes,
    header: Option<&str>,
) -> Result<InferRequest, InferError> {
    let length = match header {
        None => body.len(),
        Some(header) => {
            let length = header.trim().parse().ok();
            let length = length.filter(|length: &usize| *length <= body.len());
            length.ok_or_else(|| InferError::HeaderLength {
                body: body.len(),
                header: header.to_owned(),
            })?
        }
    };
    let object: Body = read(&body[..length])?;
    let mut rest = body.slice(length..);
    if object.inputs.len() > TENSORS_MAX {
        return Err(InferError::Limit {
            model: model.to_owned(),
            what: "input tensors",
            actual: object.inputs.len(),
            limit: TENSORS_MAX,
        });
    }
    let tensors = object.inputs.into_iter();
    let tensors: Vec<Tensor> = tensors
        .map(|input| tensor(model, input, &mut rest))
        .collect::<Result<_, _>>()?;
    if !rest.is_empty() {
        return Err(InferError::ExtraData(model.to_owned()));
    }
    let output = |output: OutputTensor| InferRequestedOutputTensor {
        name: output.name,
        parameters: to_grpc_parameters(output.parameters),
    };
    let parameters = to_json_texts(object.parameters.as_ref());
    let head = ModelInferRequest {
        model_name: model.to_owned(),
        model_version: version.to_owned(),
        id: object.id.unwrap_or_default(),
        parameters: to_grpc_parameters(object.parameters),
        outputs: object
            .outputs
            .unwrap_or_default()
            .into_iter()
            .map(output)
            .collect(),
        ..ModelInferRequest::default()
    };
    Ok(InferRequest {
        parameters,
        ..InferRequest::new(head, tensors, false)?
    })
}

/// Parses a request whose entire body is the data of the model's only input.
pub fn raw_request(model: &ServedModel, version: &str, body: Bytes) -> Result<InferRequest, InferError> {
    let [(name, datatype)] = model.inputs.as_slice() else {
        return Err(InferError::Limit {
            model: model.name.clone(),
            what: "inputs, but its body has only raw data,",
            actual: model.inputs.len(),
            limit: 1,
        });
    };
    let (rows, data) = match datatype.size() {
        Some(size) => (body.len() / size, body),
        None => {
            let length = u32::try_from(body.len()).unwrap_or(u32::MAX).to_le_bytes();
            (1, [&length[..], &body].concat().into())
        }
    };
    let tensor = Tensor {
        name: name.clone(),
        datatype: datatype.name().to_owned(),
        shape: vec![i64::try_from(rows).unwrap_or(i64::MAX)],
        data: Data::Raw(data),
    };
    let head = ModelInferRequest {
        model_name: model.name.clone(),
        model_version: version.to_owned(),
        ..ModelInferRequest::default()
    };
    InferRequest::new(head, vec![tensor], true)
}

/// Builds a tensor, taking its data from the front of `rest` unless it is inline in the JSON.
fn tensor(model: &str, input: InputTensor, rest: &mut Bytes) -> Result<Tensor, InferError> {
    let params = to_grpc_parameters(input.parameters);
    reject_shared_memory(&params)?;
    let location = || Input {
        name: input.name.clone(),
        model: model.to_owned(),
    };
    let data = match (parameters::number(&params, "binary_data_size")?, input.data) {
        (Some(size), _) => {
            let size = usize::try_from(size).unwrap_or(usize::MAX);
            if size > rest.len() {
                return Err(InferError::Size {
                    input: location(),
                    unit: "byte size",
                    expected: size,
                    actual: rest.len(),
                });
            }
            Data::Raw(rest.split_to(size))
        }
        (None, Some(Elements(values))) => Data::Json(values),
        (None, None) => return Err(InferError::NoData(location())),
    };
    Ok(Tensor {
        name: input.name,
        datatype: input.datatype,
        shape: input.shape,
        data,
    })
}

#[cfg(test)]
mod tests;
