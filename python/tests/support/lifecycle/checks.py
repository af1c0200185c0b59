"""The names of the invariants, and the assertions that report them."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from enum import Enum

import covey
from support.launcher import CheckError

_thread = threading.local()


class Invariant(Enum):
    PREDICTION = "a version's prediction changes only when its input data does"
    TRAINING = "online features equal training features"
    RECOUNT = "features equal a recount of the events"
    READABLE = "features stay readable"
    ARTIFACTS = "referenced artifacts are readable, and datasets rebuild identically"
    DOCTOR = "doctor reports exactly the deployments that cannot serve"
    ROLLBACK = "a rolled-back version stays out"
    DEPLOYMENT = "a deployment serves with the requested versions and settings"
    ARRIVAL = "a prediction sees the events that arrived before it"
    RETRY = "a retry returns the first result"
    RULES = "rules read the features of the serving version"
    LOG = "the log and its training sets have what was served, with its labels"
    DEFINITION = "no training set column holds values of two definitions"
    TABLE = "a followed table reads as it was at the time"
    OUTCOME = "an operation succeeds, warns or is rejected as the reference predicts"


class ViolationError(CheckError):
    def __init__(self, invariant: Invariant, detail: str) -> None:
        super().__init__(f"{invariant.value}: {detail}")
        self.invariant = invariant


def require(invariant: Invariant, condition: object, detail: str) -> None:
    if not condition:
        raise ViolationError(invariant, detail)


def equal(invariant: Invariant, actual: object, expected: object, subject: str) -> None:
    if actual != expected:
        raise ViolationError(invariant, f"{subject}: got {actual}, expected {expected}")


@contextmanager
def succeeds(invariant: Invariant) -> Iterator[None]:
    try:
        yield
    except covey.Error as error:
        raise ViolationError(invariant, f"{type(error).__name__}: {error.reason}") from error


@contextmanager
def rejected(mentioning: str) -> Iterator[None]:
    try:
        yield
    except (covey.InvalidError, covey.StateError) as error:
        require(Invariant.OUTCOME, mentioning in error.reason, f"`{mentioning}` is not in: {error.reason}")
    else:
        raise ViolationError(Invariant.OUTCOME, f"expected a rejection that mentions `{mentioning}`")


def record_warning(message: Warning | str, *_: object, **__: object) -> None:
    """Replaces `warnings.showwarning`, because `pytest.warns` is not thread-safe."""
    getattr(_thread, "warnings", []).append(str(message))


@contextmanager
def warns(mentioning: str, *, expected: bool = True) -> Iterator[None]:
    _thread.warnings = []
    yield
    has_warned = any(mentioning in each for each in _thread.warnings)
    equal(Invariant.OUTCOME, has_warned, expected, f"warning `{mentioning}` in {_thread.warnings}")
