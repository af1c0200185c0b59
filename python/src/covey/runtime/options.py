"""Validates the arguments of `log_model` that configure the Python runtime."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass

from packaging.requirements import InvalidRequirement, Requirement

from ..errors import InvalidError

# The server's syntax and minimum. It does not receive the limit of a native model.
_BYTE_COUNT = re.compile(
    r"\+?((?:\d+\.?\d*|\.\d+)(?:e[+-]?\d+)?)(?:([kmgt])(i?))?b", re.ASCII | re.IGNORECASE
)
_MEMORY_MIN, _MEMORY_MAX = 64 << 20, 10**18


@dataclass(frozen=True)
class WorkerOptions:
    """The additional requirements and the memory limit of a model's worker."""

    requirements: Sequence[str]
    memory: str | None

    def __post_init__(self) -> None:
        for line in self.requirements:
            parse_requirement(line)
        if self.memory is not None:
            _check_memory(self.memory)

    def given(self) -> list[str]:
        """The names of the arguments that are set."""
        return [name for name in ("requirements", "memory") if getattr(self, name)]


def parse_requirement(line: str) -> Requirement:
    """Parses one pip requirement."""
    try:
        return Requirement(line)
    except InvalidRequirement:
        reason = f"requirements: `{line}` is not a requirement"
        raise InvalidError(reason, "use `name`, `name==1.2` or `name @ URL`") from None


def _check_memory(memory: object) -> None:
    match = _BYTE_COUNT.fullmatch(memory) if isinstance(memory, str) else None
    if not match:
        raise InvalidError(f"memory: `{memory}` is not a size", "pass a string such as 512MiB or 4GiB")
    exponent = "kmgt".index(match[2].lower()) + 1 if match[2] else 0
    if not _MEMORY_MIN <= float(match[1]) * (1024 if match[3] else 1000) ** exponent <= _MEMORY_MAX:
        raise InvalidError(f"memory: `{memory}` is out of range", "pass at least 64MiB, such as 4GiB")
