"""Pushes, corrects, moves and deletes events."""

from __future__ import annotations

import tempfile
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path

import pyarrow.parquet as pq

from ...checks import warns
from ...registry import pick
from ..definitions import CARD, SHOP
from ..payments import Payments
from ..project import KEYS, Project
from ..reference import Routing, State, Version, current
from ..registry import operation


def correctable(state: State) -> list[Version]:
    """Includes replaced versions and those of deleted events, so a correction can revive an event."""
    return [] if state.routing is Routing.KEYLESS else [each for each in state.stream if not each.is_deletion]


@operation(2)
def push(project: Project, choice: int) -> None:
    """Some payments have no shop. After a rename, the producer may still use the old name."""
    payments = Payments(project, choice)
    versions = [payments.new((*KEYS, *KEYS, None)) for _ in range(8)]
    project.push(versions, pick(project.state.definitions.accepted_names, choice))


def _delivered(state: State) -> list[Version]:
    return [each for each in state.stream if not each.is_erased]


@operation(2, when=_delivered)
def push_again(project: Project, choice: int) -> None:
    """Delivers all versions again, including the recorded ones, from the client or from a file."""
    versions = _delivered(project.state)
    if choice % 2 == 0:
        project.push(versions)
        return
    with tempfile.TemporaryDirectory() as directory:
        file = Path(directory) / "payments.parquet"
        pq.write_table(project.rows(versions), file)
        project.cluster.cli("feature", "push", project.stream, f"--file={file}", "--strict")
    project.state.store(versions)


@operation(3, when=correctable)
def correct(project: Project, choice: int) -> None:
    """Changes amounts, event times and join keys, in any order of their created times."""
    payments, versions = Payments(project, choice), []
    for old in payments.random.choices(correctable(project.state), k=4):
        card, shop = (payments.random.choice(each) for each in ((old.card, *KEYS), (old.shop, None, *KEYS)))
        versions.append(replace(payments.revise(old), card=card, shop=shop))
    project.push(versions)


@operation(when=correctable)
def correct_with_equal_times(project: Project, choice: int) -> None:
    old = pick(correctable(project.state), choice)
    project.push([replace(old, card=pick(KEYS, choice), fee=next(project.numbers))])


@operation(when=lambda state: state.is_declared and state.routing is not Routing.KEYLESS)
def push_newest_first(project: Project, choice: int) -> None:
    """The oldest version arrives last, and was created at its event time."""
    payments = Payments(project, choice)
    new = payments.new()
    newest = payments.supersede(new)
    project.push([newest])
    project.push([replace(new, created=new.time)])


@operation(2, when=lambda state: correctable(state) and current(state.stream))
def move(project: Project, choice: int) -> None:
    """Moves a payment to another shop. A stream that is not stored warns that the former one keeps it."""
    state = project.state
    old = pick(current(state.stream), choice)
    shop = pick([each for each in KEYS if each != old.shop], choice)
    moved = replace(Payments(project, choice).supersede(old), shop=shop)
    has_event = {
        kind: any((each.id, each.key(kind)) == (moved.id, moved.key(kind)) for each in versions)
        for kind, versions in state.received.items()
    }
    is_missed = old.shop is not None and has_event == {CARD: True, SHOP: False}
    with warns(f"`{project.view(SHOP)}` does not have") if is_missed else nullcontext():
        project.push([moved])


@operation(2, when=correctable)
def delete_event(project: Project, choice: int) -> None:
    """A stored stream needs only the ID."""
    deletion = Payments(project, choice).delete(pick(correctable(project.state), choice))
    project.push([replace(deletion, card=None, shop=None) if project.state.is_stored else deletion])
