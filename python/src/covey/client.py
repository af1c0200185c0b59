"""The blocking and asyncio clients, which have the same methods, except that expressions only block.

Each operation is written once, as a plan (see `covey.transport`). Both clients expose it as a method with the
plan's parameters and docstring.
"""

from __future__ import annotations

import functools
import inspect
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any, Concatenate, ParamSpec, TypeVar

from . import backtesting, local
from .calls import checked, checked_plan, rewording
from .catalog import applying, discovery, lifecycle, objects, projects, shards
from .deployments import approvals, recommending, replays, rollouts, serving
from .errors import DeadlineError, UnavailableError, UnsupportedError
from .expressions import error_names
from .expressions.endpoint import Endpoint
from .expressions.events import Events
from .expressions.table import Table
from .features import dead_letters, history, sources, store, vector_search
from .features.feature_stream import AsyncFeatureStream, FeatureStream
from .governance import audit, erasure, owners, suppression
from .observability import diagnosis, labeling, monitoring, prediction_log, quality
from .offline import batches, builds, datasets, jobs, outputs, pipelines, training
from .registry import aliases, exporting, models, reports
from .transport import api, effects
from .transport.asyncio_connection import AsyncConnection
from .transport.connection import Connection
from .transport.effects import Plan
from .transport.stale_reads import read_only
from .wire import access_pb2 as access

if TYPE_CHECKING:
    from types import TracebackType

    from typing_extensions import Self

    from .node import Node
    from .transport.access import Access

P = ParamSpec("P")
T = TypeVar("T")


def _blocking(plan: Callable[P, Plan[T]]) -> Callable[Concatenate[Client, P], T]:
    plan = checked_plan(plan)

    @functools.wraps(plan)
    def method(client: Client, /, *args: P.args, **kwargs: P.kwargs) -> T:
        return client._connection.run(plan(*args, **kwargs))  # noqa: SLF001 (becomes a method)

    _set_signature(method, plan)
    return method


def _async(plan: Callable[P, Plan[T]]) -> Callable[Concatenate[AsyncClient, P], Awaitable[T]]:
    plan = checked_plan(plan)

    @functools.wraps(plan)
    async def method(client: AsyncClient, /, *args: P.args, **kwargs: P.kwargs) -> T:
        return await client._connection.run(plan(*args, **kwargs))  # noqa: SLF001 (becomes a method)

    _set_signature(method, plan)
    return method


def _opening(handle: Callable[Concatenate[Client, P], T]) -> Callable[Concatenate[Client, P], T]:
    """A class whose first argument is the client, as a method."""

    @functools.wraps(handle, updated=())
    def method(client: Client, /, *args: P.args, **kwargs: P.kwargs) -> T:
        return handle(client, *args, **kwargs)

    return checked(method, handle.__name__.lower())


def _set_signature(method: Any, plan: Callable[..., object]) -> None:
    """Sets a method's public signature, with the plan's result as its return type."""
    signature = inspect.signature(plan)
    self_parameter = inspect.Parameter("self", inspect.Parameter.POSITIONAL_ONLY)
    return_type = str(signature.return_annotation).removeprefix("Plan[").removesuffix("]")
    method.__signature__ = signature.replace(
        parameters=[self_parameter, *signature.parameters.values()], return_annotation=return_type
    )


