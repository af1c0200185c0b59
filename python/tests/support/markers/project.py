"""Fills a project with markers, and derives every kind of object from them."""

from __future__ import annotations

import json
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pandas as pd
from sklearn.linear_model import LinearRegression

import covey
from covey import Aggregate, Column, Selection
from support.launcher import wait_until
from support.scenarios.file_sources import write

from .marker import LABEL, NUMBERS, OBJECT, OTHER, PERSON, PII, ROWS, RUNS, SCHEMA, Level, Marker
from .wire import Fields, Session

NAMES = ("default", str(Marker(1, SCHEMA, "project")))
# A third project, which has no callers and receives a view from each of the others.
PARTNER = "partner"
MLFLOW = "api/2.0/mlflow"
ARTIFACTS = "api/2.0/mlflow-artifacts/artifacts"

_TODAY = pd.Timestamp.now(tz="UTC").floor("D")
LOADED, TRAINED, SERVED = (_TODAY - pd.Timedelta(days=days) for days in (11, 10, 3))
HOUR_MICROS = 3_600_000_000
PEOPLE = (PERSON, *(f"{OTHER}{number}" for number in range(1, 4)))
_PAYMENTS = range(160)
# The level of each object's name. A model and its deployment have the same name.
_LEVELS = {
    **dict.fromkeys(("entity", "profiles", "payments", "events", "scores", "loading", "loaded"), SCHEMA),
    # The entity, view and service that `client.events` generates.
    "stream": SCHEMA,
    **dict.fromkeys(("service", "plainservice", "live", "graded", "plain", "ranker"), SCHEMA),
    **dict.fromkeys(("dataset", "gradedset", "plainset", "logset", "imported", "registered"), OBJECT),
    **dict.fromkeys(("training", "gradedjob", "batch", "custom", "pipeline", "source"), OBJECT),
    **dict.fromkeys(("rule", "experiment", "replay", "gradedreplay"), OBJECT),
    # A monitor is visible with its deployment, which `predict` allows describing.
    **dict.fromkeys(("monitor", "gradedmonitor"), SCHEMA),
}


def micros(time: pd.Timestamp) -> int:
    return int(time.timestamp()) * 1_000_000


@dataclass(frozen=True)
class Project:
    """One of the two projects. Both have the same objects, under different names."""

    index: int
    # The directory that sources read and exports write.
    lake: Path
    # What the node has generated: IDs, file names and manifests.
    ids: dict[str, Any] = field(default_factory=dict)

    @property
    def name(self) -> str:
        return NAMES[self.index]

    @property
    def directory(self) -> Path:
        return self.lake / self.name

    def __getitem__(self, key: str) -> str:
        """The local name of an object."""
        return self.text(_LEVELS[key], key)

    def text(self, level: Level, label: str) -> str:
        return str(Marker(self.index, level, label))

    def number(self, level: Level, who: str) -> float:
        return NUMBERS[Marker(self.index, level, f"{PERSON if who == PERSON else OTHER}number")]

    def card(self, who: str = PEOPLE[1]) -> str:
        """A join key."""
        return self.text(ROWS, f"{who}card")

    def feature(self, column: str) -> str:
        return f"{self['profiles']}__{column}"

    def non_inputs(self) -> list[str]:
        """The features that no model is trained on, so that no report or drift result shows them."""
        return [self.feature(column) for column in ("note", "memo", "balance")]

    def definition(self) -> Fields:
        description = self.text(SCHEMA, "description")
        return {"name": self.name, "description": description, "locations": [str(self.directory)]}


def plant(project: Project, root: Session) -> None:
    """Creates the project's objects, and records their IDs."""
    for name in ("profiles", "empty"):
        (project.directory / name).mkdir(parents=True)
    with covey.connect(root.wire.endpoint, token=root.token, project=project.name, timeout=60) as client:
        _declare(project, client)
        _ingest(project, client)
        _train(project, client)
        _serve(project, client)
        _predict_in_batches(project, client)
    _configure(project, root)
    _track(project, root)
    _record_ids(project, root)


