//! The operators that `covey-neural` computes, with their supported attributes.

use super::message::Node;

const RECURRENT: &[&str] = &[
    "hidden_size",
    "direction",
    "activations",
    "input_forget",
    "linear_before_reset",
];
const CONVOLUTION: &[&str] = &[
    "kernel_shape",
    "strides",
    "pads",
    "auto_pad",
    "dilations",
    "group",
];

/// The operators with their attributes.
const LAYERS: [(&str, &[&str]); 24] = [
    ("Conv", CONVOLUTION),
    (
        "ConvTranspose",
        &[
            "kernel_shape",
            "strides",
            "pads",
            "dilations",
            "group",
            "output_padding",
        ],
    ),
    (
        "MaxPool",
        &[
            "kernel_shape",
            "strides",
            "pads",
            "auto_pad",
            "dilations",
            "ceil_mode",
            "storage_order",
        ],
    ),
    (
        "AveragePool",
        &[
            "kernel_shape",
            "strides",
            "pads",
            "auto_pad",
            "ceil_mode",
            "count_include_pad",
        ],
    ),
    ("GlobalAveragePool", &[]),
    ("GlobalMaxPool", &[]),
    ("LSTM", RECURRENT),
    ("GRU", RECURRENT),
    ("RNN", RECURRENT),
    ("LayerNormalization", &["axis", "epsilon", "stash_type"]),
    ("InstanceNormalization", &["epsilon"]),
    ("Einsum", &["equation"]),
    ("Pad", &["mode"]),
    ("Tile", &[]),
    ("Trilu", &["upper"]),
    ("LogSoftmax", &["axis"]),
    ("Gelu", &["approximate"]),
    ("PRelu", &[]),
    ("Mish", &[]),
    ("Erf", &[]),
    ("Sin", &[]),
    ("Cos", &[]),
    ("Round", &[]),
    ("Mean", &[]),
];

pub(super) fn attributes_of(node: &Node<'_>) -> Option<&'static [&'static str]> {
    if !matches!(node.domain, "" | "ai.onnx") {
        return None;
    }
    let layer = LAYERS.iter().find(|(operator, _)| *operator == node.operator);
    layer.map(|(_, attributes)| *attributes)
}

/// Whether `tract` computes this operator.
pub(super) fn is_layer(node: &Node<'_>) -> bool {
    attributes_of(node).is_some()
}
