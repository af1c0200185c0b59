"""The registry of the operations on events."""

from __future__ import annotations

from ..registry import Registry
from .project import Project
from .reference import State

OPERATIONS = Registry[Project, State](lambda state: state.is_declared)
operation = OPERATIONS.register
