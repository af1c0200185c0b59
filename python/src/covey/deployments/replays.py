"""Replays a deployment's logged decisions with a proposed change, or with today's data."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Literal, TypeAlias, get_args

import pyarrow as pa

from ..calls.references import JobName
from ..catalog import documents
from ..catalog.documents import Declared
from ..definitions import Deployment
from ..errors import InvalidError
from ..offline.waiting import wait_for_success
from ..presentation.progress import ProgressCallback, progress_callback
from ..transport import api, effects
from ..transport.effects import Plan
from ..values.arguments import Names, check_version, names
from ..values.columns import decode
from ..values.durations import Duration, Timestamp, duration_micros, timestamp_micros
from ..wire import definitions_pb2, replay_pb2, training_pb2
from .replayed import Replayed

Data: TypeAlias = Literal["then", "now"]
# The server returns smaller pages than this.
_PAGE_ROWS = 1_000_000


def replay(
    deployment: Deployment | str,
    *,
    rules: Mapping[str, str | None] | None = None,
    outputs: Mapping[str, str | None] | None = None,
    version: int | None = None,
    definitions: Declared = (),
    data: Data = "then",
    last: Duration | None = None,
    since: Timestamp | None = None,
    until: Timestamp | None = None,
    decision: str | None = None,
    cost: str | None = None,
    thresholds: Sequence[float] = (),
    segments: Names = None,
    observed: Names = None,
    all_rows: bool = False,
    job: str = "",
    progress: bool | ProgressCallback = True,
) -> Plan[Replayed]:
    """Makes a deployment's logged decisions again, and reports those that change. Nothing is deployed.

    Args:
        deployment: The deployment's name, or its proposed definition.
        rules: SQL conditions by reason code. Each replaces the rule of its code or is added, and `None`
            removes it.
        outputs: SQL expressions by output name, which are merged like `rules`.
        version: The proposed version of the model.
        definitions: Objects and YAML files with the proposed deployment, and the entities, views and
            services of its rules. Those of other kinds are ignored.
        data: `then` uses what was known at each decision. `now` also uses the rows that have arrived late,
            or were corrected since.
        last: The event time before now to replay. Without a period, the whole log is replayed.
        since: The earliest event time, instead of `last`.
        until: The exclusive end of the event times.
        decision: The output to compare. Defaults to `decision`, or else the last string or boolean output,
            the reason codes, or the prediction.
        cost: The cost of one decision in SQL, from `decision`, `label`, `prediction`, outputs and features.
        thresholds: Values for the name `threshold` in the proposed rules and outputs. All are in `sweep`,
            and the first is reported in full.
        segments: The features or join keys to count changes by. Defaults to string and boolean features.
        observed: The decisions whose outcome is observed, such as `approve`. Only those get the
            deployment's default label.
        all_rows: Whether `changes` also has the decisions that do not change.
        job: An unused job ID, with which `Client.replay_result` finds the result later.
        progress: Whether to show progress in a terminal or notebook, or a progress callback.
    """
    name = deployment.name if isinstance(deployment, Deployment) else deployment
    request = period(data, last, since, until)
    request.MergeFrom(
        replay_pb2.SubmitReplayRequest(
            id=job,
            deployment=name,
            decision=decision or "",
            cost=cost or "",
            thresholds=thresholds,
            segments=names("segments", segments),
            observed=names("observed", observed),
            all_rows=all_rows,
        )
    )
    propose(request, rules or {}, outputs or {}, version)
    declared = documents.flattened([definitions])
    declared += [deployment] if isinstance(deployment, Deployment) else []
    if declared:
        parsed = yield from documents.request(declared, atomic=False, prune=None)
        add_definitions(request, parsed.definitions)
        if not request.HasField("spec"):
            next_step = "add its definition; a deployment keeps its features until it is applied again"
            raise InvalidError(f"`definitions` does not define deployment `{name}`", next_step)
    return (yield from run(request, progress))


def replay_result(job: JobName, *, progress: bool | ProgressCallback = True) -> Plan[Replayed]:
    """Returns the result of an earlier replay, such as that of a pipeline run. Waits if it is running.

    Args:
        job: The replay's job ID.
        progress: Whether to show progress in a terminal or notebook, or a progress callback.
    """
    found = yield from effects.call(api.GET_JOB, training_pb2.GetJobRequest(id=job))
    return (yield from _result(found, progress))


def period(
    data: Data, last: Duration | None, since: Timestamp | None, until: Timestamp | None
) -> replay_pb2.SubmitReplayRequest:
    """A request that has only the decisions to replay, and the data to do it with."""
    if data not in get_args(Data):
        raise InvalidError(f"data `{data}` is not supported", "pass `then` or `now`")
    return replay_pb2.SubmitReplayRequest(
        current_data=data == "now",
        last_micros=None if last is None else duration_micros("last", last),
        from_micros=None if since is None else timestamp_micros("since", since),
        until_micros=None if until is None else timestamp_micros("until", until),
    )


def propose(
    request: replay_pb2.SubmitReplayRequest,
    rules: Mapping[str, str | None],
    outputs: Mapping[str, str | None],
    version: int | None,
) -> None:
    """Adds edits of the rules and outputs, and a model version, to a request."""
    check_version(version)
    request.version = version or 0
    if rules:
        edit = request.outputs.add()
        for code, condition in rules.items():
            edit.rules.add(code=code, when=condition or "")
    for name, expression in outputs.items():
        request.outputs.add(name=name, expression=expression or "")


def add_definitions(
    request: replay_pb2.SubmitReplayRequest, definitions: Iterable[definitions_pb2.Definition]
) -> None:
    """Adds the definitions that can change the decisions of a request's deployment."""
    for each in definitions:
        match each.WhichOneof("object"):
            case "entity":
                request.entities.append(each.entity)
            case "feature_view":
                request.views.append(each.feature_view)
            case "feature_service":
                request.services.append(each.feature_service)
            case "deployment" if each.deployment.name == request.deployment:
                request.spec.CopyFrom(each.deployment)


def run(request: replay_pb2.SubmitReplayRequest, progress: bool | ProgressCallback) -> Plan[Replayed]:
    """Submits a replay, and waits for its result."""
    submitted = yield from effects.call(api.SUBMIT_REPLAY, request, is_long=True)
    return (yield from _result(submitted, progress))


def _result(job: training_pb2.Job, progress: bool | ProgressCallback) -> Plan[Replayed]:
    yield from wait_for_success(job, progress_callback(progress))
    request = replay_pb2.GetReplayRequest(id=job.id, limit=_PAGE_ROWS, arrow=True)
    pages: list[pa.Table] = []
    while True:
        reply = yield from effects.call(api.GET_REPLAY, request)
        pages.append(decode(reply.rows))
        request.offset += pages[-1].num_rows
        if request.offset >= reply.total_rows:
            return Replayed(job.id, reply.report, pa.concat_tables(pages), reply.masked)
