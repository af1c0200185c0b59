"""The user's names for the columns, features and views that expressions generate.

They follow from the definitions, so they also exist for the objects of other processes and earlier releases.
The web UI's `names.js` has the same rules.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence

from ..values.durations import format_duration
from ..wire import definitions_pb2
from ..wire import features_pb2 as wire
from .declaring import Catalog, annotated
from .names import stored_name, user_name

# The end of a filtered aggregate's name.
_ADDING = (wire.AGGREGATE_FUNCTION_SUM, wire.AGGREGATE_FUNCTION_MEAN)
_HASH = re.compile(r"_[0-9a-f]{10}\Z")
_COMPONENT = re.compile(r"(.*)(\[[\d:]+\]|#\w+)", re.DOTALL)
# A string, a quoted name or a plain name.
_SQL_TOKEN = re.compile(r"""'(?:[^']|'')*'|"((?:[^"]|"")*)"|(\w+)""")


class UserNames:
    """Translates the stored names of generated objects. All other names stay as they are."""

    def __init__(self, definitions: Sequence[definitions_pb2.Definition]) -> None:
        # The user's name of each column and feature, by its stored name.
        self.features: dict[str, str] = {}
        # The name of each generated view, which its entity shares.
        self.groups: dict[str, str] = {}
        # The stored features that a model reads only through a transformation.
        self.intermediates: set[str] = set()
        # For each source and group, the names of its features within a service.
        self._offered: dict[str, dict[str, str]] = {}
        self._streams: dict[str, str] = {}
        self._vectors: set[tuple[str, str]] = set()

        entities = {it.entity.name: it.entity for it in definitions if it.HasField("entity")}
        views = [it.feature_view for it in definitions if it.HasField("feature_view")]
        views = [it for it in views if it.entity == it.name and it.name in entities]
        for view in views:
            self._add_source(view, entities[view.name])
        for view in views:
            self._add_group(view, entities[view.name])
        for name in self._offered:
            self._add_selection(wire.ViewSelection(view=name))
        for service in (it.feature_service for it in definitions if it.HasField("feature_service")):
            self._add_service(service)

    @classmethod
    def of(cls, catalog: Catalog, added: Iterable[definitions_pb2.Definition] = ()) -> UserNames:
        """The names in a catalog, and in definitions that it does not have yet."""
        return cls(
            [
                *(definitions_pb2.Definition(entity=it) for it in catalog.entities.values()),
                *(definitions_pb2.Definition(feature_view=it) for it in catalog.views.values()),
                *(definitions_pb2.Definition(feature_service=it) for it in catalog.services.values()),
                *added,
            ]
        )

    def feature(self, stored: str) -> str:
        """A column or feature, or a component of a vector."""
        if (component := _COMPONENT.fullmatch(stored)) and component[1] in self.features:
            return self.features[component[1]] + component[2]
        return self.features.get(stored, stored)

    def name(self, stored: str) -> str:
        """A view or entity, which may have its project as a prefix, or a column or feature."""
        project, dot, local = stored.rpartition(".")
        if stored not in self.groups and local in self.groups:
            return project + dot + self.groups[local]
        return self.groups.get(stored) or self.feature(stored)

    def sql(self, sql: str) -> str:
        """An SQL expression, for reading."""

        def translated(token: re.Match[str]) -> str:
            name = (token[1] or token[2] or "").replace('""', '"')
            return f'"{self.features[name]}"' if name in self.features else token[0]

        return _SQL_TOKEN.sub(translated, sql)

    def selected(self, selection: wire.ViewSelection) -> Mapping[str, str]:
        """The names that a service gives the selected features, by their names in the view."""
        offered = self._offered.get(selection.view, {})
        view = selection.view.rpartition(".")[2]
        names = (it for it in selection.features or offered if it in offered)
        return {it: "__".join(filter(None, (selection.role, view, it))) for it in names}

    def add_escaped(self, stored: Iterable[str]) -> None:
        """Adds names from a generated service, such as those of its earlier revisions."""
        for name in stored:
            self._add(name, user_name(name))

    def _add(self, stored: str, name: str) -> None:
        if stored != name:
            self.features.setdefault(stored, name)

    def _add_computed(self, stored: Iterable[str]) -> None:
        """Adds computed columns or keys, whose names end in a hash of their SQL."""
        for name in stored:
            self._add(name, _HASH.sub("", user_name(name)))

    def _add_source(self, view: wire.FeatureView, entity: wire.Entity) -> None:
        """Adds a view if it has events or a table."""
        origin = annotated(entity)
        if "kind" not in origin:
            return
        for name in origin.get("long_names", ()):
            self._add(stored_name(name), name)
        self.add_escaped(it.name for it in entity.join_keys)
        self.add_escaped(it.name for it in view.columns)
        offered = self._offered.setdefault(view.name, {})
        offered.update({it.name: self.feature(it.name) for it in view.columns})
        self._vectors |= {(view.name, it.name) for it in view.columns if it.dimension}

    def _add_group(self, view: wire.FeatureView, entity: wire.Entity) -> None:
        """Adds a view if it has the windows of `events.by(KEYS)`."""
        computed = [it.name for it in view.computed] + [it.name for it in view.joined]
        described = [it.name if it.name in computed else self.feature(it.name) for it in entity.join_keys]
        description = f"Windows over {view.stream.rpartition('.')[2]} by {', '.join(described)}"
        if view.stream not in self._offered or view.description != description:
            return
        self._add_computed(computed)
        keys = [self.feature(it.name) for it in entity.join_keys]
        self.groups[view.name] = f"{view.stream} by {' and '.join(keys)}"
        self._streams[view.name] = view.stream
        offered = self._offered.setdefault(view.name, {})
        vectors = {it.name for it in view.columns if it.dimension}
        for aggregate in (it for it in view.aggregates if it.name):
            name = user_name(aggregate.name)
            # A hash tells a window from one with another filter or expression, and from a column.
            stem = _HASH.sub("", name)
            if aggregate.condition:
                name = f"{stem} where {self.sql(aggregate.condition)}"
            elif aggregate.column in computed or stem in self._offered[view.stream].values():
                name = stem
            self._add(aggregate.name, name)
            offered[aggregate.name] = "_".join([*keys, self.feature(aggregate.name)])
            if aggregate.function in _ADDING and aggregate.column in vectors:
                self._vectors.add((view.name, aggregate.name))

    def _add_service(self, service: wire.FeatureService) -> None:
        if annotated(service):
            keys = {key for it in service.views for key in it.keys.values()}
            self._add_computed(it.name for it in service.transformations if it.name in keys)
            self.add_escaped(it.name for it in service.request)
            self.add_escaped(it.name for it in service.transformations)
            for selection in service.views:
                self._add_selection(selection)

    def _add_selection(self, selection: wire.ViewSelection) -> None:
        """Names features as expressions do: after the joined values, the source, the keys and the window."""
        view = selection.view
        prefix = [self.feature(value) for _, value in sorted(selection.keys.items())]
        if prefix or view not in self.groups:
            prefix.append(self._streams.get(view, view).rpartition(".")[2])
        if selection.tolerance_micros:
            prefix.append(f"within_{format_duration(selection.tolerance_micros)}")
        suffix = [str(selection.element - 1)] if selection.element else []
        for name, stored in self.selected(selection).items():
            self._add(stored, "_".join([*prefix, self._offered[view][name], *suffix]))
            if (view, name) not in self._vectors:
                self.intermediates.add(stored)
