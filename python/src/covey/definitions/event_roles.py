"""What the columns of an entity's stored stream mean."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import KW_ONLY, dataclass

from ..errors import InvalidError
from ..values.arguments import Normalized
from ..values.durations import Duration, duration_micros
from ..wire import features_pb2 as features


@dataclass(frozen=True)
class Known(Normalized):
    """A column whose value becomes known `after` a delay, or `at` the time in another column."""

    column: str
    _: KW_ONLY
    after: Duration | None = None
    at: str | None = None

    def wire(self) -> features.KnownColumn:
        """Converts this definition to its protobuf message."""
        if self.after is not None and self.at is None:
            return features.KnownColumn(column=self.column, after_micros=duration_micros("after", self.after))
        if self.at is not None and self.after is None:
            return features.KnownColumn(column=self.column, at=self.at)
        raise InvalidError(f"`{self.column}` has `after` {self.after!r} and `at` {self.at!r}", "pass one")


@dataclass(frozen=True, kw_only=True)
class EventRoles(Normalized):
    """The `events` of an entity. Nodes apply them to every write, as for `Client.events`."""

    # Several columns from which the join key is generated. Defaults to the join key.
    id: Sequence[str] = ()
    time: str | None = None
    arrived: str | None = None
    known: Sequence[Known] = ()
    # The names that `Client.events` has shortened.
    long_names: Sequence[str] = ()

    def wire(self) -> features.EventRoles:
        """Converts this definition to its protobuf message."""
        return features.EventRoles(
            id=self.id,
            time=self.time or "",
            arrived=self.arrived or "",
            known=[it.wire() for it in sorted(self.known, key=lambda it: it.column)],
            long_names=self.long_names,
        )
