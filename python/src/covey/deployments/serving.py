"""Online predictions from deployments."""

from __future__ import annotations

import json
import math
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import date

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from ..calls.references import DeploymentName, ViewName
from ..catalog.declared import EVENT_TIME, Inputs, deployment_inputs, invalidate_schemas
from ..errors import InvalidError, warn
from ..features import freshness
from ..features.freshness import Consistency, incomplete_views, input_lag, read_positions, staleness
from ..frame import Columns, Data, Frame, as_table, combined, given_columns, unused_name
from ..importing.signature import EMBEDDING, is_vector
from ..transport import api, effects
from ..transport.effects import Plan
from ..values import columns, conversion, mixed, plain_rows, tensors
from ..values.casts import cast_table
from ..values.tables import Rows, Types, array, pages
from ..values.timestamps import AsOf, TimeArgument, Timestamps, resolve_as_of, warn_about_unused_times
from ..wire import common_pb2 as common
from ..wire import serving_pb2 as serving
from . import readiness, recording

# Rows per request, without and with explanations.
_ROWS_MAX, _ROWS_EXPLAINED = 10_000, 100
# Up to this many predictions are read faster as a list than through NumPy.
_LIST_ROWS_MAX = 100
_PREDICTION, _REASON, _ANSWERED_BY = "prediction", "reason", "answered_by"
# The column for the most probable class, and that for the base value of an explanation.
_LABEL, _EXPECTED = "label", "expected"
# The version of the outputs if the deployment has none, but its model has typed columns.
NO_OUTPUTS = "none"


class Predictions(Frame):
    """One prediction per row, in the column `prediction`.

    A multi-output model adds a column per output, and a classifier adds the most probable class as `label`.
    A model with a vector output adds the column `embedding`. Outputs that keep their type are columns too,
    with tensors as nested lists; a model's only such output is `prediction`.
    With `row_by_row`, `reason` explains each row that could not be scored. If different models scored
    different rows, `answered_by` names each row's model. Each of the deployment's outputs is a column too.
    """

    def __init__(self, arrow: Data, replies: Sequence[serving.PredictReply], explanations: Data) -> None:
        super().__init__(arrow)
        last = replies[-1] if replies else serving.PredictReply()
        # The model and version that served the request, or its last page if there were several.
        self.model, self.version = last.model, last.version
        # Whether the deployment's fallback served the last page.
        self.fallback = last.fallback
        # The version of the deployment's outputs, and those that are null because they derive from PII.
        version = last.output_values.version
        self.outputs_version = None if version in ("", NO_OUTPUTS) else version
        self.masked_outputs: list[str] = []
        if version:
            names = columns.decode(last.output_values.table).column_names
            described = zip(names, last.output_values.columns, strict=True)
            self.masked_outputs = [name for name, column in described if column.masked]
        # With `record`: the prediction IDs, and whether an earlier attempt decided the result.
        self.ids, self.replayed = last.ids[:], last.replayed
        # The node that served the request.
        self.node = last.node
        # The log positions at which the features were read, and their maximum staleness in seconds.
        points = [reply.read_point for reply in replies]
        self.positions = read_positions(points)
        self.staleness = staleness(points)
        # The views that may lack events of these entities, until the recovery of their stream ends.
        self.incomplete_views = incomplete_views(points)
        # With the deployment's `max_input_lag`: how many seconds they were behind their sources and streams.
        self.input_lag = input_lag(points)
        # With `explain`: each input's contribution to a row's margin, and the base value (`expected`), which
        # is the margin when no input is known.
        self.explanations = Frame(explanations)

    def top_contributions(self, count: int = 3) -> list[dict[str, float]]:
        """For each row, the `count` inputs with the highest contributions, highest first. Needs `explain`."""
        if isinstance(count, bool) or not isinstance(count, int) or count < 1:
            raise InvalidError(f"`count` is {count!r}", "pass a positive integer")
        if not len(self):
            return []
        if not self.explanations.columns:
            raise InvalidError("the predictions have no explanations", "pass explain=True")
        if _EXPECTED not in self.explanations.columns:
            raise InvalidError("the model has several margins", "read `explanations`, which has all of them")
        top = []
        for row in self.explanations.to_pylist():
            # A rejected row has NaN.
            known = [(name, it) for name, it in row.items() if name != _EXPECTED and not math.isnan(it)]
            top.append(dict(sorted(known, key=lambda it: -it[1])[:count]))
        return top

    def _summary(self) -> str:
        if "answered_by" in self.columns or not self.model:
            return f"[{len(self)} rows]"
        return f"[{len(self)} rows, by {self.model} version {self.version}]"


