"""Runs an ONNX graph with ONNX Runtime, behind the interface of an estimator."""

from __future__ import annotations

import math
from typing import Any

import numpy as np

_TYPES = {"float": "float32", "double": "float64", "string": "object"}


class OnnxGraph:
    """A graph whose input tensors are flattened into columns, in row-major order."""

    def __init__(self, data: bytes) -> None:
        import onnxruntime

        options = onnxruntime.SessionOptions()
        options.intra_op_num_threads, options.log_severity_level = 1, 4
        self.data = data
        self._session = onnxruntime.InferenceSession(data, options, providers=["CPUExecutionProvider"])
        self._inputs = [(each.name, _dtype(each), _row_shape(each)) for each in self._session.get_inputs()]
        self.n_features_in_ = sum(math.prod(shape) for _, _, shape in self._inputs)
        if self.n_features_in_ == len(self._inputs) > 1:
            self.feature_names_in_ = [name for name, _, _ in self._inputs]
        # One sample value per column, from which string inputs are recognized.
        self.statistics_ = [
            "" if dtype == "object" else 0
            for _, dtype, shape in self._inputs
            for _ in range(math.prod(shape))
        ]
        if classes := _classes(data):
            self.classes_ = classes
            self.predict_proba = self._scores

    def __reduce__(self) -> tuple[type[OnnxGraph], tuple[bytes]]:
        return OnnxGraph, (self.data,)

    def predict(self, rows: Any) -> Any:
        """A classifier's labels, or all outputs of any other graph."""
        results = self._run(rows)
        if hasattr(self, "classes_"):
            return (
                results[0] if len(results) > 1 else np.array(self.classes_)[self._scores(rows).argmax(axis=1)]
            )
        return np.hstack([np.reshape(each, (len(rows), -1)) for each in results])

    def _scores(self, rows: Any) -> Any:
        scores = self._run(rows)[-1]
        is_maps = isinstance(scores, list)
        return np.array([[row[name] for name in self.classes_] for row in scores]) if is_maps else scores

    def _run(self, rows: Any) -> Any:
        values, feed, start = np.asarray(rows), {}, 0
        for name, dtype, shape in self._inputs:
            part = values[:, start : start + math.prod(shape)]
            start += math.prod(shape)
            typed = part.astype(dtype)
            if not dtype.startswith("float") and (typed != part).any():
                raise ValueError(f"input `{name}` is missing or does not fit its type")
            feed[name] = typed.reshape(len(values), *shape)
        return self._session.run(None, feed)


def _dtype(tensor: Any) -> str:
    name: str = tensor.type.removeprefix("tensor(").removesuffix(")")
    return _TYPES.get(name, name)


def _row_shape(tensor: Any) -> list[int]:
    if not all(isinstance(size, int) for size in tensor.shape[1:]):
        raise ValueError(f"input `{tensor.name}` has shape {tensor.shape}; only the first size may vary")
    return list(tensor.shape[1:])


def _classes(data: bytes) -> list[str] | list[int]:
    import onnx

    for node in reversed(onnx.load_from_string(data).graph.node):
        for attribute in node.attribute:
            if attribute.name.startswith("classlabels_"):
                return [name.decode() for name in attribute.strings] or list(attribute.ints)
    return []
