"""Declares and edits feature definitions."""

from __future__ import annotations

import itertools
import math
from dataclasses import replace

import covey

from ..checks import rejected
from ..project import KEYS, Project
from ..reference import DAY, HOUR, LIFETIME, Column, Definitions, Window
from ..registry import operation, pick

# Windows and retentions are days apart, so no outcome depends on how long the test takes.
_LENGTHS = (60 * DAY, HOUR, 6 * HOUR, DAY, 14 * DAY)
_RETENTIONS = (math.inf, 20 * DAY, 90 * DAY)
_FUNCTIONS = ("sum", "count", "min", "max", "mean", "last", "distinct_count")


@operation(when=lambda state: not state.is_declared)
def declare(project: Project, choice: int) -> None:
    state = project.state
    state.retention = state.history = pick(_RETENTIONS, choice)
    project.client.apply(
        covey.Entity(name=project.entity, join_keys={project.key: "int64"}),
        covey.FeatureView(name=project.labels, entity=project.entity, columns=[covey.Column("y", "float64")]),
        *project.catalog(state.definitions, state.retention),
    )
    project.push_labels(KEYS)
    state.is_declared = True


@operation(2)
def edit_expression(project: Project, choice: int) -> None:
    _edit(project, replace(project.state.definitions, factor=pick((100, 2, 3), choice)))


@operation(2)
def backfill_window(project: Project, choice: int) -> None:
    """Adds an aggregate. Its values must be exact both during and after the backfill."""
    current = project.state.definitions
    window = _window(f"w{next(project.numbers)}", current, choice)
    _edit(project, replace(current, windows=(*current.windows, window)))


@operation()
def backfill_offset_or_lifetime_window(project: Project, choice: int) -> None:
    current = project.state.definitions
    window = _window(f"w{next(project.numbers)}", current, choice // 3)
    window = replace(window, offset=2 * window.tile) if choice % 3 else replace(window, length=LIFETIME)
    _edit(project, replace(current, windows=(*current.windows, window)))


@operation(when=lambda state: state.is_declared and state.definitions.windows)
def redefine_window(project: Project, choice: int) -> None:
    current = project.state.definitions
    old = pick(current.windows, choice)
    windows = (_window(old.name, current, choice) if each == old else each for each in current.windows)
    _edit(project, replace(current, windows=tuple(windows)))


@operation(when=lambda state: state.is_declared and state.definitions.windows)
def drop_window(project: Project, choice: int) -> None:
    current = project.state.definitions
    old = pick(current.windows, choice)
    _edit(project, replace(current, windows=tuple(each for each in current.windows if each != old)))


@operation(2)
def add_column(project: Project, choice: int) -> None:
    current, slot = project.state.definitions, next(project.numbers)
    column = Column(slot, f"c{slot}", pick(("int32", "float32"), choice))
    _edit(project, replace(current, columns=(*current.columns, column)))


@operation(2, when=lambda state: len(state.definitions.columns) > 1)
def drop_column(project: Project, choice: int) -> None:
    current = project.state.definitions
    slot = pick(current.columns[1:], choice).slot
    columns = tuple(each for each in current.columns if each.slot != slot)
    windows = tuple(each for each in current.windows if each.slot != slot)
    _edit(project, replace(current, columns=columns, windows=windows))


@operation()
def rename_column(project: Project, choice: int) -> None:
    old = pick(project.state.definitions.columns, choice)
    _edit_column(project, replace(old, name=f"c{next(project.numbers)}", renamed_from=old.name))


@operation()
def widen_column(project: Project, choice: int) -> None:
    old = pick(project.state.definitions.columns, choice)
    _edit_column(project, replace(old, type=old.type.replace("32", "64")))


@operation()
def change_ttl(project: Project, choice: int) -> None:
    _edit(project, replace(project.state.definitions, ttl=pick((2 * HOUR, DAY, 3 * DAY), choice)))


@operation()
def change_retention(project: Project, choice: int) -> None:
    """Also drops the windows that no longer fit."""
    current, retention = project.state.definitions, pick(_RETENTIONS, choice)
    windows = tuple(each for each in current.windows if each.name not in current.longer_than(retention))
    _edit(project, replace(current, windows=windows), retention)


def _window(name: str, definitions: Definitions, choice: int) -> Window:
    column, function, length = pick(
        list(itertools.product(definitions.columns, _FUNCTIONS, _LENGTHS)), choice
    )
    if function == "distinct_count" and column.type.startswith("float"):
        function = "count"
    return Window(name, column.slot, function, length)


def _edit_column(project: Project, column: Column) -> None:
    current = project.state.definitions
    columns = tuple(column if each.slot == column.slot else each for each in current.columns)
    _edit(project, replace(current, columns=columns))


def _edit(project: Project, definitions: Definitions, retention: float | None = None) -> None:
    state = project.state
    retention = retention or state.retention
    if definitions.longer_than(retention):
        retention = math.inf if definitions.longer_than(_RETENTIONS[-1]) else _RETENTIONS[-1]
    objects = project.catalog(definitions, retention)
    removes_features = not set(state.definitions.names) <= set(definitions.names)
    # A rolled-back target can be promoted at any time, so it needs its data too.
    deployed = state.serving() | ({state.deployment.target} if state.deployment else set())
    if all(state.pinned(each).can_read(definitions, retention) for each in deployed):
        project.client.apply(*objects, atomic=removes_features)
        state.definitions, state.retention = definitions, retention
        state.history = min(state.history, retention)
    else:
        with rejected(project.deployment):
            project.client.apply(*objects, atomic=removes_features)
