//! Neural network layers computed by `tract`: convolutions, pooling, recurrent layers, normalizations and some functions.
//!
//! `tract` runs each operator as a separate model, so the rest of the graph keeps ONNX Runtime's arithmetic. Its results differ
//! in the last digits. It is called through [`LayerCompiler`].
//!
//! Invariants: `tract` sees only what `allowed` accepts, and only sizes that were already budgeted; a graph with such a layer
//! runs row by row, so rows are independent and the first row's shapes hold for all.

mod allowed;
mod cost;

use std::sync::OnceLock;

use super::layer_table::is_layer;
use super::message::Node;
use super::operator::{Compute, Inputs, OperatorContext, unsupported};
use super::tensor::{Meter, OperatorError, OperatorResult, Tensor, Values, wrong};
use crate::error::ImportError;
use crate::neural::{self, Constant, ConstantValues, Kernel, LayerCompiler, LayerInput, LayerSpec};

/// Maximum value of an integer input, such as a padding or repeat count.
const INTEGER_MAX: u64 = 1 << 16;

pub(super) fn read(node: &Node<'_>, context: &OperatorContext<'_>) -> OperatorResult<Option<Compute>> {
    if !is_layer(node) {
        return Ok(None);
    }
    if context.nested {
        return unsupported(format!("{} within Scan", node.operator));
    }
    let spec = allowed::spec(node, context.version)?;
    let compiler = neural::compiler().ok_or_else(|| ImportError::NeuralUnavailable {
        operator: node.operator.to_owned(),
    })?;
    let layer = Layer {
        spec,
        compiler,
        // With only constant inputs, `tract` would compute the result before its size is checked.
        weights: (0..node.inputs.len())
            .map(|input| input > 0 && context.constant(input).is_some())
            .collect(),
        prepared: OnceLock::new(),
    };
    Ok(Some(Box::new(move |inputs, meter| layer.compute(inputs, meter))))
}

struct Layer {
    spec: LayerSpec,
    compiler: &'static dyn LayerCompiler,
    /// Which inputs are the same for all rows.
    weights: Vec<bool>,
    prepared: OnceLock<Prepared>,
}

/// A layer compiled for the first row's inputs.
struct Prepared {
    kernel: Kernel,
    /// The shapes of the inputs that change from row to row.
    shapes: Vec<Vec<usize>>,
    /// The integer inputs that it was compiled for.
    settings: Vec<Tensor>,
}

/// A layer's inputs, grouped by role.
#[derive(Default)]
struct GroupedInputs<'a> {
    data: Vec<LayerInput<'a>>,
    settings: Vec<&'a Tensor>,
    /// The settings and the weights.
    fixed: Vec<Constant<'a>>,
}

impl Layer {
    fn compute(&self, inputs: &Inputs<'_>, meter: &Meter) -> OperatorResult<Vec<Tensor>> {
        let grouped = self.group_inputs(inputs)?;
        let prepared = match self.prepared.get() {
            Some(prepared) => prepared,
            None => {
                let prepared = self.prepare(&grouped, inputs, meter)?;
                self.prepared.get_or_init(|| prepared)
            }
        };
        let shapes = grouped.data.iter().map(|(shape, _)| *shape);
        if !shapes.eq(&prepared.shapes) || !grouped.settings.iter().copied().eq(&prepared.settings) {
            return unsupported(format!("{} whose shapes depend on the row", self.spec.operator));
        }
        // `tract` functions do not propagate NaN.
        let missing = |(_, numbers): &(_, &[f32])| numbers.iter().any(|number| number.is_nan());
        let missing = grouped.data.iter().any(missing);
        let results = (prepared.kernel)(&grouped.data);
        let mut results = results.map_err(OperatorError::Graph)?.into_iter();
        let output = |name: &String| {
            let results = if name.is_empty() { None } else { results.next() };
            let (shape, mut numbers) = results.unwrap_or((vec![0], Vec::new()));
            if missing {
                numbers.fill(f32::NAN);
            }
            Tensor::floats(shape, numbers)
        };
        Ok(self.spec.outputs.iter().map(output).collect())
    }

    fn group_inputs<'a>(&'a self, inputs: &Inputs<'a>) -> OperatorResult<GroupedInputs<'a>> {
        inputs.get(0)?;
        let mut grouped = GroupedInputs::default();
        for (position, name) in self.spec.inputs.iter().enumerate() {
            let Some(input) = inputs.optional(position) else {
                continue;
            };
            let constant = |values| Constant {
                name,
                shape: &input.shape,
                values,
            };
            match &input.values {
                Values::Float(numbers) if self.weights[position] => {
                    grouped.fixed.push(constant(ConstantValues::Float(numbers)));
                }
                Values::Float(numbers) => grouped.data.push((&input.shape, numbers)),
                Values::Int(numbers) if position > 0 => {
                    if let Some(large) = numbers.iter().find(|number| number.unsigned_abs() > INTEGER_MAX) {
                        return wrong(format!("input {position} is {large}, more than {INTEGER_MAX}"));
                    }
                    grouped.settings.push(input);
                    grouped.fixed.push(constant(ConstantValues::Int(numbers)));
                }
                other => return unsupported(format!("{} of {}", self.spec.operator, other.kind())),
            }
        }
        Ok(grouped)
    }

    fn prepare(
        &self,
        grouped: &GroupedInputs<'_>,
        inputs: &Inputs<'_>,
        meter: &Meter,
    ) -> OperatorResult<Prepared> {
        meter.work(cost::PREPARE_WORK)?;
        let shapes: Vec<Vec<usize>> = grouped.data.iter().map(|(shape, _)| shape.to_vec()).collect();
        let analysis = self.compiler.analyze(&self.spec, &grouped.fixed, &shapes);
        let analysis = analysis.map_err(OperatorError::Graph)?;
        cost::charge(&self.spec, inputs, &analysis.output_shapes, meter)?;
        Ok(Prepared {
            kernel: (analysis.compile)().map_err(OperatorError::Graph)?,
            shapes,
            settings: grouped.settings.iter().copied().cloned().collect(),
        })
    }
}
