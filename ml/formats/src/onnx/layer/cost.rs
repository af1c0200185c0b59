//! Estimates a layer's cost from its shapes, before `tract` runs.

use std::collections::BTreeMap;

use crate::neural::{Attribute, LayerSpec};
use crate::onnx::operator::{Inputs, unsupported};
use crate::onnx::tensor::{Meter, OperatorResult, Tensor};

/// Cost of preparing a layer, in elementary operations. Limits a graph to 256 layers.
pub(super) const PREPARE_WORK: usize = 1 << 19;
/// Overhead per step of a recurrent layer, excluding its products.
const RECURRENT_STEP_WORK: usize = 1 << 15;

/// Charges the meter for the outputs, the work and temporary buffers.
pub(super) fn charge(
    layer: &LayerSpec,
    inputs: &Inputs<'_>,
    outputs: &[Vec<usize>],
    meter: &Meter,
) -> OperatorResult<()> {
    let mut output_elements = 0;
    for shape in outputs {
        output_elements += meter.reserve(shape)?;
    }
    let data = inputs.get(0)?;
    match layer.operator.as_str() {
        "Conv" | "ConvTranspose" => {
            // The weights have a first dimension for the channels of the outputs, or of the inputs if they are transposed.
            let weights = inputs.get(1)?;
            let channels = size(weights, 0);
            let elements = if layer.operator == "Conv" { output_elements } else { data.values.len() };
            let steps = elements.saturating_mul(weights.values.len() / channels);
            let groups = match attribute(layer, "group") {
                Some(Attribute::Int(groups)) => *groups as usize,
                _ => 1,
            };
            // Every window is laid out as a row of a matrix.
            meter.reserve(&[steps / channels, groups])?;
            meter.work(steps)
        }
        "MaxPool" | "AveragePool" => {
            let window = match attribute(layer, "kernel_shape") {
                Some(Attribute::Ints(sizes)) => product(sizes.iter().map(|size| *size as usize)),
                _ => 1,
            };
            meter.reserve(&[window])?;
            meter.work(output_elements.saturating_mul(window))
        }
        "LSTM" | "GRU" | "RNN" => {
            let length = size(data, 0);
            let batch = size(data, 1);
            let weights = inputs.get(1)?.values.len() + inputs.get(2)?.values.len();
            // The gates of all steps are computed from the inputs at once.
            meter.reserve(&[length, batch, size(inputs.get(1)?, 1)])?;
            meter.work(
                length.saturating_mul(batch.saturating_mul(weights).saturating_add(RECURRENT_STEP_WORK)),
            )
        }
        "Einsum" => meter.work(summands(layer, inputs)?),
        _ => Ok(()),
    }
}

/// The products that `Einsum` adds up: one for each choice of its indices.
fn summands(layer: &LayerSpec, inputs: &Inputs<'_>) -> OperatorResult<usize> {
    let equation = match attribute(layer, "equation") {
        Some(Attribute::Text(equation)) => equation.replace(' ', ""),
        _ => String::new(),
    };
    let terms: Vec<&str> = equation
        .split("->")
        .next()
        .unwrap_or_default()
        .split(',')
        .collect();
    let mut sizes = BTreeMap::new();
    for (term, input) in terms.iter().zip(inputs.all()?) {
        let distinct = term
            .char_indices()
            .all(|(at, index)| term.rfind(index) == Some(at));
        // `tract` loses dimensions that `...` stands for.
        if terms.len() > 2 || !distinct || !equation.contains("->") || equation.contains('.') {
            return unsupported(format!("Einsum with the equation {equation:?}"));
        }
        for (index, size) in term.chars().zip(&input.shape) {
            let known = sizes.entry(index).or_insert(1);
            *known = (*size).max(*known);
        }
    }
    Ok(product(sizes.into_values()))
}

fn attribute<'a>(layer: &'a LayerSpec, name: &str) -> Option<&'a Attribute> {
    let found = layer.attributes.iter().find(|(found, _)| *found == name);
    found.map(|(_, value)| value)
}

/// The size of a dimension, and at least 1.
fn size(tensor: &Tensor, axis: usize) -> usize {
    tensor.shape.get(axis).copied().unwrap_or(1).max(1)
}

fn product(sizes: impl Iterator<Item = usize>) -> usize {
    sizes.fold(1, usize::saturating_mul)
}
