"""Generates sequences and runs them in lockstep batches, which share the slow cluster operations."""

from __future__ import annotations

import itertools
import random
import warnings
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from support.launcher import CheckError, Cluster

from . import invariants
from .checks import Invariant, ViolationError, record_warning, succeeds
from .machines import MODELS, Machine
from .registry import CLUSTER_OPERATIONS, Step

# Consecutive seeds in blocks of this size have their cluster operations at the same steps.
BATCH = 25
_OPENING = ("declare", "push")
# The positions among the random steps at which a cluster operation can be.
_CLUSTER_POSITIONS = range(7, 22)
_CHOICES = 10_000
_THREADS = 8
_numbers = itertools.count()


class Run:
    """One sequence, with the steps executed so far and its first violation."""

    def __init__(self, cluster: Cluster, machine: Machine) -> None:
        self.machine = machine
        self.project = machine.create(cluster, f"s{next(_numbers)}")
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
            elif self.machine.operations[step.operation].is_enabled(self.project.state):
                self.steps.append(step)
                self.machine.operations[step.operation].run(self.project, step.choice)
            else:
                return
            self.machine.check(self.project)

    def is_exclusive(self, step: Step) -> bool:
        operation = self.machine.operations.get(step.operation)
        return bool(operation and operation.is_exclusive)


def explore(cluster: Cluster, machines: Sequence[Machine], seeds: Iterable[int]) -> Iterator[dict[Run, int]]:
    """Runs one random sequence per machine and seed, and yields each finished batch with its seeds."""
    for _, batch in itertools.groupby(seeds, lambda seed: seed // BATCH):
        runs = {Run(cluster, machine): seed for seed in batch for machine in machines}
        _run_batch(cluster, {run: _generate(seed, run) for run, seed in runs.items()})
        yield runs


def replay(cluster: Cluster, steps: Iterable[Step], machine: Machine = MODELS) -> Run:
    """Runs a fixed sequence, skipping the steps whose preconditions do not hold."""
    return replay_all(cluster, [steps], machine)[0]


def replay_all(cluster: Cluster, sequences: Iterable[Iterable[Step]], machine: Machine) -> list[Run]:
    """Replays sequences concurrently, in one batch."""
    sources = {Run(cluster, machine): iter(steps) for steps in sequences}
    _run_batch(cluster, sources)
    return list(sources)


def _generate(seed: int, run: Run) -> Iterator[Step]:
    """Yields steps lazily, because the enabled operations depend on the reference state."""
    own, shared = random.Random(seed), random.Random(f"batch {seed // BATCH}")  # noqa: S311 (test data)
    positions = shared.sample(_CLUSTER_POSITIONS, len(CLUSTER_OPERATIONS))
    schedule = dict(zip(positions, CLUSTER_OPERATIONS, strict=True))
    for name in _OPENING:
        yield Step(name, own.randrange(_CHOICES))
    for position in range(run.machine.random_steps):
        yield Step(schedule[position]) if position in schedule else _choose(own, run)
    yield from run.machine.closing


def _choose(generator: random.Random, run: Run) -> Step:
    state, operations = run.project.state, sorted(run.machine.operations.items())
    weights = {name: each.weight for name, each in operations if each.is_enabled(state)}
    milestone = run.machine.milestone(state)
    if milestone in weights:
        weights[milestone] = sum(weights.values())
    (name,) = generator.choices(list(weights), list(weights.values()))
    return Step(name, generator.randrange(_CHOICES))


def _run_batch(cluster: Cluster, sources: dict[Run, Iterator[Step]]) -> None:
    with warnings.catch_warnings(), ThreadPoolExecutor(_THREADS) as threads:
        warnings.simplefilter("always")
        warnings.showwarning = record_warning
        while steps := {
            run: step for run, source in sources.items() if not run.violation and (step := next(source, None))
        }:
            for name in {step.operation for step in steps.values()} & CLUSTER_OPERATIONS.keys():
                CLUSTER_OPERATIONS[name](cluster)
            concurrent = {run: step for run, step in steps.items() if not run.is_exclusive(step)}
            list(threads.map(Run.advance, concurrent, concurrent.values()))
            for run, step in steps.items():
                if run not in concurrent:
                    run.advance(step)
            reported = invariants.cannot_serve(cluster)
            for run in steps:
                with run.recording():
                    invariants.check_doctor(cluster, run.project.deployment, reported)
