"""Namespaces, entities, feature views and feature services."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import KW_ONLY, asdict, dataclass, field
from typing import Any, Literal, TypeAlias

from ..calls.references import ColumnName, EntityName, NamespaceName, ProjectName, ViewName
from ..errors import InvalidError, invalid_as
from ..values.arguments import Normalized
from ..values.durations import Duration, Timestamp, duration_micros, timestamp_micros
from ..wire import cluster_pb2 as cluster
from ..wire import common_pb2 as common
from ..wire import features_pb2, sources_pb2
from .aggregate import Aggregate as Aggregate
from .aggregate import Function as Function
from .event_roles import EventRoles
from .type_names import type_name, typed_names
from .vector_index import VectorIndex

DataType: TypeAlias = Literal["bool", "int64", "float64", "string", "timestamp"]
# A `DataType`, `int32`, `float32`, `date`, `bytes`, `vector(384)`, or a list such as `list(string)`.
# Also a Python or data frame type.
ColumnType: TypeAlias = str | Any


@dataclass(frozen=True)
class Namespace(Normalized):
    """Dedicated groups for the data of some entities and projects, with a survival goal.

    `regions` restricts the data to nodes in these regions. `None` keeps the current restriction, and an
    empty list lifts it.
    """

    name: str
    _: KW_ONLY
    groups: int = 0
    home: str | None = None
    survive: Literal["zone", "region"] | None = None
    regions: Sequence[str] | None = None

    def wire(self) -> cluster.PutNamespaceRequest:
        """Converts this definition to its protobuf message."""
        if (self.home is None) != (self.survive is None):
            raise InvalidError(
                f"namespace `{self.name}`: `home` and `survive` belong together", "pass both, or none"
            )
        survive = f"SURVIVAL_{(self.survive or 'unspecified').upper()}"
        regions = None if self.regions is None else cluster.Regions(names=self.regions)
        return cluster.PutNamespaceRequest(
            name=self.name, home=self.home or "", survive=survive, groups=self.groups, regions=regions
        )


@dataclass(frozen=True)
class Entity(Normalized):
    """The object that features describe. `join_keys` maps names to `"string"` or `"int64"`."""

    name: str
    join_keys: Mapping[str, DataType | Any]
    _: KW_ONLY
    description: str = ""
    # Defaults to the namespace of its project.
    namespace: NamespaceName | None = None
    # The responsible owner and search tags. Views and services have the same fields.
    owner: str = ""
    tags: Sequence[str] = ()
    # What the columns of its stored stream mean. `None` keeps the stored roles.
    events: EventRoles | None = None

    def __post_init__(self) -> None:
        object.__setattr__(self, "join_keys", typed_names(self.join_keys))
        super().__post_init__()

    def wire(self) -> features_pb2.Entity:
        """Converts this definition to its protobuf message."""
        keys = [
            features_pb2.JoinKey(name=name, data_type=data_type(name, kind))
            for name, kind in self.join_keys.items()
        ]
        return features_pb2.Entity(
            name=self.name,
            description=self.description,
            join_keys=keys,
            namespace=self.namespace or "",
            owner=self.owner,
            tags=self.tags,
            events=None if self.events is None else self.events.wire(),
        )


@dataclass(frozen=True)
class Column(Normalized):
    """A column of a view, and the conditions that its values must meet."""

    name: ColumnName
    type: ColumnType
    nullable: bool = False
    min: float | None = None
    max: float | None = None
    one_of: Sequence[object] | None = None
    # Whether the column contains personal data (PII), which requires permission to read.
    pii: bool = False
    # The column's previous name. A renamed column keeps its stored values.
    renamed_from: ColumnName | None = None
    # The projects whose deployed models may use this PII column. It stays masked for their members.
    model_readers: Sequence[ProjectName] = ()

    def __post_init__(self) -> None:
        object.__setattr__(self, "type", type_name(self.type))
        super().__post_init__()

    def wire(self) -> features_pb2.Column:
        """Converts this definition to its protobuf message."""
        rules = []
        if self.min is not None:
            rules.append(features_pb2.Rule(min=self.min))
        if self.max is not None:
            rules.append(features_pb2.Rule(max=self.max))
        if self.one_of is not None:
            values = [value(f"`one_of` of column `{self.name}`", self.type, each) for each in self.one_of]
            rules.append(features_pb2.Rule(one_of=features_pb2.ValueList(values=values)))
        return features_pb2.Column(
            name=self.name,
            nullable=self.nullable,
            rules=rules,
            pii=self.pii,
            renamed_from=self.renamed_from or "",
            model_readers=self.model_readers,
            **_column_type(self.name, self.type),
        )


@dataclass(frozen=True)
class Joined(Normalized):
    """A column or join key of a derived view: a column of another view as of each event's time.

    `keys` maps all join keys of that view to columns of this one. `column` defaults to `name`. Rows that
    precede an event by more than `tolerance` are not joined.
    """

    name: str
    view: ViewName
    keys: Mapping[str, str]
    _: KW_ONLY
    column: str | None = None
    tolerance: Duration | None = None

    def wire(self) -> features_pb2.JoinedColumn:
        """Converts this definition to its protobuf message."""
        return features_pb2.JoinedColumn(
            name=self.name,
            view=self.view,
            column=self.column or self.name,
            keys=self.keys,
            tolerance_micros=tolerance_micros(self.tolerance),
        )


def tolerance_micros(tolerance: Duration | None) -> int:
    """A join's tolerance; 0 for none."""
    micros = 0 if tolerance is None else duration_micros("tolerance", tolerance)
    if tolerance is not None and micros <= 0:
        raise InvalidError(f"`tolerance` is {tolerance!r}, so no row would be joined", "omit it for no limit")
    return micros


