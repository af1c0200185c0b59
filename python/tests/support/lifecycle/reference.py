"""The reference model: expected state, and features recounted from events. Times are in minutes."""

from __future__ import annotations

import math
from dataclasses import dataclass, field, replace
from statistics import fmean

HOUR, DAY = 60, 24 * 60
LIFETIME = 36_500_000 * DAY
# About a quarter of a second. Its multiples are exact both as floats and in microseconds.
TICK = 1 / 256
Vector = dict[str, float | None]


@dataclass(frozen=True)
class Column:
    # Identifies the column across renames.
    slot: int
    name: str
    type: str = "int32"
    renamed_from: str | None = None


@dataclass(frozen=True)
class Window:
    name: str
    slot: int
    function: str
    length: int
    offset: int = 0

    @property
    def tile(self) -> int:
        return 5 if self.length < 12 * HOUR else HOUR if self.length < 12 * DAY else DAY

    def span(self, at: float) -> tuple[float, float]:
        """The inclusive start and the exclusive end of its event times."""
        end = (at - self.offset) // self.tile * self.tile
        return end - self.length, end if self.offset else at


@dataclass(frozen=True)
class Definitions:
    """Everything that a dataset or a model version pins."""

    columns: tuple[Column, ...] = (Column(0, "amount"),)
    windows: tuple[Window, ...] = (
        Window("total", 0, "sum", 14 * DAY),
        Window("recent", 0, "count", 6 * HOUR),
    )
    ttl: int = DAY
    # The feature `scaled` is the first column multiplied by this.
    factor: int = 2

    @property
    def names(self) -> list[str]:
        return [each.name for each in self.columns] + [each.name for each in self.windows]

    def longer_than(self, history: float) -> set[str]:
        return {each.name for each in self.windows if each.offset + each.length + each.tile > history}

    def can_read(self, current: Definitions, retention: float) -> bool:
        """Whether a view with the current definitions keeps the data that these need."""
        slots = {each.slot for each in current.columns}
        return all(each.slot in slots for each in self.columns) and not self.longer_than(retention)


@dataclass(frozen=True)
class Event:
    key: int
    time: float
    created: float
    amount: int
    # The columns that the event has been pushed with.
    slots: frozenset[int] = frozenset()

    def value(self, slot: int) -> int | None:
        return self.amount + 7 * slot if slot in self.slots else None


@dataclass(frozen=True)
class Dataset:
    definitions: Definitions
    events: tuple[Event, ...]
    sha256: str


@dataclass
class Deployment:
    has_rollout: bool
    # The version that the alias points to.
    target: int
    stable: int
    # For these versions, 0 means none.
    candidate: int = 0
    rolled_back: int = 0
    previous: int = 0
    replicas: int = 1


@dataclass
class Feed:
    """A source whose files have a gross and a net amount, of which it stores one."""

    column: str = "gross"
    total: int = 0


@dataclass
class State:
    is_declared: bool = False
    definitions: Definitions = field(default_factory=Definitions)
    retention: float = math.inf
    # The shortest retention so far.
    history: float = math.inf
    # In order of arrival.
    events: list[Event] = field(default_factory=list)
    datasets: dict[int, Dataset] = field(default_factory=dict)
    # The dataset versions that were erased. They are still listed.
    erased: set[int] = field(default_factory=set)
    # The dataset version of each model version; 0 if it was imported or its dataset was erased.
    models: dict[int, int] = field(default_factory=dict)
    imported: dict[int, Definitions] = field(default_factory=dict)
    deployment: Deployment | None = None
    feed: Feed | None = None

    def pinned(self, version: int) -> Definitions:
        dataset = self.models[version]
        return self.datasets[dataset].definitions if dataset else self.imported[version]

    def servable(self) -> list[int]:
        return [each for each in self.models if self.pinned(each).can_read(self.definitions, self.retention)]

    def serving(self) -> set[int]:
        return {self.deployment.stable, self.deployment.candidate} - {0} if self.deployment else set()

    def store(self, event: Event) -> Event:
        """Adds an event with the current columns, or fills them in if it is already stored."""
        stored = replace(event, slots=event.slots | {each.slot for each in self.definitions.columns})
        if event in self.events:
            self.events[self.events.index(event)] = stored
        else:
            self.events.append(stored)
        return stored

    def features(self, definitions: Definitions, key: int, at: float) -> Vector:
        known = [each for each in self.events if each.key == key and max(each.time, each.created) < at]
        known.sort(key=lambda each: (each.time, each.created))
        is_fresh = known and known[-1].time + definitions.ttl >= at
        vector: Vector = {
            column.name: known[-1].value(column.slot) if is_fresh else None for column in definitions.columns
        }
        for window in definitions.windows:
            start, end = window.span(at)
            values = [each.value(window.slot) for each in known if start <= each.time < end]
            vector[window.name] = aggregate(window.function, [each for each in values if each is not None])
        vector["scaled"] = known[-1].amount * definitions.factor if is_fresh else None
        return vector | dict.fromkeys(definitions.longer_than(self.history))


def aggregate(function: str, values: list[int]) -> float | None:
    results: Vector = {"count": len(values), "sum": sum(values), "distinct_count": len(set(values))}
    if values:
        results |= {"min": min(values), "max": max(values), "mean": fmean(values), "last": values[-1]}
    return results.get(function)
