"""The rows from which the server builds an imported model's drift reference."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import pyarrow as pa

from ..errors import InvalidError
from ..values.columns import TIMESTAMP
from .inputs import to_arrow
from .recorded import Original

_TIME = "event_time"


def rows(recorded: Original, event_times: Any) -> pa.Table | None:
    """The example's inputs, with the given times or else those in its `event_time` column."""
    if recorded.reference is None:
        if event_times is not None:
            raise InvalidError("`event_times` has no effect without `example`", "pass the rows as `example`")
        return None
    table = to_arrow(recorded.reference, recorded.names)
    times = _timestamps(_own_times(recorded.options.example) if event_times is None else event_times)
    if times is not None and len(times) == len(table):
        return table if _TIME in recorded.names else table.append_column(_TIME, times)
    if event_times is None:
        return table
    if times is None:
        raise InvalidError(
            "`event_times` is not a column of timestamps", "convert it with `pandas.to_datetime`"
        )
    reason = f"`event_times` has {len(times)} values, but the drift reference has {len(table)} rows"
    raise InvalidError(reason, "pass one per row of `example`")


def _own_times(example: Any) -> Any:
    names = getattr(example, "column_names", getattr(example, "columns", ()))
    return example[_TIME] if _TIME in (example if isinstance(example, Mapping) else names) else None


def _timestamps(values: Any) -> Any:
    """A column of timestamps or dates in microseconds, or None for anything else."""
    try:
        array = values if isinstance(values, pa.ChunkedArray) else pa.array(values, from_pandas=True)
    except (TypeError, ValueError, pa.ArrowException):
        return None
    is_time = pa.types.is_timestamp(array.type) or pa.types.is_date(array.type)
    return array.cast(TIMESTAMP, safe=False) if is_time and array.null_count < len(array) else None
