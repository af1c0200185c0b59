"""The protobuf modules that the client uses.

They are those of `covey.v1`, unless the application has generated that package itself. Its stubs may come
from another release, so the client then uses a copy with a separate descriptor pool.
"""

from typing import TYPE_CHECKING

from . import user_stubs

if TYPE_CHECKING or not user_stubs.directories():
    from .v1 import (
        access_pb2,
        cluster_pb2,
        common_pb2,
        definitions_pb2,
        features_pb2,
        labels_pb2,
        monitoring_pb2,
        projects_pb2,
        registry_pb2,
        replay_pb2,
        serving_pb2,
        sources_pb2,
        training_pb2,
    )
else:
    from ._isolated import (
        access_pb2,
        cluster_pb2,
        common_pb2,
        definitions_pb2,
        features_pb2,
        labels_pb2,
        monitoring_pb2,
        projects_pb2,
        registry_pb2,
        replay_pb2,
        serving_pb2,
        sources_pb2,
        training_pb2,
    )

__all__ = [
    "access_pb2",
    "cluster_pb2",
    "common_pb2",
    "definitions_pb2",
    "features_pb2",
    "labels_pb2",
    "monitoring_pb2",
    "projects_pb2",
    "registry_pb2",
    "replay_pb2",
    "serving_pb2",
    "sources_pb2",
    "training_pb2",
]