def _declare(p: Project, client: covey.Client) -> None:
    def about(label: str) -> dict[str, Any]:
        description, owner, tag = (p.text(SCHEMA, f"{label}{it}") for it in ("description", "owner", "tag"))
        return {"description": description, "owner": owner, "tags": [tag]}

    def view(key: str, *columns: Column, **options: Any) -> covey.FeatureView:
        return covey.FeatureView(name=p[key], entity=p["entity"], columns=columns, **about(key), **options)

    amount, payee = Column("amount", "float64"), Column("payee", "string", pii=True)
    private = [Column(name, "string", pii=True) for name in ("email", "note")]
    private.append(Column("salary", "float64", min=0, pii=True))
    shared = [Column("city", "string"), Column("memo", "string"), Column("balance", "float64")]
    labels = [Column("grade", "string", pii=True), Column("bad", "bool")]
    client.apply(
        covey.Entity(name=p["entity"], join_keys={"card": "string"}, **about("entity")),
        view(
            "profiles",
            *private,
            *shared,
            Column("taste", "vector(2)"),
            aggregates=[Aggregate("salary", "max", "30d", name="top_salary")],
            indexes=[covey.VectorIndex("taste")],
        ),
        view(
            "payments",
            amount,
            payee,
            Column("phone", "string"),
            *labels,
            aggregates=[Aggregate("payee", "first", "30d", name="first_payee")],
        ),
        view("events", amount, payee, Column("phone", "string", pii=True)),
        view("scores", Column("prediction", "float64")),
        view("loading", amount),
        view("loaded", amount),
        # `payee` is PII by the spine view, and `phone` by this declaration.
        covey.FeatureService(
            name=p["service"],
            views=[
                Selection(p["profiles"], [*(each.name for each in (*private, *shared)), "top_salary"]),
                Selection(p["payments"], ["first_payee"]),
            ],
            request={"amount": "float64", "payee": "string", "phone": "string"},
            pii=["phone"],
            transformations={"income": f"{p.feature('salary')} + 0"},
            **about("service"),
        ),
        covey.FeatureService(
            name=p["plainservice"],
            views=[Selection(p["profiles"], ["city"]), Selection(p["payments"], ["amount"])],
        ),
    )


def profile_lines(p: Project) -> list[object]:
    """A source file with a valid row for each person, and four rows that become dead letters."""
    rows = [
        {
            "card": p.card(who),
            "event_time": LOADED.isoformat(),
            "email": p.text(PII, f"{who}email"),
            "note": p.text(PII, f"{who}note"),
            "salary": p.number(PII, who),
            "city": p.text(SCHEMA, f"city{index % 2}"),
            "memo": p.text(ROWS, f"{who}memo"),
            "balance": p.number(ROWS, who),
            "taste": [1.0, float(index)],
        }
        for index, who in enumerate(PEOPLE)
    ]
    negative = [row | {"salary": -p.number(PII, who)} for row, who in zip(rows[:2], PEOPLE, strict=False)]
    mistyped = rows[1] | {"salary": p.text(PII, f"{OTHER}salary")}
    return [*rows, *negative, mistyped, json.dumps(rows[1])[:-1]]


def _payments(p: Project) -> pd.DataFrame:
    people = [PEOPLE[row % len(PEOPLE)] for row in _PAYMENTS]
    return pd.DataFrame(
        {
            "card": [p.card(who) for who in people],
            "amount": [float(row % 17) for row in _PAYMENTS],
            "payee": [p.text(PII, f"{who}payee") for who in people],
            "phone": [p.text(PII, f"{who}phone") for who in people],
        }
    )


def _grades(p: Project) -> list[str]:
    return [p.text(LABEL, f"grade{row % 3}") for row in _PAYMENTS]


def _outcomes() -> list[bool]:
    return [row % 17 + 3 * (row % len(PEOPLE)) > 12 for row in _PAYMENTS]


