"""Generates rows at equal distances from several training rows of a nearest-neighbor model.

Such ties arise from duplicate training rows and from discrete values, so the probes recombine known values.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Any

import numpy as np

from . import probes
from .arguments import Columns, take
from .results import Matrix
from .signature import Input

# Removes the rounding error of an inverse transformation.
_DECIMALS = 10


def batches(model: Any, inputs: Sequence[Input], base: Columns, budget: int) -> Iterator[Columns]:
    """Yields batches of about `budget` rows in total, derived from the training rows or else from `base`."""
    random, count = np.random.default_rng(0), budget // 5
    training = None if any(spec.is_text for spec in inputs) else _training_rows(model)
    if training is not None and training.shape[1] == len(inputs):
        base = [probes.representable(spec, column) for spec, column in zip(inputs, training.T, strict=True)]

    def sample() -> Columns:
        return take(base, np.resize(random.permutation(len(base[0])), count))

    def recombined() -> Columns:
        return [random.permutation(column) for column in sample()]

    yield take(base, random.permutation(len(base[0]))[:count])
    yield recombined()
    yield [_midpoints(*each) for each in zip(inputs, sample(), sample(), strict=True)]
    # Any value of one input keeps the ties between training rows that agree in it.
    shifted, positions = recombined(), random.integers(len(inputs), size=count)
    for position, (spec, other) in enumerate(zip(inputs, sample(), strict=True)):
        between = _midpoints(spec, shifted[position], other, 0.25)
        shifted[position][positions == position] = between[positions == position]
    yield shifted
    # An imputer searches for neighbors only if a value is missing.
    incomplete, positions = sample(), random.integers(len(inputs), size=count)
    for position, spec in enumerate(inputs):
        incomplete[position][positions == position] = None if spec.is_text else np.nan
    yield incomplete


def _midpoints(spec: Input, left: Any, right: Any, fraction: float = 0.5) -> Any:
    """Points between integers. Those of other numbers would test rounding instead of ties."""
    if spec.is_text or spec.categories is not None:
        return left
    are_integers = (left == np.rint(left)) & (right == np.rint(right))
    return probes.representable(spec, np.where(are_integers, left + (right - left) * fraction, left))


def _training_rows(model: Any) -> Matrix | None:
    """The rows that a model searches, in the units of its inputs, if they can be recovered."""
    if hasattr(model, "_fit_X"):
        rows = model._fit_X  # noqa: SLF001 (scikit-learn has no public accessor)
        return np.asarray(rows.toarray() if hasattr(rows, "toarray") else rows, dtype=float)
    steps = [step for _, step in getattr(model, "steps", ())]
    for position, step in enumerate(steps):
        if (rows := _training_rows(step)) is not None:
            return _inverted(steps[:position], rows)
    members = [
        *(getattr(model, name, None) for name in ("best_estimator_", "regressor_", "estimator_")),
        *getattr(model, "estimators_", ()),
        *(each.estimator for each in getattr(model, "calibrated_classifiers_", ())),
    ]
    found = (_training_rows(each) for each in members if each is not None)
    return next((rows for rows in found if rows is not None), None)


def _inverted(steps: Sequence[Any], rows: Matrix) -> Matrix:
    for step in reversed(steps):
        # Steps without an inverse, such as imputers, mostly keep their values. Any row is a valid probe.
        with suppress(Exception):
            rows = np.asarray(step.inverse_transform(rows), dtype=float).round(_DECIMALS)
    return rows
