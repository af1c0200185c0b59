"""Two projects use the same names through MLflow, Feast, Open Inference and Flight clients."""

from __future__ import annotations

import importlib
import json
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pyarrow as pa
import pytest
from pyarrow import flight
from support.callers import MLFLOW, Caller, grant, ok
from support.launcher import wait_until
from support.scenarios.two_teams import MARKER, Teams
from support.scenarios.two_teams import teams as teams

import covey

ARTIFACTS = "api/2.0/mlflow-artifacts/artifacts"
Login = Callable[[Caller], Any]


@pytest.fixture
def login(teams: Teams, monkeypatch: pytest.MonkeyPatch) -> Login:
    """Returns an MLflow client. All clients use the token of the latest call."""
    uri = f"http://{teams.root.endpoint}"
    monkeypatch.setenv("MLFLOW_DISABLE_TELEMETRY", "true")
    monkeypatch.setenv("MLFLOW_TRACKING_URI", uri)

    def client(caller: Caller) -> Any:
        monkeypatch.setenv("MLFLOW_TRACKING_TOKEN", caller.token)
        return importlib.import_module("mlflow").MlflowClient(uri, uri)

    return client


def create_run(caller: Caller, experiment: str = "0") -> str:
    return str(ok(caller, f"{MLFLOW}/runs/create", {"experiment_id": experiment})["run"]["info"]["run_id"])


@pytest.mark.parametrize("name", ["churn", "Churn Model", f"{MARKER}.risk"])
def test_mlflow_names_belong_to_the_project(teams: Teams, login: Login, tmp_path: Path, name: str) -> None:
    members = {"first": teams.risk, "second": teams.other}
    for text, member in members.items():
        client = login(member)
        run = client.create_run(client.create_experiment(name)).info.run_id
        client.log_text(run, text, "model/note.txt")
        client.create_registered_model(name, description=text)
        assert client.create_model_version(name, f"runs:/{run}/model", run).version == "1"
        client.set_registered_model_alias(name, "best", "1")
    for text, member in members.items():
        client = login(member)
        experiment = client.get_experiment_by_name(name)
        assert experiment.name == name
        (run,) = client.search_runs([experiment.experiment_id])
        assert (
            Path(client.download_artifacts(run.info.run_id, "model/note.txt", str(tmp_path))).read_text()
            == text
        )
        assert [each.description for each in client.search_registered_models() if each.name == name] == [text]
        assert client.get_model_version_by_alias(name, "best").run_id == run.info.run_id
        directory = client.get_model_version_download_uri(name, "1").removeprefix("mlflow-artifacts:/")
        assert member.send(f"{ARTIFACTS}/{directory}/note.txt") == (200, text)
        status, conflict = member.send(f"{MLFLOW}/experiments/create", {"name": name})
        assert status == 400
        assert f"Experiment(name={name})" in conflict


def test_a_dotted_model_name_stays_in_the_default_project(teams: Teams, login: Login) -> None:
    client = login(teams.root)
    client.create_registered_model("risk.risk", description="default")
    assert [(each.name, each.description) for each in client.search_registered_models()] == [
        ("risk.risk", "default")
    ]
    assert client.get_experiment(client.create_experiment("lr.0.1")).name == "lr.0.1"
    assert "risk.risk" not in [each.name for each in login(teams.risk).search_registered_models()]
    selected = ok(replace(teams.root, project="risk"), f"{MLFLOW}/registered-models/get?name=risk")
    assert selected["registered_model"]["name"] == "risk"


