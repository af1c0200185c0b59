"""Networks with the layers that tract computes: each operator and attribute that Covey lets through to it is here."""

from dataclasses import dataclass, field
from typing import Any

import numpy as np
from numpy.typing import NDArray
from onnx import TensorProto, helper, numpy_helper
from onnx_estimators import CASES, Case, BuiltModel, numeric


@dataclass
class Layer:
    """An operator on the value before it. Its further inputs are shapes of random weights, arrays, or `None` where one is left out."""

    operator: str
    inputs: list[tuple[int, ...] | NDArray[Any] | None] = field(default_factory=list)
    attributes: dict[str, Any] = field(default_factory=dict)
    output: int = 0


def layer(operator: str, *inputs: tuple[int, ...] | NDArray[Any] | None, output: int = 0, **attributes: Any) -> Layer:
    """A layer, of which the next one takes this output."""
    return Layer(operator, list(inputs), attributes, output)


def whole(*values: int) -> NDArray[np.int64]:
    """An input of integers."""
    return np.array(values, np.int64)


def layers(name: str, row: tuple[int, ...], *steps: Layer, small: bool = False, opset: int = 20) -> None:
    """Adds a network whose input has rows of this shape."""

    def make() -> BuiltModel:
        random = np.random.default_rng(len(name))
        value, nodes, weights = "x", [], []
        for position, step in enumerate([*steps, layer("Flatten")]):
            names = ["" if initializer is None else f"w{position}_{index}" for index, initializer in enumerate(step.inputs)]
            for weight, initializer in zip(names, step.inputs):
                if initializer is not None:
                    values = random.normal(0, 0.5, initializer).astype(np.float32) if isinstance(initializer, tuple) else initializer
                    weights.append(numpy_helper.from_array(values, weight))
            outputs = [""] * step.output + [f"v{position}"]
            nodes.append(helper.make_node(step.operator, [value, *names], outputs, **step.attributes))
            value = outputs[-1]
        input_rows = helper.make_tensor_value_info("x", TensorProto.FLOAT, ["rows", *row])
        prediction = helper.make_tensor_value_info(value, TensorProto.FLOAT, ["rows", None])
        graph = helper.make_graph(nodes, "network", [input_rows], [prediction], weights)
        model = helper.make_model(graph, opset_imports=[helper.make_opsetid("", opset)], ir_version=9)
        return model, numeric(0, width=int(np.prod(row)))[0], None

    CASES.append(Case(f"layers_{name}", " ".join(step.operator for step in steps), make, small, digits=5))


def recurrent(name: str, operator: str, output: int, *, sides: int = 1, small: bool = False, **attributes: Any) -> None:
    """Adds a recurrent layer of four units over five steps of three inputs, with the batch second as exporters write it."""
    gates = {"RNN": 1, "GRU": 3, "LSTM": 4}[operator] * 4
    weights = [(sides, gates, 3), (sides, gates, 4), (sides, 2 * gates)]
    if name.endswith("peepholes"):
        cell = layer(operator, *weights, None, None, None, (sides, 12), output=output, hidden_size=4, **attributes)
    else:
        cell = layer(operator, *weights, output=output, hidden_size=4, **attributes)
    permutation = [2, 0, 1, 3] if output == 0 else [1, 0, 2]
    layers(name, (5, 3), layer("Transpose", perm=[1, 0, 2]), cell, layer("Transpose", perm=permutation), small=small)


