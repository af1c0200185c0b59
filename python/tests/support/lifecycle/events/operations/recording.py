"""Scores and records events, and retries those calls."""

from __future__ import annotations

from covey.deployments.serving import Predictions

from ...checks import Invariant, equal
from ...registry import pick
from ..invariants import check_scores
from ..payments import Payments
from ..project import Project
from ..reference import Call, State, Version, current
from ..registry import operation
from .rows import correctable


@operation(3, when=lambda state: state.deployment)
def record(project: Project, choice: int) -> None:
    _record(project, [Payments(project, choice).new()])


@operation(2, when=lambda state: state.deployment)
def record_late_burst(project: Project, choice: int) -> None:
    """Each payment sees those before it, in separate requests or in one."""
    burst = Payments(project, choice).late_burst(4)
    for events in pick(([[each] for each in burst], [burst]), choice):
        _record(project, events)


def _scorable(state: State) -> list[Version]:
    return [each for each in current(state.stream) if state.deployment and each.shop is not None]


@operation(2, when=lambda state: correctable(state) and _scorable(state))
def record_correction(project: Project, choice: int) -> None:
    _record(project, [Payments(project, choice).supersede(pick(_scorable(project.state), choice))])


def _only_pushed(state: State) -> list[Version]:
    return [each for each in _scorable(state) if each not in state.recorded]


@operation(2, when=_only_pushed)
def record_pushed_event(project: Project, choice: int) -> None:
    _record(project, [pick(_only_pushed(project.state), choice)])


def retriable(state: State) -> list[Call]:
    """A retry has the same columns, so the stream must still accept their names."""
    return [each for each in state.calls if each.amount in state.definitions.accepted_names]


@operation(3, when=retriable)
def retry(project: Project, choice: int) -> None:
    """Returns the first result whatever has changed since, and stores and logs nothing."""
    call = pick(retriable(project.state), choice)
    scored = send(project, call)
    equal(Invariant.RETRY, (scored.replayed, _result(scored)), (True, call.result), call.request_id)


def send(project: Project, call: Call) -> Predictions:
    rows = project.rows(call.events, call.amount)
    return project.client.predict(
        project.deployment, rows, record=project.stream, request_id=call.request_id, features=True
    )


def _record(project: Project, events: list[Version]) -> None:
    state, request_id = project.state, project.name(f"request{next(project.numbers)}")
    scored = send(project, Call(request_id, tuple(events), state.definitions.amount, None))
    ids = [request_id] if len(events) == 1 else [f"{request_id}/{row}" for row in range(len(events))]
    equal(Invariant.OUTCOME, (scored.replayed, scored.ids), (False, ids), "a first attempt")
    # An event is not before itself, so storing it first only hides the version that it corrects.
    state.store(events)
    state.log |= zip(ids, check_scores(project, events, scored), strict=True)
    state.calls.append(Call(request_id, tuple(events), state.definitions.amount, _result(scored)))
    state.recorded.update(events)


def _result(scored: Predictions) -> object:
    return scored.version, scored.ids, [(row["prediction"], row["reasons"]) for row in scored]