def test_each_project_has_its_own_experiment_zero(teams: Teams, login: Login) -> None:
    teams.root.call("Projects/ApplyProject", project={"name": "fresh"})
    member, foreign = teams.root.create_token("fresh", "scientist", "fresh"), create_run(teams.root)
    client = login(member)
    for runs in range(2):
        assert [(each.experiment_id, each.name) for each in client.search_experiments()] == [("0", "Default")]
        assert client.get_experiment("0").name == "Default"
        assert client.get_experiment_by_name("Default").experiment_id == "0"
        assert [each.info.experiment_id for each in client.search_runs(["0"])] == ["0"] * runs
        assert member.send(f"{MLFLOW}/experiments/create", {"name": "Default"})[0] == 400
        run = client.create_run("0").info
        assert run.experiment_id == client.get_run(run.run_id).info.experiment_id == "0"
    assert member.call("Tracking/GetRun", run=run.run_id)["experiment"] == "Default"
    assert member.send(f"{MLFLOW}/experiments/update", {"experiment_id": "0", "new_name": "own"})[0] == 400
    assert [each.info.run_id for each in login(teams.root).search_runs(["0"])] == [foreign]


def test_an_id_of_another_project_is_like_an_unknown_one(teams: Teams, login: Login) -> None:
    client = login(teams.other)
    experiment = client.create_experiment("private")
    run = client.create_run(experiment).info.run_id
    client.log_text(run, "secret", "model/note.txt")
    model = client.create_logged_model(experiment).model_id
    own = create_run(teams.risk)

    def responses(caller: Caller, experiment: str, run: str, model: str) -> list[tuple[int, str]]:
        metric = {"key": "auc", "value": 1, "timestamp": 1}
        requests: dict[str, Any] = {
            f"{MLFLOW}/experiments/get?experiment_id={experiment}": None,
            f"{MLFLOW}/experiments/delete": {"experiment_id": experiment},
            f"{MLFLOW}/runs/create": {"experiment_id": experiment},
            f"{MLFLOW}/logged-models": {"experiment_id": experiment},
            f"{MLFLOW}/runs/get?run_id={run}": None,
            f"{MLFLOW}/runs/delete": {"run_id": run},
            f"{MLFLOW}/runs/set-tag": {"run_uuid": run, "key": "a", "value": "b"},
            f"{MLFLOW}/runs/log-metric": {"run_id": own, "model_id": model, **metric},
            f"{MLFLOW}/metrics/get-history?run_id={run}&metric_key=auc": None,
            f"{MLFLOW}/artifacts/list?run_id={run}": None,
            f"{MLFLOW}/logged-models/{model}": None,
            f"{MLFLOW}/logged-models/{model}/params": {"params": []},
            f"get-artifact?run_id={run}&path=model/note.txt": None,
            f"{ARTIFACTS}?path=0/{run}/artifacts": None,
            f"{ARTIFACTS}/0/{run}/artifacts/model/note.txt": None,
            f"import/dbfs/0/{run}/artifacts/added.txt": {},
            f"import/api/2.0/dbfs/get-status?path=0/{run}/artifacts": None,
        }
        results = (caller.send(path, body) for path, body in requests.items())
        ids = {model: "MODEL", run: "RUN", f"id={experiment} ": "id=EXPERIMENT "}
        return [(status, without(text, ids)) for status, text in results]

    for caller in (teams.risk, replace(teams.root, project="risk")):
        foreign = responses(caller, experiment, run, model)
        assert {status for status, _ in foreign} == {404}, foreign
        assert foreign == responses(caller, "9999", "f" * 32, "m-" + "e" * 32)
        for kind, field in (("runs", "runs"), ("logged-models", "models")):
            assert ok(caller, f"{MLFLOW}/{kind}/search", {"experiment_ids": [experiment]}) == {field: []}
    client = login(teams.risk)
    assert client.get_run(own).data.metrics == {}
    client.create_registered_model("stolen")
    assert "no files" in client.create_model_version("stolen", f"runs:/{run}/model").status_message
    copy = {"name": "stolen", "source": f"mlflow-artifacts:/registry/{MARKER}.risk/1"}
    assert teams.risk.send(f"{MLFLOW}/model-versions/create", copy)[0] == 403
    assert teams.risk.send(f"{ARTIFACTS}?path=registry/{MARKER}.risk/1")[0] == 403


