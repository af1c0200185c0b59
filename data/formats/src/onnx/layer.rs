//! Neural network layers computed by `tract`: convolutions, pooling, recurrent layers, normalizations and some functions.
//!
//! `tract` runs each operator as a separate model, so the rest of the graph keeps ONNX Runtime's arithmetic. Its results differ
//! in the last digits.
//!
//! Invariants: `tract` sees only what `allowed` accepts, and only sizes that were already budgeted; a graph with such a layer
//! runs row by row, so rows are independent and the first row's shapes hold for all.

mod allowed;
mod cost;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, OnceLock};

use tract_onnx::pb;
use tract_onnx::prelude::{
    self as tract, DatumType, InferenceFact, InferenceModel, InferenceModelExt, IntoRunnable, IntoTValue,
    TractResult, TypedRunnableModel,
};

use super::layer_table::is_layer;
use super::message::Node;
use super::operator::{Compute, Inputs, OperatorContext, unsupported};
use super::tensor::{Meter, OperatorError, OperatorResult, Tensor, Values, wrong};

/// Maximum value of an integer input, such as a padding or repeat count.
const INTEGER_MAX: u64 = 1 << 16;

pub(super) fn read(node: &Node<'_>, context: &OperatorContext<'_>) -> OperatorResult<Option<Compute>> {
    if !is_layer(node) {
        return Ok(None);
    }
    if context.nested {
        return unsupported(format!("{} within Scan", node.operator));
    }
    let layer = Layer {
        node: allowed::message(node)?,
        version: context.version,
        // With only constant inputs, `tract` would compute the result before its size is checked.
        weights: (0..node.inputs.len())
            .map(|input| input > 0 && context.constant(input).is_some())
            .collect(),
        prepared: OnceLock::new(),
    };
    Ok(Some(Box::new(move |inputs, meter| layer.compute(inputs, meter))))
}

struct Layer {
    node: pb::NodeProto,
    version: i64,
    /// Which inputs are the same for all rows.
    weights: Vec<bool>,
    prepared: OnceLock<Prepared>,
}

/// A layer compiled for the first row's inputs.
struct Prepared {
    plan: Arc<TypedRunnableModel>,
    /// The shapes of the inputs that change from row to row.
    shapes: Vec<Vec<usize>>,
    /// The integer inputs that it was compiled for.
    settings: Vec<Tensor>,
}

