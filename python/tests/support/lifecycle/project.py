"""The objects of one sequence: their names, their expected state and their API representation."""

from __future__ import annotations

import itertools
import math
import time
from collections.abc import Sequence
from datetime import datetime, timezone
from typing import Any, cast

import covey
from covey.definitions.catalog import Function
from covey.v1 import features_pb2
from support.launcher import Cluster

from .reference import DAY, HOUR, LIFETIME, TICK, Definitions, Deployment, Event, State, Vector

KEYS = (1, 2, 3)
# The entity of a source's rows, which is never erased.
FEED_KEY = 9
ALIAS = "champion"
# An entity key and a read time.
Point = tuple[int, float]


def timestamp(minutes: float) -> datetime:
    return datetime.fromtimestamp(60 * minutes, timezone.utc)


class Project:
    def __init__(self, cluster: Cluster, name: str) -> None:
        self.cluster = cluster
        self.entity, self.view, self.labels = f"{name}_entity", f"{name}_view", f"{name}_labels"
        self.service, self.dataset = f"{name}_service", f"{name}_dataset"
        self.model, self.deployment = f"{name}_model", f"{name}-deployment"
        # The name of a source, and of its view and service.
        self.feed = f"{name}_feed"
        # An erasure applies to all entities with the same join keys.
        self.key = f"{name}_key"
        self.state = State()
        # Makes names and amounts unique.
        self.numbers = itertools.count(1)
        # The first prediction seen for each version and input vector.
        self.predictions: dict[tuple[int, tuple[float | None, ...]], float] = {}
        # Events precede the last midnight, so a seed gives the same tiles at any time of day.
        self.origin = int(time.time()) // 60 // DAY * DAY
        ages = (10, 63 - 7 * TICK, 2 * HOUR, 5 * HOUR)
        self.examples: list[Point] = [(key, self.origin - age) for key in KEYS for age in ages]

    @property
    def client(self) -> covey.Client:
        return self.cluster.client

    def probes(self, definitions: Definitions) -> list[Point]:
        """The fixed points to read. A window with incomplete history cannot be read as of the past."""
        future: list[Point] = [(key, self.origin + DAY + 2 * HOUR) for key in KEYS]
        return future if definitions.longer_than(self.state.history) else self.examples + future

    def vector(self, row: dict[str, Any], definitions: Definitions) -> Vector:
        stored = {name: row.get(f"{self.view}__{name}", math.nan) for name in definitions.names}
        return stored | {"scaled": row.get("scaled", math.nan)}

    def catalog(
        self, definitions: Definitions, retention: float
    ) -> tuple[covey.FeatureView, covey.FeatureService]:
        names = {each.slot: each.name for each in definitions.columns}
        view = covey.FeatureView(
            name=self.view,
            entity=self.entity,
            columns=[
                covey.Column(each.name, each.type, nullable=True, renamed_from=each.renamed_from)
                for each in definitions.columns
            ],
            aggregates=[
                covey.Aggregate(
                    names[each.slot],
                    cast(Function, each.function),
                    "lifetime" if each.length == LIFETIME else f"{each.length}m",
                    name=each.name,
                    offset=f"{each.offset}m",
                )
                for each in definitions.windows
            ],
            ttl=f"{definitions.ttl}m",
            # Windows are read as of tomorrow.
            future_tolerance="2d",
            retention=None if retention == math.inf else f"{retention}m",
        )
        return view, covey.FeatureService(
            name=self.service,
            views=[covey.Selection(self.view, definitions.names)],
            transformations={"scaled": f"{self.view}__{names[0]} * {definitions.factor}"},
        )

    def declaration(self, deployment: Deployment) -> covey.Deployment:
        """Has non-default settings, so that a reset is visible."""
        rollout = covey.Rollout(steps=[(0.5, None)], errors=1.0, requests_min=10_000, labels_min=7)
        return covey.Deployment(
            name=self.deployment,
            model=self.model,
            alias=ALIAS,
            replicas=deployment.replicas,
            queue_limit=77,
            log_predictions=True,
            log_retention="3d",
            rollout=rollout if deployment.has_rollout else None,
        )

    def delete_view(self, view: str, service: str) -> None:
        request = features_pb2.RemoveServiceRequest(name=service)
        self.cluster.call("Features/RemoveService", request, features_pb2.RemoveServiceReply)
        self.client.delete("view", view)

    def push_labels(self, keys: Sequence[int]) -> None:
        labels = [
            {self.key: key, "event_time": timestamp(at), "y": float(index)}
            for index, (key, at) in enumerate(self.examples)
            if key in keys
        ]
        self.client.push(self.labels, labels)

    def push(self, events: Sequence[Event]) -> None:
        """Writes events with the current columns, to the reference and the cluster."""
        rows = [
            {self.key: each.key, "event_time": timestamp(each.time), "created_time": timestamp(each.created)}
            | {column.name: each.value(column.slot) for column in self.state.definitions.columns}
            for each in map(self.state.store, events)
        ]
        self.client.push(self.view, rows)
