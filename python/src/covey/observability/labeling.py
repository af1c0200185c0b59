"""Delayed labels and their corrections."""

from __future__ import annotations

import logging
import math
import uuid
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Any

from ..calls.references import DeploymentName
from ..deployments.readiness import warn_without_log
from ..errors import InvalidError
from ..presentation.display import Card
from ..transport import api, effects
from ..transport.effects import Plan
from ..values.arguments import is_scalar, listed
from ..wire import monitoring_pb2 as monitoring
from ..wire import registry_pb2 as registry
from ..wire import serving_pb2 as serving

_LABELS_MAX = 10_000


@dataclass(frozen=True)
class Labelled(Card):
    """The result of recording labels."""

    joined: int
    # Labels without a prediction, and how many of them are kept in case it arrives later.
    unmatched: int
    waiting: int
    # Labels for predictions that already had one, which only `correct=True` replaces.
    repeated: int
    # Labels that replaced an earlier one.
    corrected: int = 0
    # Labels that were discarded, because `log_sample` leaves their predictions out of the log.
    unsampled: int = 0


def label(
    deployment: DeploymentName,
    ids: int | Iterable[object],
    labels: float | Iterable[Any],
    *,
    correct: bool = False,
) -> Plan[Labelled]:
    """Records ground-truth labels for predictions that were requested with IDs.

    Args:
        deployment: A deployment with `log_predictions` enabled.
        ids: The prediction IDs, or one ID.
        labels: One label per ID, or one for all: a number, a boolean or a class name.
        correct: Whether to replace earlier labels, as a chargeback does. Otherwise the first label counts.
    """
    id_strings = [str(each) for each in listed("ids", ids)]
    raw_labels = listed("labels", labels) * (len(id_strings) if is_scalar(labels) else 1)
    classes = (yield from _classes(deployment)) if any(isinstance(each, str) for each in raw_labels) else {}
    encoded = [_encode(each, classes) for each in raw_labels]
    if len(id_strings) != len(encoded):
        raise InvalidError(f"{len(id_strings)} ids for {len(encoded)} labels", "pass one label for each id")
    replies: list[monitoring.RecordLabelsReply] = []

    def requests() -> Iterator[monitoring.RecordLabelsRequest]:
        for start in range(0, len(id_strings), _LABELS_MAX):
            part = slice(start, start + _LABELS_MAX)
            pairs = [
                monitoring.Label(id=id_, label=number, class_name=name)
                for id_, (number, name) in zip(id_strings[part], encoded[part], strict=True)
            ]
            yield monitoring.RecordLabelsRequest(
                deployment=deployment, labels=pairs, request_id=uuid.uuid4().bytes, correct=correct
            )

    # The order of the requests decides which label of a repeated ID counts.
    in_flight = effects.IN_FLIGHT if len(set(id_strings)) == len(id_strings) else 1
    yield from effects.call_each(api.RECORD_LABELS, requests(), replies.append, in_flight=in_flight)
    if correct and not all(reply.HasField("corrected") for reply in replies):
        raise InvalidError("the node does not support corrections", "upgrade the cluster")
    if replies and not any(reply.joined or reply.corrected or reply.unsampled for reply in replies):
        yield from warn_without_log(deployment)
    repeated = sum(reply.repeated for reply in replies)
    if repeated and not correct:
        logging.getLogger("covey").warning(
            "%d predictions keep their earlier label, even if it differs; pass correct=True to replace it",
            repeated,
        )
    return Labelled(
        sum(reply.joined for reply in replies),
        sum(reply.unmatched for reply in replies),
        sum(reply.waiting for reply in replies),
        repeated,
        sum(reply.corrected for reply in replies),
        sum(reply.unsampled for reply in replies),
    )


def _classes(deployment: str) -> Plan[dict[str, int]]:
    """Returns the index of each class of the version that a deployment serves."""
    reply = yield from effects.call(api.LIST_DEPLOYMENTS, serving.ListDeploymentsRequest(name=deployment))
    replicas = [replica for each in reply.deployments for replica in each.replicas if replica.version]
    if not replicas:
        return {}
    request = registry.GetVersionRequest(model=replicas[0].model, number=replicas[0].version)
    version = yield from effects.call(api.GET_VERSION, request)
    classes = list(version.spec.classes)
    # Numeric class names are used as numbers, not mapped to indexes.
    return {} if all(map(_is_number, classes)) else {name: index for index, name in enumerate(classes)}


def _encode(label: Any, classes: dict[str, int]) -> tuple[float, str]:
    """Returns a label's number and class name. Nodes before release 0.3 read only the number."""
    if isinstance(label, str) and label and (label in classes or not _is_number(label)):
        # The node also accepts the classes of the version that made the prediction.
        return classes.get(label, math.nan), label
    try:
        return float(label), ""
    except (TypeError, ValueError):
        raise InvalidError(f"label {label!r} is not valid", "pass a number, boolean or class name") from None


def _is_number(text: str) -> bool:
    try:
        float(text)
    except ValueError:
        return False
    return True