class Client:
    """A thread-safe cluster client. Use it in a `with` statement to close it automatically."""

    def __init__(self, access: Access, node: Node | None = None) -> None:
        self._connection = Connection(access)
        # The node that was started with the client.
        self.node = node

    events = _opening(Events)
    table = _opening(Table)
    endpoint = _opening(Endpoint)
    apply = _blocking(applying.apply)
    plan = _blocking(lifecycle.plan)
    lineage = _blocking(read_only(lifecycle.lineage))
    list = _blocking(read_only(objects.list_objects))
    get = _blocking(read_only(objects.get))
    search = _blocking(read_only(discovery.search))
    usage = _blocking(discovery.usage)
    doctor = _blocking(read_only(diagnosis.doctor))
    delete = _blocking(objects.delete)
    rollout = _blocking(rollouts.rollout)
    rollback = _blocking(lifecycle.rollback)
    split_namespace = _blocking(shards.split_namespace)
    push = _blocking(store.push)
    source_status = _blocking(read_only(sources.source_status))
    approve_source = _blocking(sources.approve_source)
    reread_source = _blocking(sources.reread_source)
    list_owners = _blocking(read_only(owners.list_owners))
    transfer_owner = _blocking(owners.transfer_owner)
    replay_dead_letters = _blocking(dead_letters.replay_dead_letters)
    discard_dead_letters = _blocking(dead_letters.discard_dead_letters)
    audit = _blocking(audit.audit)
    erase = _blocking(erasure.erase)
    erasures = _blocking(read_only(erasure.erasures))
    export_suppression_list = _blocking(suppression.export_suppression_list)
    dead_letters = _blocking(read_only(dead_letters.dead_letters))
    features = _blocking(read_only(store.read_features))
    profile = _blocking(read_only(history.profile))
    history = _blocking(history.history)
    nearest = _blocking(read_only(vector_search.nearest))
    index_status = _blocking(read_only(vector_search.index_status))
    wait_for_index = _blocking(vector_search.wait_for_index)
    dataset = _blocking(datasets.dataset)
    build_dataset = _blocking(datasets.build_dataset)
    rebuild_dataset = _blocking(datasets.rebuild_dataset)
    verify_dataset = _blocking(datasets.verify_dataset)
    submit_dataset = _blocking(builds.submit_dataset)
    scan_dataset = _blocking(outputs.scan_dataset)
    download_dataset = _blocking(outputs.download_dataset)
    export_dataset = _blocking(outputs.export_dataset)
    scan_predictions = _blocking(outputs.scan_predictions)
    export_predictions = _blocking(outputs.export_predictions)
    train = _blocking(training.train)
    evaluate = _blocking(training.evaluate)
    backtest = _blocking(backtesting.backtest)
    wait_for_job = _blocking(jobs.wait_for_job)
    cancel_job = _blocking(jobs.cancel_job)
    job_log = _blocking(read_only(jobs.job_log))
    start_pipeline = _blocking(pipelines.start_pipeline)
    wait_for_pipeline = _blocking(pipelines.wait_for_pipeline)
    pipeline_runs = _blocking(read_only(pipelines.pipeline_runs))
    log_model = _blocking(models.log_model)
    load_model = _blocking(local.load_model)
    export_model = _blocking(exporting.export_model)
    set_alias = _blocking(aliases.set_alias)
    delete_alias = _blocking(aliases.delete_alias)
    alias_history = _blocking(read_only(aliases.alias_history))
    protect_alias = _blocking(aliases.protect_alias)
    unprotect_alias = _blocking(aliases.unprotect_alias)
    approve_alias = _blocking(aliases.approve_alias)
    approve_deployment = _blocking(approvals.approve_deployment)
    deployment_approvals = _blocking(read_only(approvals.deployment_approvals))
    protected_aliases = _blocking(read_only(aliases.protected_aliases))
    report = _blocking(read_only(reports.report))
    predict = _blocking(read_only(serving.predict))
    recommend = _blocking(read_only(recommending.recommend))
    predict_all = _blocking(batches.predict_all)
    replay = _blocking(replays.replay)
    replay_result = _blocking(replays.replay_result)
    submit_predictions = _blocking(builds.submit_predictions)
    label = _blocking(labeling.label)
    prediction_log = _blocking(prediction_log.prediction_log)
    performance = _blocking(read_only(quality.performance))
    calibration = _blocking(read_only(quality.calibration))
    drift = _blocking(read_only(monitoring.drift))
    drift_alerts = _blocking(read_only(monitoring.drift_alerts))
    drift_distribution = _blocking(read_only(monitoring.drift_distribution))
    replay_drift = _blocking(read_only(monitoring.replay_drift))

    def feature_stream(self) -> FeatureStream:
        """Returns a stream for many small online reads, which cost the node less CPU time than `features`."""
        return FeatureStream(self._connection)

    def close(self) -> None:
        """Closes the connections and stops the client's local node, unless it was started with `stays`."""
        self._connection.close()
        if self.node and self.node.is_bound:
            self.node.stop()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None
    ) -> None:
        self.close()

    def __repr__(self) -> str:
        return f"Client({', '.join(self._connection.access.endpoints)})"


# This covers only `events`, `table` and `endpoint`. The other methods take and report stored names.
rewording.register(Client, error_names.reword)


