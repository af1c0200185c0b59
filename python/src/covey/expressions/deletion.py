"""Deletes the objects that expressions have created. Repeating an interrupted deletion completes it."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable
from typing import TYPE_CHECKING

from ..catalog.objects import Kind
from ..errors import NotFoundError, PermissionDeniedError, StateError
from ..transport import api, effects
from ..wire import monitoring_pb2
from . import loop
from .declaring import Catalog, annotated, run

if TYPE_CHECKING:
    from ..client import Client


def delete_endpoint(client: Client, name: str) -> None:
    """Deletes a deployment, and the objects that only it uses."""
    services = Catalog(client).services.values()
    own = [it.name for it in services if annotated(it).get("endpoint") == name]
    forecasts = [it for it in own if it == f"{name}_forecasts"]
    pipelines = [f"{name}_retrain", *forecasts]
    if automatic := loop.stored(client, name):
        pipelines.append(automatic.name)
    pipelines = [it for it in pipelines if loop.check_removable(client, it)]
    for user in (it for it in _pipelines_that_predict(client, name) if it not in pipelines):
        next_step = f'nothing has changed; first call `client.delete("pipeline", "{user}")`'
        raise StateError(f"`{name}` is used by pipeline `{user}`", next_step)
    _delete(client, "monitor", [it["name"] for it in client.list("monitor") if it["deployment"] == name])
    _delete(client, "pipeline", pipelines)
    _delete(client, "deployment", [name])
    _delete(client, "dataset", forecasts)
    _delete(client, "service", own)
    _delete(client, "view", forecasts)
    _delete(client, "entity", forecasts)


def delete_source(client: Client, name: str) -> None:
    """Deletes events or a table with all that was generated from them, unless another object uses any."""
    catalog = Catalog(client)
    services = [it.name for it in catalog.services.values() if annotated(it).get("source") == name]
    views = [it.name for it in catalog.views.values() if it.stream == name != it.name == it.entity]
    datasets = {it["name"] for it in client.list("dataset") if it["service"] in services}
    models = [
        model
        for model in client.list("model")["name"].to_pylist()
        if (used := set(client.list("model", model)["service"].to_pylist())) and used <= set(services)
    ]
    edges = [(user.partition("@")[0], used.partition("@")[0]) for user, used in client.lineage()]
    owned: dict[Kind, Iterable[str]] = {
        "source": [name] if (f"source/{name}", f"view/{name}") in edges else [],
        "model": models,
        "dataset": datasets,
        "service": services,
        "view": [*views, name],
        "entity": [*views, name],
    }
    objects = {f"{kind}/{it}" for kind, names in owned.items() for it in names}

    # These are deleted with the model or view that they depend on.
    for part in ("alias/", "column/", "revision/"):
        objects |= {user for user, used in edges if used in objects and user.startswith(part)}
    if users := sorted({user for user, used in edges if used in objects and user not in objects}):
        next_step = "nothing has changed; first call `delete()` on the endpoints and events that use it"
        if any(it.startswith("job/") for it in users):
            next_step += ", and wait for its jobs or cancel them"
        raise StateError(f"`{name}` is used by {', '.join(users)}", next_step)
    for kind, names in owned.items():
        _delete(client, kind, names)


def _pipelines_that_predict(client: Client, deployment: str) -> list[str]:
    """The pipelines that keep a deployment from being deleted, as far as the caller may list them."""
    try:
        reply = run(client, effects.call(api.LIST_PIPELINES, monitoring_pb2.ListPipelinesRequest()))
    except PermissionDeniedError:
        return []
    return [it.name for it in reply.pipelines if deployment in (it.predict.deployment, it.replay.deployment)]


def _delete(client: Client, kind: Kind, names: Iterable[str]) -> None:
    for name in names:
        with contextlib.suppress(NotFoundError):
            client.delete(kind, name)
