"""Draws new payments and further versions of them."""

from __future__ import annotations

import random
from collections.abc import Iterable
from dataclasses import replace

from ..reference import HOUR
from .project import KEYS, Project
from .reference import Version

# A payment and a correction can be further apart than the shorter windows.
_TIMES = range(10 * HOUR)
_DELAYS = (0, 0, 1, 30, 3 * HOUR)


class Payments:
    """No two payments share an event time, because the order of such rows in a derived view is arbitrary."""

    def __init__(self, project: Project, choice: int) -> None:
        self.random = random.Random(choice)  # noqa: S311 (test data)
        self._numbers = project.numbers
        self._known = list(project.state.stream)

    def new(self, shops: Iterable[int | None] = KEYS) -> Version:
        time, number = self.random.choice(self._free_times()), next(self._numbers)
        card, shop = self.random.choice(KEYS), self.random.choice(list(shops))
        return self._keep(Version(number, time, time + self.random.choice(_DELAYS), card, shop, number))

    def late_burst(self, count: int) -> list[Version]:
        """Consecutive payments of one card. The first arrives after the last has happened."""
        free, card = self._free_times(), self.random.choice(KEYS)
        start, spacing = self.random.randrange(len(free) - count), self.random.choice((0, 1))
        times, burst = free[start : start + count], []
        for index, time in enumerate(times):
            number, arrival = next(self._numbers), times[-1] + 1 + spacing * index
            burst.append(self._keep(Version(number, time, arrival, card, self.random.choice(KEYS), number)))
        return burst

    def revise(self, old: Version) -> Version:
        """Has another amount, and maybe another event time. It may have been created before the old one."""
        time = self.random.choice((old.time, self.random.choice(self._free_times())))
        created = self._unused_created(old, time + self.random.choice(_DELAYS))
        return self._keep(replace(old, time=time, created=created, fee=next(self._numbers)))

    def supersede(self, old: Version) -> Version:
        """Has another amount, and was created after all versions so far."""
        created = 1 + max(each.created for each in self._known if each.id == old.id)
        return self._keep(replace(old, created=created, fee=next(self._numbers)))

    def delete(self, old: Version) -> Version:
        created = self._unused_created(old, old.created + self.random.choice(_DELAYS))
        return self._keep(replace(old, created=created, fee=None))

    def _free_times(self) -> list[int]:
        used = {each.time for each in self._known}
        return [each for each in _TIMES if each not in used]

    def _unused_created(self, event: Version, created: int) -> int:
        while any((each.id, each.created) == (event.id, created) for each in self._known):
            created += 1
        return created

    def _keep(self, version: Version) -> Version:
        self._known.append(version)
        return version
