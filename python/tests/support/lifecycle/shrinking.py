"""Minimizes a failing sequence by delta debugging."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from .registry import Step


def shrink(steps: list[Step], fails: Callable[[list[Step]], bool]) -> list[Step]:
    """Returns a sequence that still fails, and in which no step can be removed or have its choice reset."""
    tried: set[tuple[Step, ...]] = set()
    while True:
        for candidate in _simplifications(steps):
            if tuple(candidate) not in tried and fails(candidate):
                steps = candidate
                break
            tried.add(tuple(candidate))
        else:
            return steps


def _simplifications(steps: list[Step]) -> Iterator[list[Step]]:
    size = len(steps)
    while size := size // 2:
        for start in range(0, len(steps), size):
            yield steps[:start] + steps[start + size :]
    for index, step in enumerate(steps):
        if step.choice:
            yield [*steps[:index], Step(step.operation), *steps[index + 1 :]]
