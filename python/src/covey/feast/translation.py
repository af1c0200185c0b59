"""Translates Feast definitions to Covey definitions.

Invariant: anything without a Covey equivalent is reported with a reason, never silently omitted.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from datetime import timedelta
from typing import Any

from feast.feature_view import DUMMY_ENTITY_NAME

from .checking import Checker
from .declaring import FUTURE_TOLERANCE_HOURS, covey_name, entity_of, origin
from .functions import UntranslatableError
from .on_demand import OnDemandFeature, translate_view
from .selections import ServiceFeatures, selection
from .values import data_type, is_native

# A definition as a YAML document.
Document = dict[str, Any]

_NAME = re.compile(r"[a-z][a-z0-9_-]{0,62}")
_FUNCTIONS = {
    "count": "count",
    "sum": "sum",
    "mean": "mean",
    "avg": "mean",
    "min": "min",
    "max": "max",
    "count_distinct": "distinct_count",
}
_UNITS = (("d", 86_400), ("h", 3_600), ("m", 60), ("s", 1))


class Translation:
    """A repository's translated definitions, and the items that could not be translated."""

    def __init__(self, store_project: str | None = None, service_names: Iterable[str] = ()) -> None:
        self._service_names = set(service_names)
        # Set if the project uses Covey's online store, which must be able to keep writing to the views.
        self._store_project = store_project
        self.documents: list[Document] = []
        # Omitted items, each with its reason.
        self.omissions: list[str] = []
        # Items that were translated under another name.
        self.notes: list[str] = []
        # The Covey features of each translated view, with their types.
        self._features: dict[str, dict[str, str]] = {}
        self._on_demand: dict[str, dict[str, OnDemandFeature]] = {}
        self._entities: dict[str, Document] = {}

    def _unsupported(self, subject: str, reason: str) -> None:
        self.omissions.append(f"{subject}: {reason}")

    def view(self, view: Any) -> None:
        """Translates a view with its entity."""
        subject = f"view `{view.name}`"
        columns = list(self._columns(subject, view))
        if not _is_valid_name(view.name):
            return self._unsupported(subject, _INVALID_NAME)
        if not columns:
            return self._unsupported(subject, "no feature is left, so there is nothing to declare")
        entity = self._entity(subject, view)
        if entity is None:
            return None
        document = {"kind": "FeatureView", "name": view.name, **_metadata(view), "entity": entity}
        if view.ttl:
            document["ttl"] = format_duration(view.ttl)
        if self._store_project is not None:
            document.setdefault("description", origin(self._store_project))
            document["future_tolerance"] = f"{FUTURE_TOLERANCE_HOURS}h"
        document["columns"] = columns
        encoded = {field.name for field in view.features if not is_native(field.dtype.to_value_type())}
        features = {column["name"]: column["type"] for column in columns if column["name"] not in encoded}
        aggregates = list(self._aggregates(subject, view, set(features)))
        if aggregates:
            document["aggregates"] = aggregates
        if getattr(view, "feature_transformation", None) or getattr(view, "udf", None):
            reason = "its transformation runs in Feast only; transform the rows before they are pushed"
            self._unsupported(subject, reason)
        self.documents.append(document)
        self._features[view.name] = features
        return None

    def _entity(self, subject: str, view: Any) -> str | None:
        """Returns the name of a view's entity, declaring the entity if it is new."""
        entity = entity_of(view)
        invalid = [name for name in (entity.name, *entity.join_keys) if not _is_valid_name(name)]
        if invalid:
            self._unsupported(subject, f"its entity has the name `{invalid[0]}`; {_INVALID_NAME}")
            return None
        unsupported_keys = [
            name for name, kind in entity.join_keys.items() if kind not in ("int64", "string")
        ]
        if unsupported_keys:
            self._unsupported(subject, f"join key `{unsupported_keys[0]}` is neither an integer nor a string")
            return None
        keys = [{"name": name, "type": kind} for name, kind in entity.join_keys.items()]
        document = {"kind": "Entity", "name": entity.name, "join_keys": keys}
        declared = self._entities.setdefault(entity.name, document)
        if declared["join_keys"] != keys:
            self._unsupported(
                subject,
                f"its entity `{entity.name}` has different join keys or key types in another view",
            )
            return None
        return entity.name

    def _columns(self, subject: str, view: Any) -> Iterator[Document]:
        for field in view.features:
            kind = field.dtype.to_value_type()
            if not is_native(kind):
                reason = f"Covey has no type for {field.dtype}; its online store keeps it for Feast alone"
                self._unsupported(f"feature `{field.name}` of {subject}", reason)
                if self._store_project is None:
                    continue
            if not _is_valid_name(field.name):
                self._unsupported(f"feature `{field.name}` of {subject}", _INVALID_NAME)
            else:
                yield {"name": field.name, "type": data_type(kind), "nullable": True}

    def _aggregates(self, subject: str, view: Any, columns: set[str]) -> Iterator[Document]:
        for aggregation in getattr(view, "aggregations", None) or ():
            function, window = _FUNCTIONS.get(aggregation.function), aggregation.time_window
            label = f"aggregation `{aggregation.function}` of `{aggregation.column}` in {subject}"
            if function is None:
                self._unsupported(label, "Covey does not support this function")
            elif aggregation.column not in columns:
                self._unsupported(
                    label, "the view has no such column; add it to `schema`, and push it with the rows"
                )
            elif not window:
                self._unsupported(label, "it has no window; add it in Covey with `window: lifetime`")
            else:
                document = {
                    "column": aggregation.column,
                    "function": function,
                    "window": format_duration(window),
                }
                yield document | ({"name": aggregation.name} if aggregation.name else {})

    def service(self, service: Any) -> None:
        """Translates a feature service, keeping the features that were translated."""
        subject = f"feature service `{service.name}`"
        if not _is_valid_name(service.name):
            return self._unsupported(subject, _INVALID_NAME)
        selections = []
        computed = []
        for projection in service.feature_view_projections:
            if features := self._on_demand.get(projection.name):
                computed += [(it.name, features[it.name]) for it in projection.features]
            elif existing := self._translated_features(subject, projection):
                selections.append(selection(projection, existing))
        if selections:
            document = {"kind": "FeatureService", "name": service.name, **_metadata(service)}
            self.documents.append(document | {"views": selections})
        elif not computed:
            self._unsupported(subject, "no feature is left, so there is nothing to declare")
        if computed:
            self._service_with_on_demand(service, selections, computed)
        return None

    def _translated_features(self, subject: str, projection: Any) -> list[str]:
        """The features of a projection that Covey has. Reports the others."""
        declared = self._features.get(projection.name)
        if declared is None:
            self._unsupported(subject, f"it omits `{projection.name}`, which is not translated")
            return []
        requested = [field.name for field in projection.features]
        if missing := ", ".join(f"`{name}`" for name in requested if name not in declared):
            self._unsupported(subject, f"it omits {missing} of `{projection.name}`")
        return [name for name in requested if name in declared]

    def _service_with_on_demand(
        self, service: Any, stored: list[Document], computed: list[tuple[str, OnDemandFeature]]
    ) -> None:
        """Declares a second service, so that the stored features stay readable without request features."""
        subject = f"feature service `{service.name}`"
        name = f"{service.name}_on_demand" if stored else service.name
        try:
            self._computed_service(name, service, stored, computed)
        except UntranslatableError as error:
            self._unsupported(subject, f"it omits its on-demand features: {error}")
            return
        if stored:
            self.notes.append(f"{subject} has its stored features, and `{name}` also its on-demand ones")

    def on_demand_view(self, view: Any, checker: Checker) -> None:
        """Translates an on-demand view to a feature service of its name, if it is a plain expression."""
        try:
            features = translate_view(view, self._features, checker)
            if view.name in self._service_names:
                raise UntranslatableError("a feature service has its name")
            self._computed_service(view.name, view, [], features.items())
        except UntranslatableError as error:
            next_step = (
                "write its features as `transformations` of the feature service, or compute them where the "
                "request is made and list them under `request`"
            )
            self._unsupported(f"on-demand view `{view.name}`", f"{error}; {next_step}")
        else:
            self._on_demand[view.name] = features

    def _computed_service(
        self,
        name: str,
        origin: Any,
        stored: list[Document],
        computed: Iterable[tuple[str, OnDemandFeature]],
    ) -> None:
        """Declares a service with stored features, transformations and the inputs of those."""
        if not _is_valid_name(name):
            raise UntranslatableError(_INVALID_NAME)
        if name != origin.name and name in self._service_names | self._on_demand.keys():
            raise UntranslatableError(f"another object has the name `{name}`")
        features = ServiceFeatures(stored)
        for title, feature in computed:
            features.add(title, feature)
        for title in (*features.request, *features.transformations):
            if not _is_valid_name(title):
                raise UntranslatableError(f"it has the feature `{title}`; {_INVALID_NAME}")
        fields = features.fields(key["name"] for it in self._entities.values() for key in it["join_keys"])
        self.documents.append({"kind": "FeatureService", "name": name, **_metadata(origin), **fields})

    def entities(self, entities: Iterable[Any]) -> None:
        """Reports entities that no view uses, and moves the others to the front."""
        used = {part for name in self._entities for part in name.split("-and-")}
        for entity in entities:
            if entity.name != DUMMY_ENTITY_NAME and covey_name(entity.name) not in used:
                self._unsupported(
                    f"entity `{entity.name}`", "no translated view references it, so its type is unknown"
                )
            elif entity.name != DUMMY_ENTITY_NAME and (entity.tags or entity.owner):
                self._unsupported(
                    f"entity `{entity.name}`", "its tags and owner are omitted; those of views are kept"
                )
        self.documents[:0] = self._entities.values()

    def unsupported_objects(self, kind: str, objects: Sequence[Any], reason: str) -> None:
        """Reports objects of a kind that Covey does not support."""
        if objects:
            names = ", ".join(f"`{each.name}`" for each in objects)
            self._unsupported(f"{kind} {names}", reason)


