"""Permitted training, imports, pipelines and experiment tracking."""

from __future__ import annotations

from .. import tasks
from ..actor import Actor
from ..data import micros
from ..messages import BOOSTING, FLOAT, INTEGER, PAGES, STRING, parquet, prediction, retraining
from ..roles import ADMINS, APPLICATIONS, ENGINEERS, NONE, PROJECTS, SCIENTISTS, VIEWERS


def train(a: Actor) -> None:
    purchases = a["purchases"]
    tasks.train(a, "boosted", SCIENTISTS, dataset=a["sampled"], **BOOSTING)
    for algorithm in ("decision_tree", "naive_bayes"):
        tasks.train(a, algorithm, SCIENTISTS, dataset=purchases, algorithm=algorithm)
    few = {"random_forest": {"trees": 2}, "k_means": {"n_clusters": 2}}
    for algorithm, parameters in few.items():
        tasks.train(a, algorithm, SCIENTISTS, dataset=purchases, algorithm=algorithm, parameters=parameters)
    forecast = BOOSTING | {"algorithm": "gradient_boosting_regression"}
    tasks.train(a, "forecast", SCIENTISTS, dataset=a["grid"], **forecast)
    search = {"method": "random", "trials": 2, "folds": 2}
    logistic = {"algorithm": "logistic_regression", "parameters": {"iterations_max": 3}}
    tasks.train(a, "searched", SCIENTISTS, dataset=purchases, search=search, **logistic)
    a.call("Training/Evaluate", SCIENTISTS, model=a["boosted"], dataset=purchases)
    a.call("Training/GetJob", VIEWERS, id=a["boosted"])
    a.call("Training/WatchJob", VIEWERS, id=a["boosted"])
    a.call("Registry/GetReport", VIEWERS, model=a["boosted"], number=1)

    # No restricted role may run code on a node, so the admin starts the jobs to read and to cancel.
    for key, command in [("printing", ["echo", "done"]), ("endless", ["tail", "-f", "/dev/null"])]:
        job = {"id": a.new(key, ENGINEERS), "spec": {"run": {"command": command}}}
        a.call("Training/SubmitJob", NONE, **job)
        if a.member.role in ENGINEERS:
            a.root.call("Training/SubmitJob", job)
            a.root.call("Training/WatchJob", {"id": a["printing"]})
    a.call("Training/CancelJob", ENGINEERS, id=a["endless"])
    a.call("Training/GetJobLog", ENGINEERS, id=a["printing"])


def import_models(a: Actor) -> None:
    model = a.new("imported", SCIENTISTS)
    a.call("Registry/CreateModel", SCIENTISTS, name=model)
    ages = parquet([{"cards__age": float(number % 5)} for number in range(40)])
    reference = a.upload("reference.parquet", ages, SCIENTISTS)
    tasks.import_tenth(a, model, "cards__age", SCIENTISTS, service=a["spend"], reference=reference)
    tasks.import_tenth(a, model, "pages", SCIENTISTS, service=a["spend"])
    declared = {"service": a["spend"], "masked_inputs": ["cards__salary"]}
    tasks.import_tenth(a, a.new("declared", SCIENTISTS), "cards__salary", SCIENTISTS, **declared)
    tasks.deploy(a, "blind", ENGINEERS, model=a["declared"], version=1)
    a.call("Serving/Predict", APPLICATIONS, **prediction(a["blind"], row_by_row=True))

    spec = a.root.call("Registry/GetVersion", {"model": a["imported"], "number": 2})["spec"]
    copy = {name: spec[name] for name in ("artifacts", "algorithm", "signature", "service")}
    a.call("Registry/CreateVersion", SCIENTISTS, model=model, spec=copy)
    a.call("Training/Evaluate", SCIENTISTS, model=a["imported"], version=1, dataset=a["amounts"])
    a.call("Registry/SetAlias", ENGINEERS, model=a["imported"], alias="champion", version=1)


