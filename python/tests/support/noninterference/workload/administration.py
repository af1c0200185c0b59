"""Lists, reports about the cluster, access rules, erasure and deletion."""

from __future__ import annotations

from support.callers import token_fields
from support.markers.wire import credentials, encoded

from .. import tasks
from ..actor import Actor, wait_for
from ..messages import table
from ..roles import ADMINS, ALL, AUDITORS, ENGINEERS, ERASERS, MANAGERS, NONE, OPERATORS, SCIENTISTS, VIEWERS
from .protocols import INFERENCE


def wait_for_runs(a: Actor) -> None:
    """Built-in jobs and pipeline runs are copied to an experiment in the background."""
    jobs = [job for job in a.root.call("Training/ListJobs")["jobs"] if "run" not in job["spec"]]
    runs = a.root.call("Monitoring/ListPipelineRuns")["runs"]
    wait_for(
        lambda: a.root.call("Tracking/SearchRuns", {"experiments": ["Covey"], "limit": 1_000})["runs"],
        lambda copies: sum("ended_at_micros" in run for run in copies) >= len(jobs) + len(runs),
    )


def list_objects(a: Actor) -> None:
    for route in (
        "Features/GetCatalog",
        "Features/ListDatasets",
        "Definitions/GetLineage",
        "Sources/ListSources",
        "Registry/ListModels",
        "Registry/ListVersions",
        "Serving/ListDeployments",
        "Monitoring/ListMonitors",
        "Monitoring/ListPipelines",
        "Monitoring/ListPipelineRuns",
        "Alerting/ListAlertRules",
        "Tracking/ListExperiments",
        "Projects/ListShares",
        f"{INFERENCE}/RepositoryIndex",
    ):
        a.call(route, VIEWERS)
    a.call("Sources/GetSource", VIEWERS, name=a["source"])
    a.call("Training/ListJobs", VIEWERS, include_builds=True)
    a.call("Tracking/SearchRuns", SCIENTISTS, limit=1_000)
    a.call("Projects/ListProjects", VIEWERS, usage_of=a.member.project)


def inspect_the_cluster(a: Actor) -> None:
    for method in ("GetStatus", "GetUpgrade", "GetActivity", "GetCosts", "Examine"):
        a.call(f"Cluster/{method}", VIEWERS)
    for method in ("ListGroups", "ListNamespaces", "ListBackupSchedules"):
        a.call(f"Cluster/{method}", VIEWERS)
    a.call("Cluster/GetGroup", VIEWERS, group=1)
    a.call("Admin/GetNode", VIEWERS)
    a.call("Cluster/GetEvidence", OPERATORS, node="n1")
    a.call("Cluster/VerifyGroup", OPERATORS, group=1)
    for method in ("Check", "Watch"):
        a.call(f"grpc.health.v1.Health/{method}", ALL)
    for version in ("v1", "v1alpha"):
        a.call(f"grpc.reflection.{version}.ServerReflection/ServerReflectionInfo", ALL, list_services="*")


def _wait_for_audit_flush(a: Actor, view: str) -> None:
    """Waits until a new denial has been recorded."""
    a.call("Features/ReadRows", NONE, view=view)
    query, headers = {"object": f"view/{view}"}, credentials(a.root.token)
    wait_for(
        lambda: a.root.wire.grpc("covey.v1.Audit/ListAudit", [query], headers).messages,
        lambda pages: any(page.records for page in pages),
    )


def read_the_audit_log(a: Actor) -> None:
    if a.member.role in AUDITORS:
        # The second flush begins after the first one has written all earlier events.
        for number in range(2):
            _wait_for_audit_flush(a, f"vault.{a.member.name}{number}")
        a.root.call("Registry/CreateModel", {"name": "newest"})
    a.call("Audit/ListAudit", AUDITORS)
    a.call("Audit/ListNewestAudit", AUDITORS, limit=1)
    a.call("Audit/VerifyAudit", NONE)


def operate(a: Actor) -> None:
    cluster_id, name = a.root.call("Admin/GetNode")["cluster_id"], a.new("spare", OPERATORS)
    a.call("Cluster/Meet", OPERATORS | {"node"}, cluster_id=cluster_id)
    a.call("Cluster/SetNodeState", OPERATORS, node="n1", state="NODE_STATE_ACTIVE")
    a.call("Cluster/TransferLeader", OPERATORS, group=1, to="n1")
    a.call("Cluster/Rebalance", OPERATORS, dry_run=True)
    a.call("Cluster/SetReplicationFactor", OPERATORS, replication_factor=1)
    a.call("Cluster/PutNamespace", OPERATORS, name="default")
    a.call("Cluster/SplitNamespace", OPERATORS, name="default", groups=1)
    a.call("Cluster/SetAutoSplit", OPERATORS, name="default")
    a.call("Cluster/FinalizeUpgrade", OPERATORS)
    a.call("Cluster/SetFence", OPERATORS, fenced=False)
    a.call("Admin/TakeSnapshot", OPERATORS, group=1)
    a.call(
        "Alerting/ReportRecoveryPoint", OPERATORS, kind="KIND_BACKUP", as_of_micros=1, cluster_id=cluster_id
    )
    a.call("Projects/ApplyProject", OPERATORS, project={"name": name})
    a.call("Projects/DeleteProject", OPERATORS, name=name)
    # These are invalid, so that the cluster keeps its node and groups.
    a.call("Cluster/Join", NONE)
    a.call("Cluster/MoveReplica", NONE, **{"group": 1, "from": "n1", "to": "n1"})
    a.call("Cluster/SplitGroup", NONE, group=0)
    a.call("Definitions/DeleteNamespace", NONE, name="default")


