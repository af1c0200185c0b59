"""Records what a model object predicts, so that the server can verify each way of serving it.

The expected outputs of the example come from the caller's object, called on the caller's own rows.
Probes vary those rows.
"""

from __future__ import annotations

import re
import threading
import time
import warnings
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from typing import Any

import numpy as np

from ..errors import Error, InvalidError
from . import (
    categories,
    examples,
    inputs,
    mlflow_response,
    native,
    optional_inputs,
    outputs,
    probes,
    results,
    row_order,
    settling,
    text,
    ties,
)
from .arguments import Columns, is_missing, take
from .inputs import Matched
from .observation import Observation, observe
from .onnx_graph import OnnxGraph
from .options import Options
from .outputs import Score
from .predictor import Predictor
from .recorded import Original, magnitude
from .results import Outputs
from .signature import Input, Signature, vector_outputs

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
class _Call:
    """A way to call a model, with the rows to record."""

    predictor: Predictor
    rows: Columns
    # The caller's own form of these rows, if the model accepts it.
    own: Any
    observed: Observation

    def argument(self, indexes: Any) -> Any:
        """The model's argument for some of the rows."""
        if self.own is None:
            return self.predictor.arguments(take(self.rows, indexes))
        return examples.take(self.own, indexes)


def unwrap(model: Any) -> Any:
    """Returns an object with a prediction method."""
    return (
        OnnxGraph(model.SerializeToString()) if type(model).__name__ == "ModelProto" else text.resolve(model)
    )


def record(model: Any, options: Options) -> Original:
    """Calls a model on its example and on probes."""
    try:
        with silenced():
            model = unwrap(model)
            return (
                _record_encoder(model, options)
                if isinstance(model, text.Encoder)
                else _record(model, options)
            )
    except Error:
        raise
    except Exception as error:
        reason = f"the {type(model).__name__} cannot predict: {type(error).__name__}: {error}"
        next_step = "check that it is fitted, and pass rows that it accepts as `example`"
        if options.is_from_mlflow:
            next_step = (
                "log it with an `input_example`, and a `signature`, without which MLflow loses its dtypes"
            )
        raise InvalidError(reason, next_step) from error


def with_ties(original: Original) -> Original:
    """Adds probes at which a nearest-neighbor model has to break a distance tie.

    They are not among the usual probes, because the original itself may break a tie differently in
    another batch, which would fail the verification of the Python runtime.
    """
    predictor, rows, expected = original.predictor, [original.rows], [original.expected]
    with silenced():
        budget = _row_budget(
            predictor, take(original.rows, slice(_ROWS_MIN)), len(predictor.signature.outputs)
        )
        base = original.reference or original.rows
        for batch in ties.batches(predictor.model, predictor.signature.inputs, base, budget):
            accepted = probes.accepted(predictor.predict, batch)
            if len(accepted[0]):
                rows.append(accepted)
                expected.append(predictor.predict(accepted))
    found = Outputs.concat(expected)
    finite = np.isfinite(found.numbers).all(axis=1)
    return replace(original, rows=take(_concat(rows), finite), expected=found.take(finite))


@contextmanager
def silenced() -> Iterator[None]:
    """Hides the warnings of model libraries, because probes are unusual on purpose."""
    with _FILTERS_LOCK, warnings.catch_warnings(), np.errstate(all="ignore"):
        warnings.filterwarnings("ignore", module=_LIBRARIES)
        yield


