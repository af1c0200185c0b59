"""A model object with its recorded outputs, and the files and messages that describe it to the server."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ..values.columns import TIMESTAMP, is_list
from ..values.tables import to_parquet, unshared
from ..wire import common_pb2 as common
from ..wire import registry_pb2 as registry
from . import inputs, native
from .arguments import Columns, take
from .onnx_graph import OnnxGraph
from .options import Options
from .outputs import Score
from .predictor import Predictor
from .results import Outputs
from .signature import Input, Signature, Tensor, is_vector

EXPECTED_FILE = "covey-verification.parquet"


@dataclass(frozen=True)
class Original:
    """A model object with its recorded outputs."""

    predictor: Predictor
    options: Options
    # The input names in the registry.
    names: list[str]
    # The drift reference.
    reference: Columns | None
    rows: Columns
    expected: Outputs
    # The usual magnitude of the numbers, which the tolerance is relative to near zero.
    scale: float
    score: Score
    # The first of the rows with the example's own types, if they come from it.
    example: pa.Table | None = None
    # The signature for native conversions, if it differs.
    native_signature: Signature | None = None
    tensors: tuple[Tensor, ...] = ()
    mlflow_response: str = ""
    warnings: tuple[str, ...] = ()

    def conversions(self) -> Iterator[native.Conversion]:
        """Yields model files for the native kernels. `native.UnsupportedError` says why there are no more."""
        model, signature = self.predictor.model, self.predictor.signature
        if is_vector(signature.outputs):
            raise native.UnsupportedError("its output is a vector, which only the Python runtime returns")
        if signature.columns or not self.options.deterministic:
            raise native.UnsupportedError(
                "only the Python runtime serves typed outputs and nondeterministic models"
            )
        if isinstance(model, OnnxGraph):
            return iter([native.Conversion("model.onnx", model.data)])
        return native.conversions(model, self.native_signature or signature)

    def expected_file(self) -> bytes:
        """The rows and outputs in the format of `covey.v1.ExpectedOutputs`."""
        signature = self.predictor.signature
        prefix = "class" if signature.answer == "classes" else "output"
        names = [f"input:{name}" for name in self.names] + [f"{prefix}:{name}" for name in signature.outputs]
        columns = inputs.to_arrow([*self.rows, *self.expected.numbers.T], names).columns
        if self.options.is_typed:
            own = [None] * len(self.names) if self.example is None else unshared(self.example).columns
            typed = zip(signature.inputs, columns, own, strict=False)
            columns[: len(own)] = [_as_in_requests(*each) for each in typed]
        names += [f"column:{each.name}" for each in signature.columns]
        return to_parquet(pa.table([*columns, *self.expected.columns], names=names))

    def typed_signature(self) -> registry.TypedSignature:
        """The signature in the registry."""
        signature, field = self.predictor.signature, registry.TypedSignature.Field
        types = ("int64" if each.is_wide else each.dtype for each in signature.inputs)
        described = zip(self.names, types, signature.inputs, strict=True)
        return registry.TypedSignature(
            inputs=[
                field(name=name, data_type=kind)
                for name, kind, it in described
                if it.is_wide or kind in ("timestamp", "date")
            ],
            tensors=[common.TensorShape(name=each.name, shape=each.shape) for each in self.tensors],
            columns=[field(name=it.name, data_type=it.data_type, shape=it.shape) for it in signature.columns],
            score=self.score.name,
            score_meaning=f"SCORE_MEANING_{self.score.meaning.upper()}",
            score_declared=bool(self.options.score or self.options.score_meaning),
            score_choices=self.score.choices,
            parameters=signature.parameters,
            nondeterministic=not self.options.deterministic,
            mlflow_response=self.mlflow_response,
            warnings=self.warnings,
            optional_inputs=[
                name for name, it in zip(self.names, signature.inputs, strict=True) if it.is_optional
            ],
        )

    def with_row(self, reason: str) -> str:
        """Appends the inputs of the row that a verification error names."""
        found = re.search(r"\brow (\d+):", reason)
        if not found:
            return reason
        row = inputs.to_arrow(take(self.rows, [int(found[1])]), self.names).to_pylist()[0]
        return f"{reason}, for {row}"

    def differs(self, actual: Outputs, expected: Outputs) -> bool:
        """Whether outputs differ by more than the tolerance."""
        tolerance = self.options.tolerance
        if not np.allclose(
            actual.numbers, expected.numbers, tolerance, tolerance * self.scale, equal_nan=True
        ):
            return True
        columns = zip(actual.columns, expected.columns, self.expected.columns, strict=True)
        return any(_column_differs(*each, tolerance) for each in columns)


def magnitude(numbers: object) -> float:
    """The 90th percentile of the magnitudes of the finite numbers."""
    values = np.abs(np.asarray(numbers, np.float64))
    finite = values[np.isfinite(values)]
    return float(np.quantile(finite, 0.9)) if finite.size else 0.0


def _column_differs(actual: pa.Array, expected: pa.Array, recorded: pa.Array, tolerance: float) -> bool:
    if is_list(actual.type):
        if not pc.list_value_length(actual).equals(pc.list_value_length(expected)):
            return True
        actual, expected, recorded = actual.flatten(), expected.flatten(), recorded.flatten()
    if not pa.types.is_floating(actual.type):
        return not actual.equals(expected)
    one, other, usual = (each.to_numpy(zero_copy_only=False) for each in (actual, expected, recorded))
    return not np.allclose(one, other, tolerance, tolerance * magnitude(usual), equal_nan=True)


def _as_in_requests(spec: Input, column: pa.ChunkedArray, own: pa.ChunkedArray | None) -> pa.ChunkedArray:
    """An input with the example's own values and type, which the server converts like a request."""
    if spec.dtype == "timestamp":
        column = column.cast(pa.int64()).cast(TIMESTAMP)
    elif spec.dtype == "date":
        column = column.cast(pa.int32()).cast(pa.date32())
    if (
        own is None
        or pa.types.is_null(own.type)
        or pa.types.is_temporal(own.type) != (spec.dtype in ("timestamp", "date"))
    ):
        return column
    # A probe may not fit the type.
    with suppress(pa.ArrowException):
        probes = column.slice(len(own))
        if (typed := probes.cast(own.type)).cast(column.type).equals(probes):
            return pa.chunked_array([*own.chunks, *typed.chunks], own.type)
    return column
