"""The registry of operations."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import NamedTuple, TypeVar

from launcher import Cluster

from .project import Project
from .reference import State

T = TypeVar("T")
Action = Callable[[Project, int], None]


class Step(NamedTuple):
    operation: str
    # Determines the operation's arguments. Every value is valid in every state, so steps can be removed.
    choice: int = 0


@dataclass(frozen=True)
class Operation:
    run: Action
    weight: float
    is_enabled: Callable[[State], object]
    # Whether the other sequences of a batch wait for it.
    is_exclusive: bool


OPERATIONS: dict[str, Operation] = {}
# These run once for all sequences of a batch, and must not change any expected state.
CLUSTER_OPERATIONS: dict[str, Callable[[Cluster], None]] = {
    "restart": Cluster.restart,
    "replace_node": Cluster.replace_node,
    "back_up_and_restore": Cluster.back_up_and_restore,
}


def operation(
    weight: float = 1,
    when: Callable[[State], object] = lambda state: state.is_declared,
    *,
    exclusive: bool = False,
) -> Callable[[Action], Action]:
    """Registers a function that changes both the cluster and the reference, with its precondition."""

    def register(action: Action) -> Action:
        assert action.__name__ not in OPERATIONS
        OPERATIONS[action.__name__] = Operation(action, weight, when, exclusive)
        return action

    return register


def pick(options: Sequence[T], choice: int) -> T:
    return options[choice % len(options)]
