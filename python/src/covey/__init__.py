"""Covey from Python: a feature store, model registry, trainer, model server and drift monitor.

    import covey

    client = covey.start()                      # a node of your own, in the folder `covey-data`
    client = covey.connect("10.0.0.1:7400")     # or a cluster

`Client` has what they do, `AsyncClient` the same for asyncio, and the dataclasses below are what `covey
apply` reads as YAML. Everything that can go wrong is an `Error` with its `reason` and the `next_step`.
"""

from __future__ import annotations

import atexit
import importlib.metadata
import os
from collections.abc import Sequence
from pathlib import Path

from . import node as _node
from .access import access as _access
from .access import own_access as _own_access
from .client import AsyncClient, Client
from .client import greet as _greet
from .definitions import (
    Aggregate,
    Average,
    Case,
    Column,
    Dataset,
    Definition,
    Deployment,
    Entity,
    Fallback,
    FeatureService,
    FeatureView,
    Gate,
    Grant,
    Limits,
    Member,
    Model,
    Monitor,
    Namespace,
    Pipeline,
    Role,
    RoleBinding,
    Rollout,
    Scaling,
    Schedule,
    Search,
    Selection,
    Source,
    Spine,
    Step,
    Switch,
    Training,
)
from .errors import (
    AlreadyExistsError,
    ConflictError,
    DeadlineError,
    Error,
    InvalidError,
    NotFoundError,
    PermissionDeniedError,
    StateError,
    UnauthenticatedError,
    UnavailableError,
    UnsupportedError,
)

__version__ = importlib.metadata.version("covey")

# Kept until the end of this process: a node ends with its client, also if nobody has a name for that.
_started: list[Client] = []
_process_id = os.getpid()
_PathLike = str | os.PathLike[str]


def start(
    folder: _PathLike = "covey-data",
    *,
    port: int | None = None,
    stays: bool = False,
    options: Sequence[str] = (),
    timeout: float | str | None = None,
) -> Client:
    """Runs a node in a folder and connects to it.

    The node listens on this machine only. It ends when the client is closed or this process ends. Started
    again in the same folder, it has what it had; if it still runs, you get another client of it.

    Args:
        folder: The data; a new folder becomes a cluster of one node.
        port: The port for clients; by default 7400 or, if that is taken, any other.
        stays: Whether the node goes on when this process ends. `kill` it by its id, which `pgrep covey`
            names.
        options: Further options of `covey start`, such as `["--memory", "4GiB"]`.
        timeout: How long requests may take, in seconds or as a text such as `90s`; by default 30 seconds.
    """
    running = _node.run(Path(folder), port=port, stays=stays, options=options)
    try:
        client = Client(_own_access(running.endpoint, timeout), running)
        client._connection.run(_greet(client._connection.access))  # noqa: SLF001 (it belongs to this package)
        running.remember()
    except BaseException:
        if running.is_bound:
            running.stop()
        raise
    _started.append(client)
    return client


def connect(
    endpoint: str | list[str] | None = None,
    *,
    context: str | None = None,
    token: str | None = None,
    ca: _PathLike | None = None,
    cert: _PathLike | None = None,
    key: _PathLike | None = None,
    user: str | None = None,
    timeout: float | str | None = None,
) -> Client:
    """Connects to a cluster.

    What is not given comes from the variables of the command line (`COVEY_ENDPOINT`, `COVEY_TOKEN`,
    `COVEY_CA`, ...), then from the context that `covey login` has noted, and at last is
    http://127.0.0.1:7400.

    Args:
        endpoint: A node as `host:port`, or several, of which others are asked when one is gone.
        context: The name of a cluster that `covey login` knows.
        token: The API token that proves who asks.
        ca: The certificate of the cluster's authority; with it, connections use TLS.
        cert: The certificate that proves who asks, with its `key`.
        key: The key of that certificate.
        user: Who asks, while the cluster wants no proof; by default the name of the account.
        timeout: How long requests may take, in seconds or as a text such as `90s`; by default 30 seconds.
    """
    access = _access(
        endpoint, context=context, token=token, ca=ca, cert=cert, key=key, user=user, timeout=timeout
    )
    client = Client(access)
    client._connection.run(_greet(access))  # noqa: SLF001 (it belongs to this package)
    return client


async def connect_async(
    endpoint: str | list[str] | None = None,
    *,
    context: str | None = None,
    token: str | None = None,
    ca: _PathLike | None = None,
    cert: _PathLike | None = None,
    key: _PathLike | None = None,
    user: str | None = None,
    timeout: float | str | None = None,
) -> AsyncClient:
    """Connects to a cluster as `connect` does, for asyncio."""
    access = _access(
        endpoint, context=context, token=token, ca=ca, cert=cert, key=key, user=user, timeout=timeout
    )
    client = AsyncClient(access)
    await client._connection.run(_greet(access))  # noqa: SLF001 (it belongs to this package)
    return client


@atexit.register
def _end_nodes() -> None:
    """Ends the nodes that were started here, and waits until their data is safe."""
    # A process that was forked from this one has no nodes.
    for client in _started if os.getpid() == _process_id else ():
        client.close()


__all__ = [
    "Aggregate",
    "AlreadyExistsError",
    "AsyncClient",
    "Average",
    "Case",
    "Client",
    "Column",
    "ConflictError",
    "Dataset",
    "DeadlineError",
    "Definition",
    "Deployment",
    "Entity",
    "Error",
    "Fallback",
    "FeatureService",
    "FeatureView",
    "Gate",
    "Grant",
    "InvalidError",
    "Limits",
    "Member",
    "Model",
    "Monitor",
    "Namespace",
    "NotFoundError",
    "PermissionDeniedError",
    "Pipeline",
    "Role",
    "RoleBinding",
    "Rollout",
    "Scaling",
    "Schedule",
    "Search",
    "Selection",
    "Source",
    "Spine",
    "StateError",
    "Step",
    "Switch",
    "Training",
    "UnauthenticatedError",
    "UnavailableError",
    "UnsupportedError",
    "connect",
    "connect_async",
    "start",
]
