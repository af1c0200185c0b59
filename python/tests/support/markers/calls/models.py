"""Requests about models, files, jobs, runs and deployments."""

from __future__ import annotations

from collections.abc import Callable

from ..erasure import MODEL, RUN
from ..marker import LABEL, OBJECT, PII, ROWS, RUNS, SCHEMA
from ..project import SERVED, micros
from ..request import SENT, Request, Target, arrow_table, payment, table, unique
from ..wire import Fields, encoded

_BOOSTING = {"algorithm": "gradient_boosting", "parameters": {"n_estimators": 2}}
_NO_ROLLOUT = "the deployment has had only one version"


def deployment(t: Target, name: str) -> Fields:
    return {"spec": {"name": name, "model": t["plain"], "version": 1}}


def _version(model: str) -> Callable[[Target], Fields]:
    return lambda t: {"model": t[model], "number": 1}


def _file(key: str) -> Callable[[Target], Fields]:
    return lambda t: {"artifact": t.id(key)}


def _job(key: str) -> Callable[[Target], Fields]:
    return lambda t: {"id": t[key]}


def _run(t: Target) -> Fields:
    return {"run": t.id("run")}


def _predict(t: Target) -> Fields:
    return {"deployment": t["live"], "rows": table(**payment(t)), "return_features": True, "explain": True}


def _recommend(t: Target) -> Fields:
    items = {"string_list": {"values": [t.project.card()]}}
    return {"deployment": t["ranker"], "context": table(**SENT), "candidates": items, "return_features": True}


def _record(t: Target) -> Fields:
    rows = table(**payment(t), event_time=micros(SERVED))
    return {"deployment": t["live"], "rows": rows, "record": t.home["events"], "return_features": True}


def _training(t: Target) -> Fields:
    names = {"dataset": t["dataset"], "model": t.home.name("trained")}
    return {"id": t.home.new(), "spec": {**names, **_BOOSTING, "exclude": t.project.non_inputs()}}


def _resubmission(t: Target) -> Fields:
    """The finished job with a PII label, whose repetition returns its metrics."""
    spec = {"dataset": t["gradedset"], "model": t["graded"], "alias": "champion", **_BOOSTING}
    return {"id": t["gradedjob"], "spec": spec}


def _batch_of_dataset(t: Target) -> Fields:
    return {"id": t.home.new(), "spec": {"dataset": t["dataset"], "batch": {"deployment": t["live"]}}}


def _batch_of_file(t: Target) -> Fields:
    batch = {"deployment": t.home["plain"], "file": [t.id("plainset_file")]}
    return {"id": t.home.new(), "spec": {"batch": batch}}


def _import(t: Target) -> Fields:
    inputs = {"service": t.home["service"], "inputs": [t.home.project.feature("salary")]}
    return {"model": t.home["imported"], "file": t.id("imported_file"), **inputs}


def _copy(t: Target) -> Fields:
    spec = {name: t.id("imported_spec")[name] for name in ("algorithm", "signature")}
    return {"model": t.home["imported"], "spec": {"artifacts": [t.id("imported_file")], **spec}}


def _export(t: Target) -> Fields:
    return {"dataset": t["dataset"], "location": str(t.home.project.directory / unique())}


