"""Data residency on two nodes: n1 in `us`, which receives every request, and n2 in `eu`."""

from __future__ import annotations

import pandas as pd
import pytest
from support.launcher import start_cluster_in, start_in
from support.manual import Shell

import covey

pytestmark = pytest.mark.long

US = "http://127.0.0.1:7400"
ROWS, REQUESTS, PARQUET = b"ONLY-IN-ROWS", b"ONLY-IN-REQUESTS", b"PAR1"
PEOPLE = [f"p{number}" for number in range(100)]
DEFINITIONS = """
{kind: Entity, name: person, namespace: NAMESPACE, join_keys: [{name: person, type: string}]}
---
kind: FeatureView
name: people
entity: person
columns: [{name: street, type: string}, {name: income, type: float64}]
---
{kind: FeatureView, name: outcomes, entity: person, columns: [{name: late, type: bool}]}
---
{kind: FeatureService, name: risk, views: [{view: people, features: [income]}]}
"""
OUTSIDE = """
{kind: Entity, name: customer, namespace: world, join_keys: [{name: person, type: string}]}
---
{kind: FeatureView, name: scores, entity: customer, columns: [{name: prediction, type: float64}]}
"""


def start_us(shell: Shell) -> None:
    start_cluster_in(shell, 1, "--groups 2", "--region us")


def start_eu(shell: Shell) -> None:
    start_in(shell, 2, "--region eu --join 127.0.0.1:7400")
    shell.run("covey node wait n2")


def apply(shell: Shell, text: str) -> None:
    shell.write("definitions.yaml", text)
    shell.run("covey apply -f definitions.yaml")


def push(client: covey.Client) -> None:
    incomes = [float(number) for number in range(100)]
    people = {"person": PEOPLE, "street": [ROWS.decode()] * 100, "income": incomes}
    client.push("people", people, event_time="2026-01-01")
    outcomes = {"person": PEOPLE, "late": [number % 3 == 0 for number in range(100)]}
    client.push("outcomes", outcomes, event_time="2026-01-02")


def dataset(name: str) -> covey.Dataset:
    spine = covey.Spine(view="outcomes", since="2026-01-01", until="2026-02-01")
    return covey.Dataset(name=name, service="risk", label="late", spine=spine)


def train_and_serve(shell: Shell, name: str) -> None:
    """Builds, trains, predicts and downloads through the node in `us`."""
    with covey.connect(shell.localize(US), timeout=60) as client:
        push(client)
        client.apply(dataset(name))
        client.train(name, algorithm="logistic_regression", model=name, alias="champion", progress=False)
        client.apply(covey.Deployment(name=name, model=name, alias="champion", log_predictions=True))
        client.predict(name, {"person": PEOPLE}, ids=[f"{REQUESTS.decode()}-{each}" for each in PEOPLE])
    shell.run(f"covey drift flush {name}")
    shell.run(f"covey dataset download {name} --to {name}.parquet")
    assert len(pd.read_parquet(shell.directory / f"{name}.parquet")) == 100


def stored(shell: Shell, node: str) -> set[bytes]:
    """The markers in a node's files."""
    found: set[bytes] = set()
    for path in (shell.directory / node).rglob("*"):
        try:
            content = path.read_bytes()
        except OSError:
            # A directory, or a file that the running node has deleted.
            continue
        markers = (ROWS, REQUESTS, PARQUET) if "artifacts" in path.parts else (ROWS, REQUESTS)
        found.update(marker for marker in markers if marker in content)
    return found


def chunks(shell: Shell, node: str) -> int:
    return sum(path.is_file() for path in (shell.directory / node / "artifacts").rglob("*"))


def test_restricting_default_removes_its_data_from_the_node_outside(shell: Shell) -> None:
    start_us(shell)
    apply(shell, DEFINITIONS.replace("NAMESPACE", "default"))
    train_and_serve(shell, "before")
    assert stored(shell, "n1") == {ROWS, REQUESTS, PARQUET}
    assert "no active node is in region eu" in shell.run(
        "covey namespace restrict default --regions eu", code=1
    )

    start_eu(shell)
    assert shell.json("covey namespace restrict default --regions eu --wait 100s")["residency"] == "complete"
    assert not stored(shell, "n1")
    remaining = chunks(shell, "n1")
    train_and_serve(shell, "after")
    assert not stored(shell, "n1")
    assert chunks(shell, "n1") <= remaining
    assert stored(shell, "n2") == {ROWS, REQUESTS, PARQUET}

    apply(shell, "{kind: Namespace, name: world, groups: 1}")
    apply(shell, OUTSIDE)
    error = shell.run("covey predict after --dataset after --to-view scores", code=1)
    assert "would take data of job" in error

    # As a client of release 0.2 does, this omits the regions.
    assert shell.json("covey namespace set default")["regions"] == "eu"
    assert "restricted to eu" in shell.run("covey backup create copy 2>&1")
    assert "--allow-outside-regions" in shell.run("covey restore copy --data-dir outside --region us", code=1)
    assert not stored(shell, "outside")
    shell.run("covey restore copy --data-dir inside --region eu")
    assert "keeps leading namespace `default`" in shell.run("covey node drain n2 --wait 0s 2>&1")


def test_data_of_a_restricted_view_needs_a_restricted_home(shell: Shell) -> None:
    start_us(shell)
    start_eu(shell)
    with covey.connect(shell.localize(US), timeout=60) as client:
        client.apply(covey.Namespace(name="europe", regions=["eu"]))
        apply(shell, DEFINITIONS.replace("NAMESPACE", "europe"))
        push(client)
        with pytest.raises(covey.Error, match="would take data of view `people` out of region eu"):
            client.apply(dataset("risk"))

        # A dataset that was built without the restriction prevents it.
        client.apply(covey.Namespace(name="europe", regions=[]))
        client.apply(dataset("risk"))
        assert "dataset `risk`" in shell.run("covey namespace restrict europe --regions eu", code=1)
        assert shell.json("covey namespace show europe")["regions"] == ""


def test_project_keeps_its_objects_in_its_home(shell: Shell, monkeypatch: pytest.MonkeyPatch) -> None:
    start_us(shell)
    start_eu(shell)
    apply(shell, "{kind: Namespace, name: europe, groups: 2, regions: [eu]}")
    apply(shell, "{kind: Project, name: credit, namespace: europe}")
    monkeypatch.setenv("COVEY_PROJECT", "credit")
    shell.run("export COVEY_PROJECT=credit")
    apply(shell, DEFINITIONS.replace("NAMESPACE", "europe"))
    train_and_serve(shell, "risk")
    assert [model["model"] for model in shell.json("covey model list")] == ["risk"]
    assert not stored(shell, "n1")
    assert stored(shell, "n2") == {ROWS, REQUESTS, PARQUET}
