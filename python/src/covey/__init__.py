"""Python client for Covey: a feature store, model registry, trainer, model server and drift monitor.

    import covey

    client = covey.start()                      # a local node, with its data in `covey-data`
    client = covey.connect("10.0.0.1:7400")     # or an existing cluster

`Client` is the blocking API and `AsyncClient` its asyncio equivalent. The dataclasses mirror the YAML that
`covey apply` reads. Every failure raises an `Error` with a `reason` and a `next_step`.
"""

from __future__ import annotations

import atexit
import importlib.metadata
import os
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from . import _moved
from . import node as _node
from .backtesting import Backtest
from .calls import checked as _checked
from .catalog.applying import Applied, Removed
from .catalog.view_inference import infer_view
from .client import AsyncClient, Client
from .client import check_connection as _check_connection
from .definitions import (
    Aggregate,
    Average,
    Case,
    Column,
    Dataset,
    Definition,
    Deployment,
    DriftReference,
    Entity,
    EventRoles,
    Fallback,
    FeatureService,
    FeatureView,
    Gate,
    Grant,
    Grid,
    IcebergCatalog,
    Joined,
    Known,
    LabelPolicy,
    Limits,
    Member,
    Model,
    Monitor,
    Namespace,
    Nearest,
    NegativeSampling,
    Output,
    Pipeline,
    Predict,
    Project,
    Quality,
    Quota,
    Replay,
    Retrieval,
    Role,
    RoleBinding,
    Rollout,
    Scaling,
    Schedule,
    Search,
    Selection,
    Share,
    Source,
    Spine,
    Step,
    Switch,
    Training,
    VectorIndex,
)
from .deployments.replayed import Replayed
from .errors import (
    AlreadyExistsError,
    ArgumentTypeError,
    ArgumentValueError,
    ColumnNotFoundError,
    ConflictError,
    DeadlineError,
    Error,
    InvalidError,
    NotFoundError,
    PermissionDeniedError,
    StaleReadWarning,
    StateError,
    UnauthenticatedError,
    UnavailableError,
    UnsupportedError,
)
from .expressions.endpoint import Endpoint
from .expressions.events import Events
from .expressions.expression import (
    Expression,
    decision,
    horizon,
    prediction,
    reasons,
    target_date,
    target_time,
    threshold,
    when,
)
from .expressions.loop import Retrain
from .expressions.model import FittedModel
from .expressions.retraining import Retrained
from .expressions.table import Table
from .expressions.training_data import TrainingData
from .governance.audit import AuditRecord
from .importing.text import OnnxEncoder
from .local import LocalModel
from .offline.splitting import split_by_time
from .registry.models import Verification
from .suggestions import LeakWarning, Suggestions
from .transport.access import access as _access
from .transport.access import local_access as _local_access
from .values.arguments import names as _names
from .values.calendars import Period
from .values.conventions import with_conventions

__version__ = importlib.metadata.version("covey")

# A type checker that saw this would accept every misspelled attribute.
if not TYPE_CHECKING:
    __getattr__ = _moved.attribute_lookup(__name__)

# A node stops with its client, so keep clients alive until exit even if the caller holds no reference.
_local_clients: list[Client] = []
_process_id = os.getpid()
_PathLike = str | os.PathLike[str]


@_checked
def start(
    folder: _PathLike = "covey-data",
    *,
    port: int | None = None,
    stays: bool = False,
    python_runtime: bool = False,
    options: Sequence[str] = (),
    timeout: float | str | None = None,
    token: str | None = None,
) -> Client:
    """Starts a local node in a directory and connects to it.

    The node listens on loopback only, and stops when the client is closed or this process exits. Its data
    persists across restarts. If the directory's node is already running, this returns another client for it.

    Args:
        folder: The data directory. A new directory is initialized as a single-node cluster.
        port: The client port. Defaults to 7400, or any free port if that is in use.
        stays: Whether the node keeps running after this process exits. To stop it, find its PID with
            `pgrep covey` and `kill` it.
        python_runtime: Whether the node may run Python models, with this interpreter. Any local user who can
            register a model can then run code as you. Has no effect on a node that is already running.
        options: Additional `covey start` options, such as `["--memory", "4GiB"]`.
        timeout: The request timeout, in seconds or as a string such as `90s`. Defaults to 30 seconds.
        token: The token for a directory that has authentication enabled. `COVEY_TOKEN` is not used, because
            it may belong to another cluster.
    """
    options = _names("options", options) + (["--python-runtime", sys.executable] if python_runtime else [])
    local_node = _node.run(Path(folder), port=port, stays=stays, options=options)
    try:
        client = Client(_local_access(local_node.endpoint, timeout, token), local_node)
        client._connection.run(_check_connection(client._connection.access))  # noqa: SLF001 (package-internal)
        local_node.remember()
    except BaseException:
        if local_node.is_bound:
            local_node.stop()
        raise
    _local_clients.append(client)
    return client