@dataclass(slots=True)
class _Options:
    deployment: str
    ids: pa.ChunkedArray | None
    raw: bool
    explain: bool
    return_features: bool
    row_by_row: bool
    consistency: common.Consistency
    omitted: list[str]
    parameters: dict[str, str] = field(default_factory=dict)
    shapes: tensors.Shapes = field(default_factory=dict)

    def request(self, times: Timestamps, start: int, page: pa.Table) -> serving.PredictRequest:
        """The request for these rows, which begin at `start`."""
        rows = page.num_rows
        ids = [] if self.ids is None else self.ids.slice(start, rows).to_pylist()
        request = self.request_for(columns.encode(page))
        request.as_of_micros.extend(times.page(start, rows))
        request.ids.extend(["" if each is None else each for each in ids])
        return request

    def request_for(self, rows: common.Table) -> serving.PredictRequest:
        """The request for encoded rows, without timestamps and IDs."""
        return serving.PredictRequest(
            deployment=self.deployment,
            rows=rows,
            raw=self.raw,
            consistency=self.consistency,
            return_features=self.return_features,
            row_by_row=self.row_by_row,
            explain=self.explain,
            # Protobuf skips `None`, but builds a container for an empty value.
            omitted_columns=self.omitted or None,
            parameters=self.parameters or None,
            shapes=[common.TensorShape(name=name, shape=shape) for name, shape in self.shapes.items()]
            or None,
        )


