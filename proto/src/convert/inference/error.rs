//! Inference request errors. Messages match those of Triton Inference Server where it has one, because its clients compare them.

use tonic::metadata::MetadataValue;
use tonic::{Code, Status};

use super::datatype::Datatype;
use crate::metadata;

/// An input of a request, for error messages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Input {
    pub name: String,
    /// The name of the model.
    pub model: String,
}

/// An invalid inference request.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum InferError {
    /// The version is not a number.
    #[error(
        "failed to get model version from specified version string '{0}', version should be an integral value > 0"
    )]
    Version(String),
    /// A parameter has the wrong type.
    #[error("invalid value type for '{name}' parameter, expected {expected}.")]
    Parameter {
        name: String,
        /// The expected `InferParameter` field.
        expected: &'static str,
    },
    /// There are too many tensors, elements or dimensions, or none at all.
    #[error("the request for model '{model}' has {actual} {what}, expected 1 to {limit}")]
    Limit {
        /// The name of the model.
        model: String,
        /// What was counted.
        what: &'static str,
        /// The actual count.
        actual: usize,
        limit: usize,
    },
    /// An output has a null that its element type cannot hold.
    #[error(
        "output '{0}' has a missing value, which its tensor cannot hold; request the other outputs, or use Covey's API"
    )]
    NullOutput(String),
    /// An input is given twice.
    #[error("input '{0}' already exists in request")]
    RepeatedInput(String),
    /// The inputs have different numbers of rows.
    #[error("input '{}' batch size does not match other inputs for '{}'", .0.name, .0.model)]
    BatchSize(Input),
    /// The protocol has no such element type.
    #[error("invalid datatype '{found}' for input '{}' for model '{}'", .input.name, .input.model)]
    Datatype {
        input: Input,
        /// Its element type.
        found: String,
    },
    /// The shape is not `[rows]` or, for a tensor with all model inputs, `[rows, columns]`.
    #[error(
        "unexpected shape for input '{}' for model '{}'. Expected [-1,1], got {shape}",
        .input.name,
        .input.model
    )]
    Shape { input: Input, shape: String },
    /// Both typed and raw contents are set.
    #[error(
        "contents field must not be specified when using raw_input_contents for '{}' for model '{}'",
        .0.name,
        .0.model
    )]
    MixedContents(Input),
    /// The tensor has no data.
    #[error("unable to find data for input tensor '{}' for model '{}' in request.", .0.name, .0.model)]
    NoData(Input),
    /// There is more data than tensors.
    #[error("unexpected additional input data for model '{0}'")]
    ExtraData(String),
    /// The elements are in a field for another type.
    #[error(
        "unexpected explicit tensor data for input tensor '{}' for model '{}' of type '{found}', expected datatype '{expected}'",
        .input.name,
        .input.model
    )]
    Contents {
        input: Input,
        /// The type of the field.
        found: &'static str,
        /// The type of the tensor.
        expected: Datatype,
    },
    /// The data length does not match the shape.
    #[error(
        "input {unit} mismatch for input '{}' for model '{}'. Expected {expected}, got {actual}",
        .input.name,
        .input.model
    )]
    Size {
        input: Input,
        /// What was counted: `byte size` or `element count`.
        unit: &'static str,
        /// The count implied by the shape.
        expected: usize,
        /// The count found in the data.
        actual: usize,
    },
    /// The data ends inside a string or its length prefix.
    #[error(
        "incomplete string data for inference input '{}' for model '{}', expecting {expected} bytes but only {actual} bytes \
         available",
        .input.name,
        .input.model
    )]
    TruncatedString {
        input: Input,
        /// The number of bytes expected.
        expected: usize,
        /// The number of bytes remaining.
        actual: usize,
    },
    /// An element has no equivalent in Covey.
    #[error("element {position} of input '{}' for model '{}' {reason}", .input.name, .input.model)]
    Element {
        input: Input,
        /// The position of the element, in row-major order.
        position: usize,
        /// What is wrong with it.
        reason: String,
    },
    /// Shared memory is not supported.
    #[error("Unable to find shared memory region: '{0}'")]
    SharedMemory(String),
    /// The model has no such output.
    #[error("unexpected inference output '{name}' for model '{model}'")]
    Output {
        name: String,
        /// The name of the model.
        model: String,
    },
    /// An output is requested twice.
    #[error("output '{0}' already exists in request")]
    RepeatedOutput(String),
    /// Classification was requested for a string output.
    #[error("class result not available for output due to unsupported type '{0}'")]
    Classification(Datatype),
    /// The body is not a JSON object of the expected shape.
    #[error("failed to parse the request JSON buffer: {0}")]
    Json(String),
    /// The element type cannot be represented in JSON.
    #[error(
        "receiving {datatype} data via JSON is not supported. Please use the binary data format for input {input}"
    )]
    NotInJson {
        /// The name of the input.
        input: String,
        /// Its element type.
        datatype: Datatype,
    },
    /// The header says that the JSON object is longer than the body.
    #[error("inference header size should be in range (0, {body}), got: {header}")]
    HeaderLength {
        body: usize,
        /// The header value.
        header: String,
    },
}

impl InferError {
    /// The gRPC code.
    pub fn code(&self) -> Code {
        match self {
            Self::SharedMemory(_) => Code::NotFound,
            _ => Code::InvalidArgument,
        }
    }
}

impl From<InferError> for Status {
    fn from(error: InferError) -> Self {
        let (code, name) = match error.code() {
            Code::NotFound => (Code::NotFound, "not_found"),
            code => (code, "invalid"),
        };
        let mut status = Self::new(code, error.to_string());
        status
            .metadata_mut()
            .insert(metadata::CODE, MetadataValue::from_static(name));
        status
    }
}
