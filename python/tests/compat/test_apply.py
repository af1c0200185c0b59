"""Nodes parse, plan and apply definitions, with the same results for Python and the CLI."""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path

import lightgbm
import numpy as np
import pytest
from support.launcher import Cluster, cli, enable_auth, output, run, running
from support.releases import unpack_binary

import covey
from covey.node import find_binary
from covey.transport import api, effects

FEATURES = """\
kind: Entity
name: card
join_keys: [{name: card_id, type: string}]
---
kind: FeatureView
name: cards
entity: card
columns: [{name: amount, type: float64}]
aggregates: [{column: amount, function: sum, window: 1d, where: amount>0}]
---
kind: FeatureService
name: fraud
views: [{view: cards, features: [amount]}]
"""
SERVING = """\
kind: Monitor
name: drift
deployment: fraud
window: 1d
---
kind: Deployment
name: fraud
model: fraud
alias: champion
replicas: {max: 2, target: {cpu: 0.5}, stabilization: 2m}
---
kind: Model
name: fraud
file: model.txt
service: fraud
inputs: [cards__amount]
alias: champion
"""
ORDER = ["Entity", "FeatureView", "FeatureService", "Model", "Deployment", "Monitor"]
CARD = covey.Entity(name="card", join_keys={"card_id": "string"})
CARDS = covey.FeatureView(name="cards", entity="card", columns=[covey.Column("amount", "float64")])


def save_model(directory: Path, trees: int) -> lightgbm.Booster:
    amounts = np.arange(200.0).reshape(-1, 1)
    model = lightgbm.train({"verbose": -1}, lightgbm.Dataset(amounts, amounts[:, 0] % 7), trees)
    model.save_model(directory / "model.txt")
    return model


@pytest.fixture
def files(tmp_path: Path) -> Path:
    directory = tmp_path / "definitions"
    directory.mkdir()
    (directory / "features.yaml").write_text(FEATURES)
    (directory / "serving.yml").write_text(SERVING)
    save_model(directory, 3)
    return directory


def actions(client: covey.Client, files: Path) -> list[str]:
    """Python's plan, which must equal the CLI's."""
    planned = [(it.kind, it.name, it.action) for it in client.plan(files)]
    assert planned == [(it["kind"], it["name"], it["change"]) for it in cli(client, "plan", "-f", files)]
    return [action for _, _, action in planned]


def test_python_applies_changes_and_prunes_yaml_files(client: covey.Client, files: Path) -> None:
    assert actions(client, files) == ["create"] * 6
    assert [it.kind for it in client.apply(files)] == ORDER
    assert actions(client, files) == ["unchanged"] * 6
    assert {it["change"] for it in cli(client, "apply", "-f", files)} == {"unchanged"}

    model = save_model(files, 5)
    (files / "features.yaml").write_text(FEATURES.replace("window: 1d", "window: 2d"))
    assert actions(client, files) == ["unchanged", "update", "unchanged", "update", "unchanged", "unchanged"]
    assert [it.version for it in client.apply(files) if it.kind == "Model"] == [2]
    client.push("cards", [{"card_id": "a", "amount": 42.0, "event_time": "2025-01-01"}])
    predicted = client.predict("fraud", [{"card_id": "a"}])["prediction"].to_pylist()
    assert predicted == pytest.approx(model.predict([[42.0]]))

    kinds = ["Deployment", "Monitor"]
    planned = client.plan(files / "features.yaml", prune=kinds)
    assert [(it.kind, it.action) for it in planned[3:]] == [("Monitor", "remove"), ("Deployment", "remove")]
    removed = client.apply(files / "features.yaml", prune=kinds)[3:]
    assert removed == [covey.Removed("Monitor", "drift"), covey.Removed("Deployment", "fraud")]
    assert cli(client, "deploy", "list") == []


def test_an_invalid_file_or_option_changes_nothing(client: covey.Client, files: Path) -> None:
    (files / "new.yaml").write_text("{kind: Project, name: first}")
    with pytest.raises(covey.InvalidError, match="Entity `card` is defined twice"):
        client.apply(files, CARD)
    with pytest.raises(covey.InvalidError, match="`prune` has `Entity`"):
        client.apply(files, prune="Entity")
    with pytest.raises(covey.InvalidError, match="`prune` without definitions"):
        client.apply(prune="Project")
    with pytest.raises(covey.InvalidError, match="path of a YAML file is empty"):
        client.apply("")
    (files.parent / "comments.yaml").write_text("# nothing\n---\n")
    with pytest.raises(covey.InvalidError, match=r"comments\.yaml` contains no definitions"):
        client.apply(files, files.parent / "comments.yaml")
    (files / "rows.csv").write_text("cards__amount\n1\n")
    (files / "serving.yml").write_text(SERVING + "reference: rows.csv\n")
    with pytest.raises(covey.UnsupportedError, match=r"rows\.csv` is not a Parquet file"):
        client.apply(files)
    (files / "model.txt").unlink()
    with pytest.raises(covey.InvalidError, match=r"serving\.yml: file not found: .*model\.txt"):
        client.apply(files)
    (files / "serving.yml").write_text(SERVING.replace("window:", "windw:"))
    with pytest.raises(covey.InvalidError, match=r"serving\.yml:4:1 \(document 1\): unknown field `windw`"):
        client.apply(files)
    (files / "serving.yml").write_text("{kind: BatchPrediction, id: a, deployment: b, dataset: c, to: d}")
    with pytest.raises(covey.UnsupportedError, match="covey apply"):
        client.apply(files)
    assert [it.action for it in client.plan(files / "new.yaml")] == ["create"]


