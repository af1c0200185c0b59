"""Validates the arguments of `log_model` that configure the Python runtime."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from .. import _moved
from ..errors import InvalidError
from ..values.durations import Duration, duration_seconds
from . import requirements

# The server's syntax and minimum. It does not receive the limit of a native model.
_BYTE_COUNT = re.compile(
    r"\+?((?:\d+\.?\d*|\.\d+)(?:e[+-]?\d+)?)(?:([kmgt])(i?))?b", re.ASCII | re.IGNORECASE
)
_MEMORY_MIN, _MEMORY_MAX = 64 << 20, 10**18
_WORKERS_MAX, _TIMEOUT_SECONDS_MAX = 64, 3_600
# The options that an MLflow model's metadata can set.
SETTINGS = ("memory", "workers", "timeout")


@dataclass(frozen=True)
class WorkerOptions:
    """The additional requirements and the limits of a model's workers."""

    requirements: Sequence[str]
    memory: str | None = None
    workers: int | None = None
    timeout: float | Duration | None = None

    def __post_init__(self) -> None:
        for line in self.requirements:
            requirements.check(line)
        if self.memory is not None:
            _check_memory(self.memory)
        if self.workers is not None and (
            type(self.workers) is not int or not 1 <= self.workers <= _WORKERS_MAX
        ):
            raise InvalidError(f"workers: `{self.workers}` is out of range", f"pass 1 to {_WORKERS_MAX}")
        if (
            self.timeout is not None
            and not 1e-3 <= duration_seconds("timeout", self.timeout) <= _TIMEOUT_SECONDS_MAX
        ):
            raise InvalidError(f"timeout: `{self.timeout}` is out of range", "pass 1ms to 1h")

    def description(self) -> dict[str, object]:
        """The fields of the model's description."""
        timeout = self.timeout and f"{round(duration_seconds('timeout', self.timeout) * 1_000)}ms"
        fields = {"memory": self.memory, "workers": self.workers, "timeout": timeout}
        return {name: value for name, value in fields.items() if value is not None}

    def given(self) -> list[str]:
        """The names of the arguments that are set."""
        return [name for name in ("requirements", *SETTINGS) if getattr(self, name)]


def _check_memory(memory: object) -> None:
    match = _BYTE_COUNT.fullmatch(memory) if isinstance(memory, str) else None
    if not match:
        raise InvalidError(f"memory: `{memory}` is not a size", "pass a string such as 512MiB or 4GiB")
    exponent = "kmgt".index(match[2].lower()) + 1 if match[2] else 0
    if not _MEMORY_MIN <= float(match[1]) * (1024 if match[3] else 1000) ** exponent <= _MEMORY_MAX:
        raise InvalidError(f"memory: `{memory}` is out of range", "pass at least 64MiB, such as 4GiB")


if not TYPE_CHECKING:
    __getattr__ = _moved.function_lookup(__name__)
