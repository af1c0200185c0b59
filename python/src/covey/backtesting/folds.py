"""Chooses the origins of a backtest, and forecasts from each with only what was known then."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import numpy as np
import pyarrow as pa

from ..calls.references import DatasetVersion
from ..catalog.declared import EVENT_TIME
from ..definitions.data import numeric_parameters, string_parameters
from ..errors import Error, InvalidError
from ..frame import given_columns
from ..offline import datasets
from ..presentation.progress import ProgressCallback, progress_callback
from ..transport.effects import Plan
from ..values import arguments
from ..values.durations import Duration
from ..values.timelines import Timeline
from ..wire import features_pb2 as features
from ..wire import training_pb2 as training
from .metrics import Backtest, quantile_name
from .workspace import Workspace

_FOLDS_MAX = 100
_QUANTILES_MAX = 19
_DAY = 86_400_000_000
# The parameters that a quantile model replaces.
_OBJECTIVE = ("objective", "alpha", "quantile", "tweedie_variance_power")


def backtest(
    dataset: DatasetVersion,
    *,
    folds: int = 4,
    step: Duration | None = None,
    season: Duration | None = None,
    quantiles: Sequence[float] = (),
    algorithm: str = "gradient_boosting_regression",
    parameters: Mapping[str, float | str | None] | None = None,
    exclude: arguments.Names = (),
    seed: int = 0,
    progress: bool | ProgressCallback = True,
) -> Plan[Backtest]:
    """Runs a rolling backtest, and returns its errors alongside those of a seasonal naive forecast.

    Each fold trains on what was known at its origin, and predicts all horizons. The temporary datasets,
    models and deployments are deleted afterwards.

    Args:
        dataset: A labeled dataset with a grid spine, as NAME or NAME@VERSION. Its definition is used with the
            current rows and features.
        folds: The number of origins. The last is the dataset's last origin whose horizons are all complete.
        step: The time between origins, a multiple of the grid's `every`. Defaults to the longest horizon.
        season: The baseline's season length, a multiple of the grid's `period`. Defaults to a day for
            periods that divide it, a week for days, and otherwise one period.
        quantiles: Quantiles to forecast too, such as `[0.1, 0.9]`, with one boosted model each.
        algorithm: The training algorithm, as in `Client.train`.
        parameters: Its hyperparameters. Quantile models replace the objective.
        exclude: Features to exclude.
        seed: The random seed.
        progress: Whether to show progress in a terminal or notebook, or a progress callback.
    """
    name, version = datasets.parse_reference(dataset)
    spec = (yield from datasets.find(name, version or None)).spec
    if not spec.spine.HasField("grid") or not spec.label:
        reason = f"dataset `{dataset}` cannot be backtested"
        raise InvalidError(reason, "use a dataset with a `grid` in its spine and a `label`")
    timeline = Timeline(spec.spine.grid)
    origins, positions = _origins(timeline, folds, step), _season(timeline, season)
    levels = sorted(set(quantiles))
    common = training.JobSpec(algorithm=algorithm, seed=seed, exclude=arguments.names("exclude", exclude))
    models = _models(common, parameters or {}, levels)
    workspace, tables = Workspace(spec, progress_callback(progress)), []
    yield from workspace.check_permissions()
    try:
        for origin in origins:
            table = yield from _fold(workspace, spec, origin, models, positions)
            tables.append(table)
    except (Error, KeyboardInterrupt):
        yield from workspace.delete()
        raise
    yield from workspace.delete()
    return Backtest(pa.concat_tables(tables), levels)


def _origins(timeline: Timeline, folds: int, step: Duration | None) -> list[int]:
    if not 1 <= folds <= _FOLDS_MAX:
        raise InvalidError(f"folds: {folds} is not valid", f"pass 1 to {_FOLDS_MAX}")
    grid, first, every = timeline.grid, timeline.first, timeline.every
    longest = grid.horizons[-1] * timeline.period
    spacing = -(-longest // every) * every if step is None else timeline.positions("step", step)
    if spacing is None or spacing % every:
        raise InvalidError(f"step: `{step}` is not a multiple of the grid's `every`", "pass a multiple")
    span = timeline.position(grid.until_micros - grid.delay_micros) - longest - first
    last = first + span // every * every
    earliest = last - spacing * (folds - 1)
    if earliest < first or timeline.time(earliest) < timeline.time(first + longest) + grid.delay_micros:
        reason = f"folds: the first of {folds} has no earlier origin with complete labels to train on"
        raise InvalidError(reason, "use fewer folds, a shorter step or a longer time range")
    return [timeline.time(it) for it in range(earliest, last + 1, spacing)]


def _season(timeline: Timeline, season: Duration | None) -> int:
    """Its length in the timeline's positions."""
    micros = timeline.length.micros
    if season is None:
        periods = 7 if micros == _DAY else _DAY // micros if micros and _DAY % micros == 0 else 1
        return periods * timeline.period
    positions = timeline.positions("season", season)
    if positions is None or positions % timeline.period:
        raise InvalidError(f"season: `{season}` is not a multiple of the grid's `period`", "pass a multiple")
    return positions


