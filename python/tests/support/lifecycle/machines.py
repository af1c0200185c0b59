"""The state machines that the runner can drive."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from support.launcher import Cluster

from . import invariants, operations
from .events import invariants as event_invariants
from .events import operations as event_operations
from .events import project as event_project
from .events import reference as event_reference
from .events import registry as event_registry
from .project import Project
from .reference import State
from .registry import OPERATIONS, Registry, Step


@dataclass(frozen=True)
class Machine:
    name: str
    # Creates a project with a name prefix. It has the reference `state` and the name of its `deployment`.
    create: Callable[[Cluster, str], Any]
    # Includes `declare` and `push`, which open every sequence.
    operations: Registry[Any, Any]
    check: Callable[[Any], None]
    # The operation to favor in a state, because most invariants need its result.
    milestone: Callable[[Any], str | None]
    random_steps: int
    closing: tuple[Step, ...]


def _toward_deployment(state: State) -> str:
    return "build" if not state.datasets else "train" if not state.models else "deploy"


def _toward_log(state: event_reference.State) -> str | None:
    return "deploy" if not state.deployment else "record" if not state.log else None


MODELS = Machine(
    name="models",
    create=Project,
    operations=OPERATIONS,
    check=invariants.check,
    milestone=_toward_deployment,
    random_steps=22,
    closing=(Step(operations.training.verify_datasets.__name__), Step("delete_all")),
)
EVENTS = Machine(
    name="events",
    create=event_project.Project,
    operations=event_registry.OPERATIONS,
    check=event_invariants.check,
    milestone=_toward_log,
    random_steps=30,
    closing=(
        Step(event_operations.training.build_from_log.__name__),
        Step(event_operations.training.recompute_from_log.__name__),
        Step("delete_all"),
    ),
)
MACHINES = {each.name: each for each in (MODELS, EVENTS)}
