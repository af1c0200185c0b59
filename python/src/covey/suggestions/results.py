"""The result of a feature search."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

import pyarrow as pa

from ..frame import Frame
from ..presentation.display import printable, table_html
from .finding import Findings

if TYPE_CHECKING:
    from ..expressions.expression import Expression


class Suggestions(list["Expression"]):
    """A list of expressions, best first. It is empty if no feature helped on the holdout.

    Attributes:
        gains: By feature name, how much the holdout loss rises if the feature is shuffled, as a share of
            the loss of a constant prediction.
        leaks: By column, why it looks like a leak.
        skipped: By column, why no candidate used it.
        task: `binary`, `multiclass` or `regression`; `None` if the time ran out before the events were read.
        candidates: The number of features that were tried.
        training_rows: The number of examples that the features were selected on.
        holdout_rows: The number of later examples that they were tested on.
        complete: False if the time budget cut the search short.
    """

    def __init__(self, features: Iterable[Expression], findings: Findings, *, complete: bool) -> None:
        super().__init__(features)
        self.gains = {it.name: gain for it, gain in zip(self, findings.gains.values(), strict=True)}
        self.leaks = {column: leak.reason for column, leak in findings.leaks.items()}
        excluded = (column for column, leak in findings.leaks.items() if leak.is_excluded)
        self.skipped = findings.skipped | dict.fromkeys(excluded, "it looks like a leak")
        self.task, self.candidates, self.complete = findings.task, findings.candidates, complete
        self.training_rows, self.holdout_rows = findings.training_rows, findings.holdout_rows

    def to_frame(self) -> Frame:
        """One row per feature, with its `name`, its `expression` as Python source, and its `gain`."""
        schema = pa.schema({"name": pa.string(), "expression": pa.string(), "gain": pa.float64()})
        rows = [{"name": it.name, "expression": repr(it), "gain": self.gains.get(it.name)} for it in self]
        return Frame(pa.Table.from_pylist(rows, schema))

    def __repr__(self) -> str:
        rows = [("gain", "feature"), *self._rows()] if self else []
        return "\n".join(map(printable, [*(f"{gain:>6}  {source}" for gain, source in rows), *self._notes()]))

    def _repr_html_(self) -> str:
        return table_html(["gain", "feature"], self._rows(), "; ".join(self._notes()))

    def _rows(self) -> list[tuple[str, str]]:
        return [(f"{self.gains[it.name]:.1%}" if it.name in self.gains else "-", repr(it)) for it in self]

    def _notes(self) -> list[str]:
        summary = (
            f"{len(self.gains)} of {self.candidates} candidates, tested on {self.holdout_rows} later events"
        )
        notes = [f"skipped `{column}`: {reason}" for column, reason in self.skipped.items()]
        return [summary if self.complete else f"{summary} (out of time)", *notes]