def predict(
    deployment: DeploymentName,
    rows: Rows,
    *,
    time: AsOf = None,
    as_of: AsOf = None,
    ids: str | Iterable[object] | None = None,
    raw: bool | None = None,
    features: bool = False,
    explain: bool = False,
    row_by_row: bool = False,
    consistency: Consistency = None,
    record: ViewName | None = None,
    request_id: str | None = None,
    params: Mapping[str, object] | None = None,
) -> Plan[Predictions]:
    """Scores rows that contain a model's join keys and request features. Other columns are ignored.

    Args:
        deployment: The deployment name.
        rows: A pandas or Polars DataFrame, an Arrow table, a mapping of columns, a list of rows or one row.
            For a model that takes tensors: an array, or a mapping of arrays.
        time: When to read features: one timestamp, one per row, or a timestamp column's name. Defaults to
            the `event_time` column if present, otherwise to now. With `raw`, it is the time at which
            predictions are logged, and defaults to now, with a warning if there is such a column.
        as_of: The same as `time`, but not with `record`.
        ids: One ID per row, or an ID column's name, for recording labels later.
        raw: Whether the rows contain the model's inputs directly. Defaults to true for a model without a
            feature service.
        features: Whether to include the features as the model scored them.
        explain: Whether to include each input's contribution to the predictions (exact SHAP values).
        row_by_row: Whether a row that cannot be scored gets a `reason` instead of failing the whole request.
        consistency: The consistency level of the feature read. Defaults to read-your-writes.
        record: A stream or view to write the rows to, as events. Each is scored as of its `time`, and
            `consistency` defaults to linearizable. At most 1,000 rows.
        request_id: With `record`, the idempotency key, such as a payment's ID. For a day, a call with the
            same key records nothing again, and returns the first result.
        params: Inference parameters of an MLflow model. Warns about those that the model does not declare.
    """
    read_consistency = yield from freshness.consistency(consistency)
    inputs = yield from readiness.served_inputs(deployment)
    at = TimeArgument.of(time=time, as_of=as_of)
    parameters = {str(name): _parameter(name, value) for name, value in (params or {}).items()}
    row = plain_rows.parse(rows) if at.value is None and ids is None and record is None else None
    given, shapes = (row, {}) if row else tensors.to_flat_table(rows, inputs.array_columns())

    def execute(inputs: Inputs) -> Plan[Predictions]:
        is_raw = inputs.raw if raw is None else raw
        # A service's schema does not apply to raw model inputs.
        schema = inputs if is_raw == inputs.raw else Inputs()
        options = _Options(
            deployment, None, is_raw, explain, features, row_by_row, read_consistency, [], parameters, shapes
        )
        table = plain_rows.for_types(given, schema.types)
        if isinstance(table, common.Table):
            return (yield from _send([options.request_for(table)]))
        read_at = _with_default_time(at, table, inputs, is_raw=is_raw)
        yield from warn_about_unused_times(read_at, table, () if is_raw else inputs.types)
        times = yield from resolve_as_of(read_at, table, row_by_row=row_by_row)
        selected = schema.select(table)
        options.omitted = sorted(set(table.schema.names) - set(selected.schema.names))
        options.ids = _ids(ids, table)
        types: Types = schema.types
        if is_raw:
            selected, types = conversion.raw_inputs(selected, types)
        prepared = yield from conversion.prepare_read(selected, types)
        return (yield from _predictions(options, prepared, times))

    is_empty = isinstance(given, pa.Table) and not given.num_rows
    if record is not None and not is_empty:
        table: pa.Table = given
        given_ids = _ids(ids, table)
        options = _Options(
            deployment, given_ids, bool(raw), explain, features, row_by_row, read_consistency, [], parameters
        )
        events = yield from recording.event_table(record, table, inputs, time)
        request = options.request((yield from resolve_as_of(TimeArgument("as_of", as_of), table)), 0, events)
        if consistency is None:
            request.ClearField("consistency")
        reply = yield from recording.send(request, record, request_id)
        _warn_about_ignored([reply])
        scores = prediction_table(reply, _scored(reply))
        return Predictions(scores, [reply], _explanation_columns(reply.explanations))
    if record is None and request_id is not None:
        raise InvalidError("`request_id` has no effect without `record`", "pass `record`, or use `ids`")
    if is_empty:
        # A request must contain at least one row.
        return Predictions(pa.table({_PREDICTION: pa.array([], pa.float64())}), [], pa.table({}))
    try:
        return (yield from execute(inputs))
    except InvalidError:
        # The deployment's model may have changed since its inputs were cached.
        yield from invalidate_schemas()
        refreshed = yield from deployment_inputs(deployment)
        if refreshed == inputs:
            raise
    return (yield from execute(refreshed))


def _with_default_time(at: TimeArgument, table: pa.Table, inputs: Inputs, *, is_raw: bool) -> TimeArgument:
    """Selects the `event_time` column if no time is given. For raw inputs, warns that it is unused."""
    if at.value is not None or EVENT_TIME not in table.schema.names or EVENT_TIME in inputs.types:
        return at
    if not is_raw:
        return replace(at, value=EVENT_TIME)
    warn(
        f"predictions of raw inputs are logged and monitored as of now, not as of column `{EVENT_TIME}`; "
        f'pass time="{EVENT_TIME}" or time="now"'
    )
    return at


def _parameter(name: str, value: object) -> str:
    def plain(item: object) -> object:
        if isinstance(item, (np.generic, np.ndarray)):
            return item.tolist()
        if isinstance(item, date):
            return item.isoformat()
        raise InvalidError(
            f"params: `{name}` is a {type(item).__name__}", "pass numbers, strings, times or lists"
        )

    return json.dumps(value, default=plain)


