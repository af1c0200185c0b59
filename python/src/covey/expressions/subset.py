"""The events that match a condition, as the examples of a training set."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import TYPE_CHECKING, NoReturn

from ..calls import checked
from ..errors import ArgumentValueError, invalid_as
from ..values.durations import Timestamp
from . import building
from .columns import Field, Lookup
from .computed import row_sql
from .expression import Expression, require, walk

if TYPE_CHECKING:
    from .events import Events
    from .training_data import TrainingData


@dataclass(frozen=True, eq=False, repr=False)
class Subset:
    """The events for which a condition is true. It selects examples, and windows still see all events."""

    events: Events
    condition: Expression

    @classmethod
    def of(cls, events: Events, condition: Expression) -> Subset:
        """See `Events.where`."""
        subset = cls(events, require("where", condition, ("bool",)))
        for read in (it for it in walk(subset.condition) if isinstance(it, Lookup)):
            next_step = f"use only the columns of `{events.name}`, without windows and joins"
            raise ArgumentValueError(f"`where` cannot select events by `{read}`", next_step)
        row_sql("where", events, subset.condition)
        if not any(isinstance(it, Field) for it in walk(subset.condition)):
            reason = f"`where` has the condition {subset.condition}, which is the same for all events"
            raise ArgumentValueError(reason, f"pass an expression, such as {events.name}[COLUMN] > 0")
        return subset

    @checked
    def where(self, condition: Expression) -> Subset:
        """The events that also match this condition."""
        return Subset(self.events, self.condition & Subset.of(self.events, condition).condition)

    @checked
    def training_set(
        self,
        features: Iterable[Expression],
        *,
        label: object = None,
        since: Timestamp | None = None,
        until: Timestamp | None = None,
        name: str | None = None,
    ) -> TrainingData:
        """Like `Events.training_set`, with only these events as examples. Retraining keeps the condition.

        Args:
            features: Expressions over all events.
            label: The column to predict. The condition cannot read it.
            since: The time of the first example.
            until: The exclusive end of the examples.
            name: The name of the service, dataset and model. The default depends on the condition.
        """
        condition = row_sql("where", self.events, self.condition)
        return building.event_set(self.events, features, label, (since, until), name, condition)

    def __getattr__(self, name: str) -> NoReturn:
        reason = f"`where` only selects the examples of `training_set`, and has no attribute `{name}`"
        next_step = "build features from all events; to filter a window, write `by(KEY).where(condition)`"
        raise invalid_as(AttributeError, reason, next_step)

    def __repr__(self) -> str:
        return f"{self.events.name}.where({self.condition})"
