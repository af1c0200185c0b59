"""Read consistency levels. The default is read-your-writes."""

from __future__ import annotations

import threading
from collections.abc import Iterable, Mapping
from datetime import timedelta
from typing import Literal, TypeAlias

from ..errors import InvalidError
from ..transport import effects
from ..transport.effects import Plan
from ..values.durations import Duration, duration_micros
from ..wire import common_pb2 as common

# `"local"` reads the responding node's state. `"linearizable"` sees every previously acknowledged write. A
# duration such as `"500ms"` bounds staleness. A mapping gives the minimum log position for each group. `None`
# sees at least this client's own writes.
Consistency: TypeAlias = Literal["local", "linearizable"] | str | timedelta | Mapping[int, int] | None

_POSITIONS, _OWN_WRITES = "positions", "own writes"
_POSITIONS_LOCK = threading.Lock()
_UNKNOWN = 2**64 - 1
_LOCAL = common.Consistency(local=common.Consistency.Local())


class Positions(dict[int, int]):
    """A log index for each group."""

    # Identifies the cluster; 0 if that is unknown.
    cluster: int = 0


def to_wire(positions: Mapping[int, int]) -> list[common.LogPosition]:
    """Converts positions to their protobuf messages."""
    cluster = positions.cluster if isinstance(positions, Positions) else 0
    return [
        common.LogPosition(cluster=cluster, group=group, index=index) for group, index in positions.items()
    ]


def consistency(requested: Consistency) -> Plan[common.Consistency]:
    """Converts a consistency level to its protobuf message, which the caller must not modify."""
    if requested is None:
        level: common.Consistency = (yield from effects.get_cache()).get(_OWN_WRITES, _LOCAL)
        return level
    if isinstance(requested, Mapping):
        return _at_least(requested)
    if requested == "local":
        return _LOCAL
    if requested == "linearizable":
        return common.Consistency(linearizable=common.Consistency.Linearizable())
    if not isinstance(requested, (str, timedelta)):
        raise InvalidError(
            f"`{requested}` is not a consistency level", "use local, linearizable, a duration or positions"
        )
    return common.Consistency(bounded_ms=duration_micros("consistency", requested) // 1_000)


def record_writes(positions: Mapping[int, int]) -> Plan[None]:
    """Records the log positions of this client's writes."""
    cache = yield from effects.get_cache()
    with _POSITIONS_LOCK:
        known = cache[_POSITIONS] = by_group([*to_wire(cache.get(_POSITIONS, {})), *to_wire(positions)])
        # Readers in other threads copy the message, so it is replaced and never modified.
        cache[_OWN_WRITES] = _at_least(known) if known else _LOCAL


def _at_least(positions: Mapping[int, int]) -> common.Consistency:
    return common.Consistency(at_least=common.Consistency.AtLeast(positions=to_wire(positions)))


def by_group(positions: Iterable[common.LogPosition]) -> Positions:
    """The highest position of each group. Those of another cluster than the last one's are dropped."""
    highest = Positions()
    for position in positions:
        if position.cluster not in (0, highest.cluster):
            if highest.cluster:
                highest.clear()
            highest.cluster = position.cluster
        highest[position.group] = max(position.index, highest.get(position.group, 0))
    return highest


def read_positions(points: Iterable[common.ReadPoint]) -> Positions:
    """The highest positions of these reads."""
    # Slicing a repeated field is faster than iterating over it.
    return by_group([position for point in points for position in point.positions[:]])


def incomplete_views(points: Iterable[common.ReadPoint]) -> list[str]:
    """The views that were incomplete after a recovery in any of these reads."""
    return sorted({view for point in points for view in point.incomplete_views[:]})


def lag_limit_micros(limit: Duration | None) -> int | None:
    """Converts a `max_input_lag` to its wire form, in which `"any"` is the largest number."""
    if limit is None:
        return None
    return _UNKNOWN if limit == "any" else duration_micros("max_input_lag", limit)


def input_lag(points: Iterable[common.ReadPoint]) -> float | None:
    """The largest input lag of these reads in seconds: infinite if unknown, and `None` if not requested."""
    reported = [point.input_lag_micros for point in points if point.HasField("input_lag_micros")]
    if not reported:
        return None
    return float("inf") if max(reported) == _UNKNOWN else max(reported) / 1e6


def staleness(points: Iterable[common.ReadPoint]) -> float:
    """Returns the maximum staleness of these reads in seconds; infinite if the node knows no leader yet."""
    micros = max([point.staleness_micros for point in points] or [0])
    return float("inf") if micros == _UNKNOWN else micros / 1e6
