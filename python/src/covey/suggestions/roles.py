"""Decides what each column is tried as. This only bounds the search: the holdout decides what is useful."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from itertools import combinations
from typing import Any

import numpy as np
import pyarrow as pa

from .examples import Examples
from .history import History
from .windows import can_aggregate

KEYS_MAX, PAIRS_MAX = 8, 10
# A string column with at most this many values filters windows. A label does so with its most frequent ones.
_FILTER_VALUES_MAX = 6
_KEY_BYTES_MAX = 1_024
_IDENTIFIER = re.compile(r"(^|[\W_])(?i:id|key)$|[a-z]I[dD]$")
_WORD = re.compile(r"[A-Z]?[a-z]+|[A-Z]+(?![a-z])")
_MEASUREMENT_WORDS = frozenset(
    [
        "age",
        "amount",
        "amt",
        "balance",
        "bytes",
        "cents",
        "cost",
        "count",
        "delay",
        "dist",
        "distance",
        "duration",
        "fare",
        "fee",
        "height",
        "income",
        "km",
        "length",
        "miles",
        "minutes",
        "price",
        "qty",
        "quantity",
        "rating",
        "revenue",
        "score",
        "seconds",
        "size",
        "speed",
        "temperature",
        "total",
        "units",
        "value",
        "volume",
        "weight",
        "width",
    ]
)


@dataclass(frozen=True)
class Roles:
    """The columns of a search, by use."""

    groupings: list[tuple[str, ...]]
    # Columns whose own value is a candidate, and those of them that allow arithmetic.
    own: list[str]
    amounts: list[str]
    # Numbers to aggregate, and columns whose distinct values are counted.
    measures: list[str]
    categories: list[str]
    # Values whose occurrences are counted, by column.
    filters: dict[str, list[Any]]
    # Columns that become known after the event, and those of them whose delay varies.
    outcomes: Collection[str]
    awaited: list[str]


def choose_groupings(history: History, examples: Examples, columns: Sequence[str]) -> list[tuple[str, ...]]:
    """The string and integer columns whose values repeat, identifiers first, and pairs of them."""
    keys = [it for it in columns if _can_be_key(history, it) and _repeats(history, examples, (it,))]
    keys.sort(
        key=lambda it: (not _IDENTIFIER.search(it), not _is_text(history, it), -len(history.categories(it)))
    )
    keys = [it for it in keys if not _is_measurement(history, examples, it, keys[:KEYS_MAX])]
    return with_pairs(history, examples, [(it,) for it in keys[:KEYS_MAX]])


def with_pairs(
    history: History, examples: Examples, groupings: list[tuple[str, ...]]
) -> list[tuple[str, ...]]:
    """Adds the pairs of single keys that divide the events further than either key."""

    def divides(pair: tuple[str, ...]) -> bool:
        return _count(history, examples, pair) > 1.1 * max(_count(history, examples, (it,)) for it in pair)

    pairs = combinations([keys[0] for keys in groupings if len(keys) == 1][:KEYS_MAX], 2)
    new = (it for it in pairs if it not in groupings and it[::-1] not in groupings)
    return groupings + [it for it in new if _repeats(history, examples, it) and divides(it)][:PAIRS_MAX]


def assign_roles(
    history: History,
    columns: Sequence[str],
    groupings: list[tuple[str, ...]],
    known: Mapping[str, object],
    nominal: Collection[str],
) -> Roles:
    """`nominal` columns have no magnitude even if they are integers, like keys and classes."""
    roles = Roles(groupings, [], [], [], [], {}, known, [])
    for column in columns:
        is_text, is_integer = _is_text(history, column), pa.types.is_integer(history.table[column].type)
        is_category = is_text or (is_integer and (column in nominal or bool(_IDENTIFIER.search(column))))
        if column not in known and (is_text or not is_category):
            roles.own.append(column)
        if is_category:
            roles.categories.append(column)
            values, codes = history.categories(column), history.codes(column)
            if len(values) <= _FILTER_VALUES_MAX or column in known:
                frequent = np.argsort(-np.bincount(codes[codes >= 0]), kind="stable")[:_FILTER_VALUES_MAX]
                roles.filters[column] = [values[it] for it in frequent]
        elif can_aggregate(history.numbers(column)):
            roles.measures.append(column)
            if column not in known and not pa.types.is_boolean(history.table[column].type):
                roles.amounts.append(column)
    by_time = {known[it]: it for it in roles.measures if isinstance(known.get(it), str)}
    roles.awaited.extend(by_time.values())
    return roles


def _is_text(history: History, column: str) -> bool:
    return bool(pa.types.is_string(history.table[column].type))


def _can_be_key(history: History, column: str) -> bool:
    if _is_text(history, column):
        return all(len(it.encode()) <= _KEY_BYTES_MAX for it in history.categories(column))
    return bool(pa.types.is_int64(history.table[column].type))


def _is_measurement(history: History, examples: Examples, column: str, keys: Sequence[str]) -> bool:
    """Whether an integer is named as a quantity, or only restates a pair of keys, like a route's length."""
    if _is_text(history, column) or _IDENTIFIER.search(column):
        return False
    words = _WORD.findall(column)
    if words and words[-1].lower() in _MEASUREMENT_WORDS:
        return True
    certain = [it for it in keys if _is_text(history, it) or _IDENTIFIER.search(it)]
    own = _count(history, examples, (column,))
    for pair in combinations(certain, 2):
        pairs = _count(history, examples, pair)
        is_finer = own > 1.1 * max(_count(history, examples, (it,)) for it in pair)
        if is_finer and own > pairs / 2 and _count(history, examples, (*pair, column)) <= 1.05 * pairs:
            return True
    return False


def _count(history: History, examples: Examples, keys: tuple[str, ...]) -> int:
    return int(np.count_nonzero(np.bincount(history.entities(keys)[examples.rows] + 1)[1:]))


def _repeats(history: History, examples: Examples, keys: tuple[str, ...]) -> bool:
    """Whether at least 5% of the examples share their keys with another event."""
    entities = history.entities(keys) + 1
    sizes = np.bincount(entities[history.is_current])
    sizes[0] = 0
    return bool((sizes[entities[examples.rows]] > 1).mean() >= 0.05)
