"""Keeps the servers and the generator on different cores."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager

ALL = frozenset(os.sched_getaffinity(0))
SERVERS, GENERATOR = frozenset({min(ALL)}), frozenset({max(ALL)})


@contextmanager
def pinned(cores: frozenset[int]) -> Iterator[None]:
    """Pins this thread. The processes that it starts meanwhile stay on these cores."""
    before = os.sched_getaffinity(0)
    os.sched_setaffinity(0, cores)
    try:
        yield
    finally:
        os.sched_setaffinity(0, before)
