"""The objects of one sequence: their names, their expected state and their API representation."""

from __future__ import annotations

import itertools
import math
import time
from collections.abc import Iterable
from datetime import datetime
from typing import Any, cast

import pyarrow as pa

import covey
from covey.definitions.catalog import Function
from covey.v1 import features_pb2
from support.launcher import Cluster

from ..project import timestamp
from ..reference import DAY, LIFETIME, Vector
from .definitions import CARD, SHOP, Definitions, View
from .reference import Deployment, Routing, State, Version

PAYMENT, ACCOUNT = "payment", "account"
ENTITIES = (PAYMENT, CARD, SHOP, ACCOUNT)
KEYS = (1, 2, 3)
# All event times and created times are before this one.
END = 2 * DAY


class Project:
    def __init__(self, cluster: Cluster, prefix: str) -> None:
        self.cluster, self._prefix = cluster, prefix
        self.stream, self.dataset = self.name("payments"), self.name("dataset")
        self.model, self.deployment = self.name("model"), f"{prefix}-deployment"
        # The name of the followed table's source, view and service, and of the view that is derived from it.
        self.table, self.credits = self.name("accounts"), self.name("credits")
        self.state = State()
        # Makes names, IDs and fees unique.
        self.numbers = itertools.count(1)
        # A midnight, so a seed gives the same windows at any time of day. Every prediction is mature.
        self._origin = int(time.time()) // 60 // DAY * DAY - END - DAY

    @property
    def client(self) -> covey.Client:
        return self.cluster.client

    @property
    def service(self) -> str:
        return self.name(f"service{self.state.definitions.service}")

    def name(self, suffix: str) -> str:
        """An entity and its join key have the same name. An erasure affects all that share a join key."""
        return f"{self._prefix}_{suffix}"

    def view(self, kind: str) -> str:
        return self.name(f"{kind}s")

    def timestamp(self, minutes: int) -> datetime:
        return timestamp(self._origin + minutes)

    def column(self, feature: str) -> str:
        """The product's name for a feature of the reference."""
        return self.name(feature) if "__" in feature or feature == SHOP else feature

    def vector(self, row: dict[str, Any], definitions: Definitions) -> Vector:
        return {name: row.get(self.column(name), math.nan) for name in definitions.identities}

    def rows(self, versions: Iterable[Version], amount: str | None = None) -> pa.Table:
        """Has the column `deleted` only if there is a deletion."""
        listed = list(versions)
        instant = pa.timestamp("us", "UTC")
        columns = {
            self.name(PAYMENT): pa.array([each.id for each in listed], pa.int64()),
            self.name(CARD): pa.array([each.card for each in listed], pa.int64()),
            self.name(SHOP): pa.array([each.shop for each in listed], pa.int64()),
            amount or self.state.definitions.amount: pa.array([each.amount for each in listed], pa.float64()),
            "fee": pa.array([each.fee for each in listed], pa.float64()),
            "event_time": pa.array([self.timestamp(each.time) for each in listed], instant),
            "created_time": pa.array([self.timestamp(each.created) for each in listed], instant),
        }
        deleted = [each.is_deletion for each in listed]
        return pa.table(columns | ({"deleted": pa.array(deleted)} if any(deleted) else {}))

    def push(self, versions: list[Version], amount: str | None = None) -> None:
        """Writes to the reference and the cluster."""
        self.state.store(versions)
        self.client.push(self.stream, self.rows(versions, amount), strict=True)

    def apply(self, definitions: Definitions, *, atomic: bool = False) -> None:
        """Declares the stream, its views and the service, in the reference and the cluster."""
        self.state.definitions = definitions
        views = [self._view(each) for each in definitions.views]
        if self.state.is_stored:
            keys = [covey.Column(self.name(kind), "int64", nullable=kind == SHOP) for kind in (CARD, SHOP)]
            columns = [*keys, self._amount(), covey.Column("fee", "float64")]
            views.append(self._member(self.stream, PAYMENT, columns, []))
        self.client.apply(*views, self._service(), atomic=atomic)

    def declaration(self, deployment: Deployment) -> covey.Deployment:
        inputs = deployment.rule_inputs
        rules = {code: f"{self.column(name)} > {deployment.threshold}" for code, name in inputs.items()}
        default = deployment.default_label
        return covey.Deployment(
            name=self.deployment,
            model=self.model,
            version=deployment.version,
            log_predictions=True,
            labels=None if default is None else covey.LabelPolicy(maturity="1h", default=default),
            outputs=[covey.Output("reasons", rules=rules)],
            rules_service=self.service if deployment.rules else None,
        )

    def remove_service(self, name: str) -> None:
        request = features_pb2.RemoveServiceRequest(name=name)
        self.cluster.call("Features/RemoveService", request, features_pb2.RemoveServiceReply)

    def _amount(self) -> covey.Column:
        definitions = self.state.definitions
        return covey.Column(definitions.amount, "float64", renamed_from=definitions.renamed_from)

    def _view(self, view: View) -> covey.FeatureView:
        columns = [covey.Column(self.name(PAYMENT), "int64"), self._amount()]
        if view.has_fee:
            columns.append(covey.Column("fee", "float64"))
        # Without a stored stream, this view is the spine.
        if view.kind == CARD and not self.state.is_stored:
            columns.append(covey.Column(self.name(SHOP), "int64", nullable=True))
        length = "lifetime" if view.length == LIFETIME else f"{view.length}m"
        total = covey.Aggregate(
            self.state.definitions.amount, cast(Function, view.function), length, name="total"
        )
        return self._member(self.view(view.kind), view.kind, columns, [total])

    def _member(
        self, name: str, kind: str, columns: list[covey.Column], aggregates: list[covey.Aggregate]
    ) -> covey.FeatureView:
        return covey.FeatureView(
            name=name,
            entity=self.name(kind),
            stream=self.stream,
            event_key=() if self.state.routing is Routing.KEYLESS else self.name(PAYMENT),
            columns=columns,
            aggregates=aggregates,
        )

    def _service(self) -> covey.FeatureService:
        definitions = self.state.definitions
        features, scaled = definitions.stored.values(), f"fee * {definitions.factor}"
        return covey.FeatureService(
            name=self.service,
            views=[
                covey.Selection(self.view(view.kind), [each.name for each in features if each.view == view])
                for view in definitions.views
            ],
            # The shop is in every logged prediction, so a later view of the shops can be computed for it.
            request={"fee": "float64", self.name(SHOP): "int64"},
            transformations={"scaled": scaled, "size": f"{scaled} + {self.column('cards__total')}"},
        )
