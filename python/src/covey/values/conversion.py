"""Has the nodes convert rows to the declared column types. The client sends the original types.

A table is sent in pages, but its conventions are inferred from all of it: a survey comes first, and each page
carries its result. Only some lists, and clusters below version 4, get the client's own casts.
"""

from __future__ import annotations

import json
import math
import time
from dataclasses import dataclass

import pyarrow as pa
import pyarrow.compute as pc

from ..errors import InvalidError, StateError, UnsupportedError, warn
from ..transport import api, effects
from ..transport.effects import Plan
from ..wire import features_pb2 as features
from . import columns, conventions, mixed
from .casts import cast_table
from .columns import TIMESTAMP, is_bytes, is_list, is_text, storage_type
from .tables import Types, pages, unshared

_ROWS_MAX = 50_000
# Up to this many values, a loop is faster than starting an Arrow kernel.
_LOOP_ROWS_MAX = 8
_SUPPORT = "conversion"
# How long a client assumes that a cluster has not been upgraded.
_RECHECK_SECONDS = 60
_NAMES = {
    pa.bool_(): "bool",
    pa.int32(): "int32",
    pa.int64(): "int64",
    pa.float32(): "float32",
    pa.float64(): "float64",
    pa.string(): "string",
    pa.binary(): "bytes",
    pa.date32(): "date",
    TIMESTAMP: "timestamp",
}
# The types that nodes of all releases take as they are, unless a float is not finite.
_UNIVERSAL = {kind: kind for kind in (pa.bool_(), pa.int64(), pa.float64(), pa.string(), TIMESTAMP)}
_UNIVERSAL |= {pa.large_string(): pa.string(), pa.timestamp("us"): TIMESTAMP}
_TIMES, _STRINGS, _BYTES = (pa.list_(item) for item in (TIMESTAMP, pa.string(), pa.binary()))
# A number that is a valid time in each unit that can be inferred, including `yyyymmdd`.
_TIME_IN_ANY_UNIT = 20_240_304
# Dates and times that mean the same under all conventions that can be inferred.
_ISO_8601 = r"^[1-9]\d{3}-\d\d-\d\d([T ]\d\d:\d\d(:\d\d(\.\d{1,9})?)?(Z|[+-]\d\d:\d\d)?)?$"


@dataclass(frozen=True)
class Converted:
    """Rows with their declared types."""

    # Null for each rejected value.
    rows: pa.Table
    # For each column with a rejected value, the reason in each row, or null.
    errors: dict[str, pa.ChunkedArray]
    # The conventions that were inferred.
    notes: list[str]

    def valid(self) -> pa.Table:
        """Returns the rows and warns about the notes, or raises for a rejected value."""
        for name, reasons in self.errors.items():
            row = pc.index(reasons.is_valid(), pa.scalar(value=True)).as_py()
            reason = f"column `{name}` of row {row}: {reasons[row].as_py()}"
            raise InvalidError(reason, "correct the value, or set the option with covey.with_conventions")
        for note in self.notes:
            warn(note)
        return self.rows


def is_supported(*, is_required: bool = False) -> Plan[bool]:
    """Whether all nodes convert Arrow tables. If that is required, an earlier negative result is not used."""
    cache = yield from effects.get_cache()
    supported, expiry = cache.get(_SUPPORT, (False, 0.0))
    if not supported and (is_required or time.monotonic() >= expiry):
        try:
            supported = (yield from effects.call(api.CONVERT_ROWS, features.ConvertRowsRequest())).supported
        except UnsupportedError:
            supported = False
        cache[_SUPPORT] = (supported, time.monotonic() + _RECHECK_SECONDS)
    return bool(supported)


