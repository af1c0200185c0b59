"""Exports LightGBM models, whose files list pandas categories without naming their columns."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import Any

from ..signature import Input
from .conversion import UnsupportedError
from .graph import Column, Table


def serialize(model: Any, inputs: Sequence[Input]) -> bytes | None:
    """Returns the text file, or `None` if a reader could assign its categories to the wrong columns."""
    text: str = _booster(model).model_to_string()
    positions = {str(position) for position, each in enumerate(inputs) if each.categories is not None}
    declared = set(text.partition("[categorical_feature: ")[2].partition("]")[0].split(",")) - {""}
    if len(declared) >= len(positions) and not positions <= declared:
        return None
    return text.encode()


def embed(model: Any, table: Table, *, is_raw: bool) -> list[Column]:
    """Records a `model` step that receives category codes."""
    booster = _booster(model)
    columns = list(table.columns)
    positions = [position for position, each in enumerate(columns) if each.categories is not None]
    lists = booster.pandas_categorical or []
    if len(lists) != len(positions):
        raise UnsupportedError(
            f"the LightGBM model has {len(lists)} pandas categoricals, but its inputs have {len(positions)}"
        )
    for position, categories in zip(positions, lists, strict=True):
        columns[position] = columns[position].codes(categories)
    text = booster.model_to_string().rpartition("\npandas_categorical:")[0]

    def splits() -> Iterator[tuple[int, float]]:
        lines = (re.findall(f"^{name}=(.*)", text, re.MULTILINE) for name in ("split_feature", "threshold"))
        for features, thresholds in zip(*lines, strict=True):
            yield from zip(map(int, features.split()), map(float, thresholds.split()), strict=True)

    width = booster.num_model_per_iteration()
    columns = [column.astype("float64") for column in columns]
    results = table.graph.embed(text.encode(), {"width": width, "raw": is_raw}, columns, splits)
    if is_raw and "\naverage_output\n" in text:
        # A random forest's raw score is the sum of its trees, but its margin is their average.
        return [result * (text.count("\nTree=") // width) for result in results]
    return results


def _booster(model: Any) -> Any:
    return model if hasattr(model, "model_to_string") else model.booster_
