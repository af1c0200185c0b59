"""Bulk loads, which replace all rows of a view atomically."""

from __future__ import annotations

from asyncio import CancelledError
from collections.abc import Callable
from contextlib import suppress
from typing import TypeVar

from ..errors import Error
from ..transport import api, effects
from ..transport.effects import Plan
from ..wire import features_pb2 as features

T = TypeVar("T")


def replace(view: str, send: Callable[[int], Plan[T]]) -> Plan[T]:
    """Switches the view to the rows that `send` writes to a new load. Any failure abandons the load."""
    load = (yield from effects.call(api.BEGIN_LOAD, features.BeginLoadRequest(view=view))).load
    try:
        result = yield from send(load)
        yield from effects.call(api.END_LOAD, features.EndLoadRequest(view=view, load=load))
    except (Exception, KeyboardInterrupt, CancelledError):
        yield from abandon(view, load)
        raise
    return result


def abandon(view: str, load: int) -> Plan[None]:
    """Discards an open load and releases its quota. If the cluster is unreachable, the load expires."""
    with suppress(Error):
        yield from effects.call(api.END_LOAD, features.EndLoadRequest(view=view, load=load, abandon=True))
