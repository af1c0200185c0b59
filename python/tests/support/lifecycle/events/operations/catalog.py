"""Declares and edits the stream, its views and the service."""

from __future__ import annotations

import itertools
from dataclasses import replace

import covey

from ...reference import DAY, HOUR, LIFETIME
from ...registry import pick
from ..definitions import CARD, SHOP, View
from ..project import ENTITIES, Project
from ..reference import Routing, State
from ..registry import operation

_ROUTINGS = (Routing.STORED, Routing.FORWARDED, Routing.KEYLESS, Routing.STORED, Routing.STORED)
_WINDOWS = list(itertools.product(("max", "sum", "count", "last"), (6 * HOUR, HOUR, DAY, LIFETIME)))


@operation(when=lambda state: not state.is_declared)
def declare(project: Project, choice: int) -> None:
    names = map(project.name, ENTITIES)
    project.client.apply(*(covey.Entity(name=name, join_keys={name: "int64"}) for name in names))
    declare_stream(project, choice)
    project.state.is_declared = True


def declare_stream(project: Project, choice: int) -> None:
    """Starts without events, and with both views or only that of the cards."""
    state = project.state
    state.routing = pick(_ROUTINGS, choice)
    kinds = pick(((CARD, SHOP), (CARD,)), choice // len(_ROUTINGS))
    state.stream, state.received = [], {kind: [] for kind in kinds if not state.is_stored}
    views = tuple(_new_view(project, kind) for kind in kinds)
    project.apply(replace(state.definitions, views=views, renamed_from=None))


@operation(3, when=lambda state: len(state.definitions.views) == 1)
def add_view(project: Project, _choice: int) -> None:
    """A stored stream fills the view. Otherwise its producer pushes the history to the view's own name."""
    state = project.state
    project.apply(state.definitions.with_view(_new_view(project, SHOP)))
    if not state.is_stored:
        state.received[SHOP] = [each for each in state.stream if each.shop is not None]
        if state.received[SHOP]:
            rows = project.rows(state.received[SHOP]).drop_columns([project.name(CARD)])
            project.client.push(project.view(SHOP), rows, strict=True)


def _without_fee(state: State) -> list[View]:
    return [each for each in state.definitions.views if not each.has_fee]


@operation(when=_without_fee)
def take_column(project: Project, choice: int) -> None:
    """A derived view takes another column of its stream, and has it for all earlier events."""
    view = pick(_without_fee(project.state), choice)
    project.apply(project.state.definitions.with_view(replace(view, has_fee=True)))


@operation(2)
def rename_column(project: Project, _choice: int) -> None:
    current = project.state.definitions
    renamed = replace(current, amount=f"amount{next(project.numbers)}", renamed_from=current.amount)
    project.apply(renamed, atomic=True)


@operation(3)
def redefine_window(project: Project, choice: int) -> None:
    """The window keeps its name. It may return to an earlier definition, whose logged values count again."""
    current = project.state.definitions
    function, length = pick(_WINDOWS, choice // 2)
    view = replace(pick(current.views, choice), function=function, length=length)
    project.apply(current.with_view(view))


@operation(2)
def edit_expression(project: Project, choice: int) -> None:
    project.apply(replace(project.state.definitions, factor=pick((100, 2, 3), choice)))


@operation()
def replace_service(project: Project, choice: int) -> None:
    """Continues with a service of another name, whose expressions may differ."""
    current, old = project.state.definitions, project.service
    project.apply(replace(current, service=next(project.numbers), factor=pick((100, current.factor), choice)))
    project.remove_service(old)


def _new_view(project: Project, kind: str) -> View:
    return View(kind, next(project.numbers), has_fee=not project.state.is_stored)
