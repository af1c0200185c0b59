"""What 0.4 nodes lack: reading files, merging, updating and surveying events, and checks of `retrain`."""

from __future__ import annotations

import os
from collections.abc import Mapping
from datetime import timedelta
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
from pyarrow import csv

from ..errors import InvalidError, StateError, warn
from ..values.columns import TIMESTAMP
from ..wire import features_pb2 as wire
from ..wire import registry_pb2, serving_pb2
from . import reading, versions
from .names import stored_name
from .timing import arrivals, immediate, stored_times
from .versions import micros

if TYPE_CHECKING:
    from ..client import Client
    from .compiler import Target
    from .events import Events

# Digits that a number would not preserve: leading zeros, phone numbers, and integers that a float rounds.
_LOSSY = {pa.int64(): r"^0[\dxX]", pa.float64(): r"^(0\d|\+\d{8,}$|-?\d{17,}$)"}
# A number with a decimal comma or with separators of thousands, and any number.
_GROUPED, _NUMBER = r"^-?\d+(\.\d{3})*(,\d+)+(\.\d+)?$", r"^-?\d[\d.,]*$"
_DELIMITERS = ",;\t|"


def read_rows(rows: Any, declared: Mapping[str, str]) -> pa.Table:
    """Accepts any rows, or reads a path in the client. A CSV file's declared strings stay text."""
    if isinstance(rows, (str, os.PathLike)):
        rows = _read_file(Path(rows).expanduser(), declared)
    return reading.to_table(rows)


def check_no_rollout(deployment: serving_pb2.Deployment) -> None:
    """Rejects retraining while a version is being rolled out."""
    if deployment.rollout.candidate:
        reason = f"version {deployment.rollout.candidate} is being rolled out to `{deployment.spec.name}`"
        raise StateError(reason, "wait for the rollout, or end it with `Client.rollout`")


def unseen_cutoff(champion: registry_pb2.ModelVersion, cutoff: int, seen_until: int) -> int:
    """The start of a holdout period that an imported champion has not seen."""
    return cutoff if champion.spec.lineage.dataset else max(cutoff, seen_until)


def restore_alias(client: Client, deployment: serving_pb2.Deployment, serving: int) -> None:
    """Points the alias, with which the gate compares, to the version that serves after a rollback."""
    if deployment.rollout.refused:
        client.set_alias(deployment.spec.model, deployment.spec.alias, serving, reason="rollback")


def store(events: Events, rows: pa.Table) -> None:
    """Adds the new events, and corrects the others, by comparing them in the client."""
    times = stored_times(events, rows)
    is_new, is_same = np.asarray(times.is_null(), bool), versions.equal(times, rows[events.time])
    if len(moved := rows[events.id].filter(~is_new & ~is_same)):
        # Reads would see the earlier version until the new time, so an event would be in its own window.
        warn(
            f"{len(moved)} events, such as `{events.id}` {moved[0]}, are stored with another `{events.time}` "
            f"and were left unchanged; use new IDs, or `delete()` the events and store them again"
        )
    at, since = micros(rows[events.time]), arrivals(events, rows)
    if events.arrived is not None and rows.num_rows:
        # The column keeps the first arrival. A later one is that of a correction.
        first, now = versions.Stored(events, rows)[events.arrived], versions.now()
        given = rows[events.arrived] if events.arrived in rows.column_names else first
        received = pc.min_element_wise(given.cast(pa.int64()), now).cast(TIMESTAMP)
        first = pc.if_else(is_new, received, first)
        rows = reading.with_column(rows, events.arrived, first)
        since = np.maximum(np.minimum(since, now), arrivals(events, rows))
    values = immediate(events, rows)
    versions.push(events, values.filter(is_new), at[is_new], since[is_new])
    versions.write(events, values.filter(is_same), at[is_same], since[is_same])
    store_late(events, rows.filter(is_new | is_same))


def store_late(events: Events, rows: pa.Table) -> None:
    """Stores the values of the `known` columns, for events that are stored."""
    for column, known in events.known.items():
        if column not in rows.column_names or not len(given := rows.filter(rows[column].is_valid())):
            continue
        at, now = micros(given[events.time]), versions.now()
        if isinstance(known, str):
            values, due = given.select(list(dict.fromkeys([events.id, column, known]))), micros(given[known])
            is_exact = due <= now
        else:
            values, due = given.select([events.id, column]), at + known // timedelta(microseconds=1)
            is_exact = due == at
        # An estimated time must not let the rows of an old export replace a label that was reported since.
        stored = versions.Stored(events, given)
        current = stored[column]
        is_written = is_exact | np.asarray(current.is_null())
        if kept := np.count_nonzero(~is_written & ~versions.equal(current, given[column])):
            warn(f"{kept} events keep their stored `{column}`; to change it, call `Events.update`")
        # The suppression list drops an erased event, but not its late values, which lack the erased key.
        is_written &= stored.found
        since = np.maximum(arrivals(events, given), np.minimum(due, now))
        versions.write(events, values.filter(is_written), at[is_written], since[is_written])


