//! Inference requests.

use std::collections::{BTreeMap, BTreeSet};

use covey_state::Value;
use covey_state::registry::component;

use super::error::{InferError, Input};
use super::parameters::{self, Options, Parameters};
use super::tensor::{Data, Tensor};
use crate::inference::ModelInferRequest;
use crate::v1::TensorShape;

/// Maximum tensors per request.
pub const TENSORS_MAX: usize = 10_000;

/// The name of the tensor that has all inputs of a model as its columns.
const ALL_INPUTS: &str = "input";

/// An inference request, with its tensors converted to columns.
#[derive(Debug, Clone, PartialEq)]
pub struct InferRequest {
    /// The name of the model, which is a deployment.
    pub model: String,
    /// The requested version; `None` for the one that the deployment serves.
    pub version: Option<u64>,
    /// The request ID, echoed in the response.
    pub id: String,
    /// Prediction options.
    pub options: Options,
    /// All parameters as JSON text, of which the model receives those that it declares.
    pub parameters: BTreeMap<String, String>,
    /// The inputs.
    pub columns: Columns,
    /// The requested outputs; empty for all.
    pub outputs: Vec<RequestedOutput>,
    /// Whether outputs are binary unless the request specifies otherwise.
    pub binary: bool,
}

/// Inputs as columns of equal length.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Columns {
    /// One name per column, or just the tensor name if one tensor holds all columns.
    pub names: Vec<String>,
    pub values: Vec<Vec<Value>>,
    /// Whether columns match the model's inputs by position instead of by name.
    pub in_order: bool,
    /// The flattened tensors that only a model with such a tensor accepts.
    pub shapes: Vec<TensorShape>,
}

/// An output requested by the client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequestedOutput {
    pub name: String,
    /// If set, return this many top values per row as strings instead of all values as numbers.
    pub classes: Option<usize>,
    /// Whether to use the binary encoding, if the request specifies it.
    pub binary: Option<bool>,
}

impl TryFrom<ModelInferRequest> for InferRequest {
    type Error = InferError;

    fn try_from(mut wire: ModelInferRequest) -> Result<Self, InferError> {
        let inputs = std::mem::take(&mut wire.inputs);
        let raw = std::mem::take(&mut wire.raw_input_contents);
        let has_raw = !raw.is_empty();
        let mut raw = raw.into_iter();
        let mut tensors = Vec::with_capacity(inputs.len());
        for tensor in inputs {
            reject_shared_memory(&tensor.parameters)?;
            let location = |name: &str| Input {
                name: name.to_owned(),
                model: wire.model_name.clone(),
            };
            let data = match (tensor.contents, has_raw) {
                (Some(_), true) => return Err(InferError::MixedContents(location(&tensor.name))),
                (Some(contents), false) => Data::Typed(contents),
                (None, _) => match raw.next() {
                    Some(bytes) => Data::Raw(bytes),
                    None => return Err(InferError::NoData(location(&tensor.name))),
                },
            };
            tensors.push(Tensor {
                name: tensor.name,
                datatype: tensor.datatype,
                shape: tensor.shape,
                data,
            });
        }
        if raw.next().is_some() {
            return Err(InferError::ExtraData(wire.model_name));
        }
        Self::new(wire, tensors, has_raw)
    }
}

impl InferRequest {
    /// Builds a request from `tensors` and the other fields of `head`. `binary` is the default output encoding.
    pub(super) fn new(
        head: ModelInferRequest,
        tensors: Vec<Tensor>,
        binary: bool,
    ) -> Result<Self, InferError> {
        let model = head.model_name;
        let outputs = head.outputs.into_iter();
        let outputs = outputs.map(|output| parse_requested_output(output.name, &output.parameters));
        let outputs: Vec<RequestedOutput> = outputs.collect::<Result<_, _>>()?;
        let mut names = BTreeSet::new();
        if let Some(output) = outputs.iter().find(|output| !names.insert(&output.name)) {
            return Err(InferError::RepeatedOutput(output.name.clone()));
        }
        Ok(Self {
            version: version(&head.model_version)?,
            id: head.id,
            options: Options::from_parameters(&head.parameters)?,
            parameters: parameters::to_json_texts(&head.parameters),
            columns: columns(&model, tensors)?,
            outputs,
            binary: parameters::flag(&head.parameters, "binary_data_output")?.unwrap_or(binary),
            model,
        })
    }
}

/// Parses a version number; `None` for the empty string.
pub fn version(text: &str) -> Result<Option<u64>, InferError> {
    if text.is_empty() {
        return Ok(None);
    }
    let number = text.parse().ok().filter(|number| *number > 0);
    number
        .map(Some)
        .ok_or_else(|| InferError::Version(text.to_owned()))
}

fn parse_requested_output(name: String, params: &Parameters) -> Result<RequestedOutput, InferError> {
    reject_shared_memory(params)?;
    let classes = parameters::number(params, "classification")?.filter(|count| *count > 0);
    Ok(RequestedOutput {
        name,
        classes: classes.map(|count| usize::try_from(count).unwrap_or(usize::MAX)),
        binary: parameters::flag(params, "binary_data")?,
    })
}

/// Shared memory regions cannot be registered, so any reference to one is an error.
pub(super) fn reject_shared_memory(params: &Parameters) -> Result<(), InferError> {
    match parameters::text(params, "shared_memory_region")? {
        Some(region) => Err(InferError::SharedMemory(region.to_owned())),
        None => Ok(()),
    }
}

fn columns(model: &str, tensors: Vec<Tensor>) -> Result<Columns, InferError> {
    let count = tensors.len();
    if count == 0 || count > TENSORS_MAX {
        return Err(InferError::Limit {
            model: model.to_owned(),
            what: "input tensors",
            actual: count,
            limit: TENSORS_MAX,
        });
    }
    let mut seen = BTreeSet::new();
    let mut columns = Columns {
        names: Vec::with_capacity(count),
        values: Vec::with_capacity(count),
        in_order: false,
        shapes: Vec::new(),
    };
    for tensor in tensors {
        let name = tensor.name.clone();
        let sizes = tensor.shape.iter().skip(1);
        let shape: Vec<u64> = sizes.map(|size| size.unsigned_abs()).collect();
        let values = tensor.into_columns(model)?;
        if shape.len() > 1 || count > 1 && values.len() > 1 {
            let name = name.clone();
            columns.shapes.push(TensorShape { name, shape });
        }
        if count == 1 {
            // A single tensor has all inputs of the model if it has several columns, and may have them if it is called `input`.
            return Ok(Columns {
                in_order: values.len() > 1 || name == ALL_INPUTS,
                names: vec![name],
                values,
                ..columns
            });
        }
        if columns
            .values
            .first()
            .is_some_and(|first| first.len() != values[0].len())
        {
            let model = model.to_owned();
            return Err(InferError::BatchSize(Input { name, model }));
        }
        if !seen.insert(name.clone()) {
            return Err(InferError::RepeatedInput(name));
        }
        match values.len() {
            1 => columns.names.push(name),
            width => columns
                .names
                .extend((0..width).map(|index| component::name(&name, index))),
        }
        columns.values.extend(values);
    }
    Ok(columns)
}

#[cfg(test)]
mod tests;
