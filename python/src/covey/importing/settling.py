"""Settles how a model is called where its example leaves that open, from its estimators or by trying."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any

import numpy as np

from . import categories, results, trained_inputs
from .arguments import Columns, take
from .inputs import Matched
from .observation import Observation, held_estimators
from .options import Options
from .predictor import Predictor
from .signature import Category, Input, Signature

_UNSEEN = "covey-unseen"


def candidates(model: Any, signature: Signature, options: Options) -> Iterator[Signature]:
    """The ways to call a model, best first. An example need not have the types that it was trained on."""
    untyped = signature.untyped()
    if untyped.layout == "column" and signature.container:
        untyped = replace(untyped, layout="matrix")
    untyped = replace(untyped, is_pyfunc=signature.is_pyfunc, parameters=signature.parameters)
    if options.is_typed:
        yield signature
    if signature.layout == "arrays" or any(each.dtype == "date" for each in signature.inputs):
        if not options.is_typed:
            raise ValueError("dates and named tensors require cluster version 4")
        return
    yield untyped
    # A model that rejects timestamps was trained on the microseconds that the server provides.
    numeric = tuple(replace(it, dtype="int64") if it.dtype == "timestamp" else it for it in untyped.inputs)
    if numeric != untyped.inputs:
        yield replace(untyped, inputs=numeric)
    fitted = categories.find(held_estimators(model), signature.inputs)
    trained = tuple(categories.as_trained(fitted, each) for each in signature.inputs)
    if options.is_typed and trained != signature.inputs:
        yield replace(signature, inputs=trained)


def with_categories(predictor: Predictor, rows: Columns, observed: Observation) -> Predictor:
    """Takes categories from the fitted model. Otherwise, a model that reads codes rejects new ones."""
    if all(each.categories is None for each in predictor.signature.inputs):
        return predictor
    fitted = [it for it in categories.find(observed.estimators, predictor.signature.inputs) if it.is_dtype]
    for position, spec in enumerate(predictor.signature.inputs):
        if spec.categories is not None:
            related = categories.candidates(fitted, spec, spec.categories)
            predictor = _with_input(predictor, position, _categorical(predictor, position, related, rows))
    return predictor


def with_missing_strings(
    predictor: Predictor, matched: Matched, rows: Columns, observed: Observation, options: Options
) -> tuple[Predictor, list[str]]:
    """Chooses None or NaN for missing strings. Also returns the inputs for which that stays ambiguous."""
    by_name, overall = trained_inputs.missing_styles(observed.estimators)
    ambiguous = []
    for position, spec in enumerate(predictor.signature.inputs):
        if not spec.is_text or spec.is_wide or spec.categories is not None:
            continue
        style = options.missing_strings or by_name.get(spec.name)
        style = style or (overall if position in matched.unsettled else None)
        if style is None and position in matched.unsettled:
            style, is_ambiguous = _working_style(predictor, position, rows, options)
            ambiguous += [matched.names[position]] if is_ambiguous else []
        if style is not None:
            predictor = _with_input(predictor, position, _styled(spec, style, options))
    return predictor, ambiguous


def restyled(own: Any, before: Sequence[Input], after: Sequence[Input]) -> Any:
    """The caller's rows, with missing strings in the style that the model was trained on."""
    changed = [new for old, new in zip(before, after, strict=True) if _style(old) != _style(new)]
    if own is None or not changed:
        return own
    if not hasattr(own, "iloc") or not {each.name for each in changed} <= set(getattr(own, "columns", ())):
        return None
    own = own.copy()
    for spec in changed:
        missing = {"none": None, "nan": np.nan}.get(_style(spec))
        if spec.missing_as_na:
            return None
        own[spec.name] = own[spec.name].astype(object).where(own[spec.name].notna(), missing)
    return own


def for_native(predictor: Predictor, rows: Columns) -> Signature:
    """Avoids categoricals that the model does not need."""
    signature = predictor.signature
    plain = tuple(
        replace(each, categories=None, ordered=False, unknown="missing") for each in signature.inputs
    )
    if plain == signature.inputs or trained_inputs.needs_categories(predictor.model):
        return signature
    simpler = replace(predictor, signature=replace(signature, inputs=plain))
    return simpler.signature if _agree(predictor, simpler, rows) else signature


def _categorical(
    predictor: Predictor, position: int, related: Sequence[categories.Fitted], rows: Columns
) -> Input:
    """An input with the first of the fitted categories that leave the model's outputs unchanged."""
    spec = predictor.signature.inputs[position]
    own = spec.categories or ()
    if spec.unknown == "missing" and trained_inputs.needs_categories(predictor.model):
        return spec

    def accepts(values: tuple[Category, ...]) -> bool:
        return _agree(predictor, _with_input(predictor, position, replace(spec, categories=values)), rows)

    for fitted in related:
        if not set(own) <= set(fitted.values) or not accepts(fitted.values):
            continue
        if accepts(_recoded(spec, fitted.values)):
            # Another step may know a value that this estimator does not.
            return replace(spec, categories=fitted.values)
        if fitted.is_named_after(spec) or accepts(fitted.values[::-1]):
            return replace(spec, categories=fitted.values, unknown="missing")
    if spec.unknown == "kept" and not accepts(_recoded(spec, own)):
        return replace(spec, unknown="rejected")
    return spec


def _recoded(spec: Input, values: tuple[Category, ...]) -> tuple[Category, ...]:
    """The categories in another order, after a new one."""
    if spec.dtype == "bool":
        return values[::-1]
    extra: Any = _UNSEEN if spec.is_text else max(map(float, values), default=0) + 1
    return (int(extra) if spec.dtype == "int64" else extra, *values[::-1])


def _style(spec: Input) -> str:
    is_na = spec.missing_as_na or (spec.exact or "").startswith(("string", "large_string"))
    return "na" if is_na else "none" if spec.missing_as_none else "nan"


def _styled(spec: Input, style: str, options: Options) -> Input:
    if style == _style(spec):
        return spec
    exact = "object" if options.is_typed else None
    return replace(
        spec, exact=exact, missing_as_none=style == "none", missing_as_na=style == "na" and options.is_typed
    )


def _working_style(
    predictor: Predictor, position: int, rows: Columns, options: Options
) -> tuple[str | None, bool]:
    """The only style that the model accepts, if there is one, and whether it tells the two apart."""
    spec, probe = predictor.signature.inputs[position], list(take(rows, np.arange(8) % len(rows[0])))
    probe[position][::2] = None
    none, nan = (
        _result(_with_input(predictor, position, _styled(spec, style, options)), probe)
        for style in ("none", "nan")
    )
    if (none is None) != (nan is None):
        return ("nan" if none is None else "none"), False
    return None, none != nan and nan == _result(
        _with_input(predictor, position, _styled(spec, "nan", options)), probe
    )


def _with_input(predictor: Predictor, position: int, spec: Input) -> Predictor:
    inputs = predictor.signature.inputs
    changed = (*inputs[:position], spec, *inputs[position + 1 :])
    return replace(predictor, signature=replace(predictor.signature, inputs=changed))


def _agree(one: Predictor, other: Predictor, rows: Columns) -> bool:
    """Whether both give the same result. A random model agrees with any way to call it that works."""
    first, second = _result(one, rows), _result(other, rows)
    return second is not None and (first == second or first != _result(one, rows))


def _result(predictor: Predictor, rows: Columns) -> list[Any] | None:
    with suppress(Exception):
        _, fields = results.split(predictor.call(predictor.arguments(rows)), len(rows[0]))
        return [each.values.to_pylist() for each in fields]
    return None
