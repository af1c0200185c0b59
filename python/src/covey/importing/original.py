"""Records what a model object predicts, so that the server can verify each way of serving it."""

from __future__ import annotations

import re
import threading
import time
import warnings
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from typing import Any

import numpy as np
import pyarrow as pa

from ..errors import Error, InvalidError, warn
from ..tables import to_parquet
from . import inputs, native, outputs, probes, text, ties, trained_inputs
from .onnx_graph import OnnxGraph
from .predictor import Columns, Matrix, Predictor, take
from .signature import Input, Signature, is_vector, vector_outputs

TOLERANCE = 1e-5
EXPECTED_FILE = "covey-verification.parquet"

# The limits for example rows and for probes, each.
_ROWS_MAX, _CELLS_MAX = 2_000, 500_000
# A slow model gets fewer rows, because every replica replays them.
_ROWS_MIN, _SECONDS_MAX = 32, 5.0
# Rows with a missing value that are also predicted one at a time.
_SINGLE_ROWS = 16
# Warning filters affect all threads, so only these libraries are silenced, by one thread at a time.
_LIBRARIES = r"(sklearn|xgboost|lightgbm|catboost|scipy|numpy|pandas)(\.|$)"
_FILTERS_LOCK = threading.RLock()


@dataclass(frozen=True)
class Options:
    """The arguments of `log_model` that describe a model."""

    example: Any = None
    inputs: Sequence[str] = ()
    method: str | None = None
    classes: Sequence[object] = ()
    tolerance: float = TOLERANCE
    # The types of the feature service's features.
    declared: Mapping[str, pa.DataType] = field(default_factory=dict)
    # Whether the outputs are the components of one vector.
    vector: bool = False


@dataclass(frozen=True)
class Original:
    """A model object with its recorded outputs."""

    predictor: Predictor
    # The input names in the registry.
    names: list[str]
    example: Columns | None
    rows: Columns
    expected: Matrix
    relative_tolerance: float
    absolute_tolerance: float
    # For a text encoder, the texts whose embeddings are the drift reference.
    texts: Columns | None = None

    def conversions(self) -> Iterator[native.Conversion]:
        """Yields model files for the native kernels. `native.UnsupportedError` says why there are no more."""
        model = self.predictor.model
        if is_vector(self.predictor.signature.outputs):
            raise native.UnsupportedError("its output is a vector, which only the Python runtime returns")
        if isinstance(model, OnnxGraph):
            return iter([native.Conversion("model.onnx", model.data)])
        return native.conversions(model, self.predictor.signature)

    def expected_file(self) -> bytes:
        """The rows and outputs in the format of `covey.v1.ExpectedOutputs`."""
        signature = self.predictor.signature
        prefix = "class" if signature.answer == "classes" else "output"
        names = [f"input:{name}" for name in self.names] + [f"{prefix}:{name}" for name in signature.outputs]
        return to_parquet(inputs.to_arrow([*self.rows, *self.expected.T], names))

    def with_row(self, reason: str) -> str:
        """Appends the inputs of the row that a verification error names."""
        found = re.search(r"\brow (\d+):", reason)
        if not found:
            return reason
        row = inputs.to_arrow(take(self.rows, [int(found[1])]), self.names).to_pylist()[0]
        return f"{reason}, for {row}"

    def differs(self, actual: Matrix, expected: Matrix) -> bool:
        """Whether outputs differ by more than the tolerance."""
        tolerances = (self.relative_tolerance, self.absolute_tolerance)
        return not np.allclose(actual, expected, *tolerances, equal_nan=True)


def unwrap(model: Any) -> Any:
    """Returns an object with a prediction method."""
    return (
        OnnxGraph(model.SerializeToString()) if type(model).__name__ == "ModelProto" else text.resolve(model)
    )


def record(model: Any, options: Options) -> Original:
    """Calls a model on its example and on probes."""
    if not isinstance(options.tolerance, (int, float)) or not 0 <= options.tolerance < 1:
        raise InvalidError(f"tolerance: {options.tolerance!r} is out of range", "use 0 <= tolerance < 1")
    try:
        with _silenced():
            original = _record(unwrap(model), options)
            disagreements = 0 if options.method else _label_disagreements(original)
    except Error:
        raise
    except Exception as error:
        reason = f"the {type(model).__name__} cannot predict: {type(error).__name__}: {error}"
        raise InvalidError(
            reason, "check that it is fitted, and pass rows that it accepts as `example`"
        ) from error
    if disagreements:
        warn(
            f"the model's predict() is not the most probable class in {disagreements} of "
            f'{len(original.expected)} rows; pass method="predict" to serve it instead of probabilities'
        )
    return original


