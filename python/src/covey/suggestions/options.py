"""The arguments of a search, checked against the stream before any event is read."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from typing import get_args

from ..errors import InvalidError
from ..expressions.names import find_column
from ..values.durations import duration_micros
from .examples import Task
from .space import WINDOWS
from .windows import DAY, LIFETIME

FEATURES_MAX, GROUPINGS_MAX = 100, 32
VALUE_TYPES = ("bool", "int32", "int64", "float32", "float64", "string")
TIME_TYPES = ("timestamp", "date")


@dataclass(frozen=True)
class Stream:
    """The declaration of a stream."""

    # The type of each column, without the event's ID and time.
    types: Mapping[str, str]
    # The columns that become known later, each with a time column's name or a delay.
    known: Mapping[str, object]
    pii: Collection[str] = ()


@dataclass(frozen=True)
class Options:
    """The arguments of `suggest`, with times in microseconds."""

    stream: Stream
    label: str
    keys: list[tuple[str, ...]] | None = None
    exclude: Collection[str] = ()
    trust: Collection[str] = ()
    task: Task | None = None
    since: int | None = None
    until: int | None = None
    max_window: str = LIFETIME
    max_features: int = 20
    # Whether the cluster has windows over expressions and by row count.
    has_computed_features: bool = True

    def __post_init__(self) -> None:
        self._check_columns()
        self._check_keys()
        if self.task is not None and self.task not in get_args(Task):
            raise InvalidError(f"task: `{self.task}` is unknown", f"use one of {', '.join(get_args(Task))}")
        if type(self.max_features) is not int or not 1 <= self.max_features <= FEATURES_MAX:
            raise InvalidError(
                f"max_features: `{self.max_features}` is not valid",
                f"pass an integer from 1 to {FEATURES_MAX}",
            )
        if self.since is not None and self.until is not None and self.since >= self.until:
            raise InvalidError("since: it is not before `until`", "pass an earlier time")
        shortest = duration_micros("window", WINDOWS[0])
        if self.max_window != LIFETIME and duration_micros("max_window", self.max_window) < shortest:
            raise InvalidError(f"max_window: `{self.max_window}` is too short", f"pass at least {WINDOWS[0]}")

    def columns(self) -> list[str]:
        """The columns to read."""
        unused = {*self.exclude, *self.stream.known.values()} - {self.label}
        types = self.stream.types
        return [it for it in types if it not in unused and types[it] in VALUE_TYPES + TIME_TYPES]

    def earliest(self) -> int | None:
        """The time of the first event that a window can include."""
        if self.since is None or self.max_window == LIFETIME:
            return None
        return self.since - duration_micros("max_window", self.max_window) - DAY

    def key_columns(self) -> list[str]:
        """The columns that `keys` names."""
        return [column for keys in self.keys or [] for column in keys]

    def _check_columns(self) -> None:
        types = self.stream.types
        named = {
            "label": [self.label],
            "keys": self.key_columns(),
            "exclude": self.exclude,
            "trust": self.trust,
        }
        for argument, columns in named.items():
            for column in columns:
                find_column(argument, column, types)
        if types[self.label] not in VALUE_TYPES:
            raise InvalidError(
                f"label: `{self.label}` has the type {types[self.label]}",
                "use a column of booleans, numbers or strings",
            )

    def _check_keys(self) -> None:
        if self.keys and (
            len(self.keys) > GROUPINGS_MAX or any(not 0 < len(it) == len(set(it)) for it in self.keys)
        ):
            raise InvalidError(
                f"keys: `{self.keys}` is not valid",
                f"pass up to {GROUPINGS_MAX} columns, or tuples of different columns",
            )
        for column in self.key_columns():
            kind = self.stream.types[column]
            problems = {
                "is not known when the event occurs": column == self.label or column in self.stream.known,
                f"has the type {kind}": kind not in ("string", "int64"),
                "is PII, and keys are never masked": column in self.stream.pii,
                "is also in `exclude`": column in self.exclude,
            }
            for problem, applies in problems.items():
                if applies:
                    raise InvalidError(f"keys: `{column}` {problem}", "use another string or int64 column")
