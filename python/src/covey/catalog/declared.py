"""Looks up the declared columns of a request, so that callers can pass rows without converting them.

The client fetches each schema once and caches it. Callers without permission to read definitions must pass
a model's inputs as declared. The node always validates them.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field

import pyarrow as pa

from ..errors import NotFoundError, PermissionDeniedError
from ..transport import api, effects
from ..transport.effects import Plan
from ..values import components
from ..values.columns import TIMESTAMP
from ..wire import features_pb2 as features
from ..wire import registry_pb2 as registry
from ..wire import serving_pb2 as serving

EVENT_TIME, CREATED_TIME, DELETED = "event_time", "created_time", "deleted"

# Arrow types by `DataType` number.
_ARROW = {
    1: pa.bool_(),
    2: pa.int64(),
    3: pa.float64(),
    4: pa.string(),
    5: TIMESTAMP,
    6: pa.int32(),
    7: pa.float32(),
    8: pa.binary(),
    9: pa.date32(),
}
_VECTOR, _LIST = 10, 11
_SCHEMAS = "schemas"


@dataclass
class Inputs:
    """The columns that a request accepts. If empty, the schema is unknown and all columns are sent."""

    types: dict[str, pa.DataType] = field(default_factory=dict)
    # Whether the columns are raw model inputs, because the model has no feature service.
    raw: bool = False
    # The columns that only another version reads, such as a rollout's candidate. Arrays do not have them.
    optional: frozenset[str] = frozenset()
    # The shape of one row of each of the model's tensors.
    input_shapes: dict[str, list[int]] = field(default_factory=dict)
    output_shapes: dict[str, list[int]] = field(default_factory=dict)
    # Whether the deployment or its version does not exist.
    is_missing: bool = field(default=False, kw_only=True)

    def array_columns(self) -> list[str]:
        """The names of an array's columns: a model's raw inputs, in order."""
        return [name for name in self.types if self.raw and name not in self.optional]

    def select(self, table: pa.Table) -> pa.Table:
        """Selects the expected columns of the table, or all columns if none match."""
        requested = [
            name
            for name in table.column_names
            if name in self.types or components.is_vector(name, self.types)
        ]
        return table.select(requested) if requested else table


def view_columns(name: str, provided: Iterable[str]) -> Plan[dict[str, pa.DataType]]:
    """Returns the columns that a view accepts; empty if its schema is unavailable."""
    types, _ = yield from destination_columns(name, provided)
    return types


def destination_columns(
    name: str, provided: Iterable[str]
) -> Plan[tuple[dict[str, pa.DataType], dict[str, list[str]]]]:
    """Returns the columns that a view or stream accepts, and those of each view of a stream."""
    cache = yield from _schemas()
    cached = cache.get(f"view {name}")
    # An unknown column may have been added since the schema was cached.
    if cached is not None and cached.types.keys() >= set(provided):
        return cached.types, {}
    try:
        catalog = yield from effects.call(api.GET_CATALOG, features.GetCatalogRequest())
    except PermissionDeniedError:
        return {}, {}
    views = {each.definition.name: each.definition for each in catalog.views}
    if name in views:
        types = _view_types(catalog, views[name])
        cache[f"view {name}"] = Inputs(types)
        return types, {}
    # A stream is not cached, because its views may change without a change of its columns.
    members = {it.name: _view_types(catalog, it) for it in views.values() if name and it.stream == name}
    if not members:
        streams = sorted({each.stream for each in views.values() if each.stream})
        known_names = ", ".join(f"`{each}`" for each in [*views, *streams]) or "none"
        raise NotFoundError(
            f"view `{name}` does not exist; known: {known_names}", "declare it with `Client.apply`"
        )
    types = {column: data_type for each in members.values() for column, data_type in each.items()}
    return types, {view: list(columns) for view, columns in members.items()}


def _view_types(catalog: features.Catalog, view: features.FeatureView) -> dict[str, pa.DataType]:
    types = _key_types(catalog, {view.entity})
    types |= {column.renamed_from: arrow_type(column) for column in view.columns if column.renamed_from}
    types |= {column.name: arrow_type(column) for column in view.columns}
    types |= {EVENT_TIME: TIMESTAMP, CREATED_TIME: TIMESTAMP}
    if view.event_key:
        types[DELETED] = pa.bool_()
    return types


def view_keys(name: str) -> Plan[list[str]]:
    """Returns the names of a view's join keys; empty if its schema is unavailable."""
    try:
        catalog = yield from effects.call(api.GET_CATALOG, features.GetCatalogRequest())
    except PermissionDeniedError:
        return []
    entities = {each.definition.entity for each in catalog.views if each.definition.name == name}
    return list(_key_types(catalog, entities))


def is_stored_stream(name: str) -> Plan[bool]:
    """Returns whether a view stores a stream."""
    catalog = yield from effects.call(api.GET_CATALOG, features.GetCatalogRequest())
    return any(each.definition.name == each.definition.stream == name for each in catalog.views)


def row_identities(name: str) -> Plan[list[set[str]]]:
    """Returns for a view, or each view of a stream, the columns in which the versions of a row are equal.

    The list is empty if the schema is unavailable.
    """
    try:
        catalog = yield from effects.call(api.GET_CATALOG, features.GetCatalogRequest())
    except PermissionDeniedError:
        return []
    views = [each.definition for each in catalog.views]
    views = [each for each in views if each.name == name] or [each for each in views if each.stream == name]
    return [{*_key_types(catalog, {each.entity}), *(each.event_key or [EVENT_TIME])} for each in views]


