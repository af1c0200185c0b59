"""Has the nodes survey the examples of a training set, and reports values that may leak the label."""

from __future__ import annotations

import re
from dataclasses import replace

import pyarrow as pa

from ..errors import InvalidError, PermissionDeniedError, UnsupportedError, warn
from ..presentation.display import printable
from ..suggestions.leaks import LeakWarning
from ..transport import api, effects
from ..wire import features_pb2 as wire
from . import legacy
from .compiler import Compiled, Target
from .declaring import Catalog, run
from .names import quoted, stored_name
from .versions import micros

# A string or, as its group, a column name in generated SQL.
_QUOTED = re.compile(r"""'[^']*'|((?:"[^"]*")+)""")


def survey(
    target: Target, period: tuple[int | None, int | None], inputs: list[str] | None = None
) -> wire.ExampleSurvey:
    """Counts the events in a period of microseconds. With `inputs`, it also looks for leaks."""
    request = wire.SurveyExamplesRequest(
        view=target.events.name,
        label="" if target.label is None else stored_name(target.label),
        from_micros=period[0],
        until_micros=period[1],
        checks_leaks=inputs is not None,
        inputs=[stored_name(it) for it in inputs or ()],
    )
    totals = wire.ExampleSurvey()
    try:
        run(target.events.client, effects.watch(api.SURVEY_EXAMPLES, request, totals.CopyFrom))
    except (UnsupportedError, PermissionDeniedError):
        # With authentication, older servers deny unknown calls.
        return legacy.survey(target, period, inputs or [])
    return totals


def check(target: Target, compiled: Compiled, period: tuple[int, int], *, strict: bool) -> wire.ExampleSurvey:
    """Warns of an input that an event did not have when it could be scored, or if `strict` rejects it.

    A condition on such a column is always rejected.
    """
    events = target.events
    selectors = _condition_columns(target)
    read = _request_columns(target, compiled) | {stored_name(it) for it in selectors}
    inputs = [it for it in events.columns if stored_name(it) in read and it not in (events.id, events.time)]
    names = {stored_name(it): it for it in events.columns}
    found = survey(target, period, inputs if inputs or events.known or events.arrived else None)
    for changed in found.changed:
        column = names[changed.column]
        kept = list(dict.fromkeys([*events.settings["id"], events.time, column]))
        error = InvalidError(
            f"`{column}` of {_counted(target, changed)} was changed after the event, so it may leak the "
            "label",
            "read it only in windows over earlier events; or, if the new values were known at the time, "
            f"call client.events({events.name!r}, events.history().arrow.select({kept}))",
        )
        if strict or column in selectors:
            raise error
        warn(LeakWarning(printable(str(error), multiline=True)))
    _warn_of_early_values(target, compiled, found)
    return found


def check_windows(target: Target, compiled: Compiled, until: int) -> None:
    """Warns of the values that windows see too early, for examples that are not events."""
    if target.events.known or target.events.arrived:
        _warn_of_early_values(target, compiled, survey(replace(target, label=None), (None, until), []))


def _warn_of_early_values(target: Target, compiled: Compiled, found: wire.ExampleSurvey) -> None:
    events = target.events
    names = {stored_name(it): it for it in events.columns}
    views = [it for it in compiled.views if it.stream == events.name]
    in_windows = {column.name for view in views for column in view.columns}
    for early in found.early:
        column = names.get(early.column, early.column)
        if early.column in in_windows or (views and column == events.arrived):
            subject = "the arrival in " if column == events.arrived else ""
            message = (
                f"windows see {subject}`{column}` of {_counted(target, early)} too early: they were stored "
                "with their own `created_time`, or by a source or push before cluster version 5; to correct "
                "that, `remove` them, and store all events with replace=True"
            )
            warn(LeakWarning(printable(message)))


def check_inputs(target: Target, compiled: Compiled, examples: pa.Table, *, strict: bool) -> None:
    """Like `check`, for the period of these examples. Release 0.4 has it."""
    if examples.num_rows:
        times = micros(examples[target.events.time])
        check(target, compiled, (int(times.min()), int(times.max()) + 1), strict=strict)


def _counted(target: Target, column: wire.ExampleSurvey.Column) -> str:
    example = ""
    for _, value in column.first_event.ListFields():
        example = f", such as `{target.events.id}` {value},"
    return f"{column.events} events{example}"


def _condition_columns(target: Target) -> list[str]:
    """The columns that select the examples. Rejects those that an event lacks when it is scored."""
    events = target.events
    identifiers = _QUOTED.findall(target.condition)
    columns = [it for it in events.columns if quoted(stored_name(it)) in identifiers]
    for column in columns:
        if column == target.label or column in events.late_columns:
            reason = f"where: `{column}` is not known when the event is scored, so it would leak the label"
            raise InvalidError(reason, "select the events by other columns")
    return columns


def _request_columns(target: Target, compiled: Compiled) -> set[str]:
    """The request features and lookup keys of a service."""
    catalog = Catalog(target.events.client)
    entities = catalog.entities | {it.name: it for it in compiled.entities}
    views = catalog.views | {it.name: it for it in compiled.views}
    return {it.name for it in compiled.service.request} | {
        selection.keys.get(key.name, key.name)
        for selection in compiled.service.views
        if selection.view in views
        for key in entities[views[selection.view].entity].join_keys
    }
