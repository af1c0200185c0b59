"""Generates rows on which a conversion is likely to differ from its original."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, TypeAlias

import numpy as np

from .arguments import Columns, integer_range, take
from .signature import EXACT_MAX, Category, Input

# Split thresholds, sentinels and categories, by input position.
Notable: TypeAlias = Mapping[int, Sequence[float | str]]

_SENTINELS = (0.0, -1.0, -999.0)
_UNSEEN = "covey-unseen"
_SYNTHETIC_ROWS = 200
# How many rows receive each value, if the budget allows it.
_REPEATS = 4
# Calls to separate the rows that a model accepts from those that it rejects.
_CALLS_MAX = 48


def synthetic(inputs: Sequence[Input], notable: Notable) -> Columns:
    """Substitutes for an example."""
    random = np.random.default_rng(0)

    def column(position: int, spec: Input) -> Any:
        known = _known(spec, notable.get(position, ()))
        if spec.is_text:
            return random.choice(np.array(known or ["a", "b", "1"], dtype=object), _SYNTHETIC_ROWS)
        values = np.array(known, dtype=float) if known else random.uniform(0, 3, _SYNTHETIC_ROWS)
        return representable(spec, random.choice(values, _SYNTHETIC_ROWS))

    return [column(position, spec) for position, spec in enumerate(inputs)]


def variations(
    inputs: Sequence[Input],
    base: Columns,
    notable: Notable,
    categories: Sequence[Sequence[Category]],
    budget: int,
) -> Iterator[Columns]:
    """Yields batches of base rows with one value replaced.

    They have about `budget` rows in total, and up to half as many more for the `categories` of each input.
    """
    random = np.random.default_rng(0)
    missing = [[None if spec.is_text else np.nan] for spec in inputs]
    unusual = [_unusual(spec) for spec in inputs]
    edges = [_edges(spec, notable.get(position, ())) for position, spec in enumerate(inputs)]
    kinds: list[tuple[Any, int]] = [(missing, budget // 4), (unusual, budget // 4), (edges, budget // 2)]
    fitted = [
        it if spec.is_text else representable(spec, np.array(it, dtype=float))
        for spec, it in zip(inputs, categories, strict=True)
    ]
    kinds.append((fitted, budget // 2))
    for values, rows in kinds:
        cells = [(position, value) for position, each in enumerate(values) for value in each]
        if not cells or not rows:
            continue
        chosen = np.sort(np.resize(random.permutation(len(cells)), min(rows, _REPEATS * len(cells))))
        batch = take(base, random.integers(len(base[0]), size=len(chosen)))
        for row, cell in enumerate(chosen):
            position, value = cells[cell]
            batch[position][row] = value
        yield batch


def accepted(call: Callable[[Columns], object], rows: Columns) -> Columns:
    """Returns rows for which `call` raises no exception, found by bisection."""
    pending, kept = deque([np.arange(len(rows[0]))]), np.zeros(len(rows[0]), dtype=bool)
    for _ in range(_CALLS_MAX):
        if not pending:
            break
        part = pending.popleft()
        try:
            call(take(rows, part))
        except Exception:
            # Libraries reject missing and unknown values with exceptions of their own.
            pending.extend(np.array_split(part, 2) if len(part) > 1 else ())
        else:
            kept[part] = True
    return take(rows, kept)


def _unusual(spec: Input) -> Any:
    if spec.is_wide:
        return ["0"]
    return [_UNSEEN, ""] if spec.is_text else representable(spec, _SENTINELS)


def _known(spec: Input, notable: Sequence[float | str]) -> list[Any]:
    # The model may know categories that the example lacks.
    found = [*(spec.categories or ()), *notable] if spec.unknown == "kept" else spec.categories or notable
    values: list[Any] = [each for each in dict.fromkeys(found) if isinstance(each, str) == spec.is_text]
    return values if spec.is_text else [each for each in values if abs(each) < np.finfo(np.float32).max]


def _edges(spec: Input, notable: Sequence[float | str]) -> Any:
    """The notable values, and for numbers their nearest neighbors."""
    known = _known(spec, notable)
    if spec.is_text:
        return known
    values = np.array(known, dtype=float)
    if spec.dtype.startswith("float"):
        # Libraries disagree on subnormal numbers, which real inputs do not contain.
        narrow = values[np.abs(values) > 1e-30].astype(np.float32)
        near = [np.nextafter(narrow, np.float32(limit)) for limit in (-np.inf, np.inf)]
    else:
        near = [values - 1, values + 1]
    return np.unique(representable(spec, np.concatenate([values, *near])))


def representable(spec: Input, values: Any) -> Any:
    """Rounds numbers to values that an input's type can hold."""
    if spec.dtype.startswith("float"):
        return np.asarray(values).astype(spec.dtype).astype(float)
    if spec.dtype == "timestamp":
        return np.rint(np.divide(values, 1e6)) * 1e6 + 0.0
    low, high = (0, 1) if spec.dtype == "bool" else integer_range(spec)
    return np.clip(np.rint(values), max(low, 1 - EXACT_MAX), min(high, EXACT_MAX - 1)) + 0.0