def with_ties(original: Original) -> Original:
    """Adds probes at which a nearest-neighbor model has to break a distance tie.

    They are not among the usual probes, because the original itself may break a tie differently in
    another batch, which would fail the verification of the Python runtime.
    """
    predictor, rows, expected = original.predictor, [original.rows], [original.expected]
    with _silenced():
        budget = _row_budget(predictor, take(original.rows, slice(_ROWS_MIN)))
        base = original.example or original.rows
        for batch in ties.batches(predictor.model, predictor.signature.inputs, base, budget):
            accepted = probes.accepted(predictor.predict, batch)
            if len(accepted[0]):
                rows.append(accepted)
                expected.append(predictor.predict(accepted))
    columns, results = [np.concatenate(parts) for parts in zip(*rows, strict=True)], np.vstack(expected)
    finite = np.isfinite(results).all(axis=1)
    return replace(original, rows=take(columns, finite), expected=results[finite])


@contextmanager
def _silenced() -> Iterator[None]:
    """Hides the warnings of model libraries, because probes are unusual on purpose."""
    with _FILTERS_LOCK, warnings.catch_warnings(), np.errstate(all="ignore"):
        warnings.filterwarnings("ignore", module=_LIBRARIES)
        yield


def _record(model: Any, options: Options) -> Original:
    if options.classes and (options.vector or isinstance(model, text.Encoder)):
        raise InvalidError("classes: a vector has no classes", "omit `classes`")
    if isinstance(model, text.Encoder):
        return _record_encoder(model, options)
    method = outputs.choose_method(model, options.method)
    if type(model).__module__.startswith("sklearn.") and hasattr(model, "fit"):
        from sklearn.utils.validation import check_is_fitted

        check_is_fitted(model)
    matched = inputs.match(model, options.example, options.inputs, options.declared)
    predictor = Predictor(model, replace(matched.signature, method=method))
    notable = native.probe_values(model, predictor.signature)
    base = matched.example or _synthetic_rows(predictor, notable)
    first = take(base, slice(_ROWS_MIN))
    predictor = _simplest_types(predictor, first)
    if options.vector:
        predictor = Predictor(model, outputs.describe_vector(predictor, predictor.arguments(first)))
    else:
        predictor = Predictor(model, outputs.describe(predictor, predictor.arguments(first), options.classes))
    budget = _row_budget(predictor, first)
    sample = np.unique(np.linspace(0, len(base[0]) - 1, budget).astype(int))
    base = take(base, sample)
    usual = predictor.predict(base)
    if not np.isfinite(usual).all(axis=1).any():
        raise ValueError("it returns NaN or infinity for every row")
    varied = probes.variations(predictor.signature.inputs, base, notable, budget)
    batches = [base, *(probes.accepted(predictor.predict, batch) for batch in varied)]
    rows = [np.concatenate(parts) for parts in zip(*batches, strict=True)]
    expected = predictor.predict(rows)
    finite = np.isfinite(expected).all(axis=1)
    # Sums cancel, so the error near zero depends on the usual magnitude.
    is_number = predictor.signature.answer == "number"
    scale = float(np.quantile(np.abs(usual[np.isfinite(usual)]), 0.9)) if is_number else 1.0
    tolerances = (options.tolerance, options.tolerance * scale)
    original = Original(
        predictor, matched.names, matched.example, take(rows, finite), expected[finite], *tolerances
    )
    _check_independent(original, usual, expected[: len(usual)])
    if matched.frame is not None and matched.example is not None:
        _check_lossless(original, matched.frame.iloc[sample], usual)
    return original


