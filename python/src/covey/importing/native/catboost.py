"""Exports CatBoost models with the input types that CatBoost does not record."""

from __future__ import annotations

import json
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Any

# The metadata entry that the server reads.
_OPTIONS = "covey_inputs"
# CatBoost rejects NaN categories and advises converting them to strings.
_MISSING_CATEGORY = "nan"


def serialize(model: Any, is_text: Sequence[bool]) -> bytes:
    """Returns the model's JSON file. Categorical inputs take strings where `is_text`, otherwise integers.

    Raises:
        ValueError: If the model cannot be exported, or `is_text` does not fit its inputs.
    """
    data = _export(model)
    names, categorical = model.feature_names_, set(model.get_cat_feature_indices())
    if len(is_text) != len(names):
        raise ValueError(f"the CatBoost model has {len(names)} inputs, but {len(is_text)} were given")
    for index, name in enumerate(names):
        if is_text[index] and index not in categorical:
            raise ValueError(f"input `{name}` has strings, but is not in the model's `cat_features`")
    if not categorical:
        return data
    options = {
        "missing_category": _MISSING_CATEGORY,
        **json.loads(model.get_metadata().get(_OPTIONS, "{}")),
        "integer_categories": [index for index in sorted(categorical) if not is_text[index]],
    }
    file = json.loads(data)
    file["model_info"][_OPTIONS] = json.dumps(options)
    return json.dumps(file, separators=(",", ":")).encode()


def thresholds(model: Any) -> dict[int, list[float]]:
    """Returns the split thresholds of the numeric inputs, by input position."""
    return {index: list(borders) for index, borders in model.get_borders().items()}


def _export(model: Any) -> bytes:
    if not model.is_fitted():
        raise ValueError(f"the {type(model).__name__} is not fitted")
    if model.get_text_feature_indices() or model.get_embedding_feature_indices():
        raise ValueError("CatBoost `text_features` and `embedding_features` have no native implementation")
    with tempfile.TemporaryDirectory() as directory:
        path = Path(directory) / "model.json"
        model.save_model(str(path), format="json")
        return path.read_bytes()