def _warn_about_ignored(replies: Sequence[serving.PredictReply]) -> None:
    if ignored := sorted({name for reply in replies for name in reply.ignored_parameters[:]}):
        warn(f"params: the model does not declare `{'`, `'.join(ignored)}`, which had no effect")


def _ids(ids: str | Iterable[object] | None, table: pa.Table) -> pa.ChunkedArray | None:
    if ids is None:
        return None
    if isinstance(ids, str):
        if ids not in table.column_names:
            raise InvalidError(
                f"the rows have no column `{ids}`", "pass the name of the ID column, or a list of IDs"
            )
        column = table.column(ids)
    else:
        column = pa.chunked_array([array("ids", ids)])
    if len(column) != table.num_rows:
        raise InvalidError(f"{len(column)} ids for {table.num_rows} rows", "pass one for each row")
    if columns.is_uuid(column.type):
        return cast_table(pa.table([column], names=["ids"])).column(0)
    return mixed.text(column).cast(pa.string())


def _predictions(options: _Options, input_table: pa.Table, times: Timestamps) -> Plan[Predictions]:
    if times.reasons is not None:
        has_time = times.reasons.is_null()
        input_table = input_table.filter(has_time)
        options = replace(options, ids=None if options.ids is None else options.ids.filter(has_time))

    def requests() -> Iterator[serving.PredictRequest]:
        start = 0
        for page in pages(input_table, _ROWS_EXPLAINED if options.explain else _ROWS_MAX):
            yield options.request(times, start, page)
            start += page.num_rows

    return (yield from _send(requests() if input_table.num_rows else (), times.reasons))


def _send(
    requests: Iterable[serving.PredictRequest], reasons: pa.ChunkedArray | None = None
) -> Plan[Predictions]:
    """Sends the pages and combines their responses. Rows that have one of the `reasons` are in no page."""
    replies: list[serving.PredictReply] = []
    yield from effects.call_each(api.PREDICT, requests, replies.append)
    if replies:
        _warn_about_ignored(replies)
        added = {name for reply in replies for name in _annotations(reply)}
        added |= set() if reasons is None else {_REASON}
        scores = combined([_prediction_columns(each, _scored(each), added) for each in replies])
        explained = combined([_explanation_columns(each.explanations) for each in replies])
    else:
        scores, explained = pa.table({_PREDICTION: pa.array([], pa.float64())}), pa.table({})
    if reasons is not None:
        scores, explained = _with_unsent_rows(as_table(scores), as_table(explained), reasons)
    return Predictions(scores, replies, explained)


def _with_unsent_rows(
    scores: pa.Table, explained: pa.Table, reasons: pa.ChunkedArray
) -> tuple[pa.Table, pa.Table]:
    """Inserts a row with only its reason for each row that has one."""
    is_sent = np.asarray(reasons.is_null())
    rows = pa.array(np.cumsum(is_sent) - 1, mask=~is_sent)
    scores = scores.take(rows)
    if _REASON in scores.column_names:
        index = scores.column_names.index(_REASON)
        scores = scores.set_column(index, _REASON, pc.coalesce(reasons, scores[_REASON]))
    else:
        scores = scores.append_column(_REASON, reasons)
    return scores, explained.take(rows) if explained.num_columns else explained


def prediction_table(
    reply: serving.PredictReply, scored: pa.Table | None, added: Collection[str] = ()
) -> pa.Table:
    """Returns a page's predictions and its features as scored. Other pages have the `added` columns."""
    return as_table(_prediction_columns(reply, scored, added))


def _prediction_columns(
    reply: serving.PredictReply, scored: pa.Table | None, added: Collection[str]
) -> Columns:
    arrays: Columns = {_PREDICTION: _scores(reply)}
    if reply.values or reply.outputs or reply.HasField("output_values"):
        _add_outputs(arrays, reply, added)
    else:
        arrays |= _annotations(reply)
    if scored is not None:
        arrays |= given_columns(scored, {*arrays, *added})
    return arrays