def prepare(
    table: pa.Table, types: Types, *, infer: bool = True, row_time: str | None = None
) -> Plan[pa.Table]:
    """Returns the table to send, any part of which a node converts in the same way.

    Without `infer`, the table is itself a part, and only options settle what is ambiguous.
    `row_time` is a column that has event times under another name.
    """
    if any(map(mixed.is_mixed, table.schema.types)):
        table = yield from _with_one_reading(table, types)
    table = _with_cast_items(table, types)
    names = table.schema.names
    converted = {
        name: types.get(name)
        for name, column in zip(names, table.columns, strict=True)
        if not _is_universal(column, types.get(name))
    }
    is_typed = all(name in types for name in names)
    if (has_options := bool(conventions.options(table))) or converted:
        if not (yield from is_supported(is_required=has_options)):
            for option in conventions.options(table):
                reason = f"`{option}` needs a node at cluster version 4 to convert the rows"
                raise StateError(reason, "upgrade the cluster, or convert the column before passing it")
            return cast_table(table, types)
        stated = {f"type.{name}": _type_name(kind) for name, kind in converted.items() if kind is not None}
        table = conventions.annotated(unshared(table), stated)
    surveyed = [name for name, kind in converted.items() if _has_evidence(table[name], kind)]
    if is_typed and not surveyed:
        return table
    # A node would otherwise infer from each page.
    survey = {"row_time": row_time} if row_time in surveyed else {}
    table = conventions.annotated(table, {"survey": json.dumps(survey)})
    for page in pages(table.select(surveyed), _ROWS_MAX) if surveyed and infer else ():
        part = conventions.annotated(page, {"survey": columns.metadata(table)["survey"]})
        request = features.ConvertRowsRequest(rows=columns.encode(part), survey=True)
        reply = yield from effects.call(api.CONVERT_ROWS, request)
        table = conventions.annotated(table, {"survey": reply.survey})
    for name in surveyed:
        if types[name] == _TIMES and (yield from _lacks_unit(table, name)):
            warn(f"column `{name}`: numbers are read as microseconds since 1970 (`timestamp_unit`: us)")
            table = _with_cast(table, name, _TIMES)
    return table


def prepare_read(table: pa.Table, types: Types, *, row_time: str | None = None) -> Plan[pa.Table]:
    """Like `prepare`, and warns about inferred conventions, which only a push reports itself."""
    table = yield from prepare(table, types, row_time=row_time)
    if columns.metadata(table).get("survey", "{}") != "{}":
        inferred = [name for name in table.column_names if _has_evidence(table[name], types.get(name))]
        for note in (yield from convert(table.select(inferred), types)).notes:
            warn(note)
    return table


def warn_about_infinity(table: pa.Table, types: Types) -> None:
    """Warns about the infinite inputs of a batch prediction, whose job has no warnings of its own."""
    for name, column in zip(table.column_names, table.columns, strict=True):
        is_input = name in types or not types
        is_float = pa.types.is_floating(storage_type(column.type))
        if is_input and is_float and pc.any(pc.is_inf(column.cast(pa.float64()))).as_py():
            warn(f"column `{name}`: infinite numbers are read as missing")


def raw_inputs(table: pa.Table, types: Types) -> tuple[pa.Table, Types]:
    """Returns a model's own inputs, and the types to convert them to.

    A model knows at most one spelling of a float, boolean or time as a category. Such a column keeps its
    type, so that the node rejects its rows.
    """
    kept = dict(types)
    for name, column in zip(table.column_names, table.columns, strict=True):
        if types.get(name) == pa.string() and not mixed.has_one_spelling(column):
            if mixed.is_mixed(column.type):
                reason = f"column `{name}` is a categorical input, and has floats, booleans or times"
                raise InvalidError(reason, "pass the strings that the model was trained on")
            del kept[name]
    return mixed.with_typed(table, [name for name in table.column_names if name not in kept]), kept


def is_iso_8601(column: pa.ChunkedArray) -> bool:
    """Whether a column has only strings that are plain ISO 8601 dates or times."""
    if column.type not in (pa.string(), pa.large_string()):
        return False
    return pc.all(pc.match_substring_regex(column, _ISO_8601), min_count=0).as_py() is True


def convert(prepared: pa.Table, types: Types) -> Plan[Converted]:
    """Converts columns of a table from `prepare`, as a node would."""
    if not (yield from is_supported()):
        return Converted(prepared, {}, [])
    stated = {f"type.{name}": _type_name(types[name]) for name in prepared.column_names if name in types}
    parts = pages(conventions.annotated(prepared, stated), _ROWS_MAX)
    replies: list[features.ConvertRowsReply] = []
    requests = (features.ConvertRowsRequest(rows=columns.encode(page)) for page in parts)
    yield from effects.call_each(api.CONVERT_ROWS, requests, replies.append)
    rows = [columns.decode(reply.rows) for reply in replies]
    errors = [columns.decode(reply.errors) for reply in replies]

    def reasons(name: str) -> pa.ChunkedArray:
        return pa.chunked_array(
            found[name].combine_chunks() if name in found.column_names else pa.nulls(len(part), pa.string())
            for found, part in zip(errors, rows, strict=True)
        )

    rejected = dict.fromkeys(name for found in errors for name in found.column_names)
    notes = list(dict.fromkeys(note for reply in replies for note in reply.notes))
    return Converted(pa.concat_tables(rows), {name: reasons(name) for name in rejected}, notes)


