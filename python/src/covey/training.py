"""Training jobs: submitted, followed to their end."""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from . import api, effects
from .definitions.data import Search, numbers_of, words_of
from .effects import Plan
from .errors import StateError, UnavailableError
from .progress import Told, over, told
from .v1 import training_pb2 as training

# How long a job is asked after that no node can say anything about, and the pause between two attempts.
_LOST_SECONDS = 60.0
_PAUSE = 0.5
_ENDED = (training.JOB_STATE_SUCCEEDED, training.JOB_STATE_FAILED, training.JOB_STATE_CANCELLED)


@dataclass(frozen=True)
class Trained:
    """A training job that has succeeded, and the version that it has made."""

    job: str
    model: str
    version: int
    metrics: dict[str, float] = field(default_factory=dict)
    losses: list[float] = field(default_factory=list, repr=False)


def train(
    dataset: str,
    *,
    algorithm: str,
    model: str,
    alias: str | None = None,
    parameters: Mapping[str, float | str] | None = None,
    search: Search | None = None,
    dataset_version: int = 0,
    seed: int = 0,
    exclude: Sequence[str] = (),
    job: str = "",
    progress: bool | Told = True,
) -> Plan[Trained]:
    """Trains the next version of a model on all nodes, and waits for it.

    Args:
        dataset: The training set.
        algorithm: For instance `gradient_boosting` or `logistic_regression`; see
            `docs/reference/yaml/training.md` for all algorithms and their parameters.
        model: The model; it is made if it is new.
        alias: An alias to point to the new version.
        parameters: The hyper-parameters, which are numbers and words.
        search: Which settings to try out first, as a `covey.Search`.
        dataset_version: Which version of the training set; 0 is the newest.
        seed: Seeds what trees and clusters draw.
        exclude: Features to leave out.
        job: An id; the same job submitted again under it is only waited for.
        progress: Whether a terminal or notebook shows how far the job is, or a function that is told instead.
    """
    spec = training.JobSpec(
        dataset=dataset,
        dataset_version=dataset_version,
        algorithm=algorithm,
        parameters=numbers_of(parameters),
        text_parameters=words_of(parameters),
        search=search.wire() if search else None,
        seed=seed,
        exclude=exclude,
        model=model,
        alias=alias or "",
    )
    return (yield from submit(job, spec, told(progress)))


def submit(job: str, spec: training.JobSpec, tell: Told) -> Plan[Trained]:
    """Submits a training and waits for the version that it makes."""
    done = yield from ended(job, spec, tell)
    return Trained(done.id, done.spec.model, done.version, dict(done.metrics), list(done.losses))


def ended(job: str, spec: training.JobSpec, tell: Told) -> Plan[training.Job]:
    """Submits a job and waits until it has succeeded."""
    submitted = yield from effects.ask(api.SUBMIT_JOB, training.SubmitJobRequest(id=job, spec=spec))
    try:
        done = yield from _followed(submitted, tell)
    finally:
        over(tell)
    if done.state != training.JOB_STATE_SUCCEEDED:
        is_cancelled = done.state == training.JOB_STATE_CANCELLED
        what = "was cancelled" if is_cancelled else f"failed: {done.reason}"
        raise StateError(f"job `{done.id}` {what}", "correct what it names, and repeat")
    return done


def _followed(job: training.Job, tell: Told) -> Plan[training.Job]:
    """The job when it has ended. It goes on while a node that is asked about it is gone."""
    last, heard_at = job, time.monotonic()

    def heard(job: training.Job) -> None:
        nonlocal last, heard_at
        last, heard_at = job, time.monotonic()
        doing = job.progress
        tell(f"job {job.id}: {doing.stage or 'waiting'}", doing.done, doing.total)

    while last.state not in _ENDED:
        try:
            yield from effects.watch(api.WATCH_JOB, training.GetJobRequest(id=job.id), heard)
        except UnavailableError:
            if time.monotonic() - heard_at > _LOST_SECONDS:
                raise
        if last.state not in _ENDED:
            yield from effects.pause(_PAUSE)
    return last
