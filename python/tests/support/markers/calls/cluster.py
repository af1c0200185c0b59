"""Requests about the cluster, access rules, the audit log and projects."""

from __future__ import annotations

import os
from collections.abc import Iterable

from support.callers import token_fields

from ..erasure import DRIFT
from ..marker import OBJECT, PII, SCHEMA
from ..project import NAMES, PARTNER, Project
from ..request import Request, Target, unique
from ..wire import Fields

GROUPS = 2
_NO_PROVIDER = "the node has no identity provider; test_single_sign_on.py logs in"
_NO_SCHEDULE = "the node allows no backup destination, so that no backups run in the background"
_ISSUER = {"issuer": "none"}
_NO_SKIP = "no entry has stopped a group; test_skip_entry.py skips some"
_ENTRY = {"group": 1, "index": 1}


def peer_calls(routes: Iterable[str]) -> list[Request]:
    """Reflection also lists the services of the peer port."""
    reason = "the client port does not serve it"
    peers = (route for route in routes if route.startswith(("covey.node.", "covey.peer.")))
    return [Request(route, fails=reason, reveals=PII) for route in peers]


def _cluster_id(t: Target) -> str:
    return str(t.prepared(lambda local: local.root.call("Admin/GetNode")["cluster_id"]))


def _role(name: str) -> Fields:
    return {"role": {"name": name, "grants": [{"actions": ["describe"], "kinds": ["view"], "names": ["*"]}]}}


def _binding(name: str, project: str) -> Fields:
    return {"binding": {"name": name, "role": "viewer", "subjects": ["user:ann"], "project": project}}


def _token(name: str, project: str) -> Fields:
    return token_fields(name, "viewer", project, os.urandom(32))


def _spare_role(t: Target) -> str:
    return str(t.root.call("Access/ApplyRole", _role(unique()))["name"])


def _spare_binding(t: Target) -> str:
    return str(t.root.call("Access/ApplyRoleBinding", _binding(unique(), t.project.name))["name"])


def _spare_token(t: Target) -> str:
    return str(t.root.call("Access/CreateToken", _token(unique(), t.project.name))["name"])


READS = [
    Request("Cluster/GetStatus"),
    Request("Cluster/Meet", lambda t: {"cluster_id": _cluster_id(t)}),
    Request("Cluster/ListGroups", {"all_nodes": True}),
    Request("Cluster/GetGroup", {"group": 1}),
    Request("Cluster/Rebalance", {"dry_run": True}),
    Request("Cluster/VerifyGroup", {"group": 1}),
    Request("Cluster/ListNamespaces", {"check_residency": True}),
    Request("Cluster/GetUpgrade"),
    Request("Cluster/ListHeldUploads"),
    Request("Cluster/GetActivity", shows=[SCHEMA]),
    Request("Cluster/GetActivity", lambda t: {"deployment": t["plain"]}, filters=True),
    Request("Cluster/GetCosts", shows=[SCHEMA, OBJECT]),
    Request("Cluster/Examine"),
    Request("Cluster/GetEvidence", {"node": "n1"}),
    Request("Cluster/BackupGroup", {"group": 1}, reveals=PII, remains=DRIFT),
    Request("Cluster/ReadLog", {"group": 1, "first": 1}, reveals=PII, remains=DRIFT),
    Request("Cluster/ListBackupSchedules"),
    Request("Cluster/PlanRecovery"),
    Request("Cluster/ListSkippedEntries"),
    Request("Cluster/GetSkippedEntry", _ENTRY, fails=_NO_SKIP, reveals=PII),
    Request("Admin/GetNode"),
    Request("Access/ListIssuers"),
    Request("Access/StartLogin", _ISSUER, fails=_NO_PROVIDER),
    Request("Access/FinishLogin", _ISSUER, fails=_NO_PROVIDER),
    Request("Access/RefreshLogin", _ISSUER, fails=_NO_PROVIDER),
    Request("Access/EndLogin", _ISSUER, fails=_NO_PROVIDER),
    Request("Access/WhoAmI"),
    Request("Access/CanI", lambda t: {"action": "read", "object": f"view/{t['profiles']}"}, filters=True),
    Request("Access/ListRoles"),
    Request("Access/ListRoleBindings"),
    Request("Access/ListTokens"),
    Request("Access/ListOwners", {"all_projects": True}),
    Request("Access/GetAccessSettings"),
    Request("Audit/ListAudit", shows=[SCHEMA, OBJECT]),
    Request("Audit/ListAudit", lambda t: {"project": t.project_name()}, shows=[OBJECT], filters=True),
    Request("Audit/ListNewestAudit", {"limit": 200}),
    Request("Audit/VerifyAudit"),
    Request("Projects/ListProjects"),
    Request("Projects/ListProjects", lambda t: {"usage_of": t.project_name()}, filters=True),
    Request("Projects/ListShares", shows=[SCHEMA]),
    Request("grpc.health.v1.Health/Check"),
    Request("grpc.health.v1.Health/Watch"),
    Request("grpc.health.v1.Health/List", fails="the health library does not implement it"),
    Request("grpc.reflection.v1.ServerReflection/ServerReflectionInfo", {"list_services": "*"}),
    Request("grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo", {"list_services": "*"}),
    Request("GET page", path=""),
    Request("GET page", path="page/api.js"),
    Request("GET page", path="openapi.json"),
    # `describe cluster` includes the default project's metrics, whose labels name its objects.
    Request(
        "GET metrics", shows=[SCHEMA], of_cluster=lambda it: it.project == 0 and it.level in (SCHEMA, OBJECT)
    ),
]

