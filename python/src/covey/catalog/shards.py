"""Splits the Raft groups of a namespace."""

from __future__ import annotations

from ..calls.references import NamespaceName
from ..errors import NotFoundError
from ..transport import api, effects
from ..transport.effects import Plan
from ..wire import cluster_pb2 as cluster

_POLL_SECONDS = 0.3


def split_namespace(name: NamespaceName, groups: int, *, wait: bool = True) -> Plan[int]:
    """Splits a namespace's Raft groups while reads and writes continue, and returns their current number.

    Args:
        name: The namespace, such as `default`.
        groups: The total number of groups. A power of two gives groups of equal size. Groups never merge.
        wait: Whether to wait for the splits, without a time limit. They continue if the wait is interrupted.
    """
    yield from effects.call(api.SPLIT_NAMESPACE, cluster.SplitNamespaceRequest(name=name, groups=groups))
    while True:
        reply = yield from effects.call(api.LIST_NAMESPACES, cluster.ListNamespacesRequest())
        found = next((each for each in reply.namespaces if each.name == name), None)
        if found is None:
            raise NotFoundError(f"namespace `{name}` was deleted", "create it again")
        # Another caller may have lowered the target.
        if not wait or found.current_groups >= min(groups, found.target_groups):
            return int(found.current_groups)
        yield from effects.sleep(_POLL_SECONDS)
