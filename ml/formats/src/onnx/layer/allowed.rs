//! The allowlist of operators and attributes passed to `tract`.
//!
//! `tract` ignores attributes that it does not know, such as a recurrent layer's direction, and would return wrong results. Only
//! those that `make parity` checks against ONNX Runtime are allowed; the rest are rejected by name.

use crate::neural::{Attribute, LayerSpec};
use crate::onnx::layer_table::attributes_of;
use crate::onnx::message::Node;
use crate::onnx::operator::unsupported;
use crate::onnx::tensor::{OperatorResult, RANK_MAX, wrong};

/// Maximum kernel size, stride, padding, group count and hidden size.
const SIZE_MAX: i64 = 1 << 12;
/// The input count of `LSTM`, which has the most.
const INPUTS_MAX: usize = 8;
/// Maximum length of a string attribute, in bytes.
const TEXT_MAX: usize = 64;

/// The per-direction activations that `tract` always uses for a recurrent layer; empty for other operators.
fn activations(operator: &str) -> &'static [&'static str] {
    match operator {
        "LSTM" => &["Sigmoid", "Tanh", "Tanh"],
        "GRU" => &["Sigmoid", "Tanh"],
        "RNN" => &["Tanh"],
        _ => &[],
    }
}

/// Describes the layer for `tract`, with inputs and outputs named by position.
pub(super) fn spec(node: &Node<'_>, version: i64) -> OperatorResult<LayerSpec> {
    let outputs_max = match node.operator {
        "LSTM" => 3,
        "GRU" | "RNN" => 2,
        _ => 1,
    };
    // The fourth input of `Pad` names axes.
    let inputs_max = if node.operator == "Pad" { 3 } else { INPUTS_MAX };
    if node.inputs.len() > inputs_max || node.outputs.len() > outputs_max {
        let inputs = node.inputs.len();
        let outputs = node.outputs.len();
        return unsupported(format!(
            "{} with {inputs} inputs and {outputs} outputs",
            node.operator
        ));
    }
    let allowed = attributes_of(node).unwrap_or_default();
    if let Some(other) = node.attribute_names().find(|name| !allowed.contains(name)) {
        return unsupported(format!("{} with {other}", node.operator));
    }
    check_padding(node)?;
    let named = |kind: &str, names: &[&str]| {
        let name = |(index, name): (usize, &&str)| {
            if name.is_empty() { String::new() } else { format!("{kind} {index}") }
        };
        names.iter().enumerate().map(name).collect()
    };
    let attributes = allowed.iter().filter(|name| node.has(name));
    Ok(LayerSpec {
        operator: node.operator.to_owned(),
        version,
        inputs: named("input", &node.inputs),
        outputs: named("output", &node.outputs),
        attributes: attributes
            .map(|name| Ok((*name, attribute(node, name)?)))
            .collect::<OperatorResult<_>>()?,
    })
}

/// Rejects pooling with automatic padding in cases where `tract` and ONNX Runtime disagree.
fn check_padding(node: &Node<'_>) -> OperatorResult<()> {
    let padding = node.text("auto_pad")?.unwrap_or("NOTSET");
    if padding == "NOTSET" || node.operator == "Conv" {
        return Ok(());
    }
    let mut steps = node.ints("strides")?.into_iter().zip(node.ints("kernel_shape")?);
    let conflict = if node.int("ceil_mode")? == Some(1) {
        "ceil_mode"
    } else if node.ints("dilations")?.iter().any(|dilation| *dilation > 1) {
        "dilations"
    } else if padding != "VALID" && steps.any(|(stride, window)| stride > window) {
        "strides longer than its window"
    } else {
        return Ok(());
    };
    unsupported(format!("{} with auto_pad and {conflict}", node.operator))
}

fn attribute(node: &Node<'_>, name: &str) -> OperatorResult<Attribute> {
    let reject = |value: String| unsupported(format!("{} with the {name} {value}", node.operator));
    match name {
        "kernel_shape" | "strides" | "pads" | "dilations" | "output_padding" => {
            let sizes = node.ints(name)?;
            let min = i64::from(!matches!(name, "pads" | "output_padding"));
            let fits = |size: &i64| (min..=SIZE_MAX).contains(size);
            if sizes.len() > 2 * RANK_MAX || !sizes.iter().all(fits) {
                return wrong(format!(
                    "its {name} must be a short list of sizes from {min} to {SIZE_MAX}"
                ));
            }
            Ok(Attribute::Ints(sizes))
        }
        "epsilon" => Ok(Attribute::Float(node.float(name)?.unwrap_or_default())),
        "activations" => {
            let found = node.strings(name)?;
            let defaults = activations(node.operator);
            if let Some((other, _)) = found
                .iter()
                .zip(defaults.iter().cycle())
                .find(|(found, defaults)| found != defaults)
            {
                return unsupported(format!("{} with the activation {other}", node.operator));
            }
            Ok(Attribute::DefaultActivations)
        }
        "direction" | "auto_pad" | "mode" | "approximate" | "equation" => {
            let text = node.text(name)?.unwrap_or_default();
            if text.len() > TEXT_MAX {
                return wrong(format!("its {name} has more than {TEXT_MAX} bytes"));
            }
            if name == "direction" && !matches!(text, "forward" | "bidirectional") {
                return reject(format!("{text:?}"));
            }
            Ok(Attribute::Text(text.to_owned()))
        }
        _ => {
            let value = node.int(name)?.unwrap_or_default();
            let allowed = match name {
                "input_forget" | "storage_order" => 0..=0,
                "stash_type" => 1..=1,
                "group" | "hidden_size" => 1..=SIZE_MAX,
                "axis" => -(RANK_MAX as i64)..=RANK_MAX as i64,
                _ => 0..=1,
            };
            if !allowed.contains(&value) {
                return reject(value.to_string());
            }
            Ok(Attribute::Int(value))
        }
    }
}
