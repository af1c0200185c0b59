"""Pushes, re-pushes and corrects rows."""

from __future__ import annotations

import random
from dataclasses import replace

from ..checks import warns
from ..project import KEYS, Project
from ..reference import DAY, HOUR, TICK, Event, State
from ..registry import operation, pick

# With the largest burst, an entity stays below the 1,024 values up to which `distinct_count` is exact.
_EVENTS_BEFORE_BURST_MAX = 400


@operation(2)
def push(project: Project, choice: int) -> None:
    # The ten-minute grid puts events on window boundaries, on read times and on each other.
    _push_new(project, choice, range(10, 8 * HOUR, 10))


@operation()
def backfill_rows(project: Project, choice: int) -> None:
    _push_new(project, choice, range(8 * HOUR, 17 * DAY, HOUR))


@operation(3, when=lambda state: state.is_declared and len(state.events) <= _EVENTS_BEFORE_BURST_MAX)
def burst(project: Project, choice: int) -> None:
    """Pushes enough rows within seconds to be sealed and tiled, around a read time or a window's start."""
    generator = random.Random(choice)  # noqa: S311 (test data)
    key, at = generator.choice(project.examples)
    starts = [each.span(at)[0] for each in project.state.definitions.windows]
    center = generator.choice([at, at, *(each for each in starts if each > project.origin - 17 * DAY)])
    ticks = generator.choice((2, 8, 40))
    offsets = sorted(generator.randrange(-ticks, ticks) for _ in range(generator.randint(40, 300)))
    times = [center + offset * TICK for offset in offsets]
    events = [Event(key, time, time, next(project.numbers)) for time in times]
    # The first rows arrive singly, so that they are sealed after they were stored.
    for event in events[:5]:
        project.push([event])
    middle = generator.randrange(6, len(events))
    for part in generator.sample([events[5:middle], events[middle:]], 2):
        project.push(part)


def _bursts(state: State) -> list[Event]:
    return [each for each in state.events if each.time % 1]


@operation(2, when=_bursts)
def push_into_burst(project: Project, choice: int) -> None:
    """Pushes late rows and corrections. Some became known only after the burst's read time."""
    generator, events = random.Random(choice), []  # noqa: S311 (test data)
    for old in generator.choices(_bursts(project.state), k=generator.choice((1, 3, 12))):
        time = old.time + generator.choice((0, TICK))
        created = min(time + generator.choice((0, 3 * TICK, HOUR)), project.origin - 1)
        events.append(Event(old.key, time, created, next(project.numbers)))
    project.push(events)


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