def _record_encoder(model: text.Encoder, options: Options) -> Original:
    """Embeds probes and a few example texts. The example's embeddings are the drift reference."""
    if options.method:
        raise InvalidError(f"method: `{options.method}` does not apply to a text encoder", "omit `method`")
    names, texts = list(options.inputs or [text.INPUT]), [*text.PROBES, ""]
    if len(names) != 1:
        raise InvalidError(f"inputs: {len(names)} names for a text encoder", "name its one string input")
    found: list[str] = []
    if options.example is not None:
        matched = inputs.match(model, options.example, names, {})
        if not matched.signature.inputs[0].is_text:
            raise InvalidError(f"example: `{names[0]}` is not a string column", "pass sample texts")
        found = [each for column in matched.example or () for each in column if each is not None]
        texts += found[:: max(1, len(found) // _ROWS_MIN)][:_ROWS_MIN]
    column = Input(names[0], "string")
    predictor = Predictor(model, Signature((column,), "column", outputs=vector_outputs(model.dimension)))
    rows = [np.array(texts, dtype=object)]
    # Each text is embedded alone, so that verification shows that batching and padding do not change it.
    expected = np.vstack([predictor.predict(take(rows, [row])) for row in range(len(texts))])
    scale = max(1.0, float(np.abs(expected).max()))
    sample = found[:: max(1, -(-len(found) // text.REFERENCE_ROWS_MAX))]
    reference = [np.array(sample, dtype=object)] if sample else None
    tolerances = (options.tolerance, options.tolerance * scale)
    return Original(predictor, names, None, rows, expected, *tolerances, texts=reference)


def _synthetic_rows(predictor: Predictor, notable: probes.Notable) -> Columns:
    def call(rows: Columns) -> object:
        return predictor.call(predictor.arguments(rows))

    generated = probes.synthetic(predictor.signature.inputs, notable)
    rows = probes.accepted(call, generated)
    # If all are rejected, the next call reports why.
    return rows if len(rows[0]) else generated


def _simplest_types(predictor: Predictor, rows: Columns) -> Predictor:
    """Avoids categoricals that the model does not need, because an example may lack categories."""
    signature = predictor.signature
    plain = tuple(replace(each, categories=None, ordered=False) for each in signature.inputs)
    numeric = tuple(
        replace(each, dtype="int64") if each.dtype == "timestamp" else each for each in signature.inputs
    )

    def result(candidate: Predictor) -> Any:
        try:
            return np.asarray(candidate.call(candidate.arguments(rows)))
        except Exception:
            return None

    # A model that rejects timestamps was trained on the microseconds that the server provides.
    if numeric != signature.inputs and result(predictor) is None:
        return _simplest_types(replace(predictor, signature=replace(signature, inputs=numeric)), rows)
    if plain == signature.inputs or trained_inputs.needs_categories(predictor.model):
        return predictor
    simpler = replace(predictor, signature=replace(signature, inputs=plain))
    actual = result(simpler)
    return simpler if actual is not None and np.array_equal(actual, result(predictor)) else predictor


def _row_budget(predictor: Predictor, rows: Columns) -> int:
    width = len(rows) + len(predictor.signature.outputs)
    budget, count = max(_ROWS_MIN, min(_ROWS_MAX, _CELLS_MAX // width)), _ROWS_MIN
    while count < budget:
        started = time.monotonic()
        predictor.predict(take(rows, np.arange(count) % len(rows[0])))
        if 4 * (time.monotonic() - started) > _SECONDS_MAX:
            return count
        count *= 4
    return budget


def _check_independent(original: Original, alone: Matrix, together: Matrix) -> None:
    """Rejects a model whose outputs are random or depend on other rows, because requests are batched."""
    rows = np.arange(len(original.expected))
    # Imputing with statistics of the call is the usual cause.
    missing = [
        rows[np.equal(each, np.array(None)) if each.dtype == object else np.isnan(each)][:1]
        for each in original.rows
    ]
    parts = [
        rows[:1],
        rows[-1:],
        rows[::2],
        rows[1::2],
        *[part for part in missing if len(part)][:_SINGLE_ROWS],
    ]

    def differs(part: Any) -> bool:
        try:
            actual = original.predictor.predict(take(original.rows, part))
        except Exception:
            # pandas infers another type for a column of only missing values. An error is not a wrong output.
            return False
        return original.differs(actual, original.expected[part])

    if original.differs(alone, together) or any(differs(part) for part in parts if len(part)):
        reason = "the model's output for a row is random or depends on the other rows in the call"
        raise InvalidError(reason, "make it a function of one row, or raise `tolerance` if this is rounding")


def _check_lossless(original: Original, frame: Any, converted: Matrix) -> None:
    """Rejects a model that depends on details of the example's types that the server does not keep."""
    predictor = original.predictor
    try:
        direct = predictor.to_matrix(predictor.call(frame), len(frame))
    except Exception:
        # The example need not have the types that the model was trained with.
        return
    if original.differs(converted, direct):
        types = ", ".join(f"{name}: {dtype}" for name, dtype in frame.dtypes.items())
        reason = f"the model's outputs change when the example ({types}) is converted to Covey's types"
        raise InvalidError(reason, "train on float64, strings, or int64 with a magnitude below 2^53")


def _label_disagreements(original: Original) -> int:
    """The number of rows for which `predict` does not return a most probable class."""
    predictor, signature = original.predictor, original.predictor.signature
    is_classifier = hasattr(predictor.model, "classes_") and hasattr(predictor.model, "predict")
    if not is_classifier or (signature.method, signature.answer) != ("predict_proba", "classes"):
        return 0
    own = tuple(str(name) for name in predictor.model.classes_)
    labeler = replace(predictor, signature=replace(signature, method="predict", outputs=own))
    chosen = (labeler.predict(original.rows) * original.expected).sum(axis=1)
    return int((chosen < original.expected.max(axis=1) - original.absolute_tolerance).sum())