PICTURE, SERIES = (2, 7, 6), (2, 9)
layers(
    "convolution",
    SERIES,
    layer("Conv", (4, 2, 3), (4,), kernel_shape=[3], pads=[1, 1]),
    layer("Relu"),
    layer("MaxPool", kernel_shape=[2], strides=[2]),
    layer("Flatten"),
    layer("Gemm", (16, 3), (3,)),
    layer("LogSoftmax", axis=1),
    small=True,
)
layers("convolution_wide", PICTURE, layer("Conv", (4, 1, 3, 2), group=2, dilations=[2, 1], strides=[1, 2], pads=[1, 0, 2, 1]))
layers("convolution_depthwise", PICTURE, layer("Conv", (2, 1, 3, 3), (2,), group=2, pads=[1, 1, 1, 1]))
layers("transposed", SERIES, layer("ConvTranspose", (2, 3, 3), (3,), strides=[2], pads=[1, 0], output_padding=[1]))
layers("transposed_groups", PICTURE, layer("ConvTranspose", (2, 2, 2, 3), group=2, dilations=[2, 1], kernel_shape=[2, 3]))
for padding in ["SAME_UPPER", "SAME_LOWER", "VALID", "NOTSET"]:
    window = {"kernel_shape": [2, 3], "strides": [2, 2], "auto_pad": padding}
    layers(f"convolution_{padding.lower()}", PICTURE, layer("Conv", (3, 2, 2, 3), **window))
    layers(f"largest_{padding.lower()}", PICTURE, layer("MaxPool", **window))
    layers(f"average_{padding.lower()}", PICTURE, layer("AveragePool", **window))
for ceiling in [0, 1]:
    window = {"kernel_shape": [3, 3], "strides": [2, 2], "pads": [1, 1, 0, 1], "ceil_mode": ceiling}
    layers(f"largest_{ceiling}", PICTURE, layer("MaxPool", dilations=[1, 2], storage_order=0, **window))
    for counted in [0, 1]:
        layers(f"average_{ceiling}_{counted}", PICTURE, layer("AveragePool", count_include_pad=counted, **window))
for pool in ["GlobalAveragePool", "GlobalMaxPool"]:
    layers(pool.lower(), PICTURE, layer(pool))

recurrent("lstm", "LSTM", 1, small=True)
recurrent("lstm_cells", "LSTM", 2, input_forget=0, direction="forward")
recurrent("lstm_peepholes", "LSTM", 0)
recurrent("gru", "GRU", 0, linear_before_reset=0)
recurrent("gru_linear", "GRU", 1, linear_before_reset=1, activations=["Sigmoid", "Tanh"])
recurrent("rnn", "RNN", 1, activations=["Tanh"])
for cell_kind in ["LSTM", "GRU", "RNN"]:
    for taken in [0, 1]:
        recurrent(f"{cell_kind.lower()}_both_{taken}", cell_kind, taken, sides=2, direction="bidirectional")

layers("normalised", (4, 6), layer("LayerNormalization", (6,), (6,), epsilon=1e-3, stash_type=1), layer("Gelu"), small=True)
layers("normalised_whole", (4, 6), layer("LayerNormalization", (4, 6), axis=1), layer("Gelu", approximate="tanh"))
layers("instances", PICTURE, layer("InstanceNormalization", (2,), (2,), epsilon=1e-2))
layers("einsum", (4, 6), layer("Einsum", (6, 2, 3), equation="abc,cde->abde"))
layers("einsum_sum", (4, 6), layer("Einsum", equation="abc->ac"))
for mode in ["constant", "reflect", "edge"]:
    layers(f"padded_{mode}", (4, 6), layer("Pad", whole(0, 1, 2, 0, 0, 3), mode=mode))
layers("padded_value", (4, 6), layer("Pad", whole(0, 0, 1, 0, 2, 0), np.array(0.5, np.float32)))
layers("tiled", (4, 6), layer("Tile", whole(1, 2, 3)))
layers("upper", (4, 6), layer("Trilu"))
layers("lower", (4, 6), layer("Trilu", np.array(1, np.int64), upper=0))
layers("logarithms_old", (4, 6), layer("LogSoftmax"), opset=11)
layers("prelu", (4, 6), layer("PRelu", (4, 1)))
layers("mean", (8,), layer("Mean", (8,), (1,)))
for function in ["Mish", "Erf", "Sin", "Cos", "Round"]:
    layers(function.lower(), (8,), layer(function))
