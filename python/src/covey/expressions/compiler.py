"""Compiles expressions to a feature service and the views that it reads. Sends no request.

Each feature becomes a transformation with the expression's name, so models, logs and drift reports use it.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any

from ..definitions import Column, FeatureService, Grid, Selection, VectorIndex
from ..definitions.catalog import tolerance_micros
from ..errors import ArgumentTypeError, InvalidError, NotFoundError
from ..wire import features_pb2 as wire
from . import lags
from .columns import Field, Lookup, Neighbors
from .computed import Computed, computed_name
from .declaring import Catalog, extend
from .elements import each
from .expression import (
    Constant,
    Expression,
    Operation,
    Variable,
    decision,
    horizon,
    prediction,
    reasons,
    threshold,
    walk,
)
from .grouping import Group, Lag, Window
from .names import digest, object_name, quoted, stored_name

if TYPE_CHECKING:
    from .events import Events

# Request features have no narrow types.
_REQUEST_TYPES = {"int32": "int64", "float32": "float64", "date": "timestamp"}


@dataclass(frozen=True)
class Target:
    """What a model predicts: a column of each event, or for some keys a label or a grid's future periods."""

    events: Events
    label: str | None
    grid: Grid | None = None
    keys: tuple[str, ...] = ()
    # Whether the examples are keys at chosen times, which have their own label.
    has_cutoffs: bool = False
    # The SQL condition of the events that are examples. Empty for all.
    condition: str = ""


@dataclass(frozen=True)
class Compiled:
    """A service, and the parts of views that it needs."""

    entities: list[wire.Entity]
    views: list[wire.FeatureView]
    service: wire.FeatureService
    # The user's name of each model input, by its name in the service.
    inputs: dict[str, str]

    @property
    def intermediates(self) -> list[str]:
        """The features of the service that are not model inputs."""
        names = [_feature(it.role, it.view, name) for it in self.service.views for name in it.features]
        names += [it.name for it in self.service.request] + [it.name for it in self.service.transformations]
        return [it for it in names if it not in self.inputs]


