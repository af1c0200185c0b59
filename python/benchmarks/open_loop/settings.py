"""What a run measures."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Literal

from .calls import Protocol
from .prepared import Prepared


@dataclass(frozen=True)
class Variant:
    """The requests, and the cluster that receives them."""

    protocol: Protocol = "http"
    rows: int = 100
    model: Literal["native", "python"] = "native"
    nodes: int = 1
    retries: bool = False

    @property
    def name(self) -> str:
        """Its key in the results."""
        suffix = "_retries" if self.retries else ""
        return f"{self.model}_{self.protocol}_rows{self.rows}_nodes{self.nodes}{suffix}"


@dataclass(frozen=True)
class Settings:
    """The options of all scenarios. `seconds` is the length of a step, and `loads` multiply the capacity."""

    binary: str
    baseline: str | None
    prepared: Prepared
    variant: Variant
    seconds: float
    loads: Sequence[float]
    work: Sequence[str]
    bulk_rows: int
    rounds: int
    memory_mib: int


def load_name(load: float) -> str:
    """A load's key in the results, which cannot have a period."""
    return f"x{load:g}".replace(".", "_")
