"""Compares the translation of an on-demand view with its Python function, on a temporary node."""

from __future__ import annotations

import ast
import math
import socket
import tempfile
import warnings
from collections.abc import Iterable, Mapping
from contextlib import ExitStack
from datetime import datetime, timezone
from pathlib import Path
from random import Random
from typing import Any

import pyarrow as pa

from .. import start
from ..client import Client
from ..definitions import FeatureService
from ..errors import Error
from ..expressions.expression import Constant, Expression, Operation, Variable, walk
from ..expressions.names import quoted
from ..values.columns import TIMESTAMP
from .functions import UntranslatableError

_ROWS = 300
_NULL_ODDS = 0.1
_TOLERANCE = 1e-9
_TYPES = {
    "bool": pa.bool_(),
    "int64": pa.int64(),
    "float64": pa.float64(),
    "string": pa.string(),
    "timestamp": TIMESTAMP,
}
_SAMPLES: dict[str, list[Any]] = {
    "bool": [True, False],
    "int64": [0, 1, -1, 2, -7, 30, 1_000],
    "float64": [0.0, 1.0, -1.0, 0.5, -2.5, 0.125, 19.99, 1_000.0],
    "string": ["", "a", "Ab c", "Élan"],
    "timestamp": [datetime(2024, 2, 23 + it, 3 * it, 30, tzinfo=timezone.utc) for it in range(7)],
}


def to_sql(node: Expression, names: Mapping[str, str] | None = None) -> str:
    """An expression in SQL. `names` renames its inputs."""
    if isinstance(node, Operation):
        return node.sql.format(*(to_sql(it, names) for it in node.operands))
    if isinstance(node, Variable):
        return quoted(names[node.column] if names else node.column)
    assert isinstance(node, Constant)  # noqa: S101 (functions yield no other leaves)
    return node.sql


class Checker(ExitStack):
    """Starts its node for the first view, and removes it on exit."""

    _client: Client | None = None

    def check(self, view: Any, inputs: Mapping[str, Variable], outputs: Mapping[str, Expression]) -> None:
        """Raises `UntranslatableError` with an example, unless the node and the function agree."""
        samples = _samples(inputs, outputs.values())
        try:
            results = self._evaluate(samples, inputs, outputs)
        except Error as error:
            raise UntranslatableError(f"its translation could not be checked: {error.reason}") from error
        compared = 0
        for number, result in enumerate(results):
            row = samples.slice(number, 1)
            expected = _original(view, row)
            if expected is None:
                continue
            compared += 1
            for name, node in outputs.items():
                if not _is_equal(expected[name], result[name]):
                    raise UntranslatableError(_difference(name, node, row, expected[name], result[name]))
        if compared < _ROWS // 10:
            raise UntranslatableError("its function raises an exception for most sample rows")

    def _evaluate(
        self, samples: pa.Table, inputs: Mapping[str, Variable], outputs: Mapping[str, Expression]
    ) -> list[dict[str, Any]]:
        client = self._node()
        names = {it.column: f"input_{number}" for number, it in enumerate(inputs.values())}
        request = {names[it.column]: it.type for it in inputs.values()}
        sql = {f"output_{number}": to_sql(it, names) for number, it in enumerate(outputs.values())}
        client.apply(FeatureService("check", request=request, transformations=sql), progress=False)
        result = client.features("check", samples.rename_columns(list(request)), time="now")
        return [dict(zip(outputs, (row[it] for it in sql), strict=True)) for row in result.to_pylist()]

    def _node(self) -> Client:
        if self._client is None:
            directory = self.enter_context(tempfile.TemporaryDirectory())
            # Other clients look for the user's node on the default port.
            with socket.create_server(("127.0.0.1", 0)) as unused:
                port = unused.getsockname()[1]
            self._client = self.enter_context(start(Path(directory) / "node", port=port))
        return self._client


def _samples(inputs: Mapping[str, Variable], outputs: Iterable[Expression]) -> pa.Table:
    """Rows that combine ordinary values, nulls, and values at and around the function's constants."""
    pools = {kind: list(values) for kind, values in _SAMPLES.items()}
    for constant in (it for node in outputs for it in walk(node) if isinstance(it, Constant)):
        value = ast.literal_eval(constant.code)
        if constant.type == "string":
            pools["string"] += [value, value.upper(), f"{value}x"]
        elif constant.type != "bool" and abs(value) < 2**31:
            pools["float64"] += [float(value), value - 0.25, value + 0.25]
            pools["int64"] += [int(value), int(value) - 1, int(value) + 1]
    random = Random(0)  # noqa: S311 (sample values)
    columns = {}
    for name, variable in inputs.items():
        pool = pools[variable.type]
        values = random.choices([None, *pool], [len(pool) * _NULL_ODDS, *[1] * len(pool)], k=_ROWS)
        columns[name] = pa.array(values, _TYPES[variable.type])
    return pa.table(columns)


def _original(view: Any, row: pa.Table) -> dict[str, Any] | None:
    """The function's result for one row, or None if it raises an exception, as for a null in Python mode."""
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")
        try:
            if view.mode != "python":
                return dict(view.transform_arrow(row).to_pylist()[0])
            result = view.transform_dict(row.to_pydict())
            return {
                it.name: result[it.name] if view.singleton else result[it.name][0] for it in view.features
            }
        except Exception:
            # The function is the user's, and may raise any type.
            return None


def _is_equal(expected: Any, found: Any) -> bool:
    """Covey has null for infinity and NaN."""
    if isinstance(expected, float) and not math.isfinite(expected):
        return found is None
    if isinstance(expected, (int, float)) and isinstance(found, (int, float)):
        return math.isclose(expected, found, rel_tol=_TOLERANCE, abs_tol=_TOLERANCE**2)
    return bool(expected == found)


def _difference(name: str, node: Expression, row: pa.Table, expected: object, found: object) -> str:
    read = dict.fromkeys(it.name for it in walk(node) if isinstance(it, Variable))
    values = ", ".join(f"{it}={row[it][0].as_py()!r}" for it in read)
    return f"for {values}, `{name}` is {expected!r} in Python, but would be {found!r} in SQL"
