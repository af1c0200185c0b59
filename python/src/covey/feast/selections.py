"""The features of a translated service: selections of views, and transformations with their inputs."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from .functions import UntranslatableError
from .on_demand import OnDemandFeature


def selection(projection: Any, features: list[str]) -> dict[str, Any]:
    """Translates a view projection, including any alias and join key mapping."""
    result: dict[str, Any] = {"view": projection.name, "features": features}
    if projection.name_alias:
        result["as"] = projection.name_alias
    if projection.join_key_map:
        result["keys"] = dict(projection.join_key_map)
    return result


class ServiceFeatures:
    """Stored features, to which on-demand features add their inputs."""

    def __init__(self, stored: Iterable[dict[str, Any]]) -> None:
        self._views: dict[object, dict[str, Any]] = {}
        for it in stored:
            self._views[it["view"], it.get("as")] = it | {"features": list(it["features"])}
        self.request: dict[str, str] = {}
        self.transformations: dict[str, str] = {}

    def add(self, name: str, feature: OnDemandFeature) -> None:
        """Adds a transformation and the features that it reads."""
        if self.transformations.setdefault(name, feature.sql) != feature.sql:
            raise UntranslatableError(f"two features are named `{name}`")
        for read in feature.inputs:
            variable = read.variable
            if read.projection:
                self._select(read.projection, variable.name)
            elif self.request.setdefault(variable.name, variable.type) != variable.type:
                raise UntranslatableError(f"the request feature `{variable.name}` has two types")

    def fields(self, join_keys: Iterable[str]) -> dict[str, Any]:
        """The fields of the service's document."""
        # A transformation with the name of a join key would supply that key.
        renamed = (key for it in self._views.values() for key in it.get("keys", {}).values())
        if clashes := self.transformations.keys() & {*self.request, *join_keys, *renamed}:
            raise UntranslatableError(f"its feature `{min(clashes)}` has the name of an input")
        if not self._views and not self.request:
            raise UntranslatableError("its features are constants")
        fields = {
            "views": list(self._views.values()),
            "request": [{"name": name, "type": kind} for name, kind in self.request.items()],
            "transformations": [
                {"name": name, "expression": it} for name, it in self.transformations.items()
            ],
        }
        return {name: it for name, it in fields.items() if it}

    def _select(self, projection: Any, feature: str) -> None:
        added = selection(projection, [])
        selected = self._views.setdefault((added["view"], added.get("as")), added)
        if selected.get("keys") != added.get("keys"):
            raise UntranslatableError(f"`{projection.name}` is read with two different join keys")
        if feature not in selected["features"]:
            selected["features"].append(feature)
