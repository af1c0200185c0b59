"""What events and tables share: an entity, a view and a service of one name, and their schema."""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any, ClassVar

import pyarrow as pa
import pyarrow.compute as pc

from ..catalog.declared import arrow_type
from ..catalog.view_inference import inferred_type
from ..definitions import Column, FeatureService, FeatureView, Selection
from ..errors import InvalidError, NotFoundError, warn
from ..transport import effects
from ..values import mixed
from ..wire import features_pb2 as features
from . import deletion, export, files, generated_ids, yaml_text
from .declaring import Catalog, annotated, annotation, declare, name_in_use, run
from .guidance import Guided
from .names import checked_name, find_column, stored_name, user_name

if TYPE_CHECKING:
    from ..client import Client

KEY_TYPES = ("string", "int64")
# The columns that a view can have, apart from its keys.
_COLUMNS_MAX = 1_000


class Source(Guided):
    """Stored rows that expressions can read."""

    kind: ClassVar[str]

    def __init__(self, client: Client, name: str) -> None:
        project, _, own = name.rpartition(".") if isinstance(name, str) else ("", "", name)
        checked_name(own if project else name)
        # Whether it belongs to another project.
        self._is_shared = project not in ("", run(client, effects.access()).project or "default")
        self.client, self.name = client, name if self._is_shared else own
        # The type of each column, including the keys.
        self.columns: dict[str, str] = {}
        self.keys: list[str] = []
        # The arguments that it was created with. Empty until then.
        self.settings: dict[str, Any] = {}
        self._view: features.FeatureView | None = None
        self.refresh()
        if self._is_shared and not self.settings:
            next_step = f"check the name, and that project `{project}` shares this view with yours"
            raise NotFoundError(f"{self.kind} `{name}` not found", next_step)

    def refresh(self) -> None:
        """Reads the columns again, to include those that another process has added."""
        catalog = Catalog(self.client)
        view, entity = catalog.views.get(self.name), catalog.entities.get(self.name)
        if (view or entity) and annotated(entity).get("kind") != self.kind:
            raise name_in_use("view" if view else "entity", self.name)
        if view and entity:
            self._view = view
            self.settings = annotated(entity)
            fields: list[Any] = [*entity.join_keys, *view.columns]
            long_names = {stored_name(it): it for it in self.settings.get("long_names", ())}
            self.columns = {
                long_names.get(it.name, user_name(it.name)): yaml_text.type_name(it) for it in fields
            }
            self.keys = list(self.columns)[: len(entity.join_keys)]
            self.settings = generated_ids.from_declared(self.settings, self.keys)

    @property
    def types(self) -> dict[str, pa.DataType]:
        """The Arrow type of each column."""
        return {name: arrow_type(Column(name, kind).wire()) for name, kind in self.columns.items()}

    def read(self, rows: object, types: Mapping[Any, str] | None = None) -> pa.Table:
        """Reads rows or a file into an Arrow table, without storing them."""
        return files.read(self.client, rows, files.Layout(self._declared(types or {}))).pages.table()

    def _keep_time_zone(self, file_options: Mapping[str, str]) -> None:
        if "timezone" in file_options:
            self.settings["timezone"] = str(file_options["timezone"])

    def _with_time_zone(self, options: Mapping[str, Any]) -> dict[str, Any]:
        """The options of a source that reads local times like the first files. In UTC, it would move them."""
        if "timezone" not in self.settings:
            return dict(options)
        file_options = {"timezone": self.settings["timezone"], **options.get("file_options", {})}
        return {**options, "file_options": file_options}

    def _renames(self, given: Mapping[str, str]) -> dict[str, str]:
        """The `rename` of a source, which also maps the user's column names to those that are stored."""
        stored = {it: stored_name(it) for it in self.columns if stored_name(it) != it}
        unmapped = {name: it for name, it in stored.items() if not {name, it} & {*given.values()}}
        return unmapped | {field: stored.get(name, name) for field, name in given.items()}

    def unfollow(self) -> None:
        """Removes the source of `follow`. The rows remain."""
        with contextlib.suppress(NotFoundError):
            self.client.delete("source", self.name)

    def to_yaml(self) -> str:
        """Its definitions and those of its derived views, for review and `covey apply`."""
        catalog = Catalog(self.client)
        views = [it.name for it in catalog.views.values() if it.stream == self.name]
        return yaml_text.to_yaml(export.catalog_definitions(catalog, [self.name, *views], []))

    def delete(self) -> None:
        """Permanently deletes the rows, and the views, training sets and models that were made from them.

        Raises `StateError` and deletes nothing while an endpoint or any other object uses them.
        """
        self._require_own("deleted")
        deletion.delete_source(self.client, self.name)

    def _declared(self, types: Mapping[Any, str]) -> dict[str, str]:
        return self.columns | {str(name): kind for name, kind in types.items()}

    def _require_own(self, action: str) -> None:
        if self._is_shared:
            project, _, own = self.name.rpartition(".")
            next_step = f"connect with project={project!r}, and use the name {own!r}"
            raise InvalidError(f"`{self.name}` cannot be {action} from another project", next_step)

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
        return f"{next_step}; {self._to_correct()}" if self.settings else next_step

    def _to_correct(self) -> str:
        """How to change the type of a stored column."""
        return f"rename the column, or {self._start_over()}"

    def _require_stored(self) -> None:
        if not self.settings:
            raise NotFoundError(f"{self.kind} `{self.name}` not found", "check the name, or pass `rows`")

    def _infer(self, given: files.Input, types: Mapping[Any, str], keys: Collection[str]) -> None:
        """Adds the new columns of the rows, and those in `types`."""
        rows = given.pages
        stated = {str(name): kind for name, kind in types.items()}
        empty = rows.empty_columns()
        stored = {*self.columns, *stated, *(it for it in rows.column_names if it not in empty)}
        if (count := len(stored - set(keys))) > _COLUMNS_MAX:
            reason = f"rows: there are {count} columns apart from the key, and the limit is {_COLUMNS_MAX}"
            raise InvalidError(reason, "keep only the columns that you need, or combine numbers in a vector")
        for name, kind in stated.items():
            if self.columns.get(name, kind) != kind:
                reason = f"types: column `{name}` is stored as {self.columns[name]}, not {kind}"
                raise InvalidError(reason, self._to_correct())
        for name in (it for it in rows.column_names if it in self.columns and it not in stated):
            if rows.num_rows and name not in empty:
                self._warn_of_changed_type(name, given.own_type(name))
        for name in (it for it in dict.fromkeys([*rows.column_names, *stated]) if it not in self.columns):
            next_step = f"pass types={{{name!r}: TYPE}}, or drop the column"
            if name in stated:
                self.columns[name] = stated[name]
            elif name in empty:
                warn(f"column `{name}` has no values to infer its type from, and is not stored; {next_step}")
            else:
                try:
                    self.columns[name] = _inferred(rows.sample, name, is_key=name in keys)
                except InvalidError as error:
                    raise InvalidError(error.reason, next_step) from None

    def _warn_of_changed_type(self, name: str, given: pa.DataType) -> None:
        """Warns if numbers are stored as strings or the reverse. A model treats the two differently."""
        kind = given.value_type if pa.types.is_dictionary(given) else given
        stored = arrow_type(Column(name, self.columns[name]).wire())
        if pa.types.is_string(stored):
            is_changed = pa.types.is_integer(kind) or pa.types.is_floating(kind)
        else:
            is_text = pa.types.is_string(kind) or pa.types.is_large_string(kind)
            is_category = is_text or pa.types.is_dictionary(given)
            is_changed = is_category and (pa.types.is_integer(stored) or pa.types.is_floating(stored))
        if is_changed:
            warn(
                f"column `{name}` is now {given}, but stays {self.columns[name]} in `{self.name}`; to "
                f"confirm that, pass types={{{name!r}: {self.columns[name]!r}}}; to change it, "
                f"{self._to_correct()}"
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
        entity.description = annotation(**generated_ids.to_declared(self.settings) | {"kind": self.kind})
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


def _inferred(rows: pa.Table, name: str, *, is_key: bool) -> str:
    """The type of a new column."""
    values = mixed.with_typed(rows.select([name]), [name])[name]
    if pa.types.is_date(values.type):
        # A request feature cannot be a date.
        return "timestamp"
    if is_key and pa.types.is_floating(values.type):
        # pandas makes floats of integers once their column has had a null.
        numbers = values.cast(pa.float64())
        if pc.all(pc.or_(pc.equal(pc.floor(numbers), numbers), pc.is_nan(numbers))).as_py():
            return "int64"
    return inferred_type(name, values.type)
