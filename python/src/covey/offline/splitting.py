"""Splits examples by time, so that a model is tested only on rows later than its training rows."""

from __future__ import annotations

import numpy as np

from ..calls import checked
from ..calls.references import ColumnName
from ..catalog.declared import EVENT_TIME
from ..errors import InvalidError
from ..frame import Frame
from ..values.durations import Timestamp, timestamp_micros
from ..values.tables import Rows, to_table
from ..values.timestamps import TimeArgument, timestamp_column
from .datasets import TrainingSet


@checked
def split_by_time(
    rows: Rows,
    at: Timestamp | None = None,
    *,
    test_fraction: float | None = None,
    time: ColumnName | None = None,
    timestamp: ColumnName | None = None,
) -> tuple[Frame, Frame]:
    """Returns the earlier and the later rows, each in their original order.

    Rows with the same timestamp stay together. Raises `InvalidError` if either part would be empty.

    Args:
        rows: A training set, or rows in any form that `Client.push` accepts.
        at: The start of the later part.
        test_fraction: Instead of `at`, the approximate fraction of rows in the later part.
        time: The timestamp column. Defaults to that of a training set, otherwise to `event_time`.
        timestamp: The same as `time`.
    """
    table = to_table(rows)
    default = rows.timestamp if isinstance(rows, TrainingSet) else EVENT_TIME
    name = TimeArgument.of(time=time, timestamp=timestamp or None).required_column(table, default)
    times = np.asarray(timestamp_column(table, name).cast("int64"))
    if at is not None and test_fraction is None:
        start = timestamp_micros("at", at)
    elif at is not None or test_fraction is None:
        raise InvalidError("a split requires either `at` or `test_fraction`", "specify exactly one")
    elif not 0 < test_fraction < 1:
        raise InvalidError(f"test_fraction {test_fraction} is not valid", "pass a number between 0 and 1")
    else:
        distinct, earlier = np.unique(np.sort(times), return_index=True)
        if len(distinct) < 2:
            raise InvalidError(f"column `{name}` has fewer than two distinct timestamps", "add rows")
        start = int(distinct[1 + np.abs(earlier[1:] - (1 - test_fraction) * len(times)).argmin()])
    is_later = times >= start
    if is_later.all() or not is_later.any():
        side = "before" if is_later.all() else "at or after"
        raise InvalidError(f"no row has `{name}` {side} {at}", "choose `at` within the rows' time range")
    return Frame(table.filter(~is_later)), Frame(table.filter(is_later))