def _record(model: Any, options: Options) -> Original:
    method = outputs.choose_method(model, options.method)
    if type(model).__module__.startswith("sklearn.") and hasattr(model, "fit"):
        from sklearn.utils.validation import check_is_fitted

        check_is_fitted(model)
    matched, ignored = optional_inputs.complete(inputs.match(model, options), model, options)
    signature = replace(matched.signature, method=method)
    if model is options.pyfunc and options.is_typed:
        declared = model.metadata.get_params_schema() or ()
        signature = replace(signature, is_pyfunc=True, parameters=tuple(each.name for each in declared))
    call = _first_call(model, signature, matched, options)
    call, native_signature, notes = _settled(call, matched, options)
    notes += ignored
    if options.example is None and not options.declared and any(map(_is_own_code, call.observed.estimators)):
        notes.append(
            "without an example, the model's own code receives floats for the inputs whose types its fitted "
            "steps do not show; if it was trained on other types, register it with an example"
        )
    sample, budget = _sample(call, options)
    count = len(sample)
    result, observed = observe(model, lambda: call.predictor.call(call.argument(sample)))
    signature, score = outputs.describe(
        call.predictor, call.argument(sample), results.split(result, count), observed, options
    )
    predictor = Predictor(model, signature)
    base = take(call.rows, sample)
    served = predictor.predict(base)
    usual = served if call.own is None else results.convert(signature, result, count)
    is_kept = _is_finite(signature, usual)
    if not is_kept.any():
        raise ValueError("it returns NaN or infinity for every row")
    known = categories.to_probe(
        categories.find(observed.estimators, signature.inputs), signature.inputs, base
    )
    notable = native.probe_values(model, native_signature)
    varied = probes.variations(signature.inputs, base, notable, known, budget)
    rows = _concat([base, *(probes.accepted(predictor.predict, batch) for batch in varied)])
    together = predictor.predict(rows)
    expected = Outputs.concat([usual, together.take(slice(count, None))])
    finite = _is_finite(signature, expected)
    original = Original(
        predictor,
        options,
        matched.names,
        None if matched.table is None else call.rows,
        take(rows, finite),
        expected.take(finite),
        _scale(signature, usual, is_table=hasattr(result, "keys") or isinstance(result, list)),
        outputs.with_range(score, usual.numbers[:, 0], options),
        None if matched.table is None else matched.table.take(sample[is_kept]),
        replace(native_signature, answer=signature.answer, outputs=signature.outputs),
        matched.tensors,
    )
    if options.deterministic or not original.differs(served, predictor.predict(base)):
        _check_independent(original, served, together.take(slice(count)), together.take(finite))
        _check_lossless(original, served, usual)
    elif not row_order.is_kept(predictor, original.rows, max(_ROWS_MIN, budget // 4)):
        original = _row_by_row(original, min(_ROWS_MIN, int(is_kept.sum())))
        notes.append(
            "the model's outputs depend on the order of its rows, so it is called once for each row; for "
            f"speed, return them in the input's order, or raise {options.name('timeout')} if calls exceed it"
        )
    return _with_notes(original, notes, (call.argument(sample), usual), observed)


def _row_by_row(original: Original, count: int) -> Original:
    """Calls the model once for each row. Only the first `count` are kept, because replicas replay them."""
    signature = replace(original.predictor.signature, is_row_by_row=True)
    predictor = replace(original.predictor, signature=signature)
    rows = take(original.rows, slice(count))
    example = None if original.example is None else original.example.slice(0, count)
    return replace(
        original, predictor=predictor, rows=rows, expected=predictor.predict(rows), example=example
    )


def _is_own_code(estimator: Any) -> bool:
    """Whether a step runs the user's code, which may depend on dtypes."""
    kind = type(estimator)
    if kind.__name__ == "FunctionTransformer":
        return estimator.func is not None
    return hasattr(estimator, "fit") and not re.match(_LIBRARIES, kind.__module__)


def _first_call(model: Any, signature: Signature, matched: Matched, options: Options) -> _Call:
    """The best way to call the model that works. Otherwise, raises the error of the best one."""
    errors = []
    for candidate in settling.candidates(model, signature, options):
        predictor = Predictor(model, candidate)
        rows = (
            _synthetic_rows(predictor)
            if matched.table is None
            else inputs.to_columns(matched.table, candidate.inputs)
        )
        first = np.arange(min(_ROWS_MIN, len(rows[0])))
        is_same_form = candidate is signature or (candidate.layout == "frame" and not options.is_typed)
        try:
            result, observed = observe(model, lambda: predictor.call(predictor.arguments(take(rows, first))))  # noqa: B023 (called at once)
            results.split(result, len(first))
        except Exception as error:
            errors.append(error)
            continue
        own = None
        with suppress(Exception):
            if matched.own is not None and is_same_form:
                results.split(predictor.call(examples.take(matched.own, first)), len(first))
                own = matched.own
        return _Call(predictor, rows, own, observed)
    raise errors[0]


def _settled(call: _Call, matched: Matched, options: Options) -> tuple[_Call, Signature, list[str]]:
    """Settles categories and missing strings. Also returns the native signature, and warnings."""
    first, notes = take(call.rows, slice(_ROWS_MIN)), []
    predictor = settling.with_categories(call.predictor, first, call.observed)
    predictor, ambiguous = settling.with_missing_strings(predictor, matched, first, call.observed, options)
    if ambiguous:
        notes.append(
            f"the model tells None from NaN in {', '.join(f'`{name}`' for name in ambiguous)}, and its "
            f"example does not show which one it was trained on; set {options.name('missing_strings')} to "
            "`none` or `nan`"
        )
    if coded := [f"`{it.name}`" for it in predictor.signature.inputs if it.unknown == "rejected"]:
        notes.append(
            f"the model reads the category codes of {', '.join(coded)}, which are taken from the example; "
            "its predictions are wrong unless the example has the dtype that it was trained on"
        )
    own = settling.restyled(call.own, call.predictor.signature.inputs, predictor.signature.inputs)
    native_signature = settling.for_native(predictor, first)
    if not options.is_typed:
        predictor = replace(predictor, signature=native_signature)
    return replace(call, predictor=predictor, own=own), native_signature, notes


def _sample(call: _Call, options: Options) -> tuple[Any, int]:
    """The indexes of the rows to record, and the number of probes."""
    first = take(call.rows, slice(_ROWS_MIN))
    _, fields = results.split(call.predictor.call(call.predictor.arguments(first)), len(first[0]))
    budget = _row_budget(call.predictor, first, sum(each.width for each in fields))
    usable = np.arange(len(call.rows[0]))
    if options.is_typed:
        # A request cannot have an infinite number.
        infinite = [np.isinf(column) for column in call.rows if column.dtype != object]
        usable = usable[~np.any(infinite, axis=0)] if infinite else usable
    if not len(usable):
        raise ValueError("every row of the example has an infinite number")
    return usable[np.unique(np.linspace(0, len(usable) - 1, budget).astype(int))], budget


def _with_notes(
    original: Original, notes: list[str], example: tuple[Any, Outputs], observed: Observation
) -> Original:
    """Adds the warnings, and the layout of MLflow's response. `example` has some rows and their outputs."""
    options, signature = original.options, original.predictor.signature
    disagreements = _label_disagreements(original)
    if disagreements and not options.method:
        notes.append(
            f"the model's predict() is not the most probable class in {disagreements} of "
            f'{len(original.rows[0])} rows; pass method="predict" to serve it instead of probabilities'
        )
    notes += filter(None, [outputs.ambiguity(original.score, options)])
    layout = ""
    if options.pyfunc is not None:
        # A support vector machine calibrates its probabilities separately.
        is_calibrated = any(getattr(each, "probability", None) is True for each in observed.estimators)
        has_own_labels = signature.method == "predict_proba" and (disagreements > 0 or is_calibrated)
        try:
            result = options.pyfunc.predict(example[0])
            layout = mlflow_response.layout(signature, result, example[1], has_own_labels=has_own_labels)
        except Exception as error:
            # The message may quote the example.
            layout = mlflow_response.unavailable(
                f"MLflow's own predict fails on its example with {type(error).__name__}"
            )
    return replace(original, warnings=tuple(notes), mlflow_response=layout)


def _record_encoder(model: text.Encoder, options: Options) -> Original:
    """Embeds probes and a few example texts. The example's embeddings are the drift reference."""
    for name in ("method", "classes", "score", "score_meaning", "typed_outputs"):
        if value := getattr(options, name):
            raise InvalidError(f"{name}: `{value}` does not apply to a text encoder", f"omit `{name}`")
    names, texts = list(options.inputs or [text.INPUT]), [*text.PROBES, ""]
    if len(names) != 1:
        raise InvalidError(f"inputs: {len(names)} names for a text encoder", "name its one string input")
    found: list[str] = []
    if options.example is not None:
        matched = inputs.match(model, replace(options, inputs=names, declared={}))
        if not matched.signature.inputs[0].is_text:
            raise InvalidError(f"example: `{names[0]}` is not a string column", "pass sample texts")
        columns = () if matched.table is None else inputs.to_columns(matched.table, matched.signature.inputs)
        found = [each for column in columns for each in column if each is not None]
        texts += found[:: max(1, len(found) // _ROWS_MIN)][:_ROWS_MIN]
    column = Input(names[0], "string")
    predictor = Predictor(model, Signature((column,), "column", outputs=vector_outputs(model.dimension)))
    rows = [np.array(texts, dtype=object)]
    # Each text is embedded alone, so that verification shows that batching and padding do not change it.
    expected = Outputs.concat([predictor.predict(take(rows, [row])) for row in range(len(texts))])
    scale = max(1.0, float(np.abs(expected.numbers).max()))
    sample = found[:: max(1, -(-len(found) // text.REFERENCE_ROWS_MAX))]
    reference = [np.array(sample, dtype=object)] if sample else None
    return Original(predictor, options, names, reference, rows, expected, scale, Score("unspecified"))


def _synthetic_rows(predictor: Predictor) -> Columns:
    def call(rows: Columns) -> object:
        return predictor.call(predictor.arguments(rows))

    generated = probes.synthetic(
        predictor.signature.inputs, native.probe_values(predictor.model, predictor.signature)
    )
    rows = probes.accepted(call, generated)
    # If all are rejected, the next call reports why.
    return rows if len(rows[0]) else generated


def _concat(batches: list[Columns]) -> Columns:
    return [np.concatenate(parts) for parts in zip(*batches, strict=True)]


def _is_finite(signature: Signature, found: Outputs) -> Any:
    """The rows that can be compared. A row with typed columns needs no score."""
    return (~np.isinf(found.numbers) if signature.is_typed else np.isfinite(found.numbers)).all(axis=1)


def _scale(signature: Signature, usual: Outputs, *, is_table: bool) -> float:
    """Sums cancel, so the error near zero depends on the usual magnitude, which differs within a table."""
    if signature.answer != "number":
        return 1.0
    parts = usual.numbers.T if is_table else [usual.numbers]
    return min((size for part in parts if (size := magnitude(part)) > 0), default=0.0)


def _row_budget(predictor: Predictor, rows: Columns, outputs_per_row: int) -> int:
    budget, count = max(_ROWS_MIN, min(_ROWS_MAX, _CELLS_MAX // (len(rows) + outputs_per_row))), _ROWS_MIN
    while count < budget:
        started = time.monotonic()
        predictor.call(predictor.arguments(take(rows, np.arange(count) % len(rows[0]))))
        if 4 * (time.monotonic() - started) > _SECONDS_MAX:
            return count
        count *= 4
    return budget


def _check_independent(original: Original, alone: Outputs, among_others: Outputs, expected: Outputs) -> None:
    """Rejects a model whose outputs are random or depend on other rows, because requests are batched."""
    rows = np.arange(len(original.rows[0]))
    # Imputing with statistics of the call is the usual cause.
    missing = [rows[is_missing(each)][:1] for each in original.rows]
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
        return original.differs(actual, expected.take(part))

    if original.differs(alone, among_others) or any(differs(part) for part in parts if len(part)):
        option = original.options.name("deterministic")
        reason = "the model's output for a row is random or depends on the other rows in the call"
        raise InvalidError(
            reason,
            f"make it a function of one row, raise `tolerance` if this is rounding, or set {option} to "
            "False if it is random or reads the clock",
        )


def _check_lossless(original: Original, served: Outputs, own: Outputs) -> None:
    """Rejects a model that depends on details of its example that requests do not keep."""
    if original.differs(served, own):
        types = ", ".join(
            f"{it.name}: {it.exact or it.dtype}" for it in original.predictor.signature.inputs[:20]
        )
        reason = f"the model's outputs change when the example ({types}) is converted to Covey's types"
        next_step = (
            "use one style of missing values in each column, times in whole microseconds, and no index; "
            "pass 64-bit integers that come from a feature service as strings"
        )
        raise InvalidError(reason, next_step)


def _label_disagreements(original: Original) -> int:
    """The number of rows for which `predict` does not return a most probable class."""
    predictor, signature = original.predictor, original.predictor.signature
    is_classifier = hasattr(predictor.model, "classes_") and hasattr(predictor.model, "predict")
    if not is_classifier or (signature.method, signature.answer) != ("predict_proba", "classes"):
        return 0
    own = tuple(str(name) for name in predictor.model.classes_)
    labeler = replace(predictor, signature=replace(signature, method="predict", outputs=own))
    expected = original.expected.numbers
    chosen = (labeler.predict(original.rows).numbers * expected).sum(axis=1)
    return int((chosen < expected.max(axis=1) - original.options.tolerance).sum())
