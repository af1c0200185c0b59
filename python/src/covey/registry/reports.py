"""Model evaluation reports, computed at the end of training."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any

import pyarrow as pa

from ..calls.references import ModelName
from ..errors import InvalidError
from ..frame import Frame
from ..presentation.display import Card
from ..transport import api, effects
from ..transport.effects import Plan
from ..wire import registry_pb2 as registry

_CLASSES = pa.schema(
    [("class", pa.string()), ("rows", pa.int64()), ("precision", pa.float64()), ("recall", pa.float64())]
)
_CALIBRATION = pa.schema(
    [("class", pa.string()), ("rows", pa.int64()), ("predicted", pa.float64()), ("observed", pa.float64())]
)
_IMPORTANCE = pa.schema([("feature", pa.string()), ("mean_amount", pa.float64())])


@dataclass(frozen=True)
class Report(Card):
    """The report of a version that was trained in Covey."""

    model: str
    version: int
    algorithm: str
    # The training set as NAME@VERSION.
    dataset: str
    metrics: dict[str, float]
    # The number of evaluation rows, and whether they were held out. If not, the metrics are in-sample.
    rows: int
    held_out: bool
    # Per-class metrics.
    classes: Frame = field(repr=False)
    # Predicted versus observed values, in ascending order of prediction.
    calibration: Frame = field(repr=False)
    # Each feature's mean contribution to a margin, largest first.
    importance: Frame = field(repr=False)
    # Metrics sliced by feature value, worst first.
    slices: Frame = field(repr=False)
    losses: list[float] = field(repr=False)
    held_out_losses: list[float] = field(repr=False)
    # Problems that make the metrics misleading, such as a feature that holds free text.
    warnings: list[str] = field(default_factory=list, repr=False)


def report(model: ModelName, version: int | None = None, *, alias: str | None = None) -> Plan[Report]:
    """Returns a version's evaluation report from training: metrics, worst slices and feature importance.

    Args:
        model: The model name.
        version: The version number, starting at 1.
        alias: An alias to resolve instead of a version number.
    """
    if (version is None) == (alias is None):
        raise InvalidError("a report requires either `version` or `alias`", "specify exactly one")
    selector: dict[str, Any] = {"alias": alias} if version is None else {"number": version}
    message = yield from effects.call(api.GET_REPORT, registry.GetVersionRequest(model=model, **selector))
    trained_on = message.trained_on
    return Report(
        model=message.model,
        version=message.version,
        algorithm=trained_on.algorithm,
        dataset=f"{trained_on.dataset}@{trained_on.dataset_version}",
        metrics=dict(sorted(message.metrics.items())),
        rows=message.rows,
        held_out=message.held_out,
        classes=_frame(map(_class_metrics, message.classes), _CLASSES),
        calibration=_frame(_bins(message.calibration), _CALIBRATION),
        importance=_frame(
            ({"feature": each.feature, "mean_amount": each.mean_amount} for each in message.importance),
            _IMPORTANCE,
        ),
        slices=Frame(pa.Table.from_pylist([_slice(each) for each in message.slices])),
        losses=list(message.learnt_losses),
        held_out_losses=list(message.held_out_losses),
        warnings=list(message.warnings),
    )


def _frame(rows: Iterable[dict[str, Any]], schema: pa.Schema) -> Frame:
    return Frame(pa.Table.from_pylist(list(rows), schema=schema))


def _class_metrics(message: registry.ModelReport.ClassQuality) -> dict[str, Any]:
    metrics = {name: getattr(message, name) for name in ("precision", "recall") if message.HasField(name)}
    return {"class": message.name, "rows": message.rows, **metrics}


def _bins(calibration: Iterable[registry.ModelReport.Calibration]) -> Iterable[dict[str, Any]]:
    for each in calibration:
        # `class` is a Python keyword.
        name = getattr(each, "class")
        for part in each.bins:
            yield {"class": name, "rows": part.rows, "predicted": part.predicted, "observed": part.observed}


def _slice(message: registry.ModelReport.Slice) -> dict[str, Any]:
    value = message.value if message.HasField("value") else None
    return {"feature": message.feature, "value": value, "rows": message.rows, **message.metrics}
