"""What events and tables share: an entity, a view and a service of one name, and their schema."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any, ClassVar

import pyarrow as pa

from ..catalog.declared import arrow_type
from ..catalog.view_inference import inferred_type
from ..definitions import Column, FeatureService, FeatureView, Selection
from ..errors import InvalidError, NotFoundError, warn
from ..values import mixed
from ..wire import features_pb2 as features
from . import deletion, export, reading, yaml_text
from .declaring import Catalog, annotated, annotation, declare, name_in_use
from .guidance import Guided
from .names import checked_name, find_column, stored_name, user_name

if TYPE_CHECKING:
    from ..client import Client

KEY_TYPES = ("string", "int64")


class Source(Guided):
    """Stored rows that expressions can read."""

    kind: ClassVar[str]

    def __init__(self, client: Client, name: str) -> None:
        self.client, self.name = client, checked_name(name)
        # The type of each column, including the keys.
        self.columns: dict[str, str] = {}
        self.keys: list[str] = []
        # The arguments that it was created with. Empty until then.
        self.settings: dict[str, Any] = {}
        self.refresh()

    def refresh(self) -> None:
        """Reads the columns again, to include those that another process has added."""
        catalog = Catalog(self.client)
        view, entity = catalog.views.get(self.name), catalog.entities.get(self.name)
        if (view or entity) and annotated(entity).get("kind") != self.kind:
            raise name_in_use("view" if view else "entity", self.name)
        if view and entity:
            self.settings = annotated(entity)
            fields: list[Any] = [*entity.join_keys, *view.columns]
            long_names = {stored_name(it): it for it in self.settings.get("long_names", ())}
            self.columns = {
                long_names.get(it.name, user_name(it.name)): yaml_text.type_name(it) for it in fields
            }
            self.keys = list(self.columns)[: len(entity.join_keys)]

    @property
    def types(self) -> dict[str, pa.DataType]:
        """The Arrow type of each column."""
        return {name: arrow_type(Column(name, kind).wire()) for name, kind in self.columns.items()}

    def read(self, rows: object, types: Mapping[Any, str] | None = None) -> pa.Table:
        """Reads rows or a file into an Arrow table, without storing them."""
        declared = self.columns | {str(name): kind for name, kind in (types or {}).items()}
        return reading.read_rows(rows, declared)

    def to_yaml(self) -> str:
        """Its definitions and those of its derived views, for review and `covey apply`."""
        catalog = Catalog(self.client)
        views = [it.name for it in catalog.views.values() if it.stream == self.name]
        return yaml_text.to_yaml(export.catalog_definitions(catalog, [self.name, *views], []))

    def delete(self) -> None:
        """Permanently deletes the rows, and the views, training sets and models that were made from them.

        Raises `StateError` and deletes nothing while an endpoint or any other object uses them.
        """
        deletion.delete_source(self.client, self.name)

    def _setting(self, argument: str, given: Any) -> Any:
        """An argument that cannot change once rows are stored."""
        stored = self.settings.get(argument, given)
        if given not in (None, stored):
            reason = f"`{argument}` is {given!r}, but `{self.name}` was created with {stored!r}"
            raise InvalidError(reason, f"pass that, or {self._start_over()}")
        return stored

    def _start_over(self) -> str:
        return f'use another name, or call `client.{self.kind}("{self.name}").delete()` first'

    def _retype(self, column: str, kind: str) -> str:
        next_step = f"store the rows with types={{{column!r}: {kind!r}}}"
        return f"{next_step}; {self._start_over()}" if self.settings else next_step

    def _require_stored(self) -> None:
        if not self.settings:
            raise NotFoundError(f"{self.kind} `{self.name}` not found", "check the name, or pass `rows`")

    def _infer(self, rows: pa.Table, types: Mapping[Any, str]) -> None:
        """Adds the new columns of the rows, and those in `types`."""
        stated = {str(name): kind for name, kind in types.items()}
        for name, kind in stated.items():
            if self.columns.get(name, kind) != kind:
                reason = f"types: column `{name}` is stored as {self.columns[name]}, not {kind}"
                raise InvalidError(reason, f"rename the column, or {self._start_over()}")
        for name in (it for it in rows.column_names if it in self.columns and it not in stated):
            self._warn_of_changed_type(name, rows[name])
        for name in (it for it in dict.fromkeys([*rows.column_names, *stated]) if it not in self.columns):
            next_step = f"pass types={{{name!r}: TYPE}}, or drop the column"
            if name in stated:
                self.columns[name] = stated[name]
            elif rows.num_rows and rows[name].null_count == rows.num_rows:
                warn(f"column `{name}` has no values to infer its type from, and is not stored; {next_step}")
            elif pa.types.is_date(rows[name].type):
                # A request feature cannot be a date.
                self.columns[name] = "timestamp"
            else:
                try:
                    self.columns[name] = inferred_type(name, mixed.with_typed(rows, [name])[name].type)
                except InvalidError as error:
                    raise InvalidError(error.reason, next_step) from None

    def _warn_of_changed_type(self, name: str, values: pa.ChunkedArray) -> None:
        """Warns if numbers are stored as strings or the reverse. A model treats the two differently."""
        kind = values.type.value_type if pa.types.is_dictionary(values.type) else values.type
        stored = self.types[name]
        if pa.types.is_string(stored):
            is_changed = pa.types.is_integer(kind) or pa.types.is_floating(kind)
        else:
            is_text = pa.types.is_string(kind) or pa.types.is_large_string(kind)
            is_category = is_text or pa.types.is_dictionary(values.type)
            is_changed = is_category and (pa.types.is_integer(stored) or pa.types.is_floating(stored))
        if is_changed and values.null_count < len(values):
            warn(
                f"column `{name}` is now {values.type}, but stays {self.columns[name]} in `{self.name}`; to "
                f"confirm that, pass types={{{name!r}: {self.columns[name]!r}}}; to change it, rename the "
                f"column, or {self._start_over()}"
            )

    def _check_key(self, argument: str, column: object) -> str:
        name = find_column(argument, column, self.columns)
        if self.columns[name] not in KEY_TYPES:
            reason = (
                f"{argument}: `{name}` is of type {self.columns[name]}, but a key is a string or an integer"
            )
            raise InvalidError(reason, self._retype(name, "int64"))
        return name

    def _declare(self, pii: Collection[object], *, is_stream: bool) -> None:
        others = [it for it in self.columns if it not in self.keys]
        personal = {find_column("pii", it, others) for it in pii}
        if long_names := [it for it in self.columns if user_name(stored_name(it)) != it]:
            self.settings["long_names"] = long_names
        entity = self.entity(self.name, self.keys)
        entity.description = annotation(**self.settings | {"kind": self.kind})
        columns = [
            Column(stored_name(it), self.columns[it], nullable=True, pii=it in personal) for it in others
        ]
        view = FeatureView(name=self.name, entity=self.name, columns=columns)
        if is_stream:
            view = replace(view, stream=self.name, event_key=[stored_name(it) for it in self.keys])
        # Reads a row by its key.
        service = FeatureService(
            name=self.name, views=[Selection(self.name)], description=annotation(source=self.name)
        )
        declare(self.client, [entity], [view.wire()], service.wire())

    def entity(self, name: str, keys: Sequence[str]) -> features.Entity:
        """The definition of an entity that these columns identify."""
        entity = features.Entity(name=name)
        for key in keys:
            entity.join_keys.add(name=stored_name(key), data_type=f"DATA_TYPE_{self.columns[key].upper()}")
        return entity

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self.name!r}, columns={self.columns})"
