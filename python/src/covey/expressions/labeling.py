"""Sends labels to the prediction log, for live quality, and to the events, for windows and retraining."""

from __future__ import annotations

import numpy as np
import pyarrow as pa

from ..errors import InvalidError, PermissionDeniedError
from ..observability.labeling import Labelled
from ..values.arguments import plain
from ..values.durations import Timestamp
from ..wire import labels_pb2, serving_pb2
from . import forecasts, reading, storing, updating, versions
from .compiler import Target
from .names import find_column

_IMPRESSION = "id"


def label(
    target: Target, spec: serving_pb2.DeploymentSpec, given: object, value: object, time: Timestamp | None
) -> Labelled:
    """See `Endpoint.label`."""
    events, column = target.events, target.label
    if column is None:
        raise InvalidError(f"`{spec.name}` was trained without a label", "pass `label` to `training_set`")
    if column not in events.columns:
        reason = f"`{column}` is a label of the cutoffs in `at`, and not a column of `{events.name}`"
        raise InvalidError(reason, "for live quality, call `Client.predict` with `ids`, and `Client.label`")
    key = _IMPRESSION if spec.HasField("retrieval") else events.id
    rows = reading.ids_or_rows(events, key, given)
    if not rows.num_rows:
        return Labelled(0, 0, 0, 0)
    if value is None and rows.column_names == [key] and events.columns[column] == "bool":
        value = True
    if value is not None:
        rows = reading.with_column(rows, column, pa.repeat(plain(value), len(rows)))
    elif column not in rows.column_names:
        raise InvalidError(f"the rows have no column `{column}`", "add it, or pass one `value` for all rows")
    reading.require_values("rows", rows, column)
    if target.grid:
        return events.client.label(spec.name, forecasts.identify(target, rows)[1], rows[column], correct=True)
    if spec.HasField("retrieval"):
        ids = rows[find_column("rows", key, rows.column_names)]
        return events.client.label(spec.name, ids, rows[column], correct=True)

    arrival = [it for it in rows.column_names if it == events.known.get(column)]
    known = events.arrival_times(rows, arrival[0] if arrival and time is None else time)
    needed = {key, column, *arrival, *events.settings["id"]}
    rows = storing.prepare(events, rows.select([it for it in rows.column_names if it in needed]))
    storing.check_ids(events, rows)
    result = Labelled(0, len(rows), 0, 0)
    if spec.log_predictions:
        result = events.client.label(spec.name, rows[key], rows[column], correct=True)
    updating.update(events, rows.select([key, column, *arrival]), known)
    return result


def store_defaults(target: Target, policy: labels_pb2.LabelPolicy, mature_until: Timestamp) -> None:
    """Gives the mature events without a label the policy's default, which is known from now."""
    events, field = target.events, policy.WhichOneof("default_label")
    if field and target.label is not None:
        history = events.history(until=mature_until).arrow
        rows = history.filter(history[target.label].is_null()).select([events.id])
        if rows[events.id].null_count:
            reason = f"`{events.id}` is masked for you, so the default label cannot be stored"
            raise PermissionDeniedError(reason, "deploy with retrain=True, which retrains on the nodes")
        labels = pa.repeat(getattr(policy, field), len(rows)).cast(events.types[target.label])
        updating.update(events, rows.append_column(target.label, labels), np.full(len(rows), versions.now()))