def _ingest(p: Project, client: covey.Client) -> None:
    write(p.directory / "profiles" / "a.jsonl", profile_lines(p))
    address = str(p.directory / "profiles")
    client.apply(covey.Source(name=p["source"], view=p["profiles"], address=address, every="1s"))
    times = pd.date_range(TRAINED, periods=len(_PAYMENTS), freq="min")
    # The view does not mark `phone`, so only predictions get its markers.
    payments = _payments(p).assign(phone="unknown", grade=_grades(p), bad=_outcomes(), event_time=times)
    client.push(p["payments"], payments, strict=True)
    events = payments[["card", "amount", "payee"]].assign(shop="shop", at=times).head(len(PEOPLE))
    client.events(p["stream"], events, id=["payee", "shop"], time="at", pii=["payee"])
    wait_until(lambda: {"rows": 4, "refused": 4}.items() <= client.source_status(p["source"]).items())


def _train(p: Project, client: covey.Client) -> None:
    spine = covey.Spine(view=p["payments"], since=LOADED, until=SERVED)
    for dataset, service, label, model, job in [
        ("dataset", "service", "bad", "live", p["training"]),
        ("gradedset", "plainservice", "grade", "graded", p["gradedjob"]),
        ("plainset", "plainservice", "bad", "plain", ""),
    ]:
        client.apply(covey.Dataset(name=p[dataset], service=p[service], spine=spine, label=label))
        client.train(
            p[dataset],
            algorithm="gradient_boosting",
            model=p[model],
            alias="champion",
            parameters={"n_estimators": 2},
            exclude=p.non_inputs() if model == "live" else [],
            job=job,
        )
    salary = p.feature("salary")
    example = pd.DataFrame({salary: [p.number(PII, OTHER) * factor for factor in range(1, 41)]})
    imported = LinearRegression(fit_intercept=False).fit(example, example[salary] / 2)
    client.log_model(imported, name=p["imported"], service=p["service"], example=example)


def _serve(p: Project, client: covey.Client) -> None:
    outputs = [covey.Output("contact", p.feature("email")), covey.Output("recipient", "payee")]
    segments = [p.feature("email"), p.feature("city")]
    client.apply(
        covey.Deployment(name=p["live"], model=p["live"], version=1, log_predictions=True, outputs=outputs),
        covey.Deployment(name=p["graded"], model=p["graded"], version=1, log_predictions=True),
        covey.Deployment(name=p["plain"], model=p["plain"], version=1),
        covey.Deployment(
            name=p["ranker"], model=p["live"], version=1, retrieval=covey.Retrieval(item="card")
        ),
        covey.Monitor(
            name=p["monitor"],
            deployment=p["live"],
            window="1d",
            rows_min=20,
            watch=["amount"],
            segments=segments,
        ),
        covey.Monitor(name=p["gradedmonitor"], deployment=p["graded"], window="1d", rows_min=20),
    )
    ids, drifted = [f"p{row}" for row in _PAYMENTS], _payments(p).assign(amount=1_000.0)
    served: list[tuple[str, pd.DataFrame, list[Any]]] = [
        (p["live"], drifted, _outcomes()),
        (p["graded"], drifted[["card"]], _grades(p)),
    ]
    for deployment, rows, labels in served:
        client.predict(deployment, rows, ids=ids, as_of=SERVED)
        client.prediction_log(deployment, flush=True)
        client.label(deployment, ids, labels)
        client.drift(deployment, flush=True)
    spine = covey.Spine(deployment=p["live"])
    client.apply(covey.Dataset(name=p["logset"], service=p["service"], spine=spine, label="outcome"))


def _predict_in_batches(p: Project, client: covey.Client) -> None:
    client.predict_all(p["live"], dataset=p["dataset"], job=p["batch"])
    client.replay(p["live"], all_rows=True, job=p["replay"])
    client.replay(p["graded"], all_rows=True, job=p["gradedreplay"])
    predict = covey.Predict(p["plain"], entities=p["profiles"], into=p["scores"])
    client.apply(covey.Pipeline(name=p["pipeline"], predict=predict, cooldown="30d"))
    client.start_pipeline(p["pipeline"], reason=p.text(OBJECT, "reason"))
    client.wait_for_pipeline(p["pipeline"])


