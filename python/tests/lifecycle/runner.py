"""Generates sequences and runs them in lockstep batches, which share the slow cluster operations."""

from __future__ import annotations

import itertools
import random
import warnings
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from launcher import CheckError, Cluster

from . import invariants, operations
from .checks import Invariant, ViolationError, record_warning, succeeds
from .project import Project
from .reference import State
from .registry import CLUSTER_OPERATIONS, OPERATIONS, Step

# Consecutive seeds in blocks of this size have their cluster operations at the same steps.
BATCH = 25
_OPENING = ("declare", "push")
_RANDOM_STEPS = 22
_CHOICES = 10_000
_THREADS = 8
_numbers = itertools.count()


class Run:
    """One sequence, with the steps executed so far and its first violation."""

    def __init__(self, cluster: Cluster) -> None:
        self.project = Project(cluster, f"s{next(_numbers)}")
        self.steps: list[Step] = []
        self.violation: ViolationError | None = None

    @contextmanager
    def recording(self) -> Iterator[None]:
        try:
            with succeeds(Invariant.OUTCOME):
                yield
        except ViolationError as violation:
            self.violation = self.violation or violation
        except CheckError as error:
            self.violation = self.violation or ViolationError(Invariant.OUTCOME, str(error))

    def advance(self, step: Step) -> None:
        with self.recording():
            if step.operation in CLUSTER_OPERATIONS:
                self.steps.append(step)
            elif OPERATIONS[step.operation].is_enabled(self.project.state):
                self.steps.append(step)
                OPERATIONS[step.operation].run(self.project, step.choice)
            else:
                return
            invariants.check(self.project)


def explore(cluster: Cluster, seeds: Iterable[int]) -> Iterator[dict[int, Run]]:
    """Runs one random sequence per seed, and yields each finished batch."""
    for _, batch in itertools.groupby(seeds, lambda seed: seed // BATCH):
        runs = {seed: Run(cluster) for seed in batch}
        _run_batch(cluster, {run: _generate(seed, run.project) for seed, run in runs.items()})
        yield runs


def replay(cluster: Cluster, steps: Iterable[Step]) -> Run:
    """Runs a fixed sequence, skipping the steps whose preconditions do not hold."""
    run = Run(cluster)
    _run_batch(cluster, {run: iter(steps)})
    return run


def _generate(seed: int, project: Project) -> Iterator[Step]:
    """Yields steps lazily, because the enabled operations depend on the reference state."""
    own, shared = random.Random(seed), random.Random(f"batch {seed // BATCH}")  # noqa: S311 (test data)
    positions = shared.sample(range(_RANDOM_STEPS // 3, _RANDOM_STEPS), len(CLUSTER_OPERATIONS))
    schedule = dict(zip(positions, CLUSTER_OPERATIONS, strict=True))
    for name in _OPENING:
        yield Step(name, own.randrange(_CHOICES))
    for position in range(_RANDOM_STEPS):
        yield Step(schedule[position]) if position in schedule else _choose(own, project.state)
    yield Step(operations.training.verify_datasets.__name__)
    yield Step(operations.deletion.delete_all.__name__)


def _choose(generator: random.Random, state: State) -> Step:
    weights = {name: each.weight for name, each in sorted(OPERATIONS.items()) if each.is_enabled(state)}
    # Most invariants need a deployment, so favor the next step toward one.
    milestone = "build" if not state.datasets else "train" if not state.models else "deploy"
    if milestone in weights:
        weights[milestone] = sum(weights.values())
    (name,) = generator.choices(list(weights), list(weights.values()))
    return Step(name, generator.randrange(_CHOICES))


def _is_exclusive(step: Step) -> bool:
    return step.operation in OPERATIONS and OPERATIONS[step.operation].is_exclusive


def _run_batch(cluster: Cluster, sources: dict[Run, Iterator[Step]]) -> None:
    with warnings.catch_warnings(), ThreadPoolExecutor(_THREADS) as threads:
        warnings.simplefilter("always")
        warnings.showwarning = record_warning
        while steps := {
            run: step for run, source in sources.items() if not run.violation and (step := next(source, None))
        }:
            for name in {step.operation for step in steps.values()} & CLUSTER_OPERATIONS.keys():
                CLUSTER_OPERATIONS[name](cluster)
            concurrent = {run: step for run, step in steps.items() if not _is_exclusive(step)}
            list(threads.map(Run.advance, concurrent, concurrent.values()))
            for run, step in steps.items():
                if run not in concurrent:
                    run.advance(step)
            reported = invariants.cannot_serve(cluster)
            for run in steps:
                with run.recording():
                    invariants.check_doctor(run.project, reported)
