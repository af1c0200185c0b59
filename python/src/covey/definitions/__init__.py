"""Definitions as dataclasses, one for each `kind` of the YAML, with the same fields, defaults and meaning.

See `docs/reference/yaml/` for their fields. The cluster checks them when they are applied.
"""

from __future__ import annotations

from typing import TypeAlias

from .catalog import Aggregate, Column, Entity, FeatureService, FeatureView, Namespace, Selection, Source
from .data import Dataset, Gate, Pipeline, Schedule, Search, Spine, Training
from .rights import Grant, Limits, Role, RoleBinding
from .serving import (
    Average,
    Case,
    Deployment,
    Fallback,
    Member,
    Model,
    Monitor,
    Rollout,
    Scaling,
    Step,
    Switch,
)

Definition: TypeAlias = (
    Namespace
    | Entity
    | FeatureView
    | FeatureService
    | Source
    | Model
    | Dataset
    | Training
    | Pipeline
    | Deployment
    | Monitor
    | Role
    | RoleBinding
)

__all__ = [
    "Aggregate",
    "Average",
    "Case",
    "Column",
    "Dataset",
    "Definition",
    "Deployment",
    "Entity",
    "Fallback",
    "FeatureService",
    "FeatureView",
    "Gate",
    "Grant",
    "Limits",
    "Member",
    "Model",
    "Monitor",
    "Namespace",
    "Pipeline",
    "Role",
    "RoleBinding",
    "Rollout",
    "Scaling",
    "Schedule",
    "Search",
    "Selection",
    "Source",
    "Spine",
    "Step",
    "Switch",
    "Training",
]
