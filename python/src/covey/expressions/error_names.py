"""Rewrites a node's errors in the user's names, for all public methods of the objects of expressions."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import TYPE_CHECKING

from ..calls import rewording
from ..errors import ConflictError, Error, InvalidError, NotFoundError, StateError
from ..wire import definitions_pb2 as wire
from ..wire import features_pb2 as features
from .declaring import Catalog
from .endpoint import Endpoint
from .grouping import Group
from .model import FittedModel
from .names import quoted
from .source import Source
from .subset import Subset
from .training_data import TrainingData
from .user_names import UserNames

if TYPE_CHECKING:
    from ..client import Client

# Other errors are about the cluster, or about permissions, which are granted by stored name.
_REWORDED = (InvalidError, StateError, NotFoundError, ConflictError)
_QUOTED = re.compile(r"`([^`]*)`")
# The start of an error about one window or transformation. Its view or service has a name or a position.
_PATH = re.compile(
    r"(?:(?:view|service) `(?P<name>[^`]*)` is invalid: |(?:view|service)s\[(?P<position>\d+)\]\.)"
    r"(?P<list>aggregates|transformations)\[(?P<index>\d+)\](?:\.(?P<field>\w+))? is invalid: "
)
# The arguments of windows, where their fields have other names.
_ARGUMENTS = {"condition": "where", "quantile": "q"}


def reword(client: Client, error: Error) -> None:
    """Replaces the stored names in an error. It stays as it is if the catalog cannot be read."""
    # A failed job's error has no code. The client's own errors already have the user's names.
    if not isinstance(error, _REWORDED) or not (error.code or isinstance(error, StateError)):
        return
    applied = client._connection.last_applied()  # noqa: SLF001 (package-internal)
    try:
        names = UserNames.of(Catalog(client), applied)
    except Error:
        return
    subject, rest = "", error.reason
    if (path := _PATH.match(error.reason)) and (feature := _feature_at(path, applied, names)):
        subject, rest = _subject(feature, path["field"] or ""), error.reason[path.end() :]
    error.reason = subject + _QUOTED.sub(lambda it: f"`{names.name(it[1])}`", rest)
    error.args = (error.reason, *error.args[1:])


def _subject(feature: str, field: str) -> str:
    if field in ("", "expression"):
        return f"feature `{feature}` is invalid: "
    argument = _ARGUMENTS.get(field, field.removesuffix("_micros"))
    return f"feature `{feature}`: {argument} is invalid: "


def _feature_at(path: re.Match[str], applied: Sequence[wire.Definition], names: UserNames) -> str | None:
    """The user's name of the feature that a path points to in the rejected definitions."""
    index = int(path["index"])
    services = [it.feature_service for it in applied if it.HasField("feature_service")]
    if path["list"] == "transformations":
        for position, service in enumerate(services):
            if _is_meant(path, position, service.name) and index < len(service.transformations):
                return names.feature(service.transformations[index].name)
        return None
    for position, view in enumerate(it.feature_view for it in applied if it.HasField("feature_view")):
        if _is_meant(path, position, view.name) and index < len(view.aggregates):
            return _window(view.name, view.aggregates[index].name, services, names)
    return None


def _is_meant(path: re.Match[str], position: int, name: str) -> bool:
    return path["position"] == str(position) or (path["name"] or "").rpartition(".")[2] == name


def _window(
    view: str, aggregate: str, services: Sequence[features.FeatureService], names: UserNames
) -> str | None:
    """The name of the feature that is exactly this window, or else the window's own."""
    for service in services:
        for selection in (it for it in service.views if it.view == view):
            if stored := names.selected(selection).get(aggregate):
                renamed = (it.name for it in service.transformations if it.expression == quoted(stored))
                return names.feature(next(renamed, stored))
    return None


for _owner in (Source, TrainingData, Endpoint):
    rewording.register(_owner, lambda owner, error: reword(owner.client, error))
for _selection in (Group, Subset):
    rewording.register(_selection, lambda owner, error: reword(owner.events.client, error))
rewording.register(FittedModel, lambda owner, error: reword(owner.data.client, error))
