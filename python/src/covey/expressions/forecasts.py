"""The requests and the schedule of a forecast."""

from __future__ import annotations

from copy import deepcopy
from typing import TYPE_CHECKING, Any

import numpy as np
import pyarrow as pa

from ..definitions import Column, FeatureService, FeatureView, Grid, Pipeline, Predict, Schedule, Selection
from ..errors import InvalidError
from ..offline import datasets
from ..presentation.progress import progress_callback
from ..presentation.records import to_record
from ..values import calendars
from ..values.calendars import Length
from ..values.columns import TIMESTAMP
from ..values.timelines import Timeline
from ..wire import definitions_pb2 as wire
from ..wire import features_pb2 as features
from . import reading, storing, versions
from .compiler import Target
from .declaring import annotation, declare, run
from .names import find_column

if TYPE_CHECKING:
    from .model import FittedModel

HORIZON, TARGET_TIME, TARGET_DATE = "horizon", "target_time", "target_date"


def grid_of(spine: features.Spine.GridSpine) -> Grid:
    """The definition of a stored grid."""
    fields: dict[str, Any] = to_record(spine)
    if spine.HasField("calendar"):
        length, count = calendars.length_of(spine.calendar), spine.every_periods
        fields |= calendars.arguments(spine.calendar)
        fields["every"] = str(Length(count * length.months, count * length.micros))
        fields.setdefault("time_zone", "")
    others = ("view", "from", "until", "calendar", "every_periods")
    return Grid(**{name: it for name, it in fields.items() if name not in others})


def requests(target: Target, spine: features.Spine.GridSpine, keys: pa.Table, at: int) -> pa.Table:
    """A row for each key and horizon, from the latest origin up to a time."""
    timeline = Timeline(spine)
    origin = timeline.floor(at, min(timeline.period, timeline.every))
    rows = keys.take(np.repeat(np.arange(len(keys)), len(spine.horizons)))
    rows = reading.with_column(rows, HORIZON, pa.array(list(spine.horizons) * len(keys), pa.int64()))
    return reading.with_column(rows, target.events.time, versions.timestamps(np.full(len(rows), origin)))


def identify(target: Target, rows: pa.Table) -> tuple[pa.Table, pa.ChunkedArray]:
    """The keys, origin and horizon of each row, and the prediction IDs that they yield."""
    events = target.events
    types = {it: events.types[it] for it in target.keys} | {events.time: TIMESTAMP, HORIZON: pa.int64()}
    for name in types:
        reading.require_values("rows", rows, find_column("rows", name, rows.column_names))
    rows = reading.converted(events.client, rows, types).select(list(types))
    return rows, storing.joined_ids(rows)


def with_targets(rows: pa.Table, time: str, spine: features.Spine.GridSpine) -> pa.Table:
    """Adds the start of the period that each row forecasts."""
    timeline = Timeline(spine)
    pairs = np.column_stack([versions.micros(rows[time]), np.asarray(rows[HORIZON])])
    distinct, indexes = np.unique(pairs, axis=0, return_inverse=True)
    starts = [timeline.later(origin, horizon - 1) for origin, horizon in distinct.tolist()]
    dates = [int(f"{timeline.local(it):%Y%m%d}") for it in starts]
    rows = rows.append_column(TARGET_TIME, versions.timestamps(np.array(starts, np.int64)[indexes.ravel()]))
    return rows.append_column(TARGET_DATE, pa.array(np.array(dates, np.int64)[indexes.ravel()]))


def declare_schedule(model: FittedModel, endpoint: str, cron: str) -> wire.Definition:
    """Declares the view and grid of scheduled forecasts, and returns the pipeline that fills it."""
    target, name = model.data.target, f"{endpoint}_forecasts"
    if not target.grid:
        raise InvalidError("`schedule` applies only to forecasts", "omit it")
    entity = target.events.entity(name, target.keys)
    entity.join_keys.add(name=HORIZON, data_type="DATA_TYPE_INT64")
    values = [Column(it, "float64", nullable=True) for it in ("prediction", *model.quantiles)]
    view = FeatureView(name=name, entity=name, columns=[Column(TARGET_TIME, "timestamp"), *values])
    description = annotation(source=target.events.name, endpoint=endpoint)
    service = FeatureService(name=name, views=[Selection(name)], description=description)
    predict = Predict(endpoint, grid=name, into=name)
    pipeline = Pipeline(name=name, schedule=Schedule(cron), predict=predict).wire()
    declare(model.data.client, [entity], [view.wire()], service.wire())
    # A pipeline follows the newest version of its dataset, which a later `training_set` must not change.
    grid = deepcopy(model.data.spec)
    grid.name = name
    model.data.declare()
    if not run(model.data.client, datasets.up_to_date(grid, definitions_only=True)):
        run(model.data.client, datasets.build(grid, progress_callback(True)))
    return wire.Definition(pipeline=pipeline)