def _scores(reply: serving.PredictReply) -> pa.Array | list[float]:
    """The predictions, with null for NaN."""
    if len(reply.predictions) <= _LIST_ROWS_MAX and not any(map(math.isnan, few := reply.predictions[:])):
        return few
    predictions = np.asarray(reply.predictions, dtype=np.float64)
    return pa.array(predictions, mask=np.isnan(predictions))


def _scored(reply: serving.PredictReply) -> pa.Table | None:
    return columns.decode(reply.features) if reply.HasField("features") else None


def _add_outputs(arrays: Columns, reply: serving.PredictReply, added: Collection[str]) -> None:
    """Adds the model's outputs, the annotations and the deployment's outputs, in this order."""
    rows = len(reply.predictions)
    outputs = np.asarray(reply.values, dtype=np.float64).reshape(rows, -1 if rows else len(reply.outputs))
    if reply.classes and outputs.shape[1]:
        name = unused_name(_LABEL, reply.outputs, "predicted_")
        arrays[name] = _predicted_classes(list(reply.outputs), outputs)
    annotations, computed = _annotations(reply), columns.decode(reply.output_values.table)
    # A class or target gets a prefix if another column has its name.
    prefix = "probability_" if reply.classes else f"{_PREDICTION}_"
    reserved = {*annotations, *added, *([_PREDICTION] if reply.classes else [])}
    taken = {*reserved, *reply.outputs, *computed.column_names}
    for name, column in _output_columns(list(reply.outputs), outputs).items():
        arrays[unused_name(name, taken, prefix) if name in reserved else name] = column
    arrays |= annotations
    described = reply.output_values.columns
    for name, column, about in zip(computed.column_names, computed.columns, described, strict=True):
        if about.from_model:
            free = unused_name(name, taken, "output_") if name in (_REASON, _ANSWERED_BY) else name
            arrays[free] = tensors.nested(column, about.shape)
            continue
        if name in arrays:
            arrays[unused_name(name, taken, prefix)] = arrays.pop(name)
        arrays[name] = column


def _annotations(reply: serving.PredictReply) -> dict[str, pa.Array]:
    """The columns that only some pages have: why a row has no prediction, and which model scored it."""
    arrays = {}
    if reply.reasons:
        arrays[_REASON] = pa.array([reason or None for reason in reply.reasons], pa.string())
    if reply.answered:
        models = [f"{each.model}/{each.version}" for each in reply.answered_by]
        arrays[_ANSWERED_BY] = pa.array([models[index] for index in reply.answered])
    return arrays


def _output_columns(names: list[str], outputs: npt.NDArray[np.float64]) -> dict[str, pa.Array]:
    """Returns one column per output, or a single one for a vector."""
    if not is_vector(names):
        pairs = zip(names, outputs.T, strict=False)
        return {name: pa.array(values, mask=np.isnan(values)) for name, values in pairs}
    rows = [row if np.isfinite(row).all() else None for row in outputs.astype(np.float32)]
    return {EMBEDDING: pa.array(rows, pa.list_(pa.float32()))}


def _predicted_classes(classes: list[str], probabilities: npt.NDArray[np.float64]) -> pa.Array:
    """Returns each row's most probable class name; null for a row without a prediction."""
    is_missing = np.isnan(probabilities).any(axis=1)
    indices = np.where(is_missing, 0, np.nan_to_num(probabilities).argmax(axis=1))
    return pa.array(classes, pa.string()).take(pa.array(indices, mask=is_missing))


def _explanation_columns(explanations: serving.Explanations) -> Columns:
    """Returns one column per input and one for the base value, repeated for each margin."""
    if not (margins := explanations.margins[:]):
        return {}
    given = list(explanations.inputs)
    inputs = [*(unused_name(it, given) if it == _EXPECTED else it for it in given), _EXPECTED]
    names = [name if len(margins) == 1 else f"{margin}.{name}" for margin in margins for name in inputs]
    values = np.asarray(explanations.values, dtype=np.float64).reshape(-1, len(names))
    return {name: pa.array(values[:, index]) for index, name in enumerate(names)}
