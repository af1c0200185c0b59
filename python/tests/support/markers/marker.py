"""Marker values, and the callers that may see them."""

from __future__ import annotations

import re
import struct
from dataclasses import dataclass
from enum import Enum
from itertools import product


class Level(Enum):
    """What a marker is planted in."""

    # The definitions behind a service or deployment, and the categories that model reports show.
    SCHEMA = "schema"
    # The names, descriptions and tags of other objects.
    OBJECT = "object"
    # Join keys, and the values of other columns that are not PII.
    ROWS = "rows"
    # The parameters, tags and files of runs, and job logs.
    RUNS = "runs"
    PII = "pii"
    # The classes of a PII label.
    LABEL = "label"


SCHEMA, OBJECT, ROWS, RUNS = Level.SCHEMA, Level.OBJECT, Level.ROWS, Level.RUNS
PII, LABEL = Level.PII, Level.LABEL

# The built-in roles that may see each level. This restates docs/security/rbac.md and pii.md, so that the
# product's own decisions are not the oracle.
READERS = {
    SCHEMA: {"admin", "engineer", "scientist", "operator", "viewer", "service", "auditor", "eraser"},
    OBJECT: {"admin", "engineer", "scientist", "operator", "viewer", "auditor", "eraser"},
    ROWS: {"admin", "engineer", "scientist", "service"},
    RUNS: {"admin", "engineer", "scientist"},
    PII: {"admin"},
    LABEL: {"admin"},
}
# A predicted class is not PII.
PREDICTORS = {"admin", "engineer", "scientist", "service"}

# The labels of the values of the person who is erased, and of all other people, start with these.
PERSON, OTHER = "person", "other"


@dataclass(frozen=True)
class Marker:
    """A string or number that is stored in only one project, at only one level."""

    # 0 is the default project, and 1 the other one.
    project: int
    level: Level
    label: str

    def __str__(self) -> str:
        """The string value, which is also a valid name."""
        return f"zq{self.project}{self.level.value}x{self.label}qz"


_STRING = re.compile(rb"zq([01])(%s)x([a-z0-9]*?)qz" % "|".join(each.value for each in Level).encode())
NUMBERS = {
    Marker(project, level, f"{who}number"): float(f"7382519{index:02}417")
    for index, (project, level, who) in enumerate(product((0, 1), (ROWS, PII), (PERSON, OTHER)))
}
_DIGITS = re.compile(rb"7\.?382519(0[0-7])417")
_BYTES = {struct.pack(form, number): marker for marker, number in NUMBERS.items() for form in ("<d", ">d")}


def find(content: bytes) -> set[Marker]:
    """The markers in uncompressed content. Numbers may be decimal, scientific, or binary in either order."""
    strings = set(_STRING.findall(content))
    found = {Marker(int(project), Level(level.decode()), label.decode()) for project, level, label in strings}
    found.update(list(NUMBERS)[int(index)] for index in set(_DIGITS.findall(content)))
    found.update(marker for pattern, marker in _BYTES.items() if pattern in content)
    return found


@dataclass(frozen=True)
class Caller:
    """A token with a built-in role. Without a role, the caller is unauthenticated."""

    role: str = ""
    # The project that the role is limited to.
    project: int | None = None
    token: str = ""

    def may_see(self, marker: Marker, *, in_prediction: bool = False) -> bool:
        roles = PREDICTORS if in_prediction and marker.level is LABEL else READERS[marker.level]
        return self.role in roles and self.project in (None, marker.project)

    def __str__(self) -> str:
        limit = "" if self.project is None else f" of project {self.project}"
        return f"{self.role or 'anonymous'}{limit}"
