"""Reports, corrects and defaults the labels of logged predictions."""

from __future__ import annotations

import random
from dataclasses import replace

from support.launcher import eventually

from ...checks import Invariant, equal
from ..invariants import check_log
from ..payments import Payments
from ..project import Project
from ..registry import operation
from . import serving


@operation(4, when=lambda state: state.deployment and state.log)
def label(project: Project, choice: int) -> None:
    """The first label counts, unless a later one is a correction."""
    state, is_correction = project.state, choice % 2 == 1
    ids = random.Random(choice).sample(list(state.log), (len(state.log) + 1) // 2)  # noqa: S311 (test data)
    labels = {name: float(next(project.numbers)) for name in ids}
    result = project.client.label(project.deployment, ids, list(labels.values()), correct=is_correction)
    known = len(labels.keys() & state.labels.keys())
    expected = (len(ids) - known, known, 0) if is_correction else (len(ids) - known, 0, known)
    counts = (result.joined, result.corrected, result.repeated)
    equal(Invariant.OUTCOME, counts, expected, "joined, corrected and repeated labels")
    state.labels = state.labels | labels if is_correction else labels | state.labels


@operation(when=lambda state: state.deployment)
def label_before_prediction(project: Project, choice: int) -> None:
    request, value = Payments(project, choice).new(), float(next(project.numbers))
    name = serving.prediction_id(request)
    result = project.client.label(project.deployment, [name], value)
    equal(Invariant.OUTCOME, (result.joined, result.waiting), (0, 1), "joined and waiting labels")
    serving.log_predictions(project, [request])
    project.state.labels[name] = value
    eventually(lambda: check_log(project))


@operation(when=lambda state: state.deployment)
def toggle_default_label(project: Project, _choice: int) -> None:
    """Defaults are not stored, so this also changes the labels of earlier predictions."""
    deployment = project.state.deployment
    assert deployment
    serving.apply(project, replace(deployment, default_label=0 if deployment.default_label is None else None))
