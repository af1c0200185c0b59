"""Lets read-only operations use a node's local state while there is no quorum, and warns when they do."""

from __future__ import annotations

import functools
from collections.abc import Callable, Iterable
from typing import Any, ParamSpec, TypeVar

from .. import errors
from . import api
from .effects import Call, Plan

P = ParamSpec("P")
T = TypeVar("T")

_STALENESS_MS = "covey-staleness-ms"
# The staleness above which a node sets that header, and the value for an unknown one.
_STALE_AFTER_MICROS, _UNKNOWN_MICROS = 2_000_000, 2**64 - 1
# The text is constant, so that Python shows it once per call site.
_WARNING = "no quorum has confirmed the node's state: this result uses local state, which may be outdated"


def read_only(operation: Callable[P, Plan[T]]) -> Callable[P, Plan[T]]:
    """The same operation, with calls that allow stale reads. It must not base a change on what it reads."""

    @functools.wraps(operation)
    def wrapped(*args: P.args, **kwargs: P.kwargs) -> Plan[T]:
        plan = operation(*args, **kwargs)
        result: Any = None
        step: Callable[[Any], Any] = plan.send
        while True:
            try:
                effect = step(result)
            except StopIteration as done:
                value: T = done.value
                return value
            if isinstance(effect, Call):
                effect.allows_stale = True
            try:
                result = yield effect
                step = plan.send
            except (errors.Error, KeyboardInterrupt) as error:
                result, step = error, plan.throw

    return wrapped


def warn_if_stale(rpc: Call[Any], metadata: Iterable[Any] | None) -> None:
    """Warns if a response's metadata shows that the node used its local state."""
    # A degraded node also marks its responses to writes, which a quorum has confirmed.
    if not rpc.allows_stale and rpc.method.path != api.PREDICT.path:
        return
    for name, value in metadata or ():
        if name == _STALENESS_MS:
            staleness = int(value) / 1_000 if value.isdigit() else float("inf")
            errors.warn(errors.StaleReadWarning(_WARNING, staleness))


def warn_if_old(staleness_micros: int) -> None:
    """Like `warn_if_stale`, for a message of a stream, which has no metadata of its own."""
    if staleness_micros > _STALE_AFTER_MICROS:
        staleness = float("inf") if staleness_micros == _UNKNOWN_MICROS else staleness_micros / 1e6
        errors.warn(errors.StaleReadWarning(_WARNING, staleness))