def copy_the_cluster(a: Actor) -> None:
    a.call("Cluster/BackupGroup", NONE, group=1)
    a.call("Cluster/ReadLog", NONE, group=1, first=1)
    a.call("Cluster/PutBackupSchedule", NONE, schedule={"name": "nightly", "destination": str(a.directory)})
    a.call("Cluster/RunBackupSchedule", NONE, name="nightly")
    a.call("Cluster/RemoveBackupSchedule", NONE, name="nightly")
    a.call("Cluster/PlanRecovery", NONE)
    a.call("Cluster/RecoverGroups", NONE)
    a.call("Cluster/LoadGroup", NONE, group=1)
    a.call("Cluster/SkipEntry", NONE, group=1, index=1)
    a.call("Cluster/ListSkippedEntries", NONE)
    a.call("Cluster/GetSkippedEntry", NONE, group=1, index=1)
    a.call("Cluster/DeleteSkippedEntry", NONE, group=1, index=1)
    a.call("Cluster/Reclaim", NONE, dry_run=True)
    a.call("Cluster/ListHeldUploads", NONE)
    a.call("Cluster/ReleaseHeldUploads", NONE)
    a.call("Features/ExportSuppressionList", NONE)
    a.call("Features/ImportSuppressionList", NONE)


def manage_access(a: Actor) -> None:
    name, project = a.new("guest", ADMINS), a.member.project
    a.call("Access/WhoAmI", ALL)
    a.call("Features/ConvertRows", ALL, rows=table([{"card": "c0"}]))
    a.call("Features/ReadFiles", ALL, path="own.csv", data=encoded(b"card\nc0\n"))
    a.call("Access/CanI", ALL, action="read", object="view/visits")
    token = a.call("Access/CreateToken", ADMINS, **token_fields(name, "engineer", project, name.encode()))
    binding = {"name": name, "role": "viewer", "subjects": ["group:guests"], "project": project}
    stored = a.call("Access/ApplyRoleBinding", ADMINS, binding=binding) or binding
    a.call("Access/ListTokens", ADMINS)
    a.call("Access/ListRoleBindings", ADMINS)
    a.call("Access/RemoveRoleBinding", ADMINS, name=stored["name"])
    a.call("Access/RevokeToken", ADMINS, name=token["name"] if token else name)
    grants = [{"actions": ["read"], "kinds": ["column"], "names": ["*"]}]
    a.call("Access/ApplyRole", NONE, role={"name": name, "grants": grants})
    a.call("Access/RemoveRole", NONE, name=name)
    for method in ("ListRoles", "GetAccessSettings", "SetAccessSettings", "ClaimCertificate"):
        a.call(f"Access/{method}", NONE)
    a.call("Access/ListIssuers", ALL)
    # The node has no identity provider.
    for method in ("StartLogin", "FinishLogin", "RefreshLogin", "EndLogin"):
        a.call(f"Access/{method}", NONE, issuer="none")


def transfer(a: Actor) -> None:
    pipeline = [f"pipeline/{a['retrain']}"]
    a.call("Access/ListOwners", VIEWERS)
    a.call("Access/TransferOwner", ENGINEERS, objects=pipeline)
    if a.call("Access/TransferOwner", NONE, objects=pipeline, to_owner="token:root"):
        tasks.start_pipeline(a, a["retrain"], NONE)


def delete(a: Actor) -> None:
    a.call("Alerting/RemoveAlertRule", MANAGERS, name=a["rule"])
    # It only appends files, so no role succeeds.
    a.call("Sources/ReviewSource", (), name=a["source"], decision="DECISION_REREAD")
    a.call("Sources/RemoveSource", ENGINEERS, name=a["source"])
    a.call("Monitoring/RemoveMonitor", ENGINEERS, deployment=a["live"], name=a["live"])
    a.call("Monitoring/RemovePipeline", ENGINEERS, name=a["forecasts"])
    a.call("Serving/RemoveDeployment", ENGINEERS, name=a["forecasts"])
    a.call("Definitions/DeleteModel", ENGINEERS, name=a["forecast"])
    a.call("Definitions/DeleteDataset", ENGINEERS, name=a["grid"])
    a.call("Definitions/DeleteView", ENGINEERS, name=a["forecasts"])
    a.call("Definitions/DeleteEntity", ENGINEERS, name=a["forecasts"])
    a.call("Features/RemoveService", ENGINEERS, name=a["whole"])


def plan_an_erasure(a: Actor) -> None:
    # Only the first cluster has unshared rows of this card.
    a.call("Features/PlanErasure", ERASERS, entities=table([{"card": "c0"}]), rewrite_datasets=True)
    a.call("Features/PlanErasure", ERASERS, entities=table([{"zone": 1}]))
    a.call("Features/ListErasures", ERASERS)


def erase(a: Actor) -> None:
    card = table([{"card": "c0"}])
    for method in ("EraseEntities", "EraseAndRewrite", "SuppressPushes"):
        a.call(f"Features/{method}", ERASERS, entities=card)
    a.call("Features/RemoveSuppressions", MANAGERS, entities=card)
