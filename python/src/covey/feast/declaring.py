"""Declares Feast views in Covey. Existing definitions are only extended; nothing is removed."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from feast.feature_view import DUMMY_ENTITY_ID, DUMMY_ENTITY_NAME

from ..catalog.declared import invalidate_schemas
from ..definitions import Column, Entity, FeatureView
from ..errors import InvalidError
from ..transport import api, effects
from ..transport.effects import Plan
from ..wire import common_pb2 as common
from ..wire import features_pb2 as features
from .values import data_type

# Names for the dummy entity of entityless views, whose Feast names are invalid in Covey.
_DUMMY_NAMES = {DUMMY_ENTITY_NAME: "everything", DUMMY_ENTITY_ID: "everything_id"}
_ORIGIN = "from the Feast project "
# Feast treats naive timestamps as UTC, so local times are up to 14 hours ahead. One more is for skew.
FUTURE_TOLERANCE_HOURS = 15
_HOUR_MICROS = 3_600_000_000


def origin(project: str) -> str:
    """Returns the description that marks a view as belonging to a project."""
    return f"{_ORIGIN}`{project}`"


def covey_name(name: str) -> str:
    """Returns the Covey name of a Feast entity or join key."""
    return _DUMMY_NAMES.get(name, name)


def entity_of(table: Any) -> Entity:
    """Returns a view's entity. Several Feast entities become one entity with several join keys."""
    keys = {covey_name(field.name): data_type(field.dtype.to_value_type()) for field in table.entity_columns}
    return Entity(name="-and-".join(map(covey_name, table.entities)), join_keys=keys)


def declare(project: str, tables: Sequence[Any]) -> Plan[None]:
    """Declares the views of a project with their entities."""
    catalog = yield from effects.call(api.GET_CATALOG, features.GetCatalogRequest())
    declared = {view.definition.name: view.definition for view in catalog.views}
    entities = {entity.name for entity in catalog.entities}
    for table in tables:
        request = features.ApplyCatalogRequest()
        view = declared.get(table.name)
        if view is None:
            entity = entity_of(table)
            if entity.name not in entities:
                request.entities.append(entity.wire())
                entities.add(entity.name)
            created = FeatureView(
                name=table.name,
                entity=entity.name,
                columns=_columns(table),
                description=origin(project),
                future_tolerance=f"{FUTURE_TOLERANCE_HOURS}h",
            )
            request.views.append(created.wire())
        elif _extend(view, project, table):
            request.views.append(view)
        if request.views:
            yield from effects.call(api.APPLY_CATALOG, request)
    yield from invalidate_schemas()


def _columns(table: Any) -> list[Column]:
    """Returns the columns for a view's features, all of which are nullable in Feast."""
    kinds = ((field.name, field.dtype.to_value_type()) for field in table.features)
    return [Column(name, data_type(kind), nullable=True) for name, kind in kinds]


def _extend(view: features.FeatureView, project: str, table: Any) -> bool:
    """Adds the missing parts of a view and returns whether it changed."""
    is_own = view.description == origin(project)
    if view.description.startswith(_ORIGIN) and not is_own:
        reason = f"view `{view.name}` is {view.description}, and this is `{project}`"
        raise InvalidError(reason, "rename one of the views, or set another `project` under `online_store`")
    declared = {column.name: column for column in view.columns}
    missing = []
    for column in (column.wire() for column in _columns(table)):
        existing = declared.get(column.name)
        if existing is None:
            missing.append(column)
        elif existing.data_type != column.data_type:
            actual, expected = (
                common.DataType.Name(each.data_type).removeprefix("DATA_TYPE_").lower()
                for each in (existing, column)
            )
            reason = f"column `{column.name}` of view `{view.name}` is {actual}, but Feast expects {expected}"
            raise InvalidError(reason, "rename the feature, or declare it in Feast with the existing type")
    view.columns.extend(missing)
    # Earlier releases created views with the default tolerance.
    if is_own and view.future_tolerance_micros == _HOUR_MICROS:
        view.future_tolerance_micros = FUTURE_TOLERANCE_HOURS * _HOUR_MICROS
        return True
    return bool(missing)