_INVALID_NAME = (
    "Covey names use lowercase letters, digits, `-` and single `_` only, begin with a letter, and are at "
    "most 63 characters long; rename it in Feast first"
)


def _is_valid_name(name: str) -> bool:
    return bool(_NAME.fullmatch(name)) and "__" not in name


def _metadata(definition: Any) -> Document:
    """Returns an object's descriptive metadata. Covey tags have no separate values."""
    tags = [f"{name}:{text}" if text else name for name, text in (definition.tags or {}).items()]
    metadata = {"description": definition.description, "owner": definition.owner, "tags": tags}
    return {name: text for name, text in metadata.items() if text}


def format_duration(duration: timedelta) -> str:
    """Formats a duration in the largest unit that divides it."""
    seconds = int(duration.total_seconds())
    unit, size = next((unit, size) for unit, size in _UNITS if seconds % size == 0)
    return f"{seconds // size}{unit}"


def translate_repository(contents: Any, config: Any) -> Translation:
    """Translates a repository after type inference."""
    # The raw settings are used because `online_store` imports the store's driver, which may not be installed.
    store = config.online_config
    uses_store = isinstance(store, dict) and str(store.get("type")).endswith(".CoveyOnlineStore")
    service_names = [it.name for it in contents.feature_services]
    translation = Translation(config.project if uses_store else None, service_names)
    # An alias from `with_name` is listed as another view with the same name.
    views: dict[str, Any] = {}
    for view in (*contents.feature_views, *contents.stream_feature_views):
        if views.setdefault(view.name, view) is view:
            translation.view(view)
    with Checker() as checker:
        for view in contents.on_demand_feature_views:
            translation.on_demand_view(view, checker)
    for service in contents.feature_services:
        translation.service(service)
    translation.entities(contents.entities)
    translation.unsupported_objects(
        "label view",
        contents.label_views,
        "declare a view with the labels, and name it as the spine of a training set",
    )
    translation.unsupported_objects(
        "permission", contents.permissions, "Covey uses roles and role bindings (RBAC); see `covey auth`"
    )
    translation.unsupported_objects(
        "data source",
        contents.data_sources,
        "data is not copied; push files with `covey feature push VIEW --file FILE` and others straight "
        "to the view, or materialize with the online store covey.feast.CoveyOnlineStore",
    )
    return translation