def use_a_granted_column(a: Actor) -> None:
    view = tasks.cards_view(a)["definition"]
    columns = [it | {"model_readers": PROJECTS} if it["name"] == "credit" else it for it in view["columns"]]
    a.root.call("Features/ApplyCatalog", {"views": [view | {"columns": columns}]})
    views = [{"view": "risk.cards", "features": ["credit", "salary"]}]
    name = tasks.define_service(a, "granted", ENGINEERS, views=views, request=PAGES)
    tasks.import_tenth(a, name, "cards__credit", ENGINEERS, service=name)
    tasks.deploy(a, "granted", ENGINEERS, model=name, version=1)
    a.call("Serving/Predict", APPLICATIONS, **prediction(a["granted"]))


def approve(a: Actor) -> None:
    alias = {"model": a["imported"], "alias": "protected"}
    a.call("Registry/SetAlias", ENGINEERS, **alias, version=1)
    tasks.deploy(a, "protected", ENGINEERS, **alias)
    if a.call("Registry/ProtectAlias", ADMINS, **alias) is None:
        a.root.call("Registry/ProtectAlias", alias)
    a.call("Registry/ApproveAlias", ENGINEERS, **alias, version=2)
    a.call("Serving/ApproveDeployment", ENGINEERS, name=a["protected"], change={"remove": True})


def retrain(a: Actor) -> None:
    tasks.train(a, "linear", ENGINEERS, dataset=a["amounts"], algorithm="linear_regression", alias="champion")
    tasks.deploy(a, "linear", ENGINEERS, model=a["linear"], alias="champion")
    tasks.run_pipeline(a, "retrain", ENGINEERS, **retraining(a["linear"], a["amounts"]))
    tasks.wait_for_replica(a, a["linear"])
    a.call("Serving/Predict", APPLICATIONS, **prediction(a["linear"], explain=True))
    a.call("Registry/AliasHistory", VIEWERS, model=a["linear"], alias="champion")
    a.call("Registry/GetReport", VIEWERS, model=a["linear"], number=2)
    # The team can use what its pipeline has produced.
    a.call("Training/Evaluate", SCIENTISTS, model=a["linear"], version=2, dataset=a["amounts"])


def schedule_predictions(a: Actor) -> None:
    nightly = {"deployment": a["linear"], "entities": "visits", "into": a["scores"]}
    tasks.run_pipeline(a, "nightly", ENGINEERS, predict=nightly)
    name = a.new("forecasts", ENGINEERS)
    keys = [{"name": "card", "data_type": STRING}, {"name": "horizon", "data_type": INTEGER}]
    view = {"name": name, "entity": name, "columns": [{"name": "prediction", "data_type": FLOAT}]}
    a.call("Features/ApplyCatalog", ENGINEERS, entities=[{"name": name, "join_keys": keys}], views=[view])
    tasks.deploy(a, "forecasts", ENGINEERS, model=a["forecast"], version=1)
    tasks.run_pipeline(
        a, "forecasts", ENGINEERS, predict={"deployment": name, "grid": a["grid"], "into": name}
    )
    for key in ("scores", "forecasts"):
        a.call("Features/ReadRows", SCIENTISTS, view=a[key], history=True)


def track(a: Actor) -> None:
    a.call("Tracking/CreateExperiment", SCIENTISTS, name=a.new("trials", SCIENTISTS))
    a.call("Tracking/ChangeExperiment", SCIENTISTS, name=a["trials"], set_tag={"name": "goal", "text": "auc"})
    fields = {"experiment": a["trials"], "name": a.member.name}
    run = (a.call("Tracking/CreateRun", SCIENTISTS, **fields) or a.root.call("Tracking/CreateRun", fields))[
        "id"
    ]
    point = {"metric": "loss", "value": 0.5, "at_micros": micros(1)}
    a.call("Tracking/LogBatch", SCIENTISTS, run=run, points=[point])
    notes = a.upload("notes.txt", b"notes", SCIENTISTS)
    a.call("Tracking/PutRunFile", SCIENTISTS, run=run, path="notes.txt", content=notes)
    a.call("Tracking/ChangeRun", SCIENTISTS, run=run, status="RUN_STATUS_FINISHED")
    a.call("Tracking/GetRun", SCIENTISTS, run=run)
    a.call("Tracking/GetMetricHistory", SCIENTISTS, run=run, metric="loss")
    a.call("Tracking/ListRunFiles", SCIENTISTS, run=run)
    a.call("Tracking/GetRunFile", SCIENTISTS, run=run, path="notes.txt")
    a.call("GET api/2.0/mlflow/runs/get", SCIENTISTS, run_id=run)
