"""Converts API messages to dictionaries of Python values."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime, timedelta, timezone
from typing import Any

import pyarrow as pa
from google.protobuf.message import Message

from ..frame import Frame
from ..values.arguments import is_scalar
from .display import fields_html

_EPOCH = datetime(1970, 1, 1, tzinfo=timezone.utc)
# Fields whose contents are merged into their parent.
_INLINED = ("spec", "definition", "source")
# The endings of the `_micros` fields that are timestamps. The others are durations.
_TIMESTAMPS = ("_at", "_from", "_until", "_since", "_as_of", "_timestamp", "_oldest", "_newest")


class Record(dict[str, Any]):
    """An object's definition and state, as a dictionary with the API's field names."""

    def _repr_html_(self) -> str:
        return fields_html({name: value for name, value in self.items() if value not in (None, "", [], {})})


def to_record(message: Message) -> Record:
    """Converts a message. Microseconds become `datetime` or `timedelta`, and enums lowercase strings."""
    record = Record()
    for field in message.DESCRIPTOR.fields:
        name, value = field.name.removesuffix("_micros"), getattr(message, field.name)
        if name in _INLINED and isinstance(value, Message):
            record.update(to_record(value))
        elif field.has_presence and not message.HasField(field.name):
            record[name] = None
        elif name != "chunks":
            record[name] = _convert(field, value)
    return record


def label_metrics(record: Record) -> Record:
    """Prefixes the training metrics that were computed on the training rows with `in_sample_`."""
    held_out = ("holdout_", "validation_")
    metrics = {
        name if name.startswith(held_out) else f"in_sample_{name}": value
        for name, value in record["metrics"].items()
    }
    return Record(record, metrics=metrics)


def to_frame(records: Sequence[Mapping[str, Any]], columns: Iterable[str]) -> Frame:
    """Selects fields as columns."""
    return Frame(pa.table({name: [each.get(name) for each in records] for name in columns}))


def _convert(field: Any, value: Any) -> Any:
    if isinstance(value, Message):
        if value.DESCRIPTOR.name == "Value":
            return next((_convert(*each) for each in value.ListFields()), None)
        return to_record(value)
    if isinstance(value, Mapping):
        return {key: _convert(field, value[key]) for key in sorted(value)}
    if not is_scalar(value):
        return [_convert(field, each) for each in value]
    if field.enum_type:
        names = {each.number: each.name for each in field.enum_type.values}
        prefix = names[0].removesuffix("UNSPECIFIED")
        return names.get(value, str(value)).removeprefix(prefix).lower() if value else None
    return _time(field.name.removesuffix("_micros"), value) if field.name.endswith("_micros") else value


def _time(name: str, micros: int) -> datetime | timedelta | None:
    duration = timedelta(microseconds=micros)
    if not f"_{name}".endswith(_TIMESTAMPS):
        return duration
    if not micros and name.endswith(("_at", "since")):
        return None
    try:
        return _EPOCH + duration
    except OverflowError:
        # An unbounded time range.
        return None
