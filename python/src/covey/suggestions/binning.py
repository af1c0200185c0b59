"""Reduces a feature to one byte per example."""

from __future__ import annotations

from dataclasses import dataclass

import numpy as np

from .arrays import Floats, Integers

BINS = 64
# The tails have narrower bins, because rare labels often depend on extreme values.
_TAIL = np.geomspace(0.0005, 0.04, 11)
_QUANTILES = np.concatenate([_TAIL, np.linspace(0.06, 0.94, BINS - 2 - 2 * len(_TAIL)), 1 - _TAIL[::-1]])


@dataclass(frozen=True)
class Binned:
    """The bin of each example. Bin 0 holds the nulls."""

    bins: Integers
    is_ordered: bool


def to_bins(values: Floats, split: int, *, is_categorical: bool) -> Binned:
    """Bins values by the first `split`: numbers by quantile, and categories by frequency."""
    is_null = np.isnan(values)
    seen = values[:split][~is_null[:split]]
    if is_categorical:
        codes = np.where(is_null, 0, values).astype(np.int64)
        counts = np.bincount(seen.astype(np.int64), minlength=codes.max() + 1)
        bins = np.minimum(np.argsort(np.argsort(-counts, kind="stable")), BINS - 2)[codes].astype(np.uint8)
    else:
        edges = np.unique(np.sort(seen)[(_QUANTILES * len(seen)).astype(np.int64)]) if len(seen) else seen
        # For so few edges, vectorized comparisons are faster than binary searches.
        bins = (values > edges[:, None]).view(np.uint8).sum(0, dtype=np.uint8)
    return Binned((bins + 1) * ~is_null, not is_categorical)
