"""Translates Feast definitions to Covey definitions.

Invariant: anything without a Covey equivalent is reported with a reason, never silently omitted.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from datetime import timedelta
from typing import Any

from feast.feature_view import DUMMY_ENTITY_NAME

from .declaring import FUTURE_TOLERANCE_HOURS, covey_name, entity_of, origin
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

    def __init__(self, store_project: str | None = None) -> None:
        # Set if the project uses Covey's online store, which must be able to keep writing to the views.
        self._store_project = store_project
        self.documents: list[Document] = []
        # Omitted items, each with its reason.
        self.omissions: list[str] = []
        # The Covey features of each translated view.
        self._features: dict[str, list[str]] = {}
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
        features = [column["name"] for column in columns if column["name"] not in encoded]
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
        for projection in service.feature_view_projections:
            declared = self._features.get(projection.name)
            if declared is None:
                self._unsupported(subject, f"it omits `{projection.name}`, which is not translated")
                continue
            requested = [field.name for field in projection.features]
            existing = [name for name in requested if name in declared]
            if len(existing) < len(requested):
                missing = ", ".join(f"`{name}`" for name in requested if name not in declared)
                self._unsupported(subject, f"it omits {missing} of `{projection.name}`")
            if existing:
                selections.append(_selection(projection, existing))
        if not selections:
            return self._unsupported(subject, "no feature is left, so there is nothing to declare")
        document = {
            "kind": "FeatureService",
            "name": service.name,
            **_metadata(service),
            "views": selections,
        }
        self.documents.append(document)
        return None

    def on_demand_view(self, view: Any) -> None:
        """Reports an on-demand feature view as untranslated."""
        reason = (
            "its features are computed at request time, by Python code that runs in Feast only; compute "
            "them where the request is made, and list them under `request` of the feature service"
        )
        self._unsupported(f"on-demand view `{view.name}`", reason)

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


def _selection(projection: Any, features: list[str]) -> Document:
    """Translates a view projection, including any alias and join key mapping."""
    selection: Document = {"view": projection.name, "features": features}
    if projection.name_alias:
        selection["as"] = projection.name_alias
    if projection.join_key_map:
        selection["keys"] = dict(projection.join_key_map)
    return selection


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
    translation = Translation(config.project if uses_store else None)
    steps: list[tuple[Callable[[Any], None], Iterable[Any]]] = [
        (translation.view, [*contents.feature_views, *contents.stream_feature_views]),
        (translation.on_demand_view, contents.on_demand_feature_views),
        (translation.service, contents.feature_services),
    ]
    for translate, objects in steps:
        for definition in objects:
            translate(definition)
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
