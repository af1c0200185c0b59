"""Predictions for many rows as a job of the whole cluster, while online requests go first."""

from __future__ import annotations

import pyarrow as pa
import pyarrow.parquet as pq

from . import artifacts
from .datasets import named_version
from .declared import deployment_inputs
from .effects import Plan
from .errors import InvalidError
from .frame import Frame
from .lengths import Moment, moment_micros
from .progress import Told, told
from .tables import Rows, parquet, table_of, typed
from .training import ended
from .wire import training_pb2 as training


def predict_all(
    deployment: str,
    rows: Rows | None = None,
    *,
    dataset: str | None = None,
    as_of: str | Moment | None = None,
    raw: bool | None = None,
    job: str = "",
    progress: bool | Told = True,
) -> Plan[Frame]:
    """Predicts for every row of a frame or training set of any size, by a job on all nodes.

    The answer has the columns of the rows and, in the same order, `prediction`, `model_version`, and the
    `reason` of a row that has no prediction. The predictions are those that `predict` gives.

    Args:
        deployment: The deployment.
        rows: A frame of any kind that `predict` takes.
        dataset: Instead of rows, a training set as NAME or NAME@VERSION.
        as_of: The moment as of which features are read, or the column that has it. By default each row is
            read as of its `event_time`, if there is such a column, otherwise as of now.
        raw: Whether the rows hold the inputs of the model themselves; by default they do if it has no feature
            service.
        job: An id; the same job submitted again under it is only waited for.
        progress: Whether a terminal or notebook shows how far the job is, or a function that is told instead.
    """
    if (rows is None) == (dataset is None):
        raise InvalidError("there are `rows` or a `dataset` to predict for", "give one of them")
    inputs = yield from deployment_inputs(deployment)
    batch = training.BatchPrediction(deployment=deployment, raw=inputs.raw if raw is None else raw)
    spec = training.JobSpec(batch=batch)
    names = []
    if dataset is not None:
        spec.dataset, spec.dataset_version = named_version(dataset)
    else:
        table = typed(table_of(rows), inputs.types)
        names = table.column_names
        spec.batch.file.extend((yield from artifacts.upload_parts("rows.parquet", parquet(table))))
    if isinstance(as_of, str) and (as_of in names or (dataset is not None and not as_of[:1].isdigit())):
        spec.batch.as_of_column = as_of
    elif as_of is not None:
        spec.batch.as_of_micros = moment_micros("as_of", as_of)
    done = yield from ended(job, spec, told(progress))
    data = b""
    for part in done.output:
        data += yield from artifacts.download(part)
    return Frame(pq.read_table(pa.BufferReader(data)).replace_schema_metadata(None))