/// A layer's inputs, grouped by role.
#[derive(Default)]
struct GroupedInputs<'a> {
    data: Vec<(&'a [usize], &'a [f32])>,
    settings: Vec<&'a Tensor>,
    /// The settings and the weights.
    fixed: Vec<(&'a str, &'a Tensor)>,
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
            return unsupported(format!("{} whose shapes depend on the row", self.node.op_type));
        }
        // `tract` functions do not propagate NaN.
        let missing = |(_, numbers): &(_, &[f32])| numbers.iter().any(|number| number.is_nan());
        let missing = grouped.data.iter().any(missing);
        let mut results = call_tract(|| run(&prepared.plan, &grouped.data))?.into_iter();
        let output = |name: &String| {
            let results = if name.is_empty() { None } else { results.next() };
            let (shape, mut numbers) = results.unwrap_or((vec![0], Vec::new()));
            if missing {
                numbers.fill(f32::NAN);
            }
            Tensor::floats(shape, numbers)
        };
        Ok(self.node.output.iter().map(output).collect())
    }

    fn group_inputs<'a>(&'a self, inputs: &Inputs<'a>) -> OperatorResult<GroupedInputs<'a>> {
        inputs.get(0)?;
        let mut grouped = GroupedInputs::default();
        for (position, name) in self.node.input.iter().enumerate() {
            let Some(input) = inputs.optional(position) else {
                continue;
            };
            match &input.values {
                Values::Float(_) if self.weights[position] => grouped.fixed.push((name, input)),
                Values::Float(numbers) => grouped.data.push((&input.shape, numbers)),
                Values::Int(numbers) if position > 0 => {
                    if let Some(large) = numbers.iter().find(|number| number.unsigned_abs() > INTEGER_MAX) {
                        return wrong(format!("input {position} is {large}, more than {INTEGER_MAX}"));
                    }
                    grouped.settings.push(input);
                    grouped.fixed.push((name, input));
                }
                other => return unsupported(format!("{} of {}", self.node.op_type, other.kind())),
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
        let (model, outputs) = call_tract(|| self.analyse(grouped))?;
        cost::charge(&self.node, inputs, &outputs, meter)?;
        Ok(Prepared {
            plan: call_tract(|| model.into_optimized()?.into_runnable())?,
            shapes: grouped.data.iter().map(|(shape, _)| shape.to_vec()).collect(),
            settings: grouped.settings.iter().copied().cloned().collect(),
        })
    }

    /// The layer as a model, and the shapes of its outputs.
    fn analyse(&self, grouped: &GroupedInputs<'_>) -> TractResult<(InferenceModel, Vec<Vec<usize>>)> {
        let outputs = self.node.output.iter().filter(|name| !name.is_empty());
        let output = |name: &String| pb::ValueInfoProto {
            name: name.clone(),
            ..Default::default()
        };
        let message = pb::ModelProto {
            opset_import: vec![pb::OperatorSetIdProto {
                domain: String::new(),
                version: self.version,
            }],
            graph: Some(pb::GraphProto {
                node: vec![self.node.clone()],
                initializer: grouped.fixed.iter().copied().map(initializer).collect(),
                output: outputs.map(output).collect(),
                ..Default::default()
            }),
            ..Default::default()
        };
        // Everything except initializers becomes an input, in operator order.
        let mut model = tract::onnx().parse(&message, None)?.model;
        for (input, (shape, _)) in grouped.data.iter().enumerate() {
            model.set_input_fact(
                input,
                InferenceFact::dt_shape(DatumType::F32, shape.iter().copied()),
            )?;
        }
        model.analyse(false)?;
        let mut shapes = Vec::new();
        for output in model.output_outlets()? {
            let shape = model.outlet_fact(*output)?.shape.as_concrete_finite()?;
            let shape = shape.ok_or_else(|| {
                std::io::Error::other("its output shape cannot be inferred from its inputs")
            })?;
            shapes.push(shape.to_vec());
        }
        Ok((model, shapes))
    }
}

fn initializer((name, tensor): (&str, &Tensor)) -> pb::TensorProto {
    let mut message = pb::TensorProto {
        name: name.to_owned(),
        dims: tensor.shape.iter().map(|size| *size as i64).collect(),
        ..Default::default()
    };
    match &tensor.values {
        Values::Float(numbers) => {
            message.data_type = pb::tensor_proto::DataType::Float.into();
            message.float_data.clone_from(numbers);
        }
        Values::Int(numbers) => {
            message.data_type = pb::tensor_proto::DataType::Int64.into();
            message.int64_data.clone_from(numbers);
        }
        Values::Double(_) | Values::Bool(_) | Values::Text(_) => {}
    }
    message
}

/// The shape and the numbers of each output.
fn run(
    plan: &Arc<TypedRunnableModel>,
    data: &[(&[usize], &[f32])],
) -> TractResult<Vec<(Vec<usize>, Vec<f32>)>> {
    let input = |(shape, numbers): &(&[usize], &[f32])| {
        tract::Tensor::from_shape(shape, numbers).map(IntoTValue::into_tvalue)
    };
    let outputs = plan.run(data.iter().map(input).collect::<TractResult<_>>()?)?;
    let output = |output: &tract::TValue| {
        let numbers = output.try_as_plain_ram()?.as_slice::<f32>()?.to_vec();
        Ok((output.shape().to_vec(), numbers))
    };
    outputs.iter().map(output).collect()
}

/// Calls `tract`, which panics on some inconsistent sizes.
fn call_tract<T>(call: impl FnOnce() -> TractResult<T>) -> OperatorResult<T> {
    match catch_unwind(AssertUnwindSafe(call)) {
        Ok(result) => result.map_err(|error| OperatorError::Graph(error.root_cause().to_string())),
        Err(_) => wrong("its attributes and the shapes of its inputs do not fit together"),
    }
}