def without(text: str, ids: dict[str, str]) -> str:
    for value, placeholder in ids.items():
        text = text.replace(value, placeholder)
    return text


def test_a_role_that_is_limited_by_name_uses_only_its_objects(teams: Teams, login: Login) -> None:
    grants = [
        grant(action, kind, "mine*")
        for action in ("read", "write", "alter")
        for kind in ("experiment", "model")
    ]
    teams.root.call("Access/ApplyRole", role={"name": "mine", "grants": grants})
    limited = teams.root.create_token("mine", "mine", "risk")
    client = login(limited)
    experiment = client.create_experiment("mine")
    client.log_metric(client.create_run(experiment).info.run_id, "auc", 0.9)
    client.create_registered_model("mine")
    client.set_registered_model_tag("mine", "owner", "risk")
    # A newer experiment would fill the page if the filter came after it.
    ok(teams.risk, f"{MLFLOW}/experiments/create", {"name": "newer"})
    for page in (client.search_experiments(max_results=1), client.search_registered_models(max_results=1)):
        assert [each.name for each in page] == ["mine"]
        assert not page.token
    assert list(client.search_model_versions("name = 'risk'")) == []
    for route, body in {
        "experiments/create": {"name": "theirs"},
        "experiments/update": {"experiment_id": experiment, "new_name": "theirs"},
        "registered-models/rename": {"name": "mine", "new_name": "theirs"},
        "registered-models/alias": {"name": "risk", "alias": "next", "version": "1"},
        "model-versions/create": {"name": "mine", "source": "models:/risk/1"},
    }.items():
        assert limited.send(f"{MLFLOW}/{route}", body)[0] == 403, route
    assert limited.send(f"{MLFLOW}/runs/get?run_id={create_run(teams.risk)}")[0] == 404

    def audited() -> set[str]:
        lines = teams.root.run("audit", "export", "--by", "mine").splitlines()
        return {json.loads(line)["object"] for line in lines}

    wait_until(lambda: {"experiment/risk.mine", "model/risk.mine", "experiment/risk.theirs"} <= audited())
    assert not audited() & {"experiment/*", "model/*"}


def test_the_feature_server_reads_and_writes_the_views_of_the_project(teams: Teams) -> None:
    members = {1.0: teams.risk, 2.0: teams.other}
    entities = {"id": [7_000], "amount": [1.0]}
    for cap, member in members.items():
        rows = {"id": [7_000], "cap": [cap], "age": [3], "event_timestamp": ["2025-01-01"]}
        ok(member, "push", {"push_source_name": "cards", "df": rows})
    for cap, member in members.items():
        for selection in ({"features": ["cards:cap"]}, {"feature_service": "risk"}):
            body = ok(
                member, "get-online-features", {"entities": entities, "full_feature_names": True, **selection}
            )
            assert body["results"][body["metadata"]["feature_names"].index("cards__cap")]["values"] == [cap]
    for route, body in [
        ("get-online-features", {"entities": entities, "features": [f"{MARKER}.cards:cap"]}),
        ("get-online-features", {"entities": entities, "feature_service": f"{MARKER}.risk"}),
        ("write-to-online-store", {"feature_view_name": f"{MARKER}.cards", "df": rows}),
        ("push", {"push_source_name": "default.cards", "df": rows}),
    ]:
        assert teams.risk.send(route, body)[0] == 403, body
    application = teams.root.create_token("feast", "service", "risk")
    ok(application, "get-online-features", {"entities": entities, "feature_service": "risk"})
    assert (
        application.send("get-online-features", {"entities": entities, "features": ["cards:cap"]})[0] == 403
    )