@dataclass(frozen=True)
class FeatureView(Normalized):
    """Typed columns of one entity, and their aggregates over event-time windows.

    `columns` may also map names to types, as in `{"amount": "float64"}`.
    """

    name: str
    entity: EntityName
    columns: Sequence[Column] | Any
    _: KW_ONLY
    aggregates: Sequence[Aggregate] = ()
    indexes: Sequence[VectorIndex] = ()
    description: str = ""
    ttl: Duration | None = None
    retention: Duration | None = None
    future_tolerance: Duration = "1h"
    event_key: str | Sequence[ColumnName] = ()
    # A push or source with this name writes to every view that declares it. A view that names itself stores
    # the stream, and the others are derived from it.
    stream: ViewName | None = None
    # In a derived view, the SQL expression of each column or join key that is computed from other columns.
    computed: Mapping[str, str] = field(default_factory=dict)
    joined: Sequence[Joined] = ()
    owner: str = ""
    tags: Sequence[str] = ()

    def __post_init__(self) -> None:
        if hasattr(self.columns, "items"):
            object.__setattr__(self, "columns", [_column(*each) for each in self.columns.items()])
        super().__post_init__()

    def wire(self) -> features_pb2.FeatureView:
        """Converts this definition to its protobuf message."""
        event_key = [self.event_key] if isinstance(self.event_key, str) else self.event_key
        return features_pb2.FeatureView(
            name=self.name,
            description=self.description,
            entity=self.entity,
            columns=[column.wire() for column in self.columns],
            ttl_micros=duration_micros("ttl", self.ttl or "0s"),
            retention_micros=duration_micros("retention", self.retention or "0s"),
            future_tolerance_micros=duration_micros("future_tolerance", self.future_tolerance),
            aggregates=[aggregate.wire() for aggregate in self.aggregates],
            indexes=[index.wire() for index in self.indexes],
            event_key=event_key,
            stream=self.stream,
            computed=[
                features_pb2.Transformation(name=name, expression=expression)
                for name, expression in self.computed.items()
            ],
            joined=[it.wire() for it in self.joined],
            owner=self.owner,
            tags=self.tags,
        )


@dataclass(frozen=True)
class Selection(Normalized):
    """Selects features of a view, or all of them if `features` is omitted.

    A `role`, such as `"buyer"`, lets a service read one view for several entities. The features are then
    named `buyer__view__feature`, and `keys` maps the view's join keys to their names in requests.
    Columns are null if their row is older than `tolerance`. If a list feature supplies the join key,
    `element` is the position in it, from 1.
    """

    view: ViewName
    features: Sequence[ColumnName] = ()
    role: str = ""
    keys: Mapping[str, str] = field(default_factory=dict)
    _: KW_ONLY
    tolerance: Duration | None = None
    element: int = 0

    def wire(self) -> features_pb2.ViewSelection:
        """Converts this definition to its protobuf message."""
        return features_pb2.ViewSelection(
            view=self.view,
            features=self.features,
            role=self.role,
            keys=self.keys,
            tolerance_micros=tolerance_micros(self.tolerance),
            element=self.element,
        )


