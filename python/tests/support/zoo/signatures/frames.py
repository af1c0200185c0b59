"""Training and held-out frames whose columns have the dtypes and missing values that pandas offers."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from datetime import date, timedelta
from decimal import Decimal
from typing import Any

import numpy as np
import pandas as pd

NULLS: dict[str, Any] = {"no nulls": ..., "None": None, "NaN": np.nan, "NA": pd.NA}
_WORDS = np.array(["web", "shop", "01067", "", "Zürich", "phone", "fax"], dtype=object)
# The first rows of a training frame have only the lowest levels, and no missing values.
_PLAIN_ROWS, _LEVELS = 5, len(_WORDS)


@dataclass(frozen=True)
class Kind:
    # The values for an array of levels.
    values: Callable[[Any], Any]
    dtype: Any
    # The key of the function in `models.USES` that reads such a column.
    use: str
    has_nulls: bool = True


def _hours(levels: Any) -> Any:
    """Times around a change of daylight saving time."""
    return pd.Timestamp("2024-03-30 21:30") + pd.to_timedelta(levels * 7, unit="h")


KINDS = {
    "object": Kind(lambda it: _WORDS[it], object, "encode"),
    "str": Kind(lambda it: _WORDS[it], "str", "encode"),
    "string": Kind(lambda it: _WORDS[it], "string", "length"),
    "category": Kind(lambda it: _WORDS[it], pd.CategoricalDtype(list(_WORDS[::-1])), "codes"),
    "open category": Kind(lambda it: _WORDS[it], "category", "encode"),
    "int8": Kind(lambda it: it * 20, "int8", "overflow", has_nulls=False),
    "uint16": Kind(lambda it: it * 10_000, "uint16", "overflow", has_nulls=False),
    "Int32": Kind(lambda it: it + 1, "Int32", "bits"),
    "large int64": Kind(lambda it: it + 2**60 + 1, "int64", "bits", has_nulls=False),
    "bool": Kind(lambda it: it % 2 == 0, "bool", "invert", has_nulls=False),
    "boolean": Kind(lambda it: it % 2 == 0, "boolean", "invert"),
    "float32": Kind(lambda it: it / 10, "float32", "number"),
    "decimal": Kind(lambda it: [Decimal(int(each)).scaleb(-2) for each in it], object, "cents"),
    "seconds": Kind(_hours, "datetime64[s]", "ticks"),
    "nanoseconds": Kind(_hours, "datetime64[ns]", "ticks"),
    "zoned": Kind(lambda it: _hours(it).tz_localize("UTC"), "datetime64[ms, Europe/Berlin]", "hour"),
    "date": Kind(lambda it: [date(1969, 12, 29) + timedelta(int(each)) for each in it], object, "weekday"),
}


def frames(kinds: Sequence[str], nulls: str, seed: int) -> tuple[pd.DataFrame, Any, pd.DataFrame]:
    """Returns training rows, their labels and held-out rows. Each level and null affects the label."""
    random, count, training = np.random.default_rng(seed), 700, 600
    columns = {"amount": pd.Series(random.normal(0, 1, count))}
    score = columns["amount"].to_numpy() + random.normal(0, 0.5, count)
    for position, name in enumerate(kinds):
        kind, levels = KINDS[name], random.integers(0, _LEVELS, count)
        is_missing = (random.random(count) < 0.15) & (kind.has_nulls and nulls != "no nulls")
        levels[:_PLAIN_ROWS], is_missing[:_PLAIN_ROWS] = levels[:_PLAIN_ROWS] % 2, False
        score += np.where(is_missing, 3, random.normal(0, 1, _LEVELS)[levels])
        columns[f"column_{position}"] = _column(kind, levels, is_missing, NULLS[nulls])
    rows = pd.DataFrame(columns)
    labels = (score > np.median(score)).astype(int)
    return rows[:training], labels[:training], rows[training:].reset_index(drop=True)


def _column(kind: Kind, levels: Any, is_missing: Any, null: Any) -> pd.Series[Any]:
    if kind.dtype is not object:
        return pd.Series(kind.values(levels)).astype(kind.dtype).mask(is_missing)
    # scikit-learn's encoders reject `pd.NA`.
    null = None if null is pd.NA else null
    pairs = zip(kind.values(levels), is_missing, strict=True)
    return pd.Series([null if missing else value for value, missing in pairs], dtype=object)
