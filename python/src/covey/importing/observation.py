"""Finds the fitted estimators that a model uses, by watching one call. A wrapper does not declare them."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from types import FrameType
from typing import Any

import numpy as np

_METHODS = frozenset(("predict", "predict_proba", "decision_function", "transform", "inplace_predict"))
_ESTIMATORS_MAX = 10_000


@dataclass(frozen=True)
class Observation:
    """What happened during a call."""

    # The objects whose prediction methods ran, and the estimators within them.
    estimators: list[Any]
    # The class names and the result of each `predict_proba` that ran, outermost first.
    probabilities: list[tuple[list[str], Any]]

    def classes_of(self, values: Any) -> list[str] | None:
        """The classes of the `predict_proba` that has returned this matrix, if one did."""
        return next((names for names, found in self.probabilities if _is_close(values, found)), None)

    def class_of(self, values: Any) -> tuple[str, list[str]] | None:
        """The class whose probabilities these are, and all classes, if a `predict_proba` returned them."""
        for names, found in self.probabilities:
            for index in reversed(range(len(names))):
                if _is_close(np.ravel(values), found[:, index]):
                    return names[index], names
        return None


def observe(model: object, call: Callable[[], Any]) -> tuple[Any, Observation]:
    """Returns the result of a call to a model, and what it did."""
    seen: dict[int, Any] = {id(model): model}
    probabilities: list[tuple[list[str], Any]] = []

    def on_event(frame: FrameType, event: str, result: Any) -> None:
        name = frame.f_code.co_name
        if event != "return" or name not in _METHODS or (estimator := frame.f_locals.get("self")) is None:
            return
        seen[id(estimator)] = estimator
        if name == "predict_proba" and isinstance(result, np.ndarray) and result.ndim == 2:
            classes = getattr(estimator, "classes_", ())
            if np.shape(classes) == result.shape[1:] and len(classes) > 1:
                probabilities.insert(0, ([str(each) for each in classes], result.copy()))

    previous = sys.getprofile()
    if previous is not None and not callable(previous):
        # A profiler that is written in C cannot be restored.
        return call(), Observation(list(_with_parts(seen.values())), [])
    sys.setprofile(on_event)
    try:
        result = call()
    finally:
        sys.setprofile(previous)
    return result, Observation(list(_with_parts(seen.values())), probabilities)


def held_estimators(model: object) -> list[Any]:
    """The estimators that a model holds, for one that cannot be called yet."""
    return list(_with_parts([model, *filter(_may_hold_estimators, getattr(model, "__dict__", {}).values())]))


def _with_parts(objects: Iterable[Any]) -> Iterator[Any]:
    """An estimator may run its parts in other threads or processes."""
    pending = list(objects)
    known = {id(each) for each in pending}
    while pending and len(known) < _ESTIMATORS_MAX:
        each = pending.pop()
        if isinstance(each, (list, tuple)):
            parts = list(each[:_ESTIMATORS_MAX])
        else:
            yield each
            parts = list(getattr(each, "__dict__", {}).values()) if hasattr(each, "fit") else []
        new = [it for it in parts if id(it) not in known and _may_hold_estimators(it)]
        known.update(map(id, new))
        pending += new


def _may_hold_estimators(value: object) -> bool:
    return isinstance(value, (list, tuple)) or (hasattr(value, "fit") and not isinstance(value, type))


def _is_close(values: Any, probabilities: Any) -> bool:
    return np.shape(values) == probabilities.shape and np.allclose(values, probabilities, rtol=0, atol=1e-6)
