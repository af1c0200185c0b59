"""The registry of operations."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Generic, NamedTuple, TypeVar

from support.launcher import Cluster

from .project import Project
from .reference import State

T = TypeVar("T")
# A state machine's project, and its reference state.
P = TypeVar("P")
S = TypeVar("S")


class Step(NamedTuple):
    operation: str
    # Determines the operation's arguments. Every value is valid in every state, so steps can be removed.
    choice: int = 0


@dataclass(frozen=True)
class Operation(Generic[P, S]):
    run: Callable[[P, int], None]
    weight: float
    is_enabled: Callable[[S], object]
    # Whether the other sequences of a batch wait for it.
    is_exclusive: bool


class Registry(dict[str, Operation[P, S]]):
    """The operations of one state machine, by name."""

    def __init__(self, default_precondition: Callable[[S], object]) -> None:
        self._default_precondition = default_precondition

    def register(
        self, weight: float = 1, when: Callable[[S], object] | None = None, *, exclusive: bool = False
    ) -> Callable[[Callable[[P, int], None]], Callable[[P, int], None]]:
        """Registers a function that changes both the cluster and the reference, with its precondition."""

        def add(action: Callable[[P, int], None]) -> Callable[[P, int], None]:
            assert action.__name__ not in self
            self[action.__name__] = Operation(action, weight, when or self._default_precondition, exclusive)
            return action

        return add


OPERATIONS = Registry[Project, State](lambda state: state.is_declared)
operation = OPERATIONS.register
# These run once for all sequences of a batch, and must not change any expected state.
CLUSTER_OPERATIONS: dict[str, Callable[[Cluster], None]] = {
    "restart": Cluster.restart,
    "replace_node": Cluster.replace_node,
    "back_up_and_restore": Cluster.back_up_and_restore,
}


def pick(options: Sequence[T], choice: int) -> T:
    return options[choice % len(options)]
