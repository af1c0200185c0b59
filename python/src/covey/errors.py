"""Exceptions, each with a reason and a suggested next step.

Every error from a node maps to one of these. `code` is the node's stable error code.
"""

from __future__ import annotations

import inspect
import warnings

import grpc


class Error(Exception):
    """The base class of Covey errors. `reason` describes the problem and `next_step` how to fix it."""

    def __init__(self, reason: str, next_step: str, code: str = "") -> None:
        super().__init__(reason, next_step, code)
        self.reason = reason
        self.next_step = next_step
        self.code = code

    def __str__(self) -> str:
        return f"{self.reason}\nnext: {self.next_step}"


class InvalidError(Error):
    """A value is invalid. Nothing was changed."""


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


_NOT_FOUND_HINT = "see what there is, for instance with `covey status` or the verb's `list`"
_KINDS: dict[grpc.StatusCode, tuple[type[Error], str]] = {
    grpc.StatusCode.INVALID_ARGUMENT: (InvalidError, "nothing has changed; correct the value and repeat"),
    grpc.StatusCode.OUT_OF_RANGE: (InvalidError, "nothing has changed; correct the value and repeat"),
    grpc.StatusCode.NOT_FOUND: (NotFoundError, _NOT_FOUND_HINT),
    grpc.StatusCode.ALREADY_EXISTS: (AlreadyExistsError, "choose another name, or look at what is there"),
    grpc.StatusCode.ABORTED: (ConflictError, "look at what is there and repeat"),
    grpc.StatusCode.FAILED_PRECONDITION: (
        StateError,
        "nothing has changed; bring it into the state that the message asks for, then repeat",
    ),
    grpc.StatusCode.UNAUTHENTICATED: (
        UnauthenticatedError,
        "give a token with covey.connect(..., token=...) or COVEY_TOKEN, or log in with `covey login`",
    ),
    grpc.StatusCode.PERMISSION_DENIED: (PermissionDeniedError, "ask an admin for one of these roles"),
    grpc.StatusCode.UNAVAILABLE: (UnavailableError, "see `covey status`, and repeat"),
    grpc.StatusCode.RESOURCE_EXHAUSTED: (UnavailableError, "repeat in a moment, or ask for less at a time"),
    grpc.StatusCode.DEADLINE_EXCEEDED: (
        DeadlineError,
        "it may have been carried out: look, then repeat it, with a longer timeout if need be",
    ),
    grpc.StatusCode.UNIMPLEMENTED: (
        UnsupportedError,
        "the node runs another release; compare `covey.__version__` with `covey node list`",
    ),
}


def remark(text: str) -> None:
    """Emits a warning attributed to the caller of this package."""
    level, frame = 1, inspect.currentframe()
    while frame and frame.f_globals.get("__name__", "").startswith("covey."):
        level, frame = level + 1, frame.f_back
    warnings.warn(text, stacklevel=level)


def of_status(status: grpc.StatusCode, details: str, code: str) -> Error:
    """The exception for a gRPC status."""
    kind, next_step = _KINDS.get(status, (Error, "nothing more is known here; the node's log has the rest"))
    return kind(details or status.name.lower().replace("_", " "), next_step, code)
