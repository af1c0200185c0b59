"""Trains and evaluates model versions."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from ..calls.references import ColumnName, DatasetVersion, JobName, ModelName, ModelVersion
from ..definitions.data import Search, numeric_parameters, string_parameters
from ..errors import InvalidError, warn
from ..presentation.display import Card
from ..presentation.progress import ProgressCallback, progress_callback
from ..registry import aliases
from ..transport import api, effects
from ..transport.effects import Plan
from ..values import arguments
from ..wire import training_pb2 as training
from .datasets import parse_reference, warn_about_new_rows
from .waiting import wait_for_success

_HOLDOUT = "holdout_"


@dataclass(frozen=True)
class Trained(Card):
    """A successful training job and the model version that it produced."""

    job: str
    model: str
    version: int
    # All metrics. They are in-sample, except for `validation_loss` and those that start with `holdout_`.
    metrics: dict[str, float] = field(default_factory=dict, repr=False)
    losses: list[float] = field(default_factory=list, repr=False)
    # The metrics on the rows of `holdout_fraction`, without the prefix, and any `validation_loss`.
    holdout_metrics: dict[str, float] = field(default_factory=dict)
    # The metrics on the training rows, which overestimate quality.
    in_sample_metrics: dict[str, float] = field(default_factory=dict)


@dataclass(frozen=True)
class Evaluation(Card):
    """A model version's metrics on a dataset."""

    model: str
    version: int
    # The dataset as NAME@VERSION.
    dataset: str
    # Whether the version is known to have been trained on this dataset.
    in_sample: bool
    metrics: dict[str, float]


def train(
    dataset: DatasetVersion,
    *,
    algorithm: str,
    model: ModelName,
    alias: str | None = None,
    parameters: Mapping[str, float | str | None] | None = None,
    holdout_fraction: float | None = None,
    weight_column: ColumnName | None = None,
    search: Search | None = None,
    dataset_version: int = 0,
    seed: int = 0,
    exclude: arguments.Names = (),
    job: JobName = "",
    progress: bool | ProgressCallback = True,
) -> Plan[Trained]:
    """Trains a new model version on all nodes and waits for the result.

    Args:
        dataset: The training set, or its name as NAME or NAME@VERSION.
        algorithm: For example `gradient_boosting` or `logistic_regression`. See
            `docs/reference/yaml/training.md` for all algorithms and their parameters.
        model: The registered model's name. It is created if it does not exist.
        alias: An alias to point to the new version.
        parameters: Hyperparameters, as numbers, strings or `None`.
        holdout_fraction: The fraction of the latest rows to exclude from training and compute
            `holdout_metrics` on. Without it, all metrics are in-sample.
        weight_column: A numeric feature of the training set that holds sample weights and is not an input.
        search: A hyperparameter search to run first, as a `covey.Search`.
        dataset_version: The training set version; 0 means the newest.
        seed: The random seed for trees, k-means and Gaussian mixtures.
        exclude: Features to exclude.
        job: A job ID. Resubmitting the same job with this ID waits for the existing job.
        progress: Whether to show progress in a terminal or notebook, or a progress callback.
    """
    name, dataset_version = _dataset_version(dataset, dataset_version)
    parameters = dict(parameters or {})
    for option, value in (("holdout_fraction", holdout_fraction), ("weight_column", weight_column)):
        if value is not None:
            if option in parameters:
                raise InvalidError(f"`{option}` is also given in `parameters`", "leave one out")
            parameters[option] = value
    spec = training.JobSpec(
        dataset=name,
        dataset_version=dataset_version,
        algorithm=algorithm,
        parameters=numeric_parameters(parameters),
        text_parameters=string_parameters(parameters),
        search=search.wire() if search else None,
        seed=seed,
        exclude=arguments.names("exclude", exclude),
        model=model,
        alias=alias or "",
    )
    if not dataset_version:
        yield from warn_about_new_rows(name)
    return (yield from submit(job, spec, progress_callback(progress)))


def evaluate(
    model: ModelVersion,
    dataset: DatasetVersion,
    *,
    version: int | None = None,
    alias: str | None = None,
    dataset_version: int = 0,
) -> Plan[Evaluation]:
    """Computes the metrics of a trained, imported or external model version on a dataset.

    Warns if the dataset overlaps the version's training set, and raises `InvalidError` if it was built with
    other feature definitions.

    Args:
        model: The result of `train` or `log_model`, or a model as NAME or NAME@VERSION.
        dataset: A dataset with the model's inputs and a label, or its name as NAME or NAME@VERSION.
        version: The version number. Defaults to the newest.
        alias: An alias to resolve instead of a version number.
        dataset_version: The dataset version; 0 means the newest.
    """
    arguments.check_version(version)
    name, _, suffix = model.partition("@")
    if suffix and not suffix.isdecimal():
        raise InvalidError(f"`{model}` is not NAME or NAME@VERSION", "pass an alias as `alias`")
    number = int(suffix or 0)
    if number and version not in (None, number):
        raise InvalidError(f"`version` is {version}, but `model` is version {number}", "leave one out")
    request = training.EvaluateRequest(model=name, version=version or number, alias=alias or "")
    request.dataset, request.dataset_version = _dataset_version(dataset, dataset_version)
    reply = yield from effects.call(api.EVALUATE, request, is_long=True)
    for warning in reply.warnings:
        warn(warning)
    reference, metrics = f"{reply.dataset}@{reply.dataset_version}", dict(sorted(reply.metrics.items()))
    return Evaluation(reply.model, reply.version, reference, reply.in_sample, metrics)


def _dataset_version(dataset: object, version: int) -> tuple[str, int]:
    if not isinstance(dataset, str):
        reason = f"`dataset` is a {type(dataset).__name__}"
        raise InvalidError(reason, "pass the name of a dataset, or create one with `build_dataset`")
    name, number = parse_reference(dataset)
    if number and version not in (0, number):
        reason = f"`dataset_version` is {version}, but `dataset` is version {number}"
        raise InvalidError(reason, "leave one out")
    return name, version or number


def submit(job: str, spec: training.JobSpec, on_progress: ProgressCallback) -> Plan[Trained]:
    """Submits a training job and waits for the resulting model version."""
    finished = yield from run_job(job, spec, on_progress)
    yield from aliases.wait_until_served(spec.model, spec.alias, finished.version)
    metrics = dict(sorted(finished.metrics.items()))
    trained = Trained(finished.id, finished.spec.model, finished.version, metrics, list(finished.losses))
    for name, value in metrics.items():
        is_held_out = name.startswith(_HOLDOUT) or name == "validation_loss"
        group = trained.holdout_metrics if is_held_out else trained.in_sample_metrics
        group[name.removeprefix(_HOLDOUT)] = value
    return trained


def run_job(job: str, spec: training.JobSpec, on_progress: ProgressCallback) -> Plan[training.Job]:
    """Submits a job and waits until it has succeeded."""
    submitted = yield from effects.call(api.SUBMIT_JOB, training.SubmitJobRequest(id=job, spec=spec))
    for warning in submitted.warnings:
        warn(warning)
    submitted.ClearField("warnings")
    return (yield from wait_for_success(submitted, on_progress))