def test_a_rejected_model_reports_that_earlier_definitions_were_applied(
    client: covey.Client, files: Path
) -> None:
    with pytest.raises(covey.InvalidError, match="earlier definitions were applied") as caught:
        client.apply(CARD, covey.Model(name="junk", file=files / "features.yaml"))
    assert "nothing has changed" not in str(caught.value)
    assert [it.action for it in client.plan(CARD)] == ["unchanged"]


def test_an_unchanged_scheduled_pipeline_is_planned_as_unchanged(client: covey.Client) -> None:
    scores = replace(CARDS, name="scores", columns=[covey.Column("prediction", "float64")])
    predict = covey.Predict("missing", entities="scores", into="scores")
    nightly = covey.Pipeline(name="nightly", schedule=covey.Schedule("0 2 * * *"), predict=predict)
    client.apply(CARD, scores, nightly)
    request = covey.wire.definitions_pb2.CheckDefinitionsRequest(pipelines=[nightly.wire()])
    reply = client._connection.run(effects.call(api.PLAN_DEFINITIONS, request))  # noqa: SLF001
    assert reply.changes[0].action == "unchanged"
    for cron, zone, action in [
        ("0 2 * * *", "UTC", "unchanged"),
        ("0 3 * * *", "UTC", "update"),
        ("0 2 * * *", "Mars", "reject"),
    ]:
        assert client.plan(replace(nightly, schedule=covey.Schedule(cron, zone)))[0].action == action


def test_a_job_includes_the_clients_file_and_never_the_nodes(client: covey.Client, tmp_path: Path) -> None:
    (tmp_path / "job.yaml").write_text(
        "{kind: Job, id: report, run: {command: [sh, run.sh], files: [run.sh]}}"
    )
    with pytest.raises(covey.InvalidError, match=r"file not found: .*run\.sh"):
        client.plan(tmp_path / "job.yaml")
    (tmp_path / "run.sh").write_text("true\n")
    assert [(it.kind, it.action) for it in client.plan(tmp_path / "job.yaml")] == [("Job", "create")]
    request = covey.wire.definitions_pb2.ParseDocumentsRequest()
    request.documents.add(path=str(tmp_path / "job.yaml"), text=(tmp_path / "job.yaml").read_text())
    reply = client._connection.run(effects.call(api.PARSE_DOCUMENTS, request))  # noqa: SLF001
    assert (list(reply.missing_files), list(reply.definitions)) == ([str(tmp_path / "run.sh")], [])


def test_a_node_applies_with_the_callers_permissions_limits_and_name(tmp_path: Path, files: Path) -> None:
    with running(tmp_path / "node") as node:
        grants = [covey.Grant(["alter", "describe", "read"], ["entity", "view", "service"], ["card*"])]
        with node.connect() as client:
            client.apply(covey.Role(name="cards", grants=grants, limits=covey.Limits(in_flight=1)))
        tokens = enable_auth(node.endpoint, ada="cards")
        with covey.connect(node.endpoint, token=tokens["ada"]) as ada:
            assert [it.name for it in ada.apply(CARD, CARDS)] == ["card", "cards"]
            with pytest.raises(
                covey.PermissionDeniedError, match=r"(?s)service/fraud.*earlier definitions were applied"
            ):
                ada.apply(files / "features.yaml")
            (files / "role.yaml").write_text("{kind: Role, name: more, grants: []}")
            with pytest.raises(covey.PermissionDeniedError, match="may not describe access"):
                ada.plan(files / "role.yaml")
        denied = run("plan", "-f", files / "role.yaml", "--token", tokens["ada"], on=node.endpoint, code=None)
        assert (denied.returncode, "describe access" in denied.stderr) == (1, True)
        records = output("audit", "list", "--by", "ada", "--token", tokens["root"], on=node.endpoint)
        assert "view/cards" in json.dumps(records)


@pytest.mark.full
def test_both_clients_apply_through_every_node_of_a_rolling_upgrade(tmp_path: Path, files: Path) -> None:
    with Cluster(tmp_path, binary=str(unpack_binary("b8b6233", tmp_path))) as cluster:
        new, old = cluster.nodes
        new.binary = find_binary()
        new.restart()
        for number, node in enumerate((old, new, old)):
            with node.connect() as client:
                view = replace(CARDS, name=f"cards{number}")
                model = covey.Model(name=f"raw{number}", file=files / "model.txt", alias="champion")
                deployment = covey.Deployment(name=f"raw{number}", model=model.name, alias="champion")
                assert [it.action for it in client.plan(deployment, model, view, CARD)][1:] == ["create"] * 3
                assert [it.version for it in client.apply(deployment, model, view, CARD)][1:3] == [1, 1]
            changes = [it["change"] for it in output("apply", "-f", files, on=node.endpoint)]
            assert changes[1:] == ["unchanged" if number else "create"] * 5
            assert run("plan", "-f", files, on=node.endpoint).stdout.count("unchanged") == 6
        with old.connect() as client, pytest.raises(covey.UnsupportedError, match="covey apply"):
            client.apply(files)


def test_a_change_that_must_be_atomic_names_the_python_argument(client: covey.Client) -> None:
    def definitions(window: str) -> list[covey.Definition]:
        windows = [covey.Aggregate("size", "sum", window)]
        return [
            covey.Entity("crate", {"crate": "string"}),
            covey.FeatureView("crates", "crate", {"size": "int64"}, aggregates=windows),
            covey.FeatureService("crates", views={"crates": [f"size_sum_{window}"]}),
        ]

    client.apply(*definitions("1d"))
    with pytest.raises(covey.InvalidError, match="`atomic=True`"):
        client.apply(*definitions("2d"))
    client.apply(*definitions("2d"), atomic=True)