def service_inputs(name: str) -> Plan[Inputs]:
    """Returns a feature service's inputs: the join keys that callers supply, and its request features."""
    cache = yield from _schemas()
    cached = cache.get(f"service {name}")
    if cached is not None:
        return cached
    try:
        catalog = yield from effects.call(api.GET_CATALOG, features.GetCatalogRequest())
    except PermissionDeniedError:
        inputs = Inputs()
    else:
        inputs = Inputs(_service_types(catalog, name))
        if not inputs.types:
            return inputs
    cache[f"service {name}"] = inputs
    return inputs


def with_service_hint(error: NotFoundError, service: str) -> Plan[NotFoundError]:
    """The error for a missing service, with the definition to apply if that name is a view's."""
    if f"service `{service}`" not in error.reason or not (yield from view_keys(service)):
        return error
    next_step = (
        f"`{service}` is a view, whose features are read through a service: "
        f'client.apply(covey.FeatureService("{service}", views=["{service}"])); '
        f'client.history("{service}") returns its rows'
    )
    return NotFoundError(error.reason, next_step, error.code)


def _service_types(catalog: features.Catalog, name: str) -> dict[str, pa.DataType]:
    service = next((each for each in catalog.services if each.name == name), None)
    if service is None:
        return {}
    entities = {view.definition.name: view.definition.entity for view in catalog.views}
    types: dict[str, pa.DataType] = {}
    for selection in service.views:
        keys = _key_types(catalog, {entities[selection.view]} if selection.view in entities else set())
        # A service may rename a view's join keys in requests.
        types |= {selection.keys.get(name, name): kind for name, kind in keys.items()}
    # A key that is named like a feature is looked up or computed, so callers do not supply it.
    computed = {it.name for it in service.transformations}
    types = {name: kind for name, kind in types.items() if "__" not in name and name not in computed}
    return types | {feature.name: arrow_type(feature) for feature in service.request}


def arrow_type(
    column: features.Column | features.RequestFeature | serving.DeploymentSignature.Input,
) -> pa.DataType:
    """Returns the Arrow input type of a column."""
    if column.data_type == _VECTOR:
        return pa.list_(pa.float32(), column.dimension)
    return pa.list_(_ARROW[column.element]) if column.data_type == _LIST else _ARROW[column.data_type]


def _key_types(catalog: features.Catalog, entities: set[str]) -> dict[str, pa.DataType]:
    """The join keys of these entities."""
    keys = (key for entity in catalog.entities if entity.name in entities for key in entity.join_keys)
    return {key.name: _ARROW[key.data_type] for key in keys}


def deployment_inputs(name: str) -> Plan[Inputs]:
    """Returns a deployment's input columns."""
    cache = yield from _schemas()
    cached = cache.get(f"deployment {name}")
    if cached is not None:
        return cached
    try:
        inputs = yield from _deployment_inputs(name)
    except (PermissionDeniedError, NotFoundError) as error:
        # Let the prediction request report the error.
        return Inputs(is_missing=isinstance(error, NotFoundError))
    cache[f"deployment {name}"] = inputs
    return inputs


def _deployment_inputs(name: str) -> Plan[Inputs]:
    reply = yield from effects.call(api.LIST_DEPLOYMENTS, serving.ListDeploymentsRequest(name=name))
    if not reply.deployments:
        return Inputs()
    spec, signature = reply.deployments[0].spec, reply.deployments[0].signature
    if signature.version and not (signature.raw and spec.HasField("ensemble")):
        types = {each.name: arrow_type(each) for each in (*signature.inputs, *signature.candidate_inputs)}
        optional = frozenset(each.name for each in signature.candidate_inputs)
        tensors = (signature.input_tensors, signature.output_tensors)
        return Inputs(
            types, signature.raw, optional, *({it.name: list(it.shape) for it in each} for each in tensors)
        )
    if signature.version:
        # The other models may have inputs of their own. A service of the primary model was only for training.
        return Inputs(raw=True)
    # Older servers do not report the signature.
    if spec.ensemble.service:
        return (yield from service_inputs(spec.ensemble.service))
    selector = {"alias": spec.alias} if spec.HasField("alias") else {"number": spec.version}
    request = registry.GetVersionRequest(model=spec.model, **selector)
    version = yield from effects.call(api.GET_VERSION, request)
    if version.spec.service:
        return (yield from service_inputs(version.spec.service))
    if spec.HasField("ensemble"):
        # The other models may have inputs of their own.
        return Inputs(raw=True)
    return Inputs(_signature_types(version.spec.signature), raw=True)


def _signature_types(signature: Iterable[registry.SignatureField]) -> dict[str, pa.DataType]:
    categorical = registry.FEATURE_KIND_CATEGORICAL
    return {each.name: pa.string() if each.kind == categorical else pa.float64() for each in signature}


def invalidate_schemas() -> Plan[None]:
    """Invalidates cached schemas after definitions may have changed."""
    cache = yield from effects.get_cache()
    # A lookup in progress keeps the previous mapping, so its outdated result is discarded too.
    cache[_SCHEMAS] = {}


def _schemas() -> Plan[dict[str, Inputs]]:
    cache = yield from effects.get_cache()
    schemas: dict[str, Inputs] = cache.setdefault(_SCHEMAS, {})
    return schemas
