"""Exceptions, each with a reason and a suggested next step.

Every error from a node maps to one of these. `code` is the node's stable error code.
"""

from __future__ import annotations

import functools
import inspect
import re
import warnings
from typing import Any

import grpc

from .presentation.display import printable


class Error(Exception):
    """The base class of Covey errors. `reason` describes the problem and `next_step` how to fix it."""

    def __init__(self, reason: str, next_step: str, code: str = "") -> None:
        # A second base, such as `OSError`, would give the arguments another meaning.
        Exception.__init__(self, reason, next_step, code)
        self.reason = reason
        self.next_step = next_step
        self.code = code

    def __str__(self) -> str:
        return printable(f"{self.reason}\nnext: {self.next_step}", multiline=True)


class InvalidError(Error):
    """A value is invalid. Nothing was changed."""


class ArgumentTypeError(InvalidError, TypeError):
    """An argument is missing, unknown or of the wrong type."""


class ArgumentValueError(InvalidError, ValueError):
    """An argument has the right type, but an invalid value."""


class ColumnNotFoundError(InvalidError, KeyError):
    """A table has no such column."""


class NotFoundError(Error):
    """The named object does not exist."""


class AlreadyExistsError(Error):
    """The name is already in use."""


class ConflictError(Error):
    """The request conflicts with a concurrent change."""


class StateError(Error):
    """The current state does not allow the operation. Nothing was changed."""


class UnauthenticatedError(Error):
    """The cluster requires valid credentials."""


class PermissionDeniedError(Error):
    """The caller lacks the required permission."""


class UnavailableError(Error):
    """No node can serve the request now. A retry may succeed."""


class DeadlineError(UnavailableError):
    """The deadline was exceeded. The request may still have taken effect."""


class UnsupportedError(Error):
    """The node runs a release that does not support the call."""


class StaleReadWarning(UserWarning):
    """A result uses a node's local state, or the `incomplete_views` of a stream that is being recovered.

    `staleness` is its maximum age in seconds; infinite if unknown.
    """

    def __init__(
        self, text: str, staleness: float = float("inf"), incomplete_views: tuple[str, ...] = ()
    ) -> None:
        super().__init__(text)
        self.staleness = staleness
        self.incomplete_views = incomplete_views


_NOT_FOUND_HINT = "check the name, for example with `Client.list`"
_ERRORS_BY_STATUS: dict[grpc.StatusCode, tuple[type[Error], str]] = {
    grpc.StatusCode.INVALID_ARGUMENT: (InvalidError, "nothing has changed; correct the value and retry"),
    grpc.StatusCode.OUT_OF_RANGE: (InvalidError, "nothing has changed; correct the value and retry"),
    grpc.StatusCode.NOT_FOUND: (NotFoundError, _NOT_FOUND_HINT),
    grpc.StatusCode.ALREADY_EXISTS: (
        AlreadyExistsError,
        "choose another name, or inspect the existing resource",
    ),
    grpc.StatusCode.ABORTED: (ConflictError, "check the current state and retry"),
    grpc.StatusCode.FAILED_PRECONDITION: (
        StateError,
        "nothing has changed; meet the precondition in the message, then retry",
    ),
    grpc.StatusCode.UNAUTHENTICATED: (
        UnauthenticatedError,
        "pass `token` to covey.connect or covey.start, set COVEY_TOKEN for covey.connect, or log in with "
        "`covey login`",
    ),
    grpc.StatusCode.PERMISSION_DENIED: (PermissionDeniedError, "ask an admin for this permission"),
    grpc.StatusCode.UNAVAILABLE: (UnavailableError, "see `Client.doctor` or `covey status`, and retry"),
    grpc.StatusCode.RESOURCE_EXHAUSTED: (UnavailableError, "retry shortly, or send smaller requests"),
    grpc.StatusCode.DEADLINE_EXCEEDED: (
        DeadlineError,
        "the request may have succeeded: check, then retry with a longer timeout if needed",
    ),
    grpc.StatusCode.UNIMPLEMENTED: (
        UnsupportedError,
        "the node runs a different version; compare `covey.__version__` with `covey node list`",
    ),
}
# The API's field at the start of a message, and the endings that Python writes differently.
_FIELD = re.compile(r"^((?:\w+ `[^`]*`: )?)([\w.\[\]]+)(?=(?: of [\w ]+ `[^`]*`)? is invalid: )")
_PYTHON_FIELDS = {
    r"_micros$": "",
    r"\bdata_type$": "type",
    r"(?<=\]\.)condition$": "where",
    r"\bspine\.(view|served|grid)\.(?=from|until|timestamp)": "spine.",
    r"(?<=spine\.)from$": "since",
    r"\bgate_(?=metric|margin)": "gate.",
    r"\btext_parameters\b": "parameters",
}


def invalid_as(base: type[Exception], reason: str, next_step: str, code: str = "") -> InvalidError:
    """An `InvalidError` that is also a `base`, for programs that catch that type."""
    kind: type = base
    return _combined(kind)(reason, next_step, code)


@functools.cache
def _combined(base: type) -> type[InvalidError]:
    for declared in (ArgumentTypeError, ArgumentValueError, ColumnNotFoundError):
        if base in declared.__bases__:
            return declared

    def reduce(error: Error) -> tuple[Any, ...]:
        return invalid_as, (base, error.reason, error.next_step, error.code)

    return type(InvalidError.__name__, (InvalidError, base), {"__reduce__": reduce, "__module__": __name__})


def _python_field(found: re.Match[str]) -> str:
    field = found[2]
    for pattern, replacement in _PYTHON_FIELDS.items():
        field = re.sub(pattern, replacement, field)
    return found[1] + field


def warn(text: str | Warning) -> None:
    """Emits a warning attributed to the caller of this package."""
    level, frame = 1, inspect.currentframe()
    while frame and frame.f_globals.get("__name__", "").startswith("covey."):
        level, frame = level + 1, frame.f_back
    warnings.warn(printable(text, multiline=True) if isinstance(text, str) else text, stacklevel=level)


def from_status(status: grpc.StatusCode, details: str, code: str) -> Error:
    """The exception for a gRPC status."""
    error_type, next_step = _ERRORS_BY_STATUS.get(status, (Error, "see the node's log for details"))
    if status == grpc.StatusCode.PERMISSION_DENIED and "start every node with --allow-" in (details or ""):
        next_step = "use a location that the nodes allow, or restart them with this option"
    elif status == grpc.StatusCode.PERMISSION_DENIED and "the share was revoked" in (details or ""):
        next_step = "have the view shared again, or remove the dependency"
    elif status == grpc.StatusCode.PERMISSION_DENIED and "owner `" in (details or ""):
        next_step = "the owner needs this access, not the caller; see `Client.list_owners`"
    elif status == grpc.StatusCode.PERMISSION_DENIED and "; these would" in (details or ""):
        next_step = "ask an admin for one of these roles"
    if status == grpc.StatusCode.UNAVAILABLE and "it was garbage-collected" in (details or ""):
        next_step = "attach the new upload to a run or a model version to keep it"
    reason = _FIELD.sub(_python_field, details or status.name.lower().replace("_", " "))
    reason = reason.replace("`from`, `until`", "`since`, `until`")
    return error_type(reason, next_step, code)
