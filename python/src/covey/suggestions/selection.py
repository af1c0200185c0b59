"""Forward selection on the training period. It never looks at a label of the holdout."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import islice
from operator import itemgetter

import numpy as np

from .arrays import Floats
from .binning import Binned, to_bins
from .boosting import Booster
from .budget import Budget
from .candidates import Candidate, Contrast, Evaluator, keys_of
from .examples import Examples
from .screening import screen
from .space import Space
from .windows import NotReproducibleError

CANDIDATES_MAX = 5_000
# Each set of keys becomes a view, which every event is written to.
VIEWS_MAX = 8
_SCORE_MIN = 4.0
_TREES_PER_FEATURE_MAX = 6
# Scores mostly fall as the model grows, so only the best are updated, except with these numbers of features.
_SHORTLIST, _FULL_ROUNDS = 48, (1, 4, 10, 20, 40)
# The number of candidates between two looks at the clock.
_BATCH = 16
# A ratio, or a feature that needs another view, must be clearly better than a simpler one.
_CONTRAST_DISCOUNT, _VIEW_DISCOUNT = 0.7, 0.85


class Selection:
    """Adds the candidate that best explains the model's errors, after trying its variants, and repeats."""

    def __init__(self, space: Space, evaluator: Evaluator, examples: Examples, budget: Budget) -> None:
        self._space, self._evaluator, self._examples, self._budget = space, evaluator, examples, budget
        self._model = Booster(examples)
        self._pool: dict[Candidate, Binned] = {}
        self._scores: dict[Candidate, float] = {}
        self._deadline = budget.deadline(0.4)
        self.tried: set[Candidate] = set()
        self.chosen: dict[Candidate, Binned] = {}

    def run(self, count: int) -> None:
        """Chooses up to `count` features."""
        seeds = islice(self._space.seeds(), CANDIDATES_MAX // 2)
        while not self._is_late() and (batch := list(islice(seeds, _BATCH))):
            self._budget.report("computing candidates", len(self.tried), 0)
            self._update(batch)
        self._deadline = self._budget.deadline(0.6)
        while len(self.chosen) < count and (best := self._best()) is not None:
            self.chosen[best] = self._pool.pop(best)
            self._budget.report("selecting features", len(self.chosen), count)
            self._model.add(self.chosen[best])
            self._absorb(self.chosen[best], self._scores[best])

    def _is_late(self) -> bool:
        return self._budget.has_passed(self._deadline)

    def _absorb(self, feature: Binned, score: float) -> None:
        """Grows trees until the model has most of a feature's effect, so that similar ones stop scoring."""
        for _ in range(_TREES_PER_FEATURE_MAX):
            if self._is_late() or screen([feature], self._model.residuals)[0] < max(score / 20, _SCORE_MIN):
                return
            self._model.grow()

    def _best(self) -> Candidate | None:
        ranked = self._ranked(self._pool)
        if self.chosen:
            fresh = self._update(ranked[:_SHORTLIST])
            if len(self.chosen) in _FULL_ROUNDS or not self._promising(fresh):
                fresh += self._update(ranked[_SHORTLIST:])
            ranked = fresh
        leaders = self._promising(ranked)[:2]
        variants = dict.fromkeys(variant for leader in leaders for variant in self._space.variants(leader))
        return next(iter(self._promising(leaders + self._update(list(variants)))), None)

    def _promising(self, candidates: Iterable[Candidate]) -> list[Candidate]:
        return self._ranked(it for it in candidates if self._scores[it] > _SCORE_MIN)

    def _ranked(self, candidates: Iterable[Candidate]) -> list[Candidate]:
        views, merits = {(), *map(keys_of, self.chosen)}, []
        for candidate in candidates:
            merit = self._scores[candidate] * (_CONTRAST_DISCOUNT if isinstance(candidate, Contrast) else 1)
            if keys_of(candidate) in views:
                merits.append((merit, candidate))
            elif len(views) <= VIEWS_MAX:
                merits.append((merit * _VIEW_DISCOUNT, candidate))
        return [candidate for _, candidate in sorted(merits, key=itemgetter(0), reverse=True)]

    def _update(self, candidates: Sequence[Candidate]) -> list[Candidate]:
        """Computes the new candidates, and scores all. Returns those that got a score in time."""
        scored: list[Candidate] = []
        for start in range(0, len(candidates), _BATCH):
            if self._is_late():
                break
            batch = candidates[start : start + _BATCH]
            for candidate in batch:
                if candidate not in self.tried and len(self.tried) < CANDIDATES_MAX and not self._is_late():
                    self._compute(candidate)
            if usable := [it for it in batch if it in self._pool]:
                scores = screen([self._pool[it] for it in usable], self._model.residuals)
                self._scores.update(zip(usable, scores.tolist(), strict=True))
                scored += usable
        return scored

    def _compute(self, candidate: Candidate) -> None:
        self.tried.add(candidate)
        try:
            values = self._evaluator.values(candidate)
        except NotReproducibleError:
            return
        split, is_categorical = self._examples.split, self._evaluator.is_categorical(candidate)
        if is_categorical or not _follows_the_clock(values[:split], values[split:]):
            feature = to_bins(values, split, is_categorical=is_categorical)
            if np.ptp(feature.bins[:split]):
                self._pool[candidate] = feature


def _follows_the_clock(earlier: Floats, later: Floats) -> bool:
    """Whether most later values are outside the earlier range, like a serial number or a running total."""
    return bool(((later > np.fmax.reduce(earlier)) | (later < np.fmin.reduce(earlier))).mean() > 0.5)
