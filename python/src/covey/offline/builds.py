"""Submits training set builds and batch predictions without waiting for them."""

from __future__ import annotations

from collections.abc import Sequence

from ..calls.references import ColumnName, DatasetName, DatasetVersion, DeploymentName, ServiceName
from ..catalog.declared import EVENT_TIME
from ..errors import InvalidError, UnsupportedError
from ..transport import api, effects
from ..transport.effects import Plan
from ..values.durations import Timestamp
from ..values.tables import Rows
from ..values.timestamps import TimeArgument
from ..wire import features_pb2 as features
from ..wire import training_pb2 as training
from . import batches, datasets


def submit_dataset(
    name: DatasetName,
    rows: Rows | None = None,
    *,
    service: ServiceName | None = None,
    label: ColumnName | None = None,
    time: ColumnName | None = None,
    timestamp: ColumnName | None = None,
    keep: bool | Sequence[ColumnName] | str = False,
    part_rows: int | None = None,
) -> Plan[str]:
    """Starts building a training set version, and returns the job ID for `Client.wait_for_job`.

    Args:
        name: The training set name.
        rows: The examples, as for `Client.build_dataset`. Without them, the newest version's specification
            is built again with the current rows and definitions.
        service: The feature service to join with `rows`.
        label: The label column of `rows`.
        time: The column of `rows` with the time of each example.
        timestamp: The same as `time`.
        keep: Other columns of `rows` to copy into the set, or `True` for all.
        part_rows: The approximate rows per part, the unit of work that survives failures. A rebuild
            defaults to the newest version's.
    """
    at = TimeArgument.of(time=time, timestamp=timestamp)
    if part_rows is not None and part_rows < 1:
        raise InvalidError(f"part_rows is {part_rows}", "specify at least 1")
    if rows is not None and service is not None:
        spec = yield from datasets.upload_examples(name, rows, service, label, at, keep)
    elif rows is None and service is None and label is None and at.value in (None, EVENT_TIME) and not keep:
        newest = yield from datasets.find(name, None)
        spec, part_rows = newest.spec, part_rows or newest.part_rows
    else:
        raise InvalidError(
            "new examples need both `rows` and `service`", "specify both, or only the name to rebuild it"
        )
    yield from datasets.require_support(spec)
    messages: list[features.BuildDatasetProgress] = []
    request = features.BuildDatasetRequest(spec=spec, no_wait=True, part_rows=part_rows or 0)
    yield from effects.watch(api.BUILD_DATASET, request, messages.append)
    if not messages or not messages[-1].job:
        raise UnsupportedError(f"the server built dataset `{name}` without a job", "upgrade the cluster")
    return messages[-1].job


def submit_predictions(
    deployment: DeploymentName,
    rows: Rows | None = None,
    *,
    dataset: DatasetVersion | None = None,
    time: str | Timestamp | None = None,
    as_of: str | Timestamp | None = None,
    raw: bool | None = None,
) -> Plan[str]:
    """Starts a batch prediction, and returns the job ID for `Client.wait_for_job` and `scan_predictions`.

    Args:
        deployment: The deployment name.
        rows: Input rows in any form that `predict` accepts.
        dataset: A training set to score instead of rows, as NAME or NAME@VERSION.
        time: The timestamp at which to read features, or a timestamp column's name.
        as_of: The same as `time`.
        raw: Whether the rows contain the model's inputs directly.
    """
    spec, _ = yield from batches.job_spec(
        deployment, rows, dataset, TimeArgument.of(time=time, as_of=as_of), raw
    )
    return (yield from effects.call(api.SUBMIT_JOB, training.SubmitJobRequest(spec=spec))).id