def test_open_inference_shows_the_deployments_of_the_project(teams: Teams) -> None:
    for caller in (teams.other, replace(teams.root, project=MARKER)):
        assert ok(caller, "v2/models") == ok(caller, "v1/models") == {"models": ["risk"]}
        assert [each["name"] for each in ok(caller, "v2/repository/index", {})] == ["risk"]
        assert {each["name"] for each in ok(caller, "v2/models/stats")["model_stats"]} == {"risk"}
        for path in ("v1/models/risk", "v2/models/risk", "v2/models/risk/ready", "v2/models/risk/config"):
            body = ok(caller, path)
            assert body["name"] == "risk"
            assert MARKER not in json.dumps(body)
        inputs = [
            {"name": "id", "datatype": "INT64", "shape": [1, 1], "data": [1]},
            {"name": "amount", "datatype": "FP64", "shape": [1, 1], "data": [5.0]},
        ]
        assert ok(caller, "v2/models/risk/infer", {"inputs": inputs})["model_name"] == "risk"
    assert ok(teams.root, "v2/models") == {"models": []}


def options(caller: Caller) -> flight.FlightCallOptions:
    headers = [(b"authorization", f"Bearer {caller.token}".encode())]
    headers += [(b"covey-project", caller.project.encode())] if caller.project else []
    return flight.FlightCallOptions(headers=headers, timeout=60)


def command(**fields: str) -> flight.FlightDescriptor:
    return flight.FlightDescriptor.for_command(json.dumps(fields).encode())


def put(node: flight.FlightClient, caller: Caller, view: str, rows: pa.Table) -> None:
    writer, _ = node.do_put(flight.FlightDescriptor.for_path(view), rows.schema, options(caller))
    with writer:
        writer.write_table(rows)


def test_flight_descriptors_are_resolved_and_tickets_stay_in_their_project(teams: Teams) -> None:
    path = flight.FlightDescriptor.for_path
    times = pa.array([1_767_225_600], pa.timestamp("s", "UTC"))
    members = {1.0: teams.risk, 2.0: teams.other}
    with flight.connect(f"grpc://{teams.root.endpoint}") as node:
        for cap, member in members.items():
            with member.connect() as team:
                team.apply(
                    covey.FeatureView(name="bulk", entity="card", columns=[covey.Column("cap", "float64")])
                )
            rows = pa.table({"id": [1], "cap": [cap], "event_time": times})
            put(node, member, "bulk", rows)
        for cap, member in [*members.items(), (1.0, replace(teams.root, project="risk"))]:
            listed = {each.descriptor.path[0] for each in node.list_flights(options=options(member))}
            assert listed == {b"bulk", b"cards", b"payments"}
            for descriptor in (path("bulk"), command(view="bulk")):
                endpoints = node.get_flight_info(descriptor, options(member)).endpoints
                parts = [node.do_get(each.ticket, options(member)).read_all() for each in endpoints]
                assert pa.concat_tables(parts)["cap"].to_pylist() == [cap]
        own = options(teams.risk)
        for kind in ("dataset", "predictions", "score"):
            assert node.get_flight_info(command(**{kind: "risk"}), own).endpoints
            with pytest.raises(flight.FlightUnauthorizedError):
                node.get_flight_info(command(**{kind: f"{MARKER}.risk"}), own)
        for descriptor in (path(f"{MARKER}.bulk"), command(view=f"{MARKER}.bulk")):
            # pyarrow does not convert the errors of this call to Flight's.
            with pytest.raises(OSError, match=f"unauthorized error.*may not describe view/{MARKER}.bulk"):
                node.get_schema(descriptor, own)
        for descriptor in (path("bulk"), command(dataset="risk")):
            ticket = node.get_flight_info(descriptor, options(teams.other)).endpoints[0].ticket
            with pytest.raises(flight.FlightUnauthorizedError):
                node.do_get(ticket, own).read_all()
        with pytest.raises(flight.FlightUnauthorizedError):
            put(node, teams.risk, f"{MARKER}.bulk", rows)
