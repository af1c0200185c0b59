"""The result of a replay."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Any

import pyarrow as pa

from ..errors import InvalidError, UnsupportedError
from ..frame import Frame
from ..presentation.display import printable, table_html
from ..values.columns import TIMESTAMP
from ..wire import replay_pb2

if TYPE_CHECKING:
    from matplotlib.figure import Figure

_QUOTED = re.compile(r"`([^`]*)`")
_TEXT, _COUNT, _NUMBER = pa.string(), pa.int64(), pa.float64()
_TRANSITIONS = {
    "before": _TEXT,
    "after": _TEXT,
    "changed": pa.bool_(),
    "decisions": _COUNT,
    "labeled": _COUNT,
    "unlabeled": _COUNT,
    "positives": _COUNT,
}
_QUALITY = {
    "metric": _TEXT,
    "before": _NUMBER,
    "after": _NUMBER,
    "lower": _NUMBER,
    "upper": _NUMBER,
    "labels": _COUNT,
}
_SEGMENTS = {"column": _TEXT, "value": _TEXT, "decisions": _COUNT, "changed": _COUNT}
_FEATURES = {
    "feature": _TEXT,
    "decisions": _COUNT,
    "changed": _COUNT,
    "views": pa.list_(_TEXT),
    "sources": pa.list_(_TEXT),
    "first": TIMESTAMP,
    "last": TIMESTAMP,
}
_SWEEP = {"threshold": _NUMBER, "changed": _COUNT, "cost": _NUMBER, "decisions": pa.map_(_TEXT, _COUNT)}


class Summary(str):
    """Lines of text, which an interpreter or a notebook shows without quotes."""

    __slots__ = ()

    def __repr__(self) -> str:
        return printable(self, multiline=True)


class Replayed:
    """How a deployment's logged decisions differ with a proposed change, or with today's data.

    `before` is the current definition on the logged features, and `after` is the replay.

    Attributes:
        job: The job ID, for `Client.replay_result` and `Client.approve_deployment`.
        decisions: The number of replayed decisions.
        changed: The number of decisions that differ.
        labeled: The number of replayed decisions that have a label.
        skipped: The number of logged decisions that could not be replayed. `warnings` has the reasons.
        unlogged: The number of the period's predictions that the log lacks, or `None` if it is unknown.
        masked: The columns of `changes` that are null, because you may not read their PII.
    """

    def __init__(
        self,
        job: str,
        report: replay_pb2.ReplayReport,
        rows: pa.Table,
        masked: Iterable[str],
        rename: Callable[[str], str] = str,
    ) -> None:
        self.job = job
        self.decisions: int = report.decisions
        self.changed: int = report.outcome.changed
        self.labeled: int = report.labeled
        self.skipped: int = report.skipped
        self.unlogged: int | None = report.unlogged if report.HasField("unlogged") else None
        self.masked = [rename(it) for it in masked]
        self._report = report
        self._rows = rows
        self._rename = rename

    @property
    def changes(self) -> Frame:
        """The decisions that differ, with their ID, time, label, and all outputs before and after."""
        rows = self._rows
        if self._report.current_data:
            renamed = [[self._rename(it) for it in row or ()] for row in rows["features"].to_pylist()]
            position = rows.column_names.index("features")
            rows = rows.set_column(position, "features", pa.array(renamed, pa.list_(_TEXT)))
        names: list[str] = []
        for stored in rows.column_names:
            name = self._rename(stored)
            names.append(stored if name in (*names, *rows.column_names) else name)
        return Frame(rows.rename_columns(names))

    @property
    def summary(self) -> str:
        """The main results and what is unknown, one per line."""
        lines = [*map(self._renamed, self._report.summary), *(f"warning: {it}" for it in self.warnings)]
        return Summary("\n".join(lines))

    @property
    def warnings(self) -> list[str]:
        """What limits the result, such as decisions that could not be replayed."""
        return [self._renamed(it) for it in self._report.warnings]

    @property
    def transitions(self) -> Frame:
        """The count of each pair of decisions. With binary labels, `positives` counts the label 1."""
        records = [
            _fields(it)
            | {
                "unlabeled": it.decisions - it.labeled,
                "positives": it.positives if self._report.binary else None,
            }
            for it in self._report.outcome.transitions
        ]
        return _frame(records, _TRANSITIONS)

    @property
    def quality(self) -> Frame:
        """Metrics on the mature labels. `lower` and `upper` bound `after - before` with 90% confidence."""
        return _frame([_fields(it) for it in self._report.quality], _QUALITY)

    @property
    def segments(self) -> Frame:
        """The values of the segment columns that have a change, those that change most first."""
        records = [_fields(it) | {"column": self._rename(it.column)} for it in self._report.segments]
        return _frame(records, _SEGMENTS)

    @property
    def features(self) -> Frame:
        """With `data="now"`, the features that differ, with their views, sources and period."""
        records = [
            {
                "feature": self._rename(it.feature),
                "decisions": it.decisions,
                "changed": it.changed,
                "views": [self._rename(view) for view in it.views],
                "sources": list(it.sources),
                "first": it.first_micros,
                "last": it.last_micros,
            }
            for it in self._report.features
        ]
        return _frame(records, _FEATURES)

    @property
    def cost(self) -> dict[str, float | None] | None:
        """The total cost `before` and `after`, over the `known` decisions. `None` without a `cost`.

        With binary labels, `unlabeled_lower` and `unlabeled_upper` bound the change that the `unknown`
        decisions could add.
        """
        outcome = self._report.outcome
        return _fields(outcome.cost) if outcome.HasField("cost") else None

    @property
    def sweep(self) -> Frame:
        """For each threshold, the changed decisions, the total cost, and the count of each decision."""
        records = [
            {
                "threshold": it.threshold,
                "changed": it.changed,
                "cost": it.cost.after if it.HasField("cost") else None,
                "decisions": list(_counts(it).items()),
            }
            for it in self._report.sweep
        ]
        return _frame(records, _SWEEP)

    def plot(self) -> Figure:
        """Plots the changed decisions and the cost by threshold. Requires Matplotlib."""
        outcomes = sorted(self._report.sweep, key=lambda it: it.threshold)
        if not outcomes:
            raise InvalidError("the replay has no thresholds to plot", "replay with `thresholds`")
        try:
            from matplotlib import pyplot
        except ImportError:
            raise UnsupportedError("a plot requires Matplotlib", "pip install 'covey[plot]'") from None
        series: dict[str, Sequence[float]] = {"changed decisions": [it.changed for it in outcomes]}
        if self.cost:
            series["cost"] = [it.cost.after for it in outcomes]
        figure: Figure = pyplot.figure(figsize=(5 * len(series), 3.5), layout="constrained")
        for position, (name, values) in enumerate(series.items(), start=1):
            axes = figure.add_subplot(1, len(series), position, xlabel="threshold", ylabel=name)
            axes.plot([it.threshold for it in outcomes], values, marker="o", label="proposed")
            if name == "cost":
                axes.axhline(self._report.outcome.cost.before, color="gray", linestyle="--", label="current")
                axes.legend()
        # A notebook would show an open figure twice.
        pyplot.close(figure)
        return figure

    def renamed(self, rename: Callable[[str], str]) -> Replayed:
        """The same result with other names for its stored features, keys and views."""
        return Replayed(self.job, self._report, self._rows, self.masked, rename)

    def _renamed(self, text: str) -> str:
        return _QUOTED.sub(lambda it: f"`{self._rename(it[1])}`", text)

    def __repr__(self) -> str:
        return repr(self.summary)

    def _repr_html_(self) -> str:
        lines = [[it] for it in self.summary.splitlines()]
        return table_html([f"Replay {self.job}"], lines) + self.transitions._repr_html_()


def _fields(message: Any) -> dict[str, Any]:
    return {
        it.name: None if it.has_presence and not message.HasField(it.name) else getattr(message, it.name)
        for it in message.DESCRIPTOR.fields
    }


def _frame(records: Sequence[Mapping[str, Any]], types: Mapping[str, pa.DataType]) -> Frame:
    return Frame(pa.Table.from_pylist(records, pa.schema(types)))


def _counts(outcome: replay_pb2.ReplayReport.Outcome) -> dict[str, int]:
    counts: dict[str, int] = {}
    for each in outcome.transitions:
        counts[each.after] = counts.get(each.after, 0) + each.decisions
    return dict(sorted(counts.items()))
