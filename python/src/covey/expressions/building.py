"""Builds the training sets of expressions."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable
from dataclasses import dataclass, fields
from typing import TYPE_CHECKING, Any, TypeAlias

from ..definitions import Grid
from ..errors import ConflictError, InvalidError, PermissionDeniedError, StateError, warn
from ..offline import datasets
from ..presentation.progress import progress_callback
from ..values.arguments import listed, plain
from ..values.calendars import Length, local_timestamp
from ..values.durations import Timestamp
from ..values.timelines import Timeline
from ..wire import features_pb2 as wire
from . import alignment, hindsight
from .compiler import Compiled, Compiler, Target
from .declaring import Catalog, annotation, declare, name_in_use, run
from .expression import Expression
from .grouping import Group
from .names import checked_name, find_column, object_name, stored_name
from .training_data import TrainingData
from .versions import now

if TYPE_CHECKING:
    from .events import Events

# The arguments `since` and `until`.
Period: TypeAlias = tuple[Timestamp | None, Timestamp | None]


@dataclass(frozen=True)
class Examples:
    """The examples of a training set."""

    spine: wire.Spine
    # Whether all labels are booleans, 0 or 1; `None` if they were not surveyed.
    is_binary: bool | None = None


def event_set(
    events: Events,
    features: Iterable[Expression],
    label: object,
    period: Period,
    name: str | None,
    condition: str = "",
) -> TrainingData:
    """See `Events.training_set`. The SQL `condition` selects the examples."""
    events.refresh()
    column = None if label is None else find_column("label", label, events.columns)
    target = Target(events, column, condition=condition)
    # The models of different subsets must not replace each other.
    subset = f" where {condition}" if condition else ""
    default = object_name(f"{events.name}_{'features' if label is None else label}{subset}")
    compiled = compile_features(target, features, default if name is None else checked_name(name))
    return build(target, compiled, spine(target, compiled, period))


def forecast_set(
    group: Group,
    features: Iterable[Expression],
    label: object,
    grid: dict[str, Any],
    period: Period,
    name: str | None,
) -> TrainingData:
    """See `Group.training_set`."""
    events, horizons = group.events, plain(grid["horizons"])
    if group.computed_keys:
        raise InvalidError(f"`{group}` cannot be forecast", "group by columns, which identify each series")
    if group.code != events.by(*group.keys).code:
        raise InvalidError(f"`{group}` cannot be forecast", "use a group without `where` and `join`")
    for unknown in grid.keys() - {it.name for it in fields(Grid)}:
        raise InvalidError(f"`training_set` has no argument `{unknown}`", "see the fields of `covey.Grid`")
    numbers = list(range(1, horizons + 1)) if isinstance(horizons, int) else listed("horizons", horizons)
    period_length = Length.of("period", grid["period"])
    if not numbers or max(period_length.months, period_length.micros) <= 0:
        raise InvalidError(f"`horizons` is {horizons} and `period` {grid['period']}", "pass positive values")
    grid = {**grid, "horizons": numbers}
    if group[label].computed:
        raise InvalidError(f"label: `{label}` is not a column", "store it as one")
    target = Target(events, group[label].column, Grid(**grid), tuple(group.keys))
    default = object_name(f"{group.view}_{label}")
    compiled = compile_features(target, features, default if name is None else checked_name(name))
    return build(target, compiled, spine(target, compiled, period))


def compile_features(target: Target, features: Iterable[Expression], name: str) -> Compiled:
    """Compiles the service of a model."""
    events = target.events
    compiler = Compiler(Catalog(events.client), target)
    compiler.add_inputs(features)
    if target.grid and target.label is not None:
        compiler.derive(events.by(*target.keys), [target.label])
    # An endpoint with `keys` forecasts.
    keys = {"keys": (), "at": target.keys} if target.has_cutoffs else {"keys": target.keys}
    return compiler.finish(name, annotation(source=events.name, label=target.label, **keys))


def spine(target: Target, compiled: Compiled, period: Period, *, strict: bool = False) -> Examples:
    """The examples in a period, which defaults to that of the labeled events."""
    (since, until), events, label = period, target.events, target.label
    calendar = target.grid.wire(None, 0, 0).calendar if target.grid else wire.Calendar()
    start = None if since is None else local_timestamp(calendar, "since", since)
    end = None if until is None else local_timestamp(calendar, "until", until)
    found = hindsight.survey(target, (start, end))
    if not found.examples:
        subject = "events" if label is None else f"events with a value of `{label}`"
        raise InvalidError(f"`{events.name}` has no {subject}", "store some, or change `since` and `until`")
    first, last = found.first_micros, found.last_micros
    if target.grid:
        grid = target.grid.wire(events.by(*target.keys).view, start or 0, 0)
        timeline = Timeline(grid)
        if start is None:
            grid.from_micros = timeline.floor(first, timeline.period)
        if end is None:
            end = timeline.floor(min(timeline.later(last, 1), now()), timeline.period)
        grid.until_micros = end
        alignment.check(target, timeline, (first, last))
        return Examples(wire.Spine(grid=grid))
    if missing := hindsight.check(target, compiled, (first, last + 1), strict=strict).unlabeled:
        subject = "events, counted before `where`," if target.condition else "events"
        warn(
            f"{missing} {subject} have no `{label}` and are left out; if only positives are reported, label "
            "the others too, or deploy with labels=covey.LabelPolicy(maturity=..., default=False) and retrain"
        )
    view = wire.Spine.ViewSpine(
        view=events.name, from_micros=first, until_micros=last + 1, filter=target.condition
    )
    return Examples(wire.Spine(view=view), found.is_binary)


def build(
    target: Target, compiled: Compiled, examples: Examples, *, name: str = "", as_newest: bool = False
) -> TrainingData:
    """Builds a training set; see `build_version`."""
    built = build_version(target, compiled, examples.spine, name=name, as_newest=as_newest)
    return TrainingData(target, compiled, built, is_binary=examples.is_binary)


def build_version(
    target: Target, compiled: Compiled, examples: wire.Spine, *, name: str = "", as_newest: bool = False
) -> wire.DatasetManifest:
    """Builds a dataset version. An identical one is reused: any, or with `as_newest` only the newest."""
    client, service = target.events.client, compiled.service.name
    label = "" if target.label is None else stored_name(target.label)
    spec = wire.DatasetSpec(name=name or service, service=service, spine=examples, label=label)
    run(client, datasets.require_support(spec))
    earlier = sorted(run(client, datasets.versions(spec.name)), key=lambda it: it.version)
    if any(it.spec.service != service for it in earlier):
        raise name_in_use("dataset", spec.name)
    declare(client, compiled.entities, compiled.views, compiled.service)
    version = run(client, datasets.build(spec, progress_callback(True)))
    built = run(client, datasets.find(spec.name, version))
    declared = Catalog(client).services[service]
    if declared.transformations != compiled.service.transformations or compiled.inputs.keys() - built.columns:
        reason = f"another client changed the features of `{service}` during the build"
        raise ConflictError(reason, "try again, or pass your own `name`")
    for each in earlier[-1:] if as_newest else earlier:
        if _content(each) == _content(built) and not each.HasField("erased_at_micros"):
            with contextlib.suppress(PermissionDeniedError, StateError):
                client.delete("dataset", spec.name, version)
            return each
    return built


def _content(manifest: wire.DatasetManifest) -> tuple[object, ...]:
    return manifest.spec, manifest.service_revision, manifest.content_sha256
