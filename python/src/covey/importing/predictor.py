"""Calls a model object with the columns that the server provides.

Verification and the Python runtime both call models through this module.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, TypeAlias

import numpy as np
import numpy.typing as npt

from .signature import Input, Signature

# One array per input: float64 with NaN, or strings with None.
Columns: TypeAlias = Sequence[npt.NDArray[Any]]
Matrix: TypeAlias = npt.NDArray[np.float64]

# A plain `CatBoost` returns margins by default, whereas its file applies the link function.
_CATBOOST_LINKS = {
    **dict.fromkeys(("Logloss", "CrossEntropy", "MultiClass", "MultiClassOneVsAll"), "Probability"),
    **dict.fromkeys(("Poisson", "Tweedie"), "Exponent"),
}


def is_from(model: object, package: str) -> bool:
    """Whether an object's class, or a base class, belongs to a package."""
    return any(kind.__module__.partition(".")[0] == package for kind in type(model).__mro__)


def take(columns: Columns, rows: Any) -> Columns:
    """Selects rows by slice, indexes or mask."""
    return [column[rows] for column in columns]


@dataclass(frozen=True)
class Predictor:
    """A model object and its signature."""

    model: Any
    signature: Signature

    def predict(self, columns: Columns) -> Matrix:
        """Returns one row of outputs per input row."""
        pairs = zip(self.signature.inputs, columns, strict=True)
        misfits = [mask for each, column in pairs if (mask := _misfits(each, column)).any()]
        if not misfits:
            return self.to_matrix(self.call(self.arguments(columns)), len(columns[0]))
        # A missing integer turns its column into floats, which must not affect other rows.
        groups = np.unique(np.column_stack(misfits), axis=0, return_inverse=True)[1].ravel()
        outputs = np.empty((len(groups), len(self.signature.outputs)))
        for group in range(groups.max() + 1):
            rows = np.flatnonzero(groups == group)
            outputs[rows] = self.to_matrix(self.call(self.arguments(take(columns, rows))), len(rows))
        return outputs

    def arguments(self, columns: Columns) -> Any:
        """Converts columns to the types and layout that the model was trained with."""
        inputs = self.signature.inputs
        typed = [_typed(each, column) for each, column in zip(inputs, columns, strict=True)]
        if self.signature.layout == "column":
            return typed[0]
        if self.signature.layout == "matrix":
            return np.column_stack(typed)
        import pandas as pd

        return pd.DataFrame({each.name: column for each, column in zip(inputs, typed, strict=True)})

    def call(self, rows: Any) -> Any:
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
        return method(rows)

    def to_matrix(self, result: Any, rows: int) -> Matrix:
        """Converts a result to numbers. Labels become 1 for their class and 0 for the others."""
        values, outputs = to_array(result, rows), self.signature.outputs
        if self.signature.answer == "classes" and values.shape[1] == 1:
            matches = values.astype(str) == np.array(outputs)
            if not matches.any(axis=1).all():
                label = values[~matches.any(axis=1)][0, 0]
                raise ValueError(f"the model returned `{label}`, which is not one of its `classes` {outputs}")
            values = matches
        if values.shape[1] != len(outputs):
            raise ValueError(
                f"the model returned {values.shape[1]} outputs per row instead of {len(outputs)}"
            )
        return values.astype(np.float64)


def to_array(result: Any, rows: int) -> npt.NDArray[Any]:
    """Converts a model's result to a 2-D array with this number of rows."""
    if hasattr(result, "toarray"):
        result = result.toarray()
    elif isinstance(result, dict):
        result = np.column_stack(list(result.values()))
    elif isinstance(result, list) and result and np.ndim(result[0]) == 2:
        # A multi-output classifier returns one matrix per target.
        result = np.hstack(result)
    values = np.atleast_1d(np.asarray(result))
    if len(values) != rows and rows != 1:
        raise ValueError(f"the model returned {len(values)} results for {rows} rows")
    return values.reshape(rows, -1)


def _misfits(spec: Input, values: npt.NDArray[Any]) -> Any:
    """The rows whose value does not fit an integer or boolean input."""
    if spec.categories is not None or spec.dtype not in ("int64", "bool"):
        return np.False_
    if spec.dtype == "bool":
        return (values != 0) & (values != 1)
    return (values != np.rint(values)) | (np.abs(values) >= 2.0**63)


def _typed(spec: Input, values: npt.NDArray[Any]) -> Any:
    if spec.categories is None and spec.dtype not in ("string", "timestamp"):
        return values.astype("float64" if _misfits(spec, values).any() else spec.dtype)
    if spec.categories is None and spec.is_text and not spec.missing_as_none:
        return np.array([np.nan if value is None else value for value in values], dtype=object)
    import pandas as pd

    if spec.categories is not None:
        codes = {category: code for code, category in enumerate(spec.categories)}
        dtype = pd.CategoricalDtype(list(spec.categories), spec.ordered)
        return pd.Categorical.from_codes([codes.get(value, -1) for value in values.tolist()], dtype=dtype)
    if spec.is_text:
        return pd.Series(values, dtype=object)
    return pd.DatetimeIndex(values.astype("datetime64[us]"), tz="UTC").tz_convert(spec.time_zone)