WRITES = [
    Request("Cluster/Join", fails="it has no address, so that the cluster keeps one node"),
    Request("Cluster/SetNodeState", {"node": "n1", "state": "NODE_STATE_ACTIVE"}),
    Request("Cluster/MoveReplica", {"group": 1, "from": "n1", "to": "n1"}, fails="there is one node"),
    Request("Cluster/TransferLeader", {"group": 1, "to": "n1"}),
    Request("Cluster/SetReplicationFactor", {"replication_factor": 1}),
    Request("Cluster/PutNamespace", {"name": "default"}),
    Request("Cluster/SplitGroup", {"group": 0}, fails="the control group is not split"),
    Request("Cluster/SplitNamespace", {"name": "default", "groups": GROUPS}),
    Request("Cluster/SetAutoSplit", {"name": "default"}),
    Request("Cluster/FinalizeUpgrade"),
    Request("Cluster/ReleaseHeldUploads"),
    Request("Cluster/PutBackupSchedule", {"schedule": {"name": "nightly"}}, fails=_NO_SCHEDULE),
    Request("Cluster/RunBackupSchedule", {"name": "nightly"}, fails=_NO_SCHEDULE),
    Request("Cluster/RemoveBackupSchedule", {"name": "nightly"}, fails=_NO_SCHEDULE),
    Request("Cluster/SetFence", {"fenced": False}),
    Request("Cluster/RecoverGroups"),
    Request("Cluster/SkipEntry", _ENTRY, fails=_NO_SKIP),
    Request("Cluster/DeleteSkippedEntry", _ENTRY, fails=_NO_SKIP),
    Request("Cluster/LoadGroup", {"group": 1}, fails="no group is lost"),
    Request("Cluster/Reclaim", {"dry_run": True}),
    Request("Admin/TakeSnapshot", {"group": 1}),
    Request("Access/ApplyRole", _role("applied")),
    Request("Access/RemoveRole", lambda t: {"name": t.prepared(_spare_role)}),
    Request("Access/ApplyRoleBinding", lambda t: _binding(unique(), t.project_name())),
    Request("Access/RemoveRoleBinding", lambda t: {"name": t.prepared(_spare_binding)}),
    Request("Access/CreateToken", lambda t: _token(unique(), t.project_name())),
    Request("Access/RevokeToken", lambda t: {"name": t.prepared(_spare_token)}),
    Request("Access/TransferOwner", {"ownerless": True, "all_projects": True, "dry_run": True}),
    Request("Access/ClaimCertificate", fails="only a join token has a certificate"),
    Request("Access/SetAccessSettings", {"authentication": True}),
    Request(
        "Alerting/ReportRecoveryPoint",
        lambda t: {"kind": "KIND_BACKUP", "as_of_micros": 1, "cluster_id": _cluster_id(t)},
    ),
    Request("Definitions/DeleteNamespace", {"name": "default"}, fails="it is in use"),
    # The default project has no definition.
    Request("Projects/ApplyProject", lambda t: {"project": Project(1, t.project.lake).definition()}),
    Request("Projects/DeleteProject", {"name": NAMES[1]}, fails="it has objects, which the error names"),
    Request("Projects/ShareView", lambda t: {"share": {"view": t["scores"], "projects": [PARTNER]}}),
]
