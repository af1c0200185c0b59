"""An endpoint's drift reports and prediction log, in the user's names."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

import pyarrow as pa

from ..frame import Frame
from .declaring import Catalog
from .expression import prediction
from .user_names import UserNames

if TYPE_CHECKING:
    from ..client import Client

# Follows the user's name of an input, if the report uses that name for something else.
_INPUT = " (input)"


def with_names(client: Client, drift: Frame) -> Frame:
    """Adds the column `name` to a drift report."""
    stored: list[str | None] = drift["feature"].to_pylist()
    names = _input_names(client, filter(None, stored))
    column = pa.array([it and names[it] for it in stored], pa.string())
    return Frame(drift.arrow.append_column("name", column))


def alerts(client: Client, stored: Frame) -> Frame:
    """Renames the features in drift alerts."""
    table = stored.arrow
    lists = {name: table[name].to_pylist() for name in ("features", "faults")}
    names = _input_names(client, (it for rows in lists.values() for row in rows for it in row))
    for name, rows in lists.items():
        renamed = pa.array([[names[it] for it in row] for row in rows], table[name].type)
        table = table.set_column(table.column_names.index(name), name, renamed)
    return Frame(table)


def stored_input(client: Client, inputs: Iterable[str], name: str) -> str:
    """The stored name of the input or output that a drift report has under this `name`."""
    stored = {it: key for key, it in _input_names(client, [*inputs, prediction.column]).items()}
    # Another version may have the feature. If none does, the node reports it.
    return stored.get(name, name)


def predictions(client: Client, log: Frame) -> Frame:
    """Renames the columns of a prediction log, and drops those that features are only computed from."""
    names = UserNames.of(Catalog(client))
    names.add_escaped(log.columns)
    columns = [it for it in log.columns if it not in names.intermediates]
    kept = {it for it in columns if names.feature(it) == it}
    renamed = _distinct(names, columns, kept)
    return Frame(log.arrow.select(columns).rename_columns([renamed[it] for it in columns]))


def _input_names(client: Client, inputs: Iterable[str]) -> dict[str, str]:
    stored = list(dict.fromkeys(inputs))
    names = UserNames.of(Catalog(client))
    names.add_escaped(stored)
    return _distinct(names, stored, {prediction.column, *(it for it in stored if names.feature(it) == it)})


def _distinct(names: UserNames, stored: Iterable[str], kept: set[str]) -> dict[str, str]:
    """The user's name of each stored one. The `kept` names stand for themselves."""
    taken = set(kept)
    result = {}
    for each in stored:
        name = names.feature(each)
        while each not in kept and name in taken:
            name += _INPUT
        taken.add(name)
        result[each] = name
    return result