@dataclass(frozen=True)
class FeatureService(Normalized):
    """The features that a model uses.

    Each of the `views` is a `Selection`, or a view or its name for all its features. They may also be a
    mapping from view names to features.

    `request` maps caller-supplied features to their types. `transformations` maps derived features to SQL
    expressions. `pii` lists the request features that hold personal data.
    """

    name: str
    _: KW_ONLY
    views: Sequence[Selection] | Any = ()
    request: Mapping[str, ColumnType] = field(default_factory=dict)
    description: str = ""
    transformations: Mapping[str, str] = field(default_factory=dict)
    owner: str = ""
    tags: Sequence[str] = ()
    pii: Sequence[str] = ()

    def __post_init__(self) -> None:
        object.__setattr__(self, "request", typed_names(self.request))
        super().__post_init__()
        if isinstance(self.views, Mapping):
            object.__setattr__(self, "views", [Selection(*each) for each in self.views.items()])
        elif isinstance(self.views, Collection) and not all(
            isinstance(each, Selection) for each in self.views
        ):
            views = [each if isinstance(each, Selection) else Selection(each) for each in self.views]
            object.__setattr__(self, "views", views)

    def wire(self) -> features_pb2.FeatureService:
        """Converts this definition to its protobuf message."""
        for name in self.pii:
            if name not in self.request:
                reason = f"`pii` of service `{self.name}` lists `{name}`, which is not a request feature"
                raise InvalidError(reason, "add it to `request`, or mark the column in its view")
        request = [
            features_pb2.RequestFeature(name=name, pii=name in self.pii, **_column_type(name, kind))
            for name, kind in self.request.items()
        ]
        return features_pb2.FeatureService(
            name=self.name,
            description=self.description,
            views=[selection.wire() for selection in self.views],
            request=request,
            transformations=[
                features_pb2.Transformation(name=name, expression=expression)
                for name, expression in self.transformations.items()
            ],
            owner=self.owner,
            tags=self.tags,
        )


@dataclass(frozen=True)
class IcebergCatalog(Normalized):
    """A table in an Iceberg REST catalog. `connection` names credentials that are configured on the nodes."""

    url: str
    table: str
    _: KW_ONLY
    warehouse: str = ""
    connection: str = ""


@dataclass(frozen=True)
class Source(Normalized):
    """A location from which the cluster ingests a view's rows. `address` corresponds to `from` in YAML."""

    name: str
    view: ViewName
    address: str
    _: KW_ONLY
    rename: Mapping[str, str] = field(default_factory=dict)
    every: Duration = "1m"
    skip_lost: bool = False
    lag_max: Duration | None = None
    # Files and tables.
    file_options: Mapping[str, str] = field(default_factory=dict)
    mode: Literal["append", "follow"] | None = None
    catalog: IcebergCatalog | None = None
    # Kafka topics.
    format: Literal["json", "avro", "protobuf"] | None = None
    schema_registry: str = ""
    envelope: Literal["debezium"] | None = None
    # "earliest", "latest" or a timestamp.
    start: Timestamp | None = None
    consumer_group: str = ""
    connection: str = ""
    on_recreate: Literal["stop", "restart"] | None = None
    # Databases, which also take `connection`, `mode` and `file_options`.
    table: str = ""
    query: str = ""
    cursor: str = ""
    overlap: Duration | None = None
    snapshot_every: Duration | None = None
    # Databases, and tables with `mode="follow"`.
    delete_percent_max: int | None = None

    def wire(self) -> sources_pb2.Source:
        """Converts this definition to its protobuf message."""
        options = self._options()
        source = sources_pb2.Source(
            name=self.name,
            view=self.view,
            rename=self.rename,
            skip_lost=self.skip_lost,
            every_micros=duration_micros("every", self.every),
            options=options if options.ListFields() else None,
        )
        setattr(source, "from", self.address)
        return source

    def _options(self) -> sources_pb2.SourceOptions:
        options = sources_pb2.SourceOptions(
            file_options=self.file_options,
            schema_registry=self.schema_registry,
            consumer_group=self.consumer_group,
            delete_percent_max=_percent("delete_percent_max", self.delete_percent_max),
            connection=self.connection,
            **_choice("mode", "TABLE_MODE", self.mode),
            **_choice("format", "MESSAGE_FORMAT", self.format),
            **_choice("envelope", "ENVELOPE", self.envelope),
            **_choice("on_recreate", "ON_RECREATE", self.on_recreate),
        )
        sql = sources_pb2.SourceOptions.Sql(table=self.table, query=self.query, cursor=self.cursor)
        if self.overlap is not None:
            sql.overlap_micros = duration_micros("overlap", self.overlap)
        if self.snapshot_every is not None:
            sql.snapshot_every_micros = duration_micros("snapshot_every", self.snapshot_every)
        if sql.ListFields():
            options.sql.CopyFrom(sql)
        if self.lag_max is not None:
            options.lag_max_micros = duration_micros("lag_max", self.lag_max)
            if not options.lag_max_micros:
                raise InvalidError(f"`lag_max` is {self.lag_max!r}", "pass at least one second")
        if self.catalog is not None:
            if not isinstance(self.catalog, IcebergCatalog):
                raise InvalidError(f"`catalog` is {self.catalog!r}", "pass a `covey.IcebergCatalog`")
            options.catalog.CopyFrom(sources_pb2.SourceOptions.IcebergCatalog(**asdict(self.catalog)))
        if self.start in ("earliest", "latest"):
            options.start = options.START_LATEST if self.start == "latest" else options.START_EARLIEST
        elif self.start is not None:
            options.start = options.START_TIMESTAMP
            options.start_at_micros = timestamp_micros("start", self.start)
        return options


