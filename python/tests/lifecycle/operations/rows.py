"""Pushes, re-pushes and corrects rows."""

from __future__ import annotations

import random
from dataclasses import replace

from ..checks import warns
from ..project import KEYS, Project
from ..reference import DAY, HOUR, Event
from ..registry import operation, pick


@operation(2)
def push(project: Project, choice: int) -> None:
    # The ten-minute grid puts events on window boundaries, on read times and on each other.
    _push_new(project, choice, range(10, 8 * HOUR, 10))


@operation()
def backfill_rows(project: Project, choice: int) -> None:
    _push_new(project, choice, range(8 * HOUR, 17 * DAY, HOUR))


@operation(3, when=lambda state: state.events)
def re_push(project: Project, choice: int) -> None:
    project.push(project.state.events[:: pick((1, 2), choice)])


@operation(when=lambda state: state.events)
def correct(project: Project, choice: int) -> None:
    old = pick(project.state.events, choice)
    project.push([replace(_correction(project, old), created=min(old.created + HOUR, project.origin - 1))])


@operation(when=lambda state: state.events)
def correct_and_undo(project: Project, choice: int) -> None:
    """Pushes A, B and A with equal timestamps. B stays, with a warning."""
    events = project.state.events
    index = choice % len(events)
    project.push([events[index]])
    project.push([_correction(project, events[index])])
    with warns("later correction"):
        project.push([events[index]])


def _correction(project: Project, event: Event) -> Event:
    return Event(event.key, event.time, event.created, next(project.numbers))


def _push_new(project: Project, choice: int, ages: range) -> None:
    generator = random.Random(choice)  # noqa: S311 (test data)
    events = []
    for key in KEYS * 2:
        time = project.origin - generator.choice(ages)
        created = min(time + generator.choice((0, 0, HOUR)), project.origin - 1)
        events.append(Event(key, time, created, next(project.numbers)))
    project.push(events)
