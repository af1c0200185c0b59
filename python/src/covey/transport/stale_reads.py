"""Lets read-only operations use a node's local state while there is no quorum, and warns when they do."""

from __future__ import annotations

import functools
from collections.abc import Callable, Iterable
from typing import Any, ParamSpec, TypeVar

from .. import errors
from ..wire import common_pb2 as common
from . import api
from .effects import Call, Plan

P = ParamSpec("P")
T = TypeVar("T")

_STALENESS_MS = "covey-staleness-ms"
_INCOMPLETE_VIEWS = "covey-incomplete-views"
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
    headers = {name: value for name, value in metadata or () if name in (_STALENESS_MS, _INCOMPLETE_VIEWS)}
    if not headers:
        return
    views = tuple(headers[_INCOMPLETE_VIEWS].split(",")) if _INCOMPLETE_VIEWS in headers else ()
    # A degraded node also marks its responses to writes, which a quorum has confirmed.
    if views or rpc.allows_stale or rpc.method.path == api.PREDICT.path:
        millis = headers.get(_STALENESS_MS, "")
        _warn(int(millis) / 1_000 if millis.isdigit() else float("inf"), views)


def warn_if_old(point: common.ReadPoint) -> None:
    """Like `warn_if_stale`, for a message of a stream, which has no metadata of its own."""
    micros = point.staleness_micros
    if micros > _STALE_AFTER_MICROS:
        _warn(float("inf") if micros == _UNKNOWN_MICROS else micros / 1e6, tuple(point.incomplete_views))


def _warn(staleness: float, incomplete_views: tuple[str, ...]) -> None:
    text = _WARNING
    if incomplete_views:
        names = ", ".join(incomplete_views)
        text = f"this result may lack events, because these views are incomplete after a recovery: {names}"
    errors.warn(errors.StaleReadWarning(text, staleness, incomplete_views))
