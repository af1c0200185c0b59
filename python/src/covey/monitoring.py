"""Drift between served and training data, and delayed labels."""

from __future__ import annotations

import uuid
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Any

import pyarrow as pa

from . import api, effects
from .arguments import is_scalar, listed
from .columns import TIMESTAMP
from .display import Card
from .effects import Plan
from .errors import InvalidError
from .frame import Frame
from .wire import monitoring_pb2 as monitoring
from .wire import registry_pb2 as registry
from .wire import serving_pb2 as serving

_LABELS_MAX = 10_000
_COLUMNS = pa.schema(
    [
        ("window", TIMESTAMP),
        ("model", pa.string()),
        ("version", pa.int64()),
        ("rows", pa.int64()),
        ("feature", pa.string()),
        ("drifted", pa.bool_()),
        ("psi", pa.float64()),
        ("js", pa.float64()),
        ("ks", pa.float64()),
        ("new_categories", pa.float64()),
        ("window_drifted", pa.bool_()),
        ("preliminary", pa.bool_()),
    ]
)


@dataclass(frozen=True)
class Labelled(Card):
    """The result of recording labels."""

    joined: int
    # Labels without a prediction, and how many of them are kept in case it arrives later.
    unmatched: int
    waiting: int
    # Labels for predictions that were already labeled. The first label wins.
    repeated: int


def drift(deployment: str, *, flush: bool = False) -> Plan[Frame]:
    """Returns a deployment's input and prediction drift per window and feature, oldest first.

    Args:
        deployment: The deployment name.
        flush: Whether to score all pending counts first, including those of open windows.
    """
    if flush:
        yield from effects.call(api.FLUSH_DRIFT, monitoring.FlushDriftRequest(deployment=deployment))
    reply = yield from effects.call(api.LIST_DRIFT, monitoring.ListDriftRequest(deployment=deployment))
    rows = [
        {
            "window": report.window_start_micros,
            "model": report.model,
            "version": report.version,
            "rows": report.rows,
            "feature": score.feature,
            "drifted": score.drifted,
            "psi": score.psi,
            "js": score.js,
            "ks": score.ks if score.HasField("ks") else None,
            "new_categories": score.new_categories,
            "window_drifted": report.drifted,
            "preliminary": report.preliminary,
        }
        for report in reply.reports
        for score in report.scores
    ]
    return Frame(pa.Table.from_pylist(rows, schema=_COLUMNS))


def _classes(deployment: str) -> Plan[list[str]]:
    """Returns the class names of a deployment's model, in index order."""
    reply = yield from effects.call(api.LIST_DEPLOYMENTS, serving.ListDeploymentsRequest(name=deployment))
    replicas = [replica for each in reply.deployments for replica in each.replicas if replica.version]
    if not replicas:
        return []
    request = registry.GetVersionRequest(model=replicas[0].model, number=replicas[0].version)
    version = yield from effects.call(api.GET_VERSION, request)
    classes = list(version.spec.classes)
    # Numeric class names are used as numbers, not mapped to indexes.
    return [] if all(_is_number(name) for name in classes) else classes


def _encode_label(label: Any, classes: list[str]) -> float:
    """Converts a label to the API's numeric form."""
    if not isinstance(label, str) or (label not in classes and _is_number(label)):
        try:
            return float(label)
        except TypeError:
            raise InvalidError(
                f"label {label!r} is not valid", "pass a number, boolean or class name"
            ) from None
    if label in classes:
        return float(classes.index(label))
    hint = f"; its classes are {', '.join(classes)}" if classes else ", whose labels are numbers"
    raise InvalidError(f"the model has no class `{label}`{hint}", "correct the label")


def _is_number(text: str) -> bool:
    try:
        float(text)
    except ValueError:
        return False
    return True


def label(deployment: str, ids: int | Iterable[object], labels: float | Iterable[Any]) -> Plan[Labelled]:
    """Records ground-truth labels for predictions that were requested with IDs.

    Args:
        deployment: A deployment with `log_predictions` enabled.
        ids: The prediction IDs, or one ID.
        labels: One label per ID, or one for all: a number, a boolean or a class name.
    """
    id_strings = [str(each) for each in listed("ids", ids)]
    raw_labels = listed("labels", labels) * (len(id_strings) if is_scalar(labels) else 1)
    classes = (yield from _classes(deployment)) if any(isinstance(each, str) for each in raw_labels) else []
    numeric_labels = [_encode_label(each, classes) for each in raw_labels]
    if len(id_strings) != len(numeric_labels):
        raise InvalidError(
            f"{len(id_strings)} ids for {len(numeric_labels)} labels", "pass one label for each id"
        )
    replies: list[monitoring.RecordLabelsReply] = []

    def requests() -> Iterator[monitoring.RecordLabelsRequest]:
        for start in range(0, len(id_strings), _LABELS_MAX):
            part = slice(start, start + _LABELS_MAX)
            pairs = [
                monitoring.Label(id=id_, label=label)
                for id_, label in zip(id_strings[part], numeric_labels[part], strict=True)
            ]
            yield monitoring.RecordLabelsRequest(
                deployment=deployment, labels=pairs, request_id=uuid.uuid4().bytes
            )

    yield from effects.call_each(api.RECORD_LABELS, requests(), replies.append)
    return Labelled(
        sum(reply.joined for reply in replies),
        sum(reply.unmatched for reply in replies),
        sum(reply.waiting for reply in replies),
        sum(reply.repeated for reply in replies),
    )
