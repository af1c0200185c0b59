"""Explains a method that does not exist, such as one from pandas."""

from __future__ import annotations

from typing import TYPE_CHECKING, NoReturn

from ..errors import invalid_as

_EQUIVALENTS = {
    "groupby": "by(KEY)",
    "group_by": "by(KEY)",
    "merge": "join(table)",
    "head": "history()",
    "to_pandas": "history().to_pandas()",
    "filter": "where(condition)",
    "median": "quantile(0.5, WINDOW)",
    "kurt": "kurtosis(WINDOW)",
    "skewness": "skew(WINDOW)",
    "nunique": "n_unique(WINDOW)",
    "rolling": "mean(WINDOW)",
    "ewm": "decayed_mean(HALF_LIFE)",
    "shift": "lag(1)",
    "value_counts": "top_k(K, WINDOW)",
    "astype": "cast(TYPE)",
    "fillna": "fill_null(value)",
    "isna": "is_null()",
    "isin": "is_in(values)",
    "dt": "hour()",
}


class Guided:
    """Answers an unknown attribute with the methods that exist."""

    # A type checker would otherwise accept any attribute.
    if not TYPE_CHECKING:

        def __getattr__(self, name: str) -> NoReturn:
            kind, equivalent = type(self), _EQUIVALENTS.get(name, "")
            methods = [it for it in dir(kind) if not it.startswith("_") and callable(getattr(kind, it))]
            steps = [f"write `.{equivalent}`"] if equivalent.partition("(")[0] in methods else []
            has_columns = hasattr(kind, "__getitem__") and not hasattr(kind, "alias")
            steps += [f"for a column, write `[{name!r}]`"] if has_columns else []
            steps += [f"the methods are: {', '.join(methods)}"] if methods else []
            raise invalid_as(AttributeError, f"{kind.__name__} has no attribute `{name}`", "; ".join(steps))
