"""Training sets whose examples are keys at chosen times, such as customers at the start of each month."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, NoReturn

import pyarrow as pa
import pyarrow.compute as pc

from ..catalog.declared import EVENT_TIME
from ..errors import InvalidError, StateError, warn
from ..registry import artifacts
from ..values import mixed
from ..values.tables import to_parquet
from ..wire import features_pb2 as wire
from . import building, hindsight, reading, versions
from .columns import Field, Lookup
from .compiler import Target, checked_features
from .declaring import run
from .expression import Expression, walk
from .grouping import Window
from .names import checked_name, find_column, object_name, stored_name
from .training_data import TrainingData

if TYPE_CHECKING:
    from .events import Events


class CutoffData(TrainingData):
    """For each cutoff its keys, its time, its features and its label, in the order of time."""

    def definitions(self) -> NoReturn:
        """Fails, because the cutoffs are rows rather than a definition."""
        reason = f"the examples of `{self.name}` are the rows of `at`, which YAML cannot hold"
        raise StateError(reason, "export the views with `Events.to_yaml`, and keep the code that builds `at`")


def training_set(
    events: Events,
    features: Iterable[Expression],
    label: object,
    at: object,
    period: building.Period,
    name: str | None,
) -> TrainingData:
    """See the argument `at` of `Events.training_set`."""
    if any(it is not None for it in period):
        raise InvalidError("`since` and `until` do not apply to `at`", "select the rows of `at` instead")
    events.refresh()
    features = checked_features(features)
    given = events.read(at)
    keys = _keys(events, features)
    column = None if label is None else find_column("label", label, given.column_names)
    if column in (*keys, events.time):
        raise InvalidError(f"label: `{column}` is a key or the time of `at`", "pass the column to predict")
    target = Target(events, column, keys=keys, has_cutoffs=True)
    default = object_name(f"{events.name}_by_{'_and_'.join(keys)}_{column or 'features'}")
    compiled = building.compile_features(target, features, default if name is None else checked_name(name))
    rows = _examples(target, given, _inputs(events, features, given))
    hindsight.check_windows(target, compiled, int(versions.micros(rows[EVENT_TIME]).max()))

    file = run(events.client, artifacts.upload("spine.parquet", to_parquet(rows)))
    spine = wire.Spine(file=wire.Spine.FileSpine(artifact=file, timestamp=EVENT_TIME))
    return CutoffData(target, compiled, building.build_version(target, compiled, spine))


def _keys(events: Events, features: list[Expression]) -> tuple[str, ...]:
    """The columns by which the features look up windows and tables."""
    reads = [it for feature in features for it in walk(feature) if isinstance(it, (Window, Lookup))]
    parts = (it for read in reads for operand in read.operands for it in walk(operand))
    keys = {it.column for it in parts if isinstance(it, Field)} - {events.time}
    if not keys:
        next_step = f"add a window or a joined column, such as {events.name}.by(KEY).count('30d')"
        raise InvalidError("no feature has a key to look up at the times of `at`", next_step)
    return tuple(sorted(keys))


def _inputs(events: Events, features: list[Expression], given: pa.Table) -> list[str]:
    """The time and the other columns that the features read from each cutoff."""
    columns = ", ".join(given.column_names)
    if events.time not in given.column_names:
        next_step = f"give the cutoff times that name; its columns are: {columns:.1000}"
        raise InvalidError(f"`at` has no column `{events.time}`", next_step)
    inputs = {events.time: None}
    for feature in features:
        for field in (it for it in walk(feature) if isinstance(it, Field)):
            if field.column not in given.column_names:
                raise InvalidError(
                    f"`at` has no column `{field.column}`, which `{feature}` needs: a cutoff has no event to "
                    "read it from",
                    f"add it, or use a window over earlier events; its columns are: {columns:.1000}",
                )
            inputs[field.column] = None
    return list(inputs)


def _examples(target: Target, given: pa.Table, inputs: list[str]) -> pa.Table:
    """The labeled cutoffs in the order of time, with the names and types of the service."""
    events, label = target.events, target.label
    if not given.num_rows:
        raise InvalidError("`at` has no rows", "pass at least one key and time")
    types = {it: events.types[it] for it in inputs}
    rows = reading.converted(events.client, given, types, row_time=events.time)
    reading.require_values("at", rows, events.time)
    times = versions.micros(rows[events.time])
    if times.max() > versions.now():
        row = int(times.argmax())
        raise InvalidError(
            f"at: `{events.time}` is {rows[events.time][row]} in row {row}, which is in the future",
            "drop those rows; for local times, use covey.with_conventions(rows, timezone=...)",
        )
    if label is not None:
        rows = rows.append_column(label, _labels(given, label))
        if missing := rows[label].null_count:
            warn(f"{missing} rows of `at` have no `{label}` and are left out")
        rows = rows.filter(rows[label].is_valid())
    names = [EVENT_TIME if it == events.time else stored_name(it) for it in rows.column_names]
    return rows.rename_columns(names).sort_by(EVENT_TIME)


def _labels(given: pa.Table, label: str) -> pa.ChunkedArray:
    """The labels as booleans, numbers or strings. NaN is a missing label."""
    labels = mixed.with_typed(given, [label])[label]
    if pa.types.is_dictionary(labels.type):
        labels = labels.cast(labels.type.value_type)
    if pa.types.is_floating(labels.type):
        labels = pc.if_else(pc.is_nan(labels), None, labels.cast(pa.float64()))
    elif pa.types.is_large_string(labels.type) or pa.types.is_string_view(labels.type):
        labels = labels.cast(pa.string())
    if labels.null_count == len(labels):
        raise InvalidError(f"`at` has no row with a value of `{label}`", "fill it, or omit `label`")
    if not (pa.types.is_integer(labels.type) or labels.type in (pa.bool_(), pa.float64(), pa.string())):
        reason = f"label: `{label}` of `at` is of type {labels.type}"
        raise InvalidError(reason, "pass booleans, numbers or strings")
    return labels
