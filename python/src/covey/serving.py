"""Predictions of deployments."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from . import api, columns, effects, freshness
from .declared import EVENT_TIME, Inputs, deployment_inputs, forget
from .effects import Plan
from .errors import InvalidError
from .frame import Frame, joined
from .freshness import Consistency, by_group, staleness
from .moments import AsOf, Moments, moments
from .tables import Rows, array, pages, table_of, typed
from .wire import common_pb2 as common
from .wire import serving_pb2 as serving

# Rows of a request, and of one whose rows are explained.
_ROWS_MAX, _ROWS_EXPLAINED = 10_000, 100
_PREDICTION, _REASON, _ANSWERED_BY = "prediction", "reason", "answered_by"
# The column with the likeliest class, and its name where a class is called like it.
_LABEL, _OTHER_LABEL = "label", "predicted_label"


class Predictions(Frame):
    """Predictions, one for each row, in the column `prediction`.

    A model with several answers has a column for each of them, too, and one that tells classes apart the
    `label` of the likeliest. With `row_by_row` there is the `reason`
    of each row that could not be scored, and where models differ from row to row, `answered_by` names that of
    each.
    """

    def __init__(
        self, arrow: pa.Table, replies: Sequence[serving.PredictReply], explanations: pa.Table
    ) -> None:
        super().__init__(arrow)
        last = replies[-1] if replies else serving.PredictReply()
        # The model and the version that answered; that of the last page if there were several.
        self.model, self.version = last.model, last.version
        # Whether the fallback of the deployment has answered, in the last page.
        self.fallback = last.fallback
        # The node that answered.
        self.node = last.node
        # The log positions from which the features were read, and how old these may have been at most, in
        # seconds.
        points = [reply.read_point for reply in replies]
        self.positions = by_group(position for point in points for position in point.positions)
        self.staleness = staleness(points)
        # With `explain`: what each input added to the margin of a row, and the margin that is `expected` if
        # no input is known.
        self.explanations = Frame(explanations)

    def _summary(self) -> str:
        return f"[{len(self)} rows, by {self.model} version {self.version}]"


@dataclass(frozen=True)
class _Options:
    deployment: str
    ids: pa.ChunkedArray | None
    raw: bool
    explain: bool
    return_features: bool
    row_by_row: bool
    consistency: common.Consistency

    def request(self, times: Moments, start: int, page: pa.Table) -> serving.PredictRequest:
        """The request for these rows, which begin at `start`."""
        rows = page.num_rows
        ids = [] if self.ids is None else self.ids.slice(start, rows).to_pylist()
        return serving.PredictRequest(
            deployment=self.deployment,
            rows=columns.message(page),
            raw=self.raw,
            as_of_micros=times.page(start, rows),
            ids=["" if each is None else each for each in ids],
            consistency=self.consistency,
            return_features=self.return_features,
            row_by_row=self.row_by_row,
            explain=self.explain,
        )


def predict(
    deployment: str,
    rows: Rows,
    *,
    as_of: AsOf = None,
    ids: str | Iterable[object] | None = None,
    raw: bool | None = None,
    features: bool = False,
    explain: bool = False,
    row_by_row: bool = False,
    consistency: Consistency = None,
) -> Plan[Predictions]:
    """Predicts for rows with the join keys and request features of a model; other columns are left out.

    Args:
        deployment: The deployment.
        rows: A data frame of pandas or polars, an Arrow table, a mapping of columns, a list of rows or one
            row.
        as_of: The moment as of which features are read, one for all rows or one for each, or the column that
            has it. By default each row is read as of its `event_time`, if there is such a column, otherwise
            as of now.
        ids: An id for each row, or the column that has it, under which its label may come later.
        raw: Whether the rows hold the inputs of the model themselves; by default they do if it has no feature
            service.
        features: Whether to add the features as the model scored them.
        explain: Whether to say what each input added to the predictions (exact SHAP values).
        row_by_row: Whether a row that cannot be scored gets a `reason`, instead of causing the whole request
            to be refused.
        consistency: How fresh the features must be; by default they have at least what this client has
            written.
    """
    fresh = yield from freshness.consistency(consistency)
    inputs = yield from deployment_inputs(deployment)
    # The columns of an array are the inputs of the model in their order.
    table = table_of(rows, list(inputs.types) if inputs.raw else ())

    def carried_out(inputs: Inputs) -> Plan[Predictions]:
        is_raw = inputs.raw if raw is None else raw
        options = _Options(deployment, _ids(ids, table), is_raw, explain, features, row_by_row, fresh)
        own_time = as_of is None and EVENT_TIME in table.column_names and EVENT_TIME not in inputs.types
        times = moments(EVENT_TIME if own_time and not is_raw else as_of, table)
        # What is known about the columns of a service does not hold for the inputs of the model.
        known = inputs if is_raw == inputs.raw else Inputs()
        return _predictions(options, typed(known.of(table), known.types), times)

    if not table.num_rows:
        # A node is asked for one row at least.
        return Predictions(pa.table({_PREDICTION: pa.array([], pa.float64())}), [], pa.table({}))
    try:
        return (yield from carried_out(inputs))
    except InvalidError:
        # The deployment may have got another model since its inputs were read.
        yield from forget()
        renewed = yield from deployment_inputs(deployment)
        if renewed == inputs:
            raise
    return (yield from carried_out(renewed))


def _ids(ids: str | Iterable[object] | None, table: pa.Table) -> pa.ChunkedArray | None:
    if ids is None:
        return None
    if isinstance(ids, str):
        if ids not in table.column_names:
            raise InvalidError(
                f"the rows have no column `{ids}`", "name the column of ids, or give a list of them"
            )
        column = table.column(ids)
    else:
        column = pa.chunked_array([array("ids", ids)])
    if len(column) != table.num_rows:
        raise InvalidError(f"{len(column)} ids for {table.num_rows} rows", "give one for each row")
    return column.cast(pa.string())


def _predictions(options: _Options, given: pa.Table, times: Moments) -> Plan[Predictions]:
    def requests() -> Iterator[serving.PredictRequest]:
        start = 0
        for page in pages(given, _ROWS_EXPLAINED if options.explain else _ROWS_MAX):
            yield options.request(times, start, page)
            start += page.num_rows

    replies: list[serving.PredictReply] = []
    tables: list[pa.Table] = []
    explanations: list[pa.Table] = []

    def take(reply: serving.PredictReply) -> None:
        replies.append(reply)
        tables.append(_table(reply, columns.read(reply.features)))
        explanations.append(_explained(reply.explanations))

    yield from effects.ask_each(api.PREDICT, requests(), take)
    return Predictions(joined(tables), replies, joined(explanations))


def _table(reply: serving.PredictReply, scored: pa.Table) -> pa.Table:
    """The answers of a page, and the features as they were scored."""
    predictions = np.asarray(reply.predictions, dtype=np.float64)
    named = {_PREDICTION: pa.array(predictions, mask=np.isnan(predictions))}
    several = np.asarray(reply.values, dtype=np.float64).reshape(len(predictions), -1)
    if reply.classes and several.shape[1]:
        name = _OTHER_LABEL if _LABEL in reply.outputs else _LABEL
        named[name] = _likeliest(list(reply.outputs), several)
    for name, answers in zip(reply.outputs, several.T, strict=False):
        named[name] = pa.array(answers, mask=np.isnan(answers))
    if reply.reasons:
        named[_REASON] = pa.array([reason or None for reason in reply.reasons], pa.string())
    if reply.answered:
        models = [f"{each.model}/{each.version}" for each in reply.answered_by]
        named[_ANSWERED_BY] = pa.array([models[place] for place in reply.answered])
    for name, column in zip(scored.column_names, scored.columns, strict=True):
        named[f"given_{name}" if name in named else name] = column
    return pa.table(named)


def _likeliest(classes: list[str], probabilities: npt.NDArray[np.float64]) -> pa.Array:
    """The name of each row's likeliest class; null for a row that has no answer."""
    has_none = np.isnan(probabilities).any(axis=1)
    places = np.where(has_none, 0, np.nan_to_num(probabilities).argmax(axis=1))
    return pa.array(classes, pa.string()).take(pa.array(places, mask=has_none))


def _explained(explanations: serving.Explanations) -> pa.Table:
    """A column for each input and one for what is expected; with several margins, one of these for each."""
    inputs = [*explanations.inputs, "expected"]
    margins = list(explanations.margins)
    if not margins:
        return pa.table({})
    names = [name if len(margins) == 1 else f"{margin}.{name}" for margin in margins for name in inputs]
    values = np.asarray(explanations.values, dtype=np.float64).reshape(-1, len(names))
    return pa.table({name: values[:, place] for place, name in enumerate(names)})