def _column(name: object, declared: Any) -> Column:
    """The column for an entry of a mapping, whose value is its type or its other fields."""
    return Column(name, **declared) if isinstance(declared, Mapping) else Column(name, declared)


def _percent(option: str, percent: object) -> int | None:
    if percent is None:
        return None
    if isinstance(percent, bool) or not isinstance(percent, int) or not 0 <= percent <= 100:
        raise InvalidError(f"`{option}` is {percent!r}", "pass an integer from 0 to 100")
    return percent


def _choice(option: str, prefix: str, choice: str | None) -> dict[str, Any]:
    """Returns the message field for a source option whose values are an enum."""
    if choice is None:
        return {}
    values = sources_pb2.SourceOptions.DESCRIPTOR.enum_values_by_name.values()
    numbers = {
        it.name.removeprefix(f"{prefix}_").lower(): it.number
        for it in values
        if it.number and it.name.startswith(f"{prefix}_")
    }
    if choice not in numbers:
        raise InvalidError(f"`{option}` cannot be {choice!r}", f"use {', '.join(numbers)}")
    return {option: numbers[choice]}


def _column_type(name: str, kind: ColumnType) -> dict[str, Any]:
    """Returns the message fields that specify a column's type."""
    if not isinstance(kind, str):
        next_step = 'pass a type such as "string", "float64" or "list(int64)", or use covey.infer_view'
        raise invalid_as(AttributeError, f"the type of `{name}` is {kind!r}", next_step)
    outer, _, inner = kind.removesuffix(")").partition("(")
    if outer == "vector" and inner.isdecimal():
        return {"data_type": "DATA_TYPE_VECTOR", "dimension": int(inner)}
    if outer == "list":
        return {"data_type": "DATA_TYPE_LIST", "element": _column_type(name, inner)["data_type"]}
    if kind in ("date", "bytes"):
        return {"data_type": f"DATA_TYPE_{kind.upper()}"}
    return {"data_type": data_type(name, kind, ("date", "bytes", "vector(N)", "list(TYPE)"))}


def data_type(name: str, kind: str, others: tuple[str, ...] = ()) -> str:
    """Returns the API name of a type. The error also suggests the `others`, which the caller handles."""
    if kind not in _FIELDS:
        raise InvalidError(f"`{name}` cannot be of type `{kind}`", f"use {', '.join((*_FIELDS, *others))}")
    return f"DATA_TYPE_{kind.upper()}"


_FIELDS: dict[str, tuple[str, tuple[type, ...]]] = {
    "bool": ("bool_value", (bool,)),
    "int64": ("int64_value", (int,)),
    "float64": ("float64_value", (int, float)),
    "string": ("string_value", (str,)),
    "timestamp": ("timestamp_micros", (str, object)),
    "int32": ("int32_value", (int,)),
    "float32": ("float32_value", (int, float)),
}


def value(subject: str, kind: str, raw: object) -> common.Value:
    """Validates a value against a type and converts it to protobuf."""
    if kind not in _FIELDS:
        raise InvalidError(f"{subject} is not supported for type {kind}", f"use {', '.join(_FIELDS)}")
    name, accepted_types = _FIELDS[kind]
    if kind == "timestamp":
        raw = timestamp_micros(subject, raw)  # type: ignore[arg-type] # validated at run time
    elif not isinstance(raw, accepted_types) or (isinstance(raw, bool) and kind != "bool"):
        raise InvalidError(f"{subject}: `{raw}` is not of type {kind}", "correct the value")
    message = common.Value()
    setattr(message, name, raw)
    return message
