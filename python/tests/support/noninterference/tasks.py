"""Operations that start background work. Each waits for it, and then observes its results."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace

from support.markers.wire import Fields

from .actor import Actor, wait_for
from .data import micros
from .messages import tenth
from .roles import NONE, SCIENTISTS

_RUN_ENDS = {"promoted", "kept", "written", "failed"}


def cards_view(a: Actor) -> Fields:
    """The shared view, with qualified names."""
    views = replace(a.root, project="*").call("Features/GetCatalog")["views"]
    return dict(next(view for view in views if view["definition"]["name"] == "risk.cards"))


def define_service(a: Actor, key: str, by: Collection[str], **service: object) -> str:
    name = a.new(key, by)
    a.call("Features/ApplyCatalog", by, services=[{"name": name, **service}])
    return name


def build(a: Actor, key: str, by: Collection[str], **spec: object) -> str:
    name = a.new(key, by)
    a.call("Features/CheckDataset", by, spec={"name": name, **spec})
    if built := a.call("Features/BuildDataset", by, spec={"name": name, **spec}):
        a.call("Registry/DownloadArtifact", by, artifact=built["manifest"]["artifact"])
        a.call("Features/VerifyDataset", by, name=name)
    return name


def run_job(a: Actor, key: str, by: Collection[str], **spec: object) -> None:
    name = a.new(key, by)
    if a.call("Training/SubmitJob", by, id=name, spec=spec):
        job = a.root.call("Training/WatchJob", {"id": name})
        a.require(by, succeeded=job["state"] == "JOB_STATE_SUCCEEDED", outcome=job.get("reason"))
        for file in (a.call("Training/WatchJob", by, id=name) or {}).get("output", []):
            a.call("Registry/DownloadArtifact", by, artifact=file)


def replay(a: Actor, key: str, by: Collection[str], **request: object) -> None:
    name = a.new(key, by)
    if a.call("Training/SubmitReplay", by, id=name, all_rows=True, **request):
        job = a.root.call("Training/WatchJob", {"id": name})
        a.require(by, succeeded=job["state"] == "JOB_STATE_SUCCEEDED", outcome=job.get("reason"))
        for file in job.get("output", []):
            a.call("Registry/DownloadArtifact", NONE, artifact=file)
    a.call("Training/GetReplay", by, id=name, limit=100)


def train(a: Actor, key: str, by: Collection[str], **spec: object) -> None:
    model = a.new(key, by)
    run_job(a, key, by, model=model, **spec)
    a.call("Registry/GetVersion", by, model=model, number=1)
    a.call("Registry/GetReport", by, model=model, number=1)


def import_tenth(a: Actor, model: str, feature: str, by: Collection[str], **options: object) -> Fields | None:
    file = a.upload("tenth.model", tenth(feature), SCIENTISTS)
    return a.call("Registry/ImportModel", by, model=model, file=file, **options)


def deploy(a: Actor, key: str, by: Collection[str], **spec: object) -> str:
    name = a.new(key, by)
    if a.call("Serving/ApplyDeployment", by, spec={"name": name, **spec}):
        wait_for_replica(a, name)
    return name


def deployment_status(a: Actor, name: str) -> Fields:
    return dict(a.root.call("Serving/ListDeployments", {"name": name})["deployments"][0])


def wait_for_replica(a: Actor, name: str) -> None:
    """Waits until a deployment serves the version that it names, or reports why it cannot."""
    spec = deployment_status(a, name)["spec"]
    which = {"alias": spec["alias"]} if "alias" in spec else {"number": spec["version"]}
    wanted = (spec["model"], a.root.call("Registry/GetVersion", {"model": spec["model"], **which})["number"])

    def has_settled(status: Fields) -> bool:
        current = [each for each in status.get("replicas", []) if each.get("revision") == status["revision"]]
        return any("error" in each or (each.get("model"), each.get("version")) == wanted for each in current)

    wait_for(lambda: deployment_status(a, name), has_settled)


def run_pipeline(a: Actor, key: str, by: Collection[str], **pipeline: object) -> None:
    name = a.new(key, by)
    a.call("Monitoring/ApplyPipeline", by, pipeline={"name": name, **pipeline})
    start_pipeline(a, name, by)


def start_pipeline(a: Actor, name: str, by: Collection[str]) -> None:
    if a.call("Monitoring/StartPipeline", by, name=name, as_of_micros=micros(18)):
        runs = wait_for(
            lambda: a.root.call("Monitoring/ListPipelineRuns", {"pipeline": name})["runs"],
            lambda runs: all(run["stage"] in _RUN_ENDS for run in runs),
        )
        run = max(runs, key=lambda run: int(run["number"]))
        a.require(by, succeeded=run["stage"] != "failed", outcome=run.get("reason"))
        a.call("Monitoring/ListPipelineRuns", by, pipeline=name)
        if "job" in run:
            a.call("Training/GetJob", NONE, id=run["job"])