class Compiler:
    """Collects the definitions that some expressions need."""

    def __init__(self, catalog: Catalog, target: Target) -> None:
        self._catalog, self._target = catalog, target
        # The variables that a deployment has computed so far.
        self.results: set[str] = set()
        self._entities: dict[str, wire.Entity] = {}
        self._views: dict[str, wire.FeatureView] = {}
        self._selected: dict[tuple[str, str], tuple[Selection, dict[str, None]]] = {}
        self._request: dict[str, str] = {}
        self._transformations: dict[str, str] = {}
        self._inputs: dict[str, str] = {}

    def add_inputs(self, features: Iterable[Expression]) -> None:
        """Adds a model's features. A repeated one counts once."""
        defined: dict[str, str] = {}
        for feature in checked_features(features):
            sql, name = self.sql(feature), stored_name(feature.name)
            if defined.setdefault(name, sql) != sql:
                raise InvalidError(f"two features are named `{feature.name}`", f"write {feature}.alias(NAME)")
            if feature.type.startswith(("vector", "list")):
                name = self.reference("features", feature)
            elif sql != quoted(name):
                if feature.name in self._target.events.columns:
                    reason = f"feature `{feature}` has the name of the column `{feature.name}`"
                    raise InvalidError(reason, "give it another name with `alias`")
                self._transformations[name] = sql
            self._inputs[name] = feature.name
        self._request_id_parts()
        if self._target.has_cutoffs:
            # No spine view passes the PII marks of the keys on to the training set, so request features do.
            for key in self._target.keys:
                self.reference("at", self._target.events[key])
        if not self._selected and not self._request:
            # A service needs more than transformations of the time. Requests may omit what no model reads.
            events = self._target.events
            self.sql(horizon if self._target.grid else events[events.id])

    def sql(self, node: Expression) -> str:
        """An expression in SQL, over the features of the service."""
        match node:
            case Constant():
                return node.sql
            case Operation():
                return node.sql.format(*map(self.sql, node.operands))
            case Lag():
                return lags.sql(node, self._target.grid, self.sql, self._keeps_all_rows(node.values.group))
            case Field() if (node.events.name, node.column) == (self._target.events.name, node.events.time):
                return "now()"
        return quoted(self.reference("features", node))

    def reference(self, argument: str, node: Expression) -> str:
        """Selects a stored or supplied value, and returns its name in the service."""
        match node:
            case Variable() if node.column in self.results:
                return node.column
            case Field() | Variable():
                name = self._supplied(node)
                # A column may have become a key of integers since the expression was written.
                kind = node.events.columns[node.column] if isinstance(node, Field) else node.type
                self._request[name] = _REQUEST_TYPES.get(kind, kind)
                return name
            case Lookup():
                self._stored_view(node.table.name)
                return self._select(node.table.name, node.table.keys, node, stored_name(node.column))
            case Window():
                self._check_window(node)
                view = self.derive(node.group, node.columns, node.computed)
                extend(view, wire.FeatureView(aggregates=[node.aggregate.wire()]))
                return self._select(view.name, node.group.keys, node, node.aggregate.name)
        raise InvalidError(f"`{argument}` cannot be `{node}`", "pass a column or a window, without operators")

    def derive(
        self, group: Group, columns: Iterable[str], computed: Iterable[Computed] = ()
    ) -> wire.FeatureView:
        """The view of a group, with at least these columns."""
        events, name = group.events, group.view
        stream = self._stored_view(events.name)
        if name not in self._views:
            self._entities[name] = events.entity(name, [it for it in group.keys if it in events.columns])
            for key in group.computed_keys:
                self._entities[name].join_keys.add(name=key.name, data_type=f"DATA_TYPE_{key.type.upper()}")
            self._entities[name].namespace = self._catalog.entities[stream.entity].namespace
            self._views[name] = wire.FeatureView(
                name=name,
                entity=name,
                description=f"Windows over {events.name} by {', '.join(group.keys)}",
                stream=stream.name,
                event_key=stream.event_key,
                ttl_micros=stream.ttl_micros,
                retention_micros=stream.retention_micros,
                future_tolerance_micros=stream.future_tolerance_micros,
            )
        personal = {it.name for it in stream.columns if it.pii}
        for own in (it for it in (events.id, *columns) if it not in group.keys):
            stored = stored_name(own)
            column = Column(stored, events.columns[own], nullable=own != events.id, pii=stored in personal)
            extend(self._views[name], wire.FeatureView(columns=[column.wire()]))
        for it in (*group.computed_keys, *computed):
            self._add_computed(self._views[name], it, group)
        return self._views[name]

    def _add_computed(self, view: wire.FeatureView, computed: Computed, group: Group) -> None:
        """Adds a computed column or key, and the joined ones that it reads."""
        added = wire.FeatureView()
        types = {}
        for join, kind in computed.joins:
            self._stored_view(join.view)
            if join.name not in types:
                added.joined.append(join.wire())
            types[join.name] = kind
        if not computed.is_joined:
            added.computed.add(name=computed.name, expression=computed.sql)
            types[computed.name] = computed.type
        columns = (Column(it, kind, nullable=True) for it, kind in types.items() if it not in group.keys)
        added.columns.extend(it.wire() for it in columns)
        extend(view, added)

    def index(self, search: Neighbors) -> None:
        """Adds the vector index for a search."""
        name = search.vectors.table.name
        index = VectorIndex(stored_name(search.vectors.column), similarity=search.similarity)
        view = self._views.setdefault(
            name, wire.FeatureView(name=name, entity=self._stored_view(name).entity)
        )
        extend(view, wire.FeatureView(indexes=[index.wire()]))

    def finish(self, name: str, description: str) -> Compiled:
        """The definitions, with this name for the service."""
        columns = self._stored_view(self._target.events.name).columns
        service = FeatureService(
            name=name,
            description=description,
            views=[
                replace(selection, features=list(features)) for selection, features in self._selected.values()
            ],
            request=self._request,
            transformations=self._transformations,
            pii=[it.name for it in columns if it.pii and it.name in self._request],
        )
        return Compiled([*self._entities.values()], [*self._views.values()], service.wire(), self._inputs)

    def _request_id_parts(self) -> None:
        """Logs the keys within a composite ID, so that erasing one finds the predictions with that ID."""
        target, events = self._target, self._target.events
        parts = events.settings["id"]
        for name in parts if len(parts) > 1 and not target.keys else ():
            is_known = name != target.label and name not in events.late_columns
            if is_known and events.columns[name] in ("string", "int64"):
                self.reference("id", events[name])

    def _stored_view(self, name: str) -> wire.FeatureView:
        if name not in self._catalog.views:
            raise NotFoundError(f"`{name}` does not exist in this project", "store its rows again")
        return self._catalog.views[name]

    def _select(self, view: str, keys: Iterable[str], node: Expression, feature: str) -> str:
        values = [self._key(it) for it in node.operands]
        computed = {it.name for it in node.group.computed_keys} if isinstance(node, Window) else set()
        names = (it if it in computed else stored_name(it) for it in keys)
        renamed = {key: it for key, it in zip(names, values, strict=True) if key != it}
        role = object_name(f"on_{'_and_'.join(values)}") if renamed else ""
        selection = Selection(view, role=role, keys=renamed)
        if isinstance(node, Lookup) and (node.tolerance is not None or node.element):
            # The role is short, because an expression may name many elements.
            role = f"join{node.element or ''}_{digest(repr((values, tolerance_micros(node.tolerance))))}"
            selection = replace(selection, role=role, tolerance=node.tolerance, element=node.element)
        self._selected.setdefault((role, view), (selection, {}))[1][feature] = None
        return _feature(role, view, feature)

    def _key(self, node: Expression) -> str:
        """The name of the column, feature or transformation that supplies a key."""
        if isinstance(node, (Field, Variable)):
            return self._supplied(node)
        if not isinstance(node, (Operation, Constant)):
            return self.reference("on", node)
        for read in (it for it in walk(node) if isinstance(it, (Lookup, Window, Lag))):
            reason = f"`on` cannot be `{node}`, because it computes a key from `{read}`"
            raise InvalidError(
                reason, "pass a joined column without operators, or use the event's own columns"
            )
        sql = self.sql(node)
        name = computed_name(node, sql)
        self._transformations[name] = sql
        return name

    def _supplied(self, node: Field | Variable) -> str:
        """The name of a request's column, if its value is known when a prediction is made."""
        target, events = self._target, self._target.events
        if isinstance(node, Variable):
            if node.column in (prediction.column, reasons.column):
                raise InvalidError(f"`{node}` is not known here", "use it in the `outputs` of `deploy`")
            if node.column == threshold.column:
                raise InvalidError(f"`{node}` is not known here", "use it in `replay`, with `thresholds`")
            if node.column == decision.column:
                raise InvalidError(f"`{node}` is not known here", "use it in the `cost` of `replay`")
            if not target.grid:
                raise InvalidError(f"`{node}` exists only in forecasts", "use `by(KEY).training_set`")
        elif node.events.name != events.name:
            next_step = f"join those events, as in {events.name}.join({node.events.name}.by(KEY))"
            raise InvalidError(f"`{node}` is not a column of `{events.name}`", next_step)
        elif target.grid and node.column not in target.keys:
            raise InvalidError(f"a forecast has no event to read `{node}` from", "use a window or a `lag`")
        elif node.column == target.label or node.column in events.late_columns:
            reason = f"`{node}` is not known when the event is scored, so it would leak the label"
            raise InvalidError(reason, "remove it, or use a window over earlier events")
        return stored_name(node.column)

    def _check_window(self, node: Window) -> None:
        events, label = self._target.events, self._target.label
        reads_label = node.group.events.name == events.name and label in (*node.columns, *node.group.keys)
        if reads_label and not (self._target.grid or label in events.known or node.aggregate.offset):
            rename = "; if `at` has another label, rename that" if self._target.has_cutoffs else ""
            raise InvalidError(
                f"`{node}` reads the labels of earlier events, which may leak labels that were not known yet",
                f"store the events with known={{{label!r}: TIME_COLUMN_OR_DELAY}}, or give the window an "
                f"`offset` after which every label is known{rename}",
            )

    def _keeps_all_rows(self, group: Group) -> bool:
        views = (self._stored_view(group.events.name), self._catalog.views.get(group.view))
        return not any(it and it.retention_micros for it in views)


def _feature(role: str, view: str, name: str) -> str:
    return "__".join(filter(None, (role, view, name)))


def checked_features(features: Any) -> list[Expression]:
    """The argument `features` as a list."""
    is_list = isinstance(features, Iterable) and not isinstance(features, str)
    given = list(features) if is_list else [features]
    for feature in given or [given]:
        if not isinstance(feature, Expression):
            next_step = 'pass expressions, such as events["amount"] and events.by("card")["amount"].sum("1d")'
            raise ArgumentTypeError(f"`features` has {feature!r:.200}, which is not an expression", next_step)
    return [it for feature in given for it in each(feature)]
