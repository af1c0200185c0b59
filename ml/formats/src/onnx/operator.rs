//! Operator dispatch and shared operator types.

use super::message::Node;
use super::tensor::{Meter, OperatorError, OperatorResult, Tensor, wrong};
use super::{
    activation, conversion, elementwise, encoder, indexing, layer, layout, linear, product, reduction,
    scaling, scan, search, svm, trees,
};
use crate::error::ImportError;

/// An operator with its attributes bound.
pub(super) type Compute = Box<dyn Fn(&Inputs<'_>, &Meter) -> OperatorResult<Vec<Tensor>> + Send + Sync>;

/// An operator's inputs. Optional ones may be absent.
#[derive(Debug)]
pub(super) struct Inputs<'a>(pub(super) Vec<Option<&'a Tensor>>);

impl<'a> Inputs<'a> {
    pub(super) fn get(&self, position: usize) -> OperatorResult<&'a Tensor> {
        match self.optional(position) {
            Some(tensor) => Ok(tensor),
            None => wrong(format!("input {position} is missing")),
        }
    }

    pub(super) fn optional(&self, position: usize) -> Option<&'a Tensor> {
        self.0.get(position).copied().flatten()
    }

    pub(super) fn only(&self) -> OperatorResult<&'a Tensor> {
        self.get(0)
    }

    /// All inputs, which must all be present.
    pub(super) fn all(&self) -> OperatorResult<Vec<&'a Tensor>> {
        (0..self.0.len()).map(|position| self.get(position)).collect()
    }
}

/// The context in which an operator is compiled.
#[derive(Debug)]
pub(super) struct OperatorContext<'a> {
    /// The opset version of its domain.
    pub(super) version: i64,
    /// The inputs that are the same for all rows.
    pub(super) constants: Vec<Option<&'a Tensor>>,
    /// The remaining import budget.
    pub(super) meter: &'a Meter,
    /// Whether it is in a subgraph.
    pub(super) nested: bool,
    /// Whether the graph takes `double`.
    pub(super) double: bool,
}

impl<'a> OperatorContext<'a> {
    pub(super) fn constant(&self, input: usize) -> Option<&'a Tensor> {
        self.constants.get(input).copied().flatten()
    }
}

impl From<ImportError> for OperatorError {
    fn from(error: ImportError) -> OperatorError {
        OperatorError::Import(error)
    }
}

pub(super) fn single_output(
    compute: impl Fn(&Inputs<'_>, &Meter) -> OperatorResult<Tensor> + Send + Sync + 'static,
) -> OperatorResult<Compute> {
    Ok(Box::new(move |inputs, meter| Ok(vec![compute(inputs, meter)?])))
}

/// The error for an unsupported feature.
pub(super) fn unsupported<T>(what: impl Into<String>) -> OperatorResult<T> {
    Err(OperatorError::Unsupported(what.into()))
}

pub(super) fn read(node: &Node<'_>, context: &OperatorContext<'_>) -> OperatorResult<Compute> {
    let readers = match node.domain {
        "" | "ai.onnx" => [
            elementwise::read,
            activation::read,
            conversion::read,
            layout::read,
            indexing::read,
            reduction::read,
            search::read,
            product::read,
            scan::read,
            layer::read,
        ]
        .as_slice(),
        "ai.onnx.ml" => &[
            scaling::read,
            encoder::read,
            indexing::read,
            linear::read,
            svm::read,
            trees::read,
        ],
        _ => &[],
    };
    for read in readers {
        if let Some(compute) = read(node, context)? {
            return Ok(compute);
        }
    }
    let domain = if node.domain.is_empty() {
        String::new()
    } else {
        format!(" of {}", node.domain)
    };
    unsupported(format!("the operator {}{domain}", node.operator))
}