def update(events: Events, rows: pa.Table, known: versions.Times) -> dict[str, tuple[int, int]]:
    """Sets columns of stored events. Returns the count and first row of each warning, as newer nodes do."""
    times = stored_times(events, rows)
    is_stored = np.asarray(times.is_valid(), bool)
    first = pa.table({events.time: times})
    if events.arrived is not None and rows.num_rows:
        first = first.append_column(events.arrived, versions.Stored(events, rows)[events.arrived])
    # Follows all rewrites of the event's first version.
    since = np.maximum(known[is_stored], arrivals(events, first.filter(is_stored)) + versions.REWRITES_MAX)
    stored = rows.filter(is_stored)
    versions.write(events, stored, micros(times.drop_null()), since)
    is_kept = np.zeros(len(rows), bool)
    if stored.num_rows:
        is_kept[is_stored] = versions.Stored(events, stored).differs(stored, if_unreadable=False)
    masks = {"unknown_event": ~is_stored, "known_later": is_kept}
    return {code: (int(it.sum()), int(it.argmax())) for code, it in masks.items() if it.any()}


def survey(target: Target, period: tuple[int | None, int | None], inputs: list[str]) -> wire.ExampleSurvey:
    """Downloads the events of a period, and surveys them as newer nodes do."""
    events, label = target.events, target.label
    since, until = (None if it is None else np.datetime64(it, "us") for it in period)
    history = events.history(since=since, until=until).arrow
    examples = history if label is None else history.filter(history[label].is_valid())
    found = wire.ExampleSurvey(examples=len(examples), unlabeled=len(history) - len(examples))
    if not examples.num_rows:
        return found
    times = micros(examples[events.time])
    found.first_micros, found.last_micros = int(times[0]), int(times[-1])
    found.is_binary = label is not None and set(pc.unique(examples[label])[:3].to_pylist()) <= {0, 1}
    if inputs:
        # Includes the rewrites of the first version, and of an update as of the same time.
        first = versions.Stored(events, examples, arrivals(events, examples) + 2 * versions.REWRITES_MAX)
    for column in inputs:
        is_changed = first.found & first.differs(examples.select([column]), if_unreadable=False)
        if len(changed := examples[events.id].filter(is_changed)):
            entry = found.changed.add(column=stored_name(column), events=len(changed))
            entry.first_event.string_value = str(changed[0])
    return found


def _read_file(path: Path, declared: Mapping[str, str]) -> pa.Table:
    suffixes = {it.lower() for it in path.suffixes}
    try:
        path.stat()
        if suffixes & {".csv", ".tsv"}:
            return _read_csv(path, "\t" if ".tsv" in suffixes else _delimiter(path), declared)
        table = pq.read_table(path)
    except (OSError, pa.ArrowException) as error:
        next_step = "pass a Parquet file or directory, a `.csv` or `.tsv` file, or a data frame"
        raise InvalidError(f"rows: `{path}` cannot be read: {error}", next_step) from None
    return table.drop_columns([it for it in table.column_names if it.startswith("__index_level_")])


def _delimiter(path: Path) -> str:
    """The first of the usual delimiters that the header has."""
    with pa.input_stream(path) as stream:
        header = stream.read(1 << 16).partition(b"\n")[0]
    unquoted = b"".join(header.split(b'"')[::2])
    return next((it for it in _DELIMITERS if it.encode() in unquoted), ",")


def _read_csv(path: Path, delimiter: str, declared: Mapping[str, str]) -> pa.Table:
    parsing = csv.ParseOptions(delimiter=delimiter, newlines_in_values=True)
    table = csv.read_csv(path, parse_options=parsing)
    types = dict.fromkeys(table.column_names, pa.string())
    as_text = csv.ConvertOptions(column_types=types, null_values=[""], strings_can_be_null=True)
    text = csv.read_csv(path, parse_options=parsing, convert_options=as_text)
    for index, field in enumerate(table.schema):
        pattern = _LOSSY.get(field.type)
        is_lossy = pattern and pc.any(pc.match_substring_regex(text[index], pattern)).as_py()
        if is_lossy or declared.get(field.name) == "string" or field.type in (pa.string(), pa.time32("s")):
            table = table.set_column(index, field.name, text[index])
        if field.name not in declared and field.type == pa.string() and _has_grouped_numbers(text[index]):
            warn(
                f"column `{field.name}` has numbers with commas, and is read as strings; to read numbers, "
                f"pass types={{{field.name!r}: 'float64'}}"
            )
    return table


def _has_grouped_numbers(cells: pa.ChunkedArray) -> bool:
    has_commas = pc.any(pc.match_substring_regex(cells, _GROUPED)).as_py()
    return bool(has_commas and pc.all(pc.match_substring_regex(cells, _NUMBER)).as_py())
