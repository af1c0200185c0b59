"""How fresh a read must be. By default a client sees what it has written itself."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from datetime import timedelta
from typing import Any, Literal, TypeAlias

from . import effects
from .effects import Plan
from .errors import InvalidError
from .lengths import micros_of
from .wire import common_pb2 as common

# `"local"`: as the answering node has it; `"linearizable"`: with every write that was acknowledged before; a
# length such as `"500ms"`: that old at most; positions by group: at least with these. Nothing: at least with
# what this client has written.
Consistency: TypeAlias = Literal["local", "linearizable"] | str | timedelta | Mapping[int, int] | None

_POSITIONS = "positions"
_UNKNOWN = 2**64 - 1


def consistency(wanted: Consistency) -> Plan[common.Consistency]:
    """The message for it."""
    if wanted is None:
        kept = yield from effects.recall()
        wanted = kept.get(_POSITIONS) or "local"
    if isinstance(wanted, Mapping):
        positions = [common.LogPosition(group=group, index=index) for group, index in wanted.items()]
        return common.Consistency(at_least=common.Consistency.AtLeast(positions=positions))
    if wanted == "local":
        return common.Consistency(local=common.Consistency.Local())
    if wanted == "linearizable":
        return common.Consistency(linearizable=common.Consistency.Linearizable())
    if not isinstance(wanted, (str, timedelta)):
        raise InvalidError(f"`{wanted}` is no consistency", "use local, linearizable, a length or positions")
    return common.Consistency(bounded_ms=micros_of("consistency", wanted) // 1_000)


def has_written(positions: Mapping[int, int]) -> Plan[None]:
    """Notes how far the logs are that this client has written to."""
    kept: dict[str, Any] = yield from effects.recall()
    known = kept.setdefault(_POSITIONS, {})
    for group, index in positions.items():
        known[group] = max(index, known.get(group, 0))


def by_group(positions: Iterable[common.LogPosition]) -> dict[int, int]:
    """The highest position of each group."""
    highest: dict[int, int] = {}
    for position in positions:
        highest[position.group] = max(position.index, highest.get(position.group, 0))
    return highest


def staleness(points: Iterable[common.ReadPoint]) -> float:
    """How old the oldest of these reads may be, in seconds; infinite if the node knows of no leader yet."""
    micros = max((point.staleness_micros for point in points), default=0)
    return float("inf") if micros == _UNKNOWN else micros / 1e6
