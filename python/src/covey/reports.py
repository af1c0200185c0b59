"""What a version of a model was worth when its training ended."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any

import pyarrow as pa

from . import api, effects
from .effects import Plan
from .errors import InvalidError
from .frame import Frame
from .wire import registry_pb2 as registry

_CLASSES = pa.schema(
    [("class", pa.string()), ("rows", pa.int64()), ("precision", pa.float64()), ("recall", pa.float64())]
)
_CALIBRATION = pa.schema(
    [("class", pa.string()), ("rows", pa.int64()), ("predicted", pa.float64()), ("observed", pa.float64())]
)
_IMPORTANCE = pa.schema([("feature", pa.string()), ("mean_amount", pa.float64())])


@dataclass(frozen=True)
class Report:
    """The report of a version that was trained in Covey."""

    model: str
    version: int
    algorithm: str
    # The training set as NAME@VERSION.
    dataset: str
    metrics: dict[str, float]
    # The rows that judged it, and whether it had not learnt from them.
    rows: int
    held_out: bool
    # How well each class is found.
    classes: Frame = field(repr=False)
    # What was predicted beside what came true, from the lowest predictions to the highest.
    calibration: Frame = field(repr=False)
    # What each feature adds to a margin on average, the greatest first.
    importance: Frame = field(repr=False)
    # Metrics of the rows with one value of a feature, the worst first.
    slices: Frame = field(repr=False)
    losses: list[float] = field(repr=False)
    held_out_losses: list[float] = field(repr=False)


def report(model: str, version: int | None = None, *, alias: str | None = None) -> Plan[Report]:
    """Tells what a version was worth when its training ended, where it is worth least, and what it goes by.

    Args:
        model: The model.
        version: Which version, from 1.
        alias: Instead of the version, an alias that points to it.
    """
    if (version is None) == (alias is None):
        raise InvalidError("there is a `version` or an `alias` to report on", "give one of them")
    which: dict[str, Any] = {"alias": alias} if version is None else {"number": version}
    found = yield from effects.ask(api.GET_REPORT, registry.GetVersionRequest(model=model, **which))
    trained_on = found.trained_on
    return Report(
        model=found.model,
        version=found.version,
        algorithm=trained_on.algorithm,
        dataset=f"{trained_on.dataset}@{trained_on.dataset_version}",
        metrics=dict(found.metrics),
        rows=found.rows,
        held_out=found.held_out,
        classes=_frame(map(_quality, found.classes), _CLASSES),
        calibration=_frame(_bins(found.calibration), _CALIBRATION),
        importance=_frame(
            ({"feature": each.feature, "mean_amount": each.mean_amount} for each in found.importance),
            _IMPORTANCE,
        ),
        slices=Frame(pa.Table.from_pylist([_slice(each) for each in found.slices])),
        losses=list(found.learnt_losses),
        held_out_losses=list(found.held_out_losses),
    )


def _frame(rows: Iterable[dict[str, Any]], schema: pa.Schema) -> Frame:
    return Frame(pa.Table.from_pylist(list(rows), schema=schema))


def _quality(found: registry.ModelReport.ClassQuality) -> dict[str, Any]:
    shares = {name: getattr(found, name) for name in ("precision", "recall") if found.HasField(name)}
    return {"class": found.name, "rows": found.rows, **shares}


def _bins(calibration: Iterable[registry.ModelReport.Calibration]) -> Iterable[dict[str, Any]]:
    for each in calibration:
        # `class` is a word of Python.
        name = getattr(each, "class")
        for part in each.bins:
            yield {"class": name, "rows": part.rows, "predicted": part.predicted, "observed": part.observed}


def _slice(found: registry.ModelReport.Slice) -> dict[str, Any]:
    value = found.value if found.HasField("value") else None
    return {"feature": found.feature, "value": value, "rows": found.rows, **found.metrics}