READS = [
    Request("Registry/GetVersion", _version("live"), shows=[OBJECT, PII]),
    Request("Registry/GetVersion", _version("graded"), shows=[LABEL]),
    Request("Registry/GetVersion", _version("imported"), shows=[PII]),
    Request("Registry/GetReport", _version("live"), shows=[SCHEMA, PII], remains=MODEL),
    Request("Registry/GetReport", _version("graded"), shows=[LABEL]),
    Request("Registry/ListModels", shows=[SCHEMA, OBJECT]),
    Request("Registry/ListVersions", shows=[OBJECT, RUNS, PII, LABEL]),
    Request("Registry/ListVersions", lambda t: {"model": t["graded"]}, shows=[LABEL]),
    Request("Registry/AliasHistory", lambda t: {"model": t["live"], "alias": "champion"}),
    Request("Registry/DownloadArtifact", _file("dataset_file"), shows=[ROWS, PII]),
    Request("Registry/DownloadArtifact", _file("gradedset_file"), shows=[ROWS, LABEL]),
    Request("Registry/DownloadArtifact", _file("plainset_file"), shows=[ROWS]),
    Request("Registry/DownloadArtifact", _file("logset_file"), shows=[ROWS, PII]),
    Request("Registry/DownloadArtifact", _file("batch_file"), shows=[ROWS, PII]),
    Request("Registry/DownloadArtifact", _file("live_file"), reveals=PII, remains=MODEL),
    Request("Registry/DownloadArtifact", _file("live_profile"), shows=[PII], remains=MODEL),
    Request("Registry/DownloadArtifact", _file("graded_file"), reveals=LABEL),
    Request("Registry/DownloadArtifact", _file("imported_profile"), reveals=PII),
    Request("Registry/DownloadArtifact", _file("verification_file"), reveals=PII),
    Request("Registry/DownloadArtifact", _file("run_file"), shows=[RUNS], remains=RUN),
    Request("Training/GetJob", _job("gradedjob"), shows=[LABEL]),
    Request("Training/GetJob", _job("batch"), shows=[ROWS, PII]),
    Request("Training/GetJob", lambda t: {"id": t.name(t.id("pipeline_job"))}, shows=[ROWS]),
    Request("Training/WatchJob", _job("gradedjob"), shows=[LABEL]),
    Request("Training/WatchJob", _job("batch"), shows=[ROWS, PII]),
    Request("Training/ListJobs", {"include_builds": True}, shows=[OBJECT, LABEL]),
    Request("Training/GetJobLog", _job("custom"), shows=[RUNS]),
    Request("Training/GetReplay", lambda t: {"id": t["replay"], "limit": 1_000}, shows=[ROWS, PII]),
    Request("Training/GetReplay", lambda t: {"id": t["gradedreplay"], "limit": 1_000}, shows=[ROWS, LABEL]),
    Request("Training/Evaluate", lambda t: {"model": t["live"], "dataset": t["dataset"]}, reveals=PII),
    Request("Training/Evaluate", lambda t: {"model": t["graded"], "dataset": t["gradedset"]}, reveals=LABEL),
    Request("Training/Evaluate", lambda t: {"model": t.home["plain"], "dataset": t["plainset"]}),
    Request("Serving/ListDeployments", shows=[SCHEMA]),
    Request("Serving/ListDeployments", lambda t: {"name": t["graded"]}),
    Request("Serving/Predict", _predict, shows=[PII]),
    Request("Serving/Predict", lambda t: _predict(t) | {"rows": arrow_table(**payment(t))}, shows=[PII]),
    Request(
        "Serving/Predict",
        lambda t: {"deployment": t["graded"], "rows": table(card=t.project.card())},
        shows=[LABEL],
        predicts=True,
    ),
    Request("Serving/Recommend", _recommend, shows=[PII]),
    Request("Tracking/ListExperiments", {"deleted": True}, shows=[OBJECT]),
    Request("Tracking/GetRun", _run, shows=[OBJECT, RUNS]),
    Request("Tracking/GetRun", lambda t: _run(t) | {"experiment": t.home["experiment"]}, shows=[RUNS]),
    Request("Tracking/SearchRuns", {"limit": 1_000}, shows=[OBJECT, RUNS]),
    Request("Tracking/SearchRuns", lambda t: {"experiments": [t["experiment"]]}, shows=[RUNS], filters=True),
    Request("Tracking/GetMetricHistory", lambda t: _run(t) | {"metric": "loss"}),
    Request("Tracking/ListRunFiles", _run),
    Request("Tracking/GetRunFile", lambda t: _run(t) | {"path": "people.txt"}, shows=[RUNS]),
]

WRITES = [
    Request("Training/SubmitJob", _training, reveals=PII),
    Request("Training/SubmitJob", _resubmission, shows=[LABEL]),
    Request("Training/SubmitJob", _batch_of_dataset, reveals=PII),
    Request("Training/SubmitJob", _batch_of_file),
    Request("Training/SubmitReplay", lambda t: {"id": t.home.new(), "deployment": t["live"]}, reveals=PII),
    Request("Training/CancelJob", _job("gradedjob"), fails="the job has finished"),
    Request("Registry/CreateModel", lambda t: {"name": t["registered"]}),
    Request("Registry/CreateVersion", _copy),
    Request("Registry/ImportModel", _import),
    Request("Registry/SetAlias", lambda t: {"model": t["plain"], "alias": "spare", "version": 1}),
    Request("Registry/ProtectAlias", lambda t: {"model": t["plain"], "alias": "protected"}),
    Request("Registry/ApproveAlias", lambda t: {"model": t["plain"], "alias": "protected", "version": 1}),
    Request("Registry/UploadArtifact", {"name": "upload.txt", "data": encoded(b"uploaded")}),
    Request("Registry/ExportOutput", _export, reveals=PII),
    Request("Serving/ApplyDeployment", lambda t: deployment(t, t.home.name("applied"))),
    Request("Serving/RemoveDeployment", lambda t: {"name": t.spare("Serving/ApplyDeployment", deployment)}),
    Request("Serving/Predict", _record, shows=[PII]),
    Request("Serving/RollBack", lambda t: {"name": t["plain"]}, fails=_NO_ROLLOUT),
    Request(
        "Serving/SteerRollout", lambda t: {"name": t["plain"], "order": "ORDER_PAUSE"}, fails=_NO_ROLLOUT
    ),
    Request(
        "Serving/ApproveDeployment",
        lambda t: {"name": t["plain"], "change": {"remove": True}},
        fails="the deployment follows no protected alias",
    ),
    Request("Tracking/CreateExperiment", lambda t: {"name": t.new()}, filters=True),
    Request(
        "Tracking/ChangeExperiment",
        lambda t: {"name": t["experiment"], "set_tag": {"name": "spare", "text": "set"}},
        shows=[OBJECT],
    ),
    Request("Tracking/CreateRun", lambda t: {"experiment": t["experiment"]}),
    Request("Tracking/ChangeRun", lambda t: _run(t) | {"status": "RUN_STATUS_RUNNING"}, shows=[RUNS]),
    Request("Tracking/LogBatch", lambda t: _run(t) | {"tags": {"spare": "set"}}),
    Request(
        "Tracking/PutRunFile", lambda t: {**_run(t.home), "path": "attached.txt", "content": t.id("run_file")}
    ),
]
