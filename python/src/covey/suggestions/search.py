"""The entry point of a feature search."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING

from ..errors import warn
from ..expressions.declaring import Catalog, run
from ..expressions.names import stored_name
from ..presentation.progress import ProgressCallback, clear_progress, progress_callback
from ..values.arguments import Names, listed, plain
from ..values.durations import (
    Duration,
    Timestamp,
    duration_micros,
    duration_seconds,
    format_duration,
    timestamp_micros,
)
from .budget import Budget
from .candidates import to_expression
from .examples import Task
from .finding import Findings, find
from .leaks import LeakWarning
from .options import Options, Stream
from .reading import read_history
from .results import Suggestions
from .windows import LIFETIME

if TYPE_CHECKING:
    from ..expressions.events import Events

_COMPUTED_FEATURES_VERSION = 5


def suggest(
    events: Events,
    /,
    label: object,
    *,
    keys: str | Iterable[str | Sequence[str]] | None = None,
    exclude: Names = (),
    trust: Names = (),
    task: Task | None = None,
    since: Timestamp | None = None,
    until: Timestamp | None = None,
    max_window: Duration = LIFETIME,
    max_features: int = 20,
    time_budget: float | Duration = "60s",
    progress: bool | ProgressCallback = True,
) -> Suggestions:
    """Finds features that predict a label, and returns them as a list of expressions, best first.

    It tries columns, windows, ratios and recency features, selects on the earlier events, and keeps those
    that help on the latest quarter. The cluster is only read.

    Args:
        events: The stream.
        label: The column to predict. Windows over it are tried only if the stream has it in `known`.
        keys: The columns, or tuples of columns, to group by. Defaults to those whose values repeat.
        exclude: Columns that no feature may use.
        trust: Columns that are known at prediction time, even if they look like leaks.
        task: Defaults to `binary` for two values, `multiclass` for strings, and `regression` for numbers.
        since: The time of the first example. Windows also include earlier events.
        until: Ignores everything that occurred or became known from this time on.
        max_window: The longest window to try. With `since`, it also limits the events that are read.
        max_features: The most features to return.
        time_budget: Seconds or a duration, after which the best features so far are returned with a warning.
        progress: Whether to show progress in a terminal or notebook, or a function that receives it.
    """
    budget = Budget(duration_seconds("time_budget", time_budget), progress_callback(progress))
    options = Options(
        _describe(events),
        str(label),
        keys=None if keys is None else [tuple(_columns("keys", it)) for it in listed("keys", keys)],
        exclude=[it for it in _columns("exclude", exclude) if it not in (events.id, events.time)],
        trust=_columns("trust", trust),
        task=task,
        since=None if since is None else timestamp_micros("since", since),
        until=None if until is None else timestamp_micros("until", until),
        max_window=LIFETIME
        if max_window == LIFETIME
        else format_duration(duration_micros("max_window", max_window)),
        max_features=plain(max_features),
        has_computed_features=Catalog(events.client).cluster_version >= _COMPUTED_FEATURES_VERSION,
    )
    try:
        history = run(events.client, read_history(events.name, options, budget))
        findings = Findings() if history is None else find(history, options, budget)
    finally:
        clear_progress(budget.report)
    for column, leak in findings.leaks.items():
        warn(LeakWarning(leak.warning(column)))
    if budget.was_exceeded:
        warn(f"time_budget: `{time_budget}` ended the search early; a longer one may find better features")
    features = (to_expression(it, events) for it in findings.gains)
    return Suggestions(features, findings, complete=not budget.was_exceeded)


def _columns(argument: str, given: object) -> list[str]:
    """As in pandas, a column's label need not be a string."""
    return [] if given is None else [str(it) for it in listed(argument, given)]


def _describe(events: Events) -> Stream:
    events.refresh()
    types = {name: kind for name, kind in events.columns.items() if name not in (events.id, events.time)}
    view = Catalog(events.client).views.get(events.name)
    pii = {it.name for it in view.columns if it.pii} if view else set()
    return Stream(types, events.known, {it for it in types if stored_name(it) in pii})
