"""Calls a model object with the columns that the server provides."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

import numpy as np

from .. import _moved
from . import arguments, results
from .arguments import Columns, take
from .results import Outputs
from .signature import Signature

# A plain `CatBoost` returns margins by default, whereas its file applies the link function.
_CATBOOST_LINKS = {
    **dict.fromkeys(("Logloss", "CrossEntropy", "MultiClass", "MultiClassOneVsAll"), "Probability"),
    **dict.fromkeys(("Poisson", "Tweedie"), "Exponent"),
}


def is_from(model: object, package: str) -> bool:
    """Whether an object's class, or a base class, belongs to a package."""
    return any(kind.__module__.partition(".")[0] == package for kind in type(model).__mro__)


@dataclass(frozen=True)
class Predictor:
    """A model object and its signature."""

    model: Any
    signature: Signature

    def predict(self, columns: Columns, parameters: Mapping[str, str] | None = None) -> Outputs:
        """Returns one row of outputs per input row. Each parameter is JSON text."""
        values = {name: _parameter(name, text) for name, text in (parameters or {}).items()}

        def convert(part: Columns) -> Outputs:
            try:
                result = self.call(self.arguments(part), values)
            except MemoryError:
                raise
            except Exception as error:
                given = zip(self.signature.inputs, part, strict=True)
                floats = [
                    it.name for it, own in given if not it.is_optional and arguments.misfits(it, own).any()
                ]
                if not floats:
                    raise
                reason = f"`{floats[0]}` was passed as floats, because a value does not fit its dtype"
                raise ValueError(f"{reason}: {type(error).__name__}: {error}") from error
            return results.convert(self.signature, result, len(part[0]))

        if self.signature.is_row_by_row and len(columns[0]) > 1:
            return Outputs.concat([convert(take(columns, [row])) for row in range(len(columns[0]))])
        pairs = zip(self.signature.inputs, columns, strict=True)
        misfits = [mask for each, column in pairs for mask in arguments.separated(each, column)]
        if not misfits:
            return convert(columns)
        # A missing integer turns its column into floats, which must not affect other rows.
        groups = np.unique(np.column_stack(misfits), axis=0, return_inverse=True)[1].ravel()
        parts = [convert(take(columns, groups == group)) for group in range(groups.max() + 1)]
        return ungrouped(parts, groups)

    def arguments(self, columns: Columns) -> Any:
        """Converts columns to the types and layout that the model was trained with."""
        return arguments.build(self.signature, columns)

    def call(self, rows: Any, parameters: Mapping[str, Any] | None = None) -> Any:
        """Calls the model's method, and returns its result unchanged."""
        method, kind = getattr(self.model, self.signature.method), type(self.model).__name__
        if kind == "Booster" and is_from(self.model, "xgboost"):
            import xgboost

            return method(
                xgboost.DMatrix(rows, enable_categorical=True, feature_types=self.model.feature_types)
            )
        if kind == "CatBoost" and is_from(self.model, "catboost"):
            loss = self.model.get_all_params()["loss_function"].partition(":")[0]
            result = method(rows, prediction_type=_CATBOOST_LINKS.get(loss, "RawFormulaVal"))
            return result[:, 1] if loss in ("Logloss", "CrossEntropy") else result
        return method(rows, params=dict(parameters)) if parameters else method(rows)


def ungrouped(parts: list[Outputs], groups: Any) -> Outputs:
    """Restores the order of rows that were predicted by group. `groups` has the part of each row."""
    return Outputs.concat(parts).take(np.argsort(np.argsort(groups, kind="stable")))


def _parameter(name: str, text: str) -> Any:
    try:
        return json.loads(text)
    except ValueError:
        raise ValueError(f"parameter `{name}` must be a JSON value, or a list of up to 1,024") from None


if not TYPE_CHECKING:
    __getattr__ = _moved.function_lookup(__name__)
