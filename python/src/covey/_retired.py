"""Released functions that their modules no longer define. `_moved.function_lookup` provides them."""

from __future__ import annotations

import importlib
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt
from packaging.requirements import InvalidRequirement, Requirement

from .errors import InvalidError
from .importing.mlflow_models import _flavor
from .importing.predictor import Predictor, is_from
from .importing.signature import DIMENSION_MAX, Category, Input, Signature, vector_outputs
from .importing.trained_inputs import categories, names
from .runtime.pickling import distributions


def method(directory: Path) -> str | None:
    """The method named by the metadata `covey.method`, or by a `pyfunc_predict_fn` other than the default."""
    model = importlib.import_module("mlflow.models").Model.load(str(directory))
    if requested := (model.metadata or {}).get("covey.method"):
        return str(requested)
    name = model.flavors.get("python_function", {}).get("predict_fn")
    return None if name == "predict" or _flavor(model.flavors) == "pyfunc" else name


def describe_vector(predictor: Predictor, rows: Any) -> Signature:
    """Completes the signature of a model whose outputs are the components of one vector."""
    width = to_array(predictor.call(rows), len(rows)).shape[1]
    if not 2 <= width <= DIMENSION_MAX:
        reason = f"vector: the model returns {width} outputs per row"
        raise InvalidError(reason, f"a vector has 2 to {DIMENSION_MAX} components")
    return replace(predictor.signature, outputs=vector_outputs(width))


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


def parse_requirement(line: str) -> Requirement:
    """Parses one pip requirement."""
    try:
        return Requirement(line)
    except InvalidRequirement:
        reason = f"requirements: `{line}` is not a requirement"
        raise InvalidError(reason, "use `name`, `name==1.2` or `name @ URL`") from None


def pins(packages: Iterable[str]) -> list[str]:
    """Requirements for the installed versions of these top-level packages."""
    return [f"{it.name}=={it.version.partition('+')[0]}" for it in distributions(packages)]


def observed_categories(estimators: Sequence[Any], inputs: Sequence[Input]) -> dict[str, list[Category]]:
    """The categories that the boosted trees within a model were trained on, by feature name."""
    by_name = {each.name: each for each in inputs}
    found: dict[str, list[Category]] = {}
    for estimator in (it for it in estimators if is_from(it, "xgboost") or is_from(it, "lightgbm")):
        # An unfitted template has no names, and LightGBM may not show which columns are categorical.
        with suppress(Exception):
            features = [by_name.get(name, Input(name)) for name in names(estimator)[0]]
            found |= {features[at].name: values for at, values in categories(estimator, features).items()}
    return found