def _with_one_reading(table: pa.Table, types: Types) -> Plan[pa.Table]:
    """Replaces each column of mixed Python values with the reading that its declared type needs."""
    for index, name in enumerate(table.column_names):
        if not mixed.is_mixed(table[name].type):
            continue
        typed, target = mixed.typed(table[name]), types.get(name)
        item, target_item = (
            it.value_type if it is not None and is_list(it) else it for it in (typed.type, target)
        )
        is_string = target_item == pa.string()
        options = conventions.column_options(table, name)
        # Only the text shows which times have no zone.
        needs_zone = item == TIMESTAMP and "timezone" in options
        # A column of unknown type may be a string key.
        is_unknown = target is None and pa.types.is_decimal(typed.type) and "decimal_separator" not in options
        may_be_key = is_unknown and (yield from is_supported())
        column = mixed.text(table[name]) if is_string or may_be_key else typed
        if needs_zone:
            column = mixed.local_text(table[name])
        table = table.set_column(index, name, column)
    return table


def _with_cast_items(table: pa.Table, types: Types) -> pa.Table:
    """Casts the lists that this client has always stored otherwise than a node would.

    Strings in a list of bytes are UTF-8, and times in a list of strings have Arrow's format.
    """
    for field in table.schema:
        if not is_list(field.type):
            continue
        item, target = storage_type(field.type.value_type), types.get(field.name)
        is_time = pa.types.is_timestamp(item) or pa.types.is_date(item)
        is_cast = is_time and "timezone" not in conventions.column_options(table, field.name)
        if (is_text(item) and target == _BYTES) or (is_cast and target == _STRINGS):
            table = _with_cast(table, field.name, target)
    return table


def _lacks_unit(surveyed: pa.Table, name: str) -> Plan[bool]:
    """Whether a column has lists of integers whose unit neither an option nor the survey decides."""
    kind = surveyed[name].type
    if not is_list(kind) or not pa.types.is_integer(storage_type(kind.value_type)):
        return False
    if conventions.column_options(surveyed, name).keys() & {"timestamp_unit", "timestamp_format"}:
        return False
    if not len(pc.list_flatten(surveyed[name])):
        return False
    probe = pa.table({name: [[_TIME_IN_ANY_UNIT]]}, metadata=surveyed.schema.metadata)
    return bool((yield from convert(probe, {name: _TIMES})).errors)


def _with_cast(table: pa.Table, name: str, target: pa.DataType) -> pa.Table:
    column = unshared(table.select([name])).replace_schema_metadata(None)
    return table.set_column(table.column_names.index(name), name, cast_table(column, {name: target})[name])


def _is_universal(column: pa.ChunkedArray, target: pa.DataType | None) -> bool:
    own = _UNIVERSAL.get(column.type)
    if own is None or target not in (None, own):
        return False
    if own != pa.float64():
        return True
    if len(column) <= _LOOP_ROWS_MAX:
        return all(value is None or math.isfinite(value) for value in column.to_pylist())
    return pc.all(pc.is_finite(column), min_count=0).as_py() is True


def _has_evidence(column: pa.ChunkedArray, target: pa.DataType | None) -> bool:
    """Whether the meaning of a value may depend on the other values of its column."""
    if target is None or (pa.types.is_temporal(target) and is_iso_8601(column)):
        return False
    kind, target = (storage_type(it.value_type if is_list(it) else it) for it in (column.type, target))
    is_number = pa.types.is_integer(kind) or pa.types.is_floating(kind) or pa.types.is_decimal(kind)
    is_parsed = is_text(kind) or is_bytes(kind)
    if pa.types.is_temporal(target):
        return bool(is_parsed or is_number)
    return bool(is_parsed and (pa.types.is_integer(target) or pa.types.is_floating(target)))


def _type_name(kind: pa.DataType) -> str:
    if pa.types.is_fixed_size_list(kind):
        return f"vector({kind.list_size})"
    return f"list({_NAMES[kind.value_type]})" if is_list(kind) else _NAMES[kind]
