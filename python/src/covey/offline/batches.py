"""Batch prediction as a cluster-wide job. Online requests take priority."""

from __future__ import annotations

import pyarrow as pa

from ..calls.references import DatasetVersion, DeploymentName, JobName
from ..catalog.declared import EVENT_TIME, deployment_inputs
from ..errors import InvalidError, PermissionDeniedError
from ..frame import Frame
from ..presentation.progress import ProgressCallback, progress_callback
from ..registry import artifacts
from ..transport.effects import Plan
from ..values import conventions, conversion, mixed, tensors
from ..values.casts import cast_table, has_wide_integers
from ..values.columns import TIMESTAMP, is_uuid
from ..values.durations import Timestamp
from ..values.tables import Rows, Types, from_parquet, to_parquet
from ..values.timestamps import TimeArgument, warn_about_unused_times
from ..wire import training_pb2 as training
from .datasets import parse_reference
from .training import run_job


def predict_all(
    deployment: DeploymentName,
    rows: Rows | None = None,
    *,
    dataset: DatasetVersion | None = None,
    time: str | Timestamp | None = None,
    as_of: str | Timestamp | None = None,
    raw: bool | None = None,
    job: JobName = "",
    progress: bool | ProgressCallback = True,
) -> Plan[Frame]:
    """Scores a data frame or training set of any size with a batch job on all nodes.

    The result keeps the input columns and row order, and adds `prediction`, `model_version`, and a `reason`
    for rows without a prediction. Predictions match those of `predict`.

    Args:
        deployment: The deployment name.
        rows: Input rows in any form that `predict` accepts.
        dataset: A training set to score instead of rows, as NAME or NAME@VERSION.
        time: The timestamp at which to read features, or a timestamp column's name. Defaults to the
            `event_time` column if present, otherwise to now.
        as_of: The same as `time`.
        raw: Whether the rows contain the model's inputs directly. Defaults to true for a model without a
            feature service.
        job: A job ID. Resubmitting the same job with this ID waits for the existing job.
        progress: Whether to show progress in a terminal or notebook, or a progress callback.
    """
    spec, given = yield from job_spec(deployment, rows, dataset, TimeArgument.of(time=time, as_of=as_of), raw)
    finished = yield from run_job(job, spec, progress_callback(progress))
    if not finished.output and not finished.HasField("erased_at_micros"):
        raise PermissionDeniedError(
            f"you may not read the result of job `{finished.id}`: it has PII columns",
            "ask an admin for permission to read the PII columns",
        )
    data = b""
    for part in finished.output:
        data += yield from artifacts.download(part)
    result = from_parquet([data])
    for index, name in enumerate(given.column_names if given.num_rows == result.num_rows else ()):
        if result.column_names[index] == name:
            result = result.set_column(index, name, given[name])
    for name, shape in (yield from deployment_inputs(deployment)).output_shapes.items():
        if name in result.column_names:
            result = result.set_column(
                result.column_names.index(name), name, tensors.nested(result[name], shape)
            )
    return Frame(result)


def job_spec(
    deployment: str, rows: Rows | None, dataset: str | None, time: TimeArgument, raw: bool | None
) -> Plan[tuple[training.JobSpec, pa.Table]]:
    """Uploads the rows, and returns the job's specification and the input columns for its result."""
    if (rows is None) == (dataset is None):
        raise InvalidError("exactly one of `rows` and `dataset` is required", "specify exactly one")
    inputs = yield from deployment_inputs(deployment)
    batch = training.BatchPrediction(deployment=deployment, raw=inputs.raw if raw is None else raw)
    spec = training.JobSpec(batch=batch)
    given = pa.table({})
    if dataset is not None:
        spec.dataset, spec.dataset_version = parse_reference(dataset)
    else:
        given, shapes = tensors.to_flat_table(rows, inputs.array_columns())
        tensors.check(shapes, inputs.input_shapes)
        # A service's schema does not apply to raw model inputs.
        types: Types = inputs.types if batch.raw == inputs.raw else {}
        column = EVENT_TIME if time.value is None else time.column(given)
        times = {column: TIMESTAMP} if column else {}
        if not batch.raw and EVENT_TIME not in given.column_names:
            yield from warn_about_unused_times(time, given, types)
        table = given
        if batch.raw:
            table, types = conversion.raw_inputs(given, types)
        table = yield from conversion.prepare_read(table, {**times, **types}, row_time=column)
        conversion.warn_about_infinity(table, types)
        given = _for_result(given, {} if batch.raw else types)
        spec.batch.file.extend((yield from artifacts.upload_parts("rows.parquet", to_parquet(table))))
    is_name = isinstance(time.value, str) and not time.value[:1].isdigit() and not time.is_now(given)
    if (column := time.value if dataset is not None and is_name else time.column(given)) is not None:
        spec.batch.as_of_column = column
    elif time.value is not None:
        spec.batch.as_of_micros = time.micros(given)
    return spec, given


def _for_result(given: pa.Table, types: Types) -> pa.Table:
    """The input columns with the API's types, where a cast keeps their values and meaning."""

    def cast(name: str) -> pa.ChunkedArray:
        column = (mixed.text if types.get(name) == pa.string() else mixed.typed)(given[name])
        has_options = conventions.column_options(given, name) and not pa.types.is_decimal(column.type)
        if has_options or has_wide_integers(column) or is_uuid(column.type):
            return column
        try:
            return cast_table(pa.table({name: column}), types).column(0)
        except (InvalidError, pa.ArrowException):
            return column

    return pa.table({name: cast(name) for name in given.column_names})