@_checked
def connect(
    endpoint: str | list[str] | None = None,
    *,
    context: str | None = None,
    project: str | None = None,
    token: str | None = None,
    ca: _PathLike | None = None,
    cert: _PathLike | None = None,
    key: _PathLike | None = None,
    user: str | None = None,
    timeout: float | str | None = None,
) -> Client:
    """Connects to a cluster.

    Omitted settings come from the CLI's environment variables (`COVEY_ENDPOINT`, `COVEY_TOKEN`, `COVEY_CA`,
    ...), then from the context saved by `covey login`. The default endpoint is http://127.0.0.1:7400.

    Args:
        endpoint: A node as `host:port`, or several for failover.
        context: The name of a context saved by `covey login`.
        project: The project to work in, or `*` to list the objects of all projects. Defaults to the project
            that your roles are limited to, or else `default`.
        token: The API token to authenticate with.
        ca: The cluster's CA certificate. Enables TLS.
        cert: The client certificate for mTLS, used with `key`.
        key: The client certificate's private key.
        user: The user name to send if authentication is disabled. Defaults to the OS account name.
        timeout: The request timeout, in seconds or as a string such as `90s`. Defaults to 30 seconds.
    """
    access = _access(
        endpoint,
        context=context,
        project=project,
        token=token,
        ca=ca,
        cert=cert,
        key=key,
        user=user,
        timeout=timeout,
    )
    client = Client(access)
    client._connection.run(_check_connection(access))  # noqa: SLF001 (package-internal)
    return client


@_checked
async def connect_async(
    endpoint: str | list[str] | None = None,
    *,
    context: str | None = None,
    project: str | None = None,
    token: str | None = None,
    ca: _PathLike | None = None,
    cert: _PathLike | None = None,
    key: _PathLike | None = None,
    user: str | None = None,
    timeout: float | str | None = None,
) -> AsyncClient:
    """Connects to a cluster as `connect` does, for asyncio."""
    access = _access(
        endpoint,
        context=context,
        project=project,
        token=token,
        ca=ca,
        cert=cert,
        key=key,
        user=user,
        timeout=timeout,
    )
    client = AsyncClient(access)
    await client._connection.run(_check_connection(access))  # noqa: SLF001 (package-internal)
    return client


@atexit.register
def _stop_nodes() -> None:
    """Stops the nodes that this process started, and waits until their data is durable."""
    # A forked child does not own its parent's nodes.
    for client in _local_clients if os.getpid() == _process_id else ():
        client.close()


__all__ = [
    "Aggregate",
    "AlreadyExistsError",
    "Applied",
    "ArgumentTypeError",
    "ArgumentValueError",
    "AsyncClient",
    "AuditRecord",
    "Average",
    "Backtest",
    "Case",
    "Client",
    "Column",
    "ColumnNotFoundError",
    "ConflictError",
    "Dataset",
    "DeadlineError",
    "Definition",
    "Deployment",
    "DriftReference",
    "Endpoint",
    "Entity",
    "Error",
    "EventRoles",
    "Events",
    "Expression",
    "Fallback",
    "FeatureService",
    "FeatureView",
    "FittedModel",
    "Gate",
    "Grant",
    "Grid",
    "IcebergCatalog",
    "InvalidError",
    "Joined",
    "Known",
    "LabelPolicy",
    "LeakWarning",
    "Limits",
    "LocalModel",
    "Member",
    "Model",
    "Monitor",
    "Namespace",
    "Nearest",
    "NegativeSampling",
    "NotFoundError",
    "OnnxEncoder",
    "Output",
    "Period",
    "PermissionDeniedError",
    "Pipeline",
    "Predict",
    "Project",
    "Quality",
    "Quota",
    "Removed",
    "Replay",
    "Replayed",
    "Retrain",
    "Retrained",
    "Retrieval",
    "Role",
    "RoleBinding",
    "Rollout",
    "Scaling",
    "Schedule",
    "Search",
    "Selection",
    "Share",
    "Source",
    "Spine",
    "StaleReadWarning",
    "StateError",
    "Step",
    "Suggestions",
    "Switch",
    "Table",
    "Training",
    "TrainingData",
    "UnauthenticatedError",
    "UnavailableError",
    "UnsupportedError",
    "VectorIndex",
    "Verification",
    "connect",
    "connect_async",
    "decision",
    "horizon",
    "infer_view",
    "prediction",
    "reasons",
    "split_by_time",
    "start",
    "target_date",
    "target_time",
    "threshold",
    "when",
    "with_conventions",
]