def _models(
    common: training.JobSpec, parameters: Mapping[str, float | str | None], quantiles: Sequence[float]
) -> dict[str, training.JobSpec]:
    """Returns the training settings for each output column: the point forecast, then ascending quantiles."""
    if len(quantiles) > _QUANTILES_MAX or not all(0 < quantile < 1 for quantile in quantiles):
        reason = f"quantiles: {list(quantiles)} is not valid"
        raise InvalidError(reason, f"pass up to {_QUANTILES_MAX} numbers between 0 and 1")
    if quantiles and not common.algorithm.startswith("gradient_boosting"):
        reason = f"algorithm `{common.algorithm}` cannot forecast quantiles"
        raise InvalidError(reason, "use `gradient_boosting_regression`")
    shared = {name: value for name, value in parameters.items() if name not in _OBJECTIVE}
    settings = {"prediction": parameters}
    for quantile in quantiles:
        settings[quantile_name(quantile)] = {**shared, "objective": "quantile", "alpha": quantile}
    models = {}
    for name, each in settings.items():
        models[name] = training.JobSpec(
            parameters=numeric_parameters(each), text_parameters=string_parameters(each)
        )
        models[name].MergeFrom(common)
    return models


def _fold(
    workspace: Workspace,
    spec: features.DatasetSpec,
    origin: int,
    models: Mapping[str, training.JobSpec],
    season: int,
) -> Plan[pa.Table]:
    """Returns the forecasts from one origin, with the actual values."""
    grid = spec.spine.grid
    timeline = Timeline(grid)
    train = yield from workspace.build(timeline.spaced(grid.from_micros, origin, timeline.every))
    remaining = timeline.position(grid.until_micros - 1) + 1 - timeline.position(origin)
    test = yield from workspace.build(timeline.spaced(origin, grid.until_micros, remaining))
    rows = yield from workspace.read(test)
    keys = rows.column_names[: rows.column_names.index("horizon")]
    forecasts = {}
    for name, settings in models.items():
        forecasts[name] = (yield from workspace.forecast(settings, train, test)).to_numpy()
    # Sorting each row's quantiles keeps them from crossing.
    if levels := list(models)[1:]:
        forecasts.update(zip(levels, np.sort([forecasts[name] for name in levels], axis=0), strict=True))
    # The baseline's values: the last season of complete periods, as they were known at the origin.
    incomplete = timeline.position(origin) - timeline.position(origin - grid.delay_micros)
    start = timeline.position(origin) - season + -incomplete // timeline.period * timeline.period
    recent = timeline.spaced(timeline.time(start), origin, timeline.period)
    recent.horizons[:] = [1]
    known = yield from workspace.read((yield from workspace.build(recent)))
    values = dict(zip(_phases(known, keys, timeline, season), known[spec.label].to_pylist(), strict=True))
    added = {
        "origin": rows[EVENT_TIME],
        "horizon": rows["horizon"],
        "target_time": rows["target_time"],
        "actual": rows[spec.label],
        "naive": pa.array([values.get(each) for each in _phases(rows, keys, timeline, season)], pa.float64()),
        **forecasts,
    }
    return pa.table(given_columns(rows.select(keys), added) | added)


def _phases(rows: pa.Table, keys: Sequence[str], timeline: Timeline, season: int) -> list[tuple[object, ...]]:
    """Returns each row's join keys and the position of its target period within the season."""
    times = rows["target_time"].cast("int64").to_pylist()
    phases = {it: timeline.position(it) % season for it in set(times)}
    return list(zip(*(rows[key].to_pylist() for key in keys), (phases[it] for it in times), strict=True))
