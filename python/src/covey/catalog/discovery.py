"""Finds features, and the models that use them."""

from __future__ import annotations

import json
from collections.abc import Iterator

import pyarrow as pa

from ..calls.references import ViewName
from ..definitions.aggregate import feature_name
from ..frame import Frame
from ..node import subcommands
from ..transport import api, effects
from ..transport.effects import Plan
from ..wire import features_pb2 as features
from . import objects

_NAMES = pa.list_(pa.string())
_FOUND = pa.schema(
    {
        "kind": pa.string(),
        "name": pa.string(),
        "owner": pa.string(),
        "tags": _NAMES,
        "description": pa.string(),
    }
)
_USERS = ("services", "models", "deployments")
_USAGE = pa.schema({"view": pa.string(), "feature": pa.string(), **dict.fromkeys(_USERS, _NAMES)})


def search(text: str = "") -> Plan[Frame]:
    """Finds entities, views, features and services by their name, owner, tags or description.

    Args:
        text: Words that must all occur, ignoring case. A feature has the owner, tags and description of its
            view or service.
    """
    words, rows = text.lower().split(), []
    catalog = yield from effects.call(api.GET_CATALOG, features.GetCatalogRequest())
    for kind, name, about in _entries(catalog):
        searched = " ".join([name, about.owner, *about.tags, about.description]).lower()
        if all(word in searched for word in words):
            values = (kind, name, about.owner, list(about.tags), about.description)
            rows.append(dict(zip(_FOUND.names, values, strict=True)))
    return Frame(pa.Table.from_pylist(rows, _FOUND))


def usage(view: ViewName | None = None, *, unused: bool = False) -> Plan[Frame]:
    """Lists each stored feature with the `services`, `models` and `deployments` that use it.

    A model counts if its newest version, a served one or one with an alias reads the feature, also in a
    transformation or as the key of a lookup. A deployment also counts if its outputs or retrieval do.

    Args:
        view: Lists only the features of this view.
        unused: Whether to list only the features that no model or deployment uses.
    """
    if view is not None:
        yield from objects.get("view", view)
    output = yield from subcommands.run(["feature", "usage", *(["--unused"] if unused else [])])
    rows = [row for row in json.loads(output) if view in (None, row["view"])]
    lists = [row | {name: row[name].split(", ") if row[name] else [] for name in _USERS} for row in rows]
    return Frame(pa.Table.from_pylist(lists, _USAGE))


def _entries(
    catalog: features.Catalog,
) -> Iterator[tuple[str, str, features.Entity | features.FeatureView | features.FeatureService]]:
    """The kind and name of each entry, and the definition that describes it."""
    for entity in catalog.entities:
        yield "entity", entity.name, entity
    for view in (each.definition for each in catalog.views):
        yield "view", view.name, view
        for name in (*(each.name for each in view.columns), *map(feature_name, view.aggregates)):
            yield "feature", f"{view.name.rpartition('.')[2]}__{name}", view
    for service in catalog.services:
        yield "service", service.name, service
        for transformation in service.transformations:
            yield "feature", transformation.name, service