def alert_rule(name: str) -> Fields:
    return {"rule": {"name": name, "watch": "drift", "repeat_micros": HOUR_MICROS}}


def _configure(p: Project, root: Session) -> None:
    root.call("Alerting/ApplyAlertRule", alert_rule(p["rule"]))
    root.call("Projects/ShareView", {"share": {"view": p["scores"], "projects": [PARTNER]}})
    root.call("Registry/ProtectAlias", {"model": p["plain"], "alias": "protected"})
    # The command is part of the job's description, so only its output has the whole marker.
    log = p.text(RUNS, "log")
    command = ["printf", "%s%s", log[:4], log[4:]]
    root.call("Training/SubmitJob", {"id": p["custom"], "spec": {"run": {"command": command}}})
    job = root.call("Training/WatchJob", {"id": p["custom"]})
    assert job["state"] == "JOB_STATE_SUCCEEDED", job


def _track(p: Project, root: Session) -> None:
    def pairs(level: Level, label: str) -> list[Fields]:
        return [{"key": label, "value": p.text(level, label)}]

    def post(route: str, **fields: object) -> Any:
        return root.call(f"POST {MLFLOW}/{route}", fields)

    experiment = post("experiments/create", name=p["experiment"], tags=pairs(OBJECT, "tag"))["experiment_id"]
    created = post("runs/create", experiment_id=experiment, run_name=p.text(RUNS, "run"))
    run = created["run"]["info"]["run_id"]
    metrics = [{"key": "loss", "value": 0.5, "timestamp": 1}]
    post("runs/log-batch", run_id=run, params=pairs(RUNS, "param"), tags=pairs(RUNS, "tag"), metrics=metrics)
    logged = post("logged-models", experiment_id=experiment, params=pairs(RUNS, "param"))["model"]["info"]
    directory = f"{experiment}/{run}/artifacts"
    for path, label in [("people.txt", f"{PERSON}file"), ("notes/notes.txt", "notes")]:
        upload = {"path": f"{directory}/{path}", "content": p.text(RUNS, label).encode()}
        root.call(f"PUT {ARTIFACTS}/{{*path}}", upload)
    about = {"name": p["registered"], "description": p.text(OBJECT, "model"), "tags": pairs(OBJECT, "tag")}
    post("registered-models/create", **about)
    post("model-versions/create", source=f"runs:/{run}/notes", run_id=run, **about)
    post("registered-models/alias", name=p["registered"], alias="champion", version="1")
    p.ids.update(experiment=experiment, run=run, logged=logged["model_id"], run_directory=directory)


def _record_ids(p: Project, root: Session) -> None:
    for model in ("live", "graded", "imported"):
        spec = root.call("Registry/GetVersion", {"model": p[model], "number": 1})["spec"]
        files = {each["sha256"]: each for each in spec["artifacts"]}
        p.ids[f"{model}_spec"], p.ids[f"{model}_file"] = spec, spec["artifacts"][0]
        p.ids[f"{model}_profile"] = files[spec["profile_sha256"]]
        if model == "imported":
            p.ids["verification_file"] = files[spec["verification"]["rows_sha256"]]
    for dataset in ("dataset", "gradedset", "plainset", "logset"):
        listed = root.call("Features/ListDatasets", {"name": p[dataset]})
        p.ids[f"{dataset}_file"] = listed["datasets"][0]["artifact"]
    p.ids["batch_file"] = root.call("Training/GetJob", {"id": p["batch"]})["output"][0]
    p.ids["run_file"] = root.call("Tracking/GetRunFile", {"run": p.ids["run"], "path": "people.txt"})
    runs = root.call("Monitoring/ListPipelineRuns", {"pipeline": p["pipeline"]})["runs"]
    p.ids["pipeline_job"] = runs[0]["job"]
