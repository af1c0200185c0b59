"""The README and the examples run on three nodes, in a project, with only the documented permissions."""

import itertools
import re
import runpy
import sys
from types import SimpleNamespace

import pandas as pd
import pytest
import yaml
from support import launcher
from support.callers import Caller
from support.example_scripts import run_example
from support.manual import ROOT, block, read

import covey

pytestmark = pytest.mark.long
PAGE = "docs/security/projects.md#modeling-in-your-own-project"
ROLE = yaml.safe_load(block(PAGE, "yaml", "name: modeler"))
MODELER = [pair for it in ROLE["grants"] for pair in itertools.product(it["actions"], it["kinds"])]
NUMBERS = itertools.count()


def further_grants(text):
    """The grants in those rows of the page's table that have this text."""
    rows = [it for it in read(PAGE).splitlines() if it.startswith("|") and text in it]
    return [pair for row in rows for pair in re.findall(r"`(\w+) (\w+)`", row)]


@pytest.fixture(scope="module")
def admin(tmp_path_factory):
    runtime = f"--python-runtime={sys.executable}"
    directory = tmp_path_factory.mktemp("team")
    with launcher.Cluster(directory, runtime, nodes=3, replication_factor=3) as cluster:
        cluster.wait_until_replicated()
        endpoint = cluster.nodes[-1].endpoint
        yield Caller(endpoint, launcher.enable_auth(endpoint)["root"])


@pytest.fixture
def join(admin, monkeypatch):
    """Makes scripts connect as the only member of a new project, who has these grants."""

    def join(grants):
        name = f"team{next(NUMBERS)}"
        role = covey.Role(name, [covey.Grant([action], [kind]) for action, kind in grants])
        with admin.connect() as client:
            client.apply(covey.Project(name), role)
        member = admin.create_token(name, name, project=name)
        monkeypatch.setenv("COVEY_ENDPOINT", member.endpoint)
        monkeypatch.setenv("COVEY_TOKEN", member.token)
        monkeypatch.setattr(covey, "start", lambda *_, **__: covey.connect(timeout="2m"))
        return member

    return join


@pytest.fixture
def readme(tmp_path, monkeypatch):
    (tmp_path / "readme.py").write_text(block("README.md", "python", "covey.connect()"))
    monkeypatch.chdir(ROOT)
    return lambda: SimpleNamespace(**runpy.run_path(str(tmp_path / "readme.py")))


def test_the_readme_runs_twice_and_stays_in_its_project(admin, join, readme):
    member = join(MODELER)
    first, second = readme(), readme()
    assert first.model.version == second.model.version
    assert second.model.holdout_metrics["auc"] > 0.9
    instances = [{"card_id": "card-7", "amount": it} for it in (20, 900)]
    usual, unusual = second.endpoint.score(instances)["prediction"].to_pylist()
    assert usual < 0.5 < unusual
    assert member.send("v1/models/fraud:predict", {"instances": instances})[0] == 200
    (project,) = second.client.list("project")["name"].to_pylist()
    with join(MODELER).connect() as neighbor:
        assert neighbor.list("view").to_pylist() == []
        with pytest.raises(covey.PermissionDeniedError):
            neighbor.history(f"{project}.payments")
    with admin.connect() as default:
        assert default.list("view").to_pylist() == []


def test_an_endpoint_can_be_exported_and_deleted(join, readme):
    join(MODELER + further_grants("| Delete "))
    script = readme()
    assert "kind: Deployment" in script.endpoint.to_yaml()
    script.endpoint.delete()
    script.payments.delete()
    assert script.client.list("view").to_pylist() == []


@pytest.mark.parametrize("omitted", MODELER, ids=" ".join)
def test_the_readme_needs_each_grant(join, readme, omitted):
    join([it for it in MODELER if it != omitted])
    with pytest.raises(covey.PermissionDeniedError):
        readme()


def test_fraud(join, tmp_path):
    join(MODELER + further_grants("`fraud`"))
    with run_example("fraud", tmp_path) as script:
        assert len(script.logged) == len(script.live)
        assert set(script.logged.decision) == {"approve", "review", "decline"}
        assert next(row["value"] for row in script.quality if row["metric"] == "auc") > 0.85


def test_recommendations(join, tmp_path):
    join(MODELER + further_grants("`recommendations`"))
    with run_example("recommendations", tmp_path) as script:
        *before, after = script.clicks.values()
        assert script.gate.outcome == "pass"
        assert after > 1.5 * sum(before) / len(before)


def test_forecasting(join, tmp_path):
    join(MODELER + further_grants("`forecasting`"))
    with run_example("forecasting", tmp_path, "--small") as script:
        assert script.backtest.overall["wape"] < 0.2
        assert script.stored["rides_forecasts__prediction"].equals(script.forecast["prediction"])


@pytest.mark.full
def test_text(join, tmp_path):
    join(MODELER + further_grants("`text`"))
    try:
        with run_example("text", tmp_path) as script:
            assert script.accuracy >= 0.85
    except covey.InvalidError as error:
        if "LocalEntryNotFoundError" in str(error):
            pytest.skip("the model is not cached, and Hugging Face is unreachable")
        raise


def test_cutoffs_and_subsets_keep_personal_data_masked(join):
    rows = pd.read_csv(ROOT / "examples" / "quickstart" / "payments.csv")
    rows["email"] = rows.card_id + "@example.org"
    with join(MODELER + further_grants("cutoffs")).connect() as client:
        payments = client.events("payments", rows, id="payment_id", time="event_time", pii=["email"])
        features = [payments.by("card_id").count("1d")]
        assert payments.training_set(features, label="fraud", at=rows).train().version == 1
        large = payments.where(payments["amount"] > 50)
        assert len(large.training_set(features, label="fraud")) == (rows.amount > 50).sum()

        users = client.table("users", {"email": rows.email.unique(), "age": 30}, key="email")
        with pytest.warns(UserWarning, match="`email` is null in every example"):
            data = payments.training_set([payments.join(users)["age"]], label="fraud", at=rows)
        assert data["email"].null_count == len(rows)
        assert set(data["users_age"].to_pylist()) == {30}
        with pytest.raises(covey.PermissionDeniedError, match=r"`email`.*filtering by it would reveal it"):
            payments.where(payments["email"].contains("7")).training_set(features, label="fraud")
