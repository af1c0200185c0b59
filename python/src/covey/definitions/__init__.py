"""Definitions as dataclasses, one for each `kind` of the YAML, with the same fields, defaults and meaning.

See `docs/reference/yaml/` for their fields. The cluster checks them when they are applied.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, TypeAlias

from .. import _moved
from ..calls import checked
from .catalog import (
    Aggregate,
    Column,
    Entity,
    FeatureService,
    FeatureView,
    IcebergCatalog,
    Joined,
    Namespace,
    Selection,
    Source,
)
from .data import (
    Dataset,
    Gate,
    Grid,
    NegativeSampling,
    Pipeline,
    Predict,
    Replay,
    Schedule,
    Search,
    Spine,
    Training,
)
from .event_roles import EventRoles, Known
from .labels import LabelPolicy, Quality
from .monitor import DriftReference, Monitor
from .projects import Project, Quota, Share
from .retrieval import Nearest, Retrieval
from .roles import Grant, Limits, Role, RoleBinding
from .serving import (
    Average,
    Case,
    Deployment,
    Fallback,
    Member,
    Model,
    Output,
    Rollout,
    Scaling,
    Step,
    Switch,
)
from .vector_index import VectorIndex

Definition: TypeAlias = (
    Namespace
    | Project
    | Entity
    | FeatureView
    | Share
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

if not TYPE_CHECKING:
    __getattr__ = _moved.attribute_lookup(__name__)

__all__ = [
    "Aggregate",
    "Average",
    "Case",
    "Column",
    "Dataset",
    "Definition",
    "Deployment",
    "DriftReference",
    "Entity",
    "EventRoles",
    "Fallback",
    "FeatureService",
    "FeatureView",
    "Gate",
    "Grant",
    "Grid",
    "IcebergCatalog",
    "Joined",
    "Known",
    "LabelPolicy",
    "Limits",
    "Member",
    "Model",
    "Monitor",
    "Namespace",
    "Nearest",
    "NegativeSampling",
    "Output",
    "Pipeline",
    "Predict",
    "Project",
    "Quality",
    "Quota",
    "Replay",
    "Retrieval",
    "Role",
    "RoleBinding",
    "Rollout",
    "Scaling",
    "Schedule",
    "Search",
    "Selection",
    "Share",
    "Source",
    "Spine",
    "Step",
    "Switch",
    "Training",
    "VectorIndex",
]

for _name in __all__:
    if isinstance(_class := globals()[_name], type):
        _class.__init__ = checked(_class.__init__, _name)  # type: ignore[misc]