class AsyncClient:
    """An asyncio client with awaitable versions of the `Client` methods. `async with` closes it."""

    def __init__(self, access: Access) -> None:
        self._connection = AsyncConnection(access)

    apply = _async(applying.apply)
    plan = _async(lifecycle.plan)
    lineage = _async(read_only(lifecycle.lineage))
    list = _async(read_only(objects.list_objects))
    get = _async(read_only(objects.get))
    search = _async(read_only(discovery.search))
    usage = _async(discovery.usage)
    doctor = _async(read_only(diagnosis.doctor))
    delete = _async(objects.delete)
    rollout = _async(rollouts.rollout)
    rollback = _async(lifecycle.rollback)
    split_namespace = _async(shards.split_namespace)
    push = _async(store.push)
    source_status = _async(read_only(sources.source_status))
    approve_source = _async(sources.approve_source)
    reread_source = _async(sources.reread_source)
    list_owners = _async(read_only(owners.list_owners))
    transfer_owner = _async(owners.transfer_owner)
    replay_dead_letters = _async(dead_letters.replay_dead_letters)
    discard_dead_letters = _async(dead_letters.discard_dead_letters)
    audit = _async(audit.audit)
    erase = _async(erasure.erase)
    erasures = _async(read_only(erasure.erasures))
    export_suppression_list = _async(suppression.export_suppression_list)
    dead_letters = _async(read_only(dead_letters.dead_letters))
    features = _async(read_only(store.read_features))
    profile = _async(read_only(history.profile))
    history = _async(history.history)
    nearest = _async(read_only(vector_search.nearest))
    index_status = _async(read_only(vector_search.index_status))
    wait_for_index = _async(vector_search.wait_for_index)
    dataset = _async(datasets.dataset)
    build_dataset = _async(datasets.build_dataset)
    rebuild_dataset = _async(datasets.rebuild_dataset)
    verify_dataset = _async(datasets.verify_dataset)
    submit_dataset = _async(builds.submit_dataset)
    scan_dataset = _async(outputs.scan_dataset)
    download_dataset = _async(outputs.download_dataset)
    export_dataset = _async(outputs.export_dataset)
    scan_predictions = _async(outputs.scan_predictions)
    export_predictions = _async(outputs.export_predictions)
    train = _async(training.train)
    evaluate = _async(training.evaluate)
    backtest = _async(backtesting.backtest)
    wait_for_job = _async(jobs.wait_for_job)
    cancel_job = _async(jobs.cancel_job)
    job_log = _async(read_only(jobs.job_log))
    start_pipeline = _async(pipelines.start_pipeline)
    wait_for_pipeline = _async(pipelines.wait_for_pipeline)
    pipeline_runs = _async(read_only(pipelines.pipeline_runs))
    log_model = _async(models.log_model)
    load_model = _async(local.load_model)
    export_model = _async(exporting.export_model)
    set_alias = _async(aliases.set_alias)
    delete_alias = _async(aliases.delete_alias)
    alias_history = _async(read_only(aliases.alias_history))
    protect_alias = _async(aliases.protect_alias)
    unprotect_alias = _async(aliases.unprotect_alias)
    approve_alias = _async(aliases.approve_alias)
    approve_deployment = _async(approvals.approve_deployment)
    deployment_approvals = _async(read_only(approvals.deployment_approvals))
    protected_aliases = _async(read_only(aliases.protected_aliases))
    report = _async(read_only(reports.report))
    predict = _async(read_only(serving.predict))
    recommend = _async(read_only(recommending.recommend))
    predict_all = _async(batches.predict_all)
    replay = _async(replays.replay)
    replay_result = _async(replays.replay_result)
    submit_predictions = _async(builds.submit_predictions)
    label = _async(labeling.label)
    prediction_log = _async(prediction_log.prediction_log)
    performance = _async(read_only(quality.performance))
    calibration = _async(read_only(quality.calibration))
    drift = _async(read_only(monitoring.drift))
    drift_alerts = _async(read_only(monitoring.drift_alerts))
    drift_distribution = _async(read_only(monitoring.drift_distribution))
    replay_drift = _async(read_only(monitoring.replay_drift))

    def feature_stream(self) -> AsyncFeatureStream:
        """Returns a stream for many small online reads, which cost the node less CPU time than `features`."""
        return AsyncFeatureStream(self._connection)

    async def close(self) -> None:
        """Closes the connections."""
        await self._connection.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None
    ) -> None:
        await self.close()

    def __repr__(self) -> str:
        return f"AsyncClient({', '.join(self._connection.access.endpoints)})"


def check_connection(access_: Access) -> Plan[None]:
    """Checks that a node is reachable and accepts the caller's credentials."""
    try:
        yield from effects.call(api.WHO_AM_I, access.WhoAmIRequest(), is_first=True)
    except UnsupportedError:
        # The node runs an older release that has no authentication.
        pass
    except DeadlineError:
        raise
    except UnavailableError as error:
        next_step = (
            "start a node with covey.start(), or specify a running one; with TLS, pass the cluster's `ca`"
        )
        raise UnavailableError(
            f"cannot reach {', '.join(access_.endpoints)}: {error.reason}", next_step
        ) from None
    yield from projects.require_support()
