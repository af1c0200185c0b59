"""Two teams run the README example under the same names, each with one token, and do not see each other."""

from __future__ import annotations

import asyncio
import json
import re
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path
from subprocess import CompletedProcess
from typing import Any

import pandas as pd
import pytest
from support.browser import Browser, needs_chromium
from support.callers import Caller
from support.launcher import Node, enable_auth, run, running, wait_until
from support.manual import ROOT, block

import covey
from covey.offline import datasets
from covey.registry import artifacts

QUICKSTART_PAGE = "docs/getting-started/quickstart.md"
QUICKSTART = ROOT / "examples" / "quickstart"
PAYMENTS = pd.read_csv(QUICKSTART / "payments.csv")
# The second team has fewer payments, with larger amounts and the opposite labels.
DATA = {
    "risk": PAYMENTS,
    "ads": PAYMENTS.assign(fraud=~PAYMENTS["fraud"], amount=PAYMENTS["amount"] + 1)[100:],
}
WINDOW_DAYS = {"risk": 1, "ads": 2}
UNUSUAL = {"card_id": ["card-7"], "amount": [900.0]}
SETUP = """{kind: Namespace, name: marketing, groups: 1}
---
{kind: Project, name: ads, namespace: marketing, description: Click fraud}
---
{kind: RoleBinding, name: ads-team, role: engineer, project: ads, subjects: ["group:ads"]}
"""


@dataclass
class Scenario:
    """A node that requires authentication, and its tokens by name."""

    directory: Path
    node: Node
    tokens: dict[str, str]

    def run(
        self, who: str, *words: str | Path, project: str = "", code: tuple[int, ...] = (0,)
    ) -> CompletedProcess[str]:
        """Runs the CLI with a token, and with `project` exported."""
        settings = {"COVEY_ENDPOINT": self.node.endpoint, "COVEY_OUTPUT": "json", "COVEY_PROJECT": project}
        settings |= {"COVEY_TOKEN": self.tokens[who]} if who else {}
        return run(*words, environment=settings, code=code)

    def cli(self, who: str, *words: str | Path, project: str = "") -> Any:
        return json.loads(self.run(who, *words, project=project).stdout or "null")

    def fails(self, who: str, *words: str | Path, project: str = "") -> str:
        return self.run(who, *words, project=project, code=(1, 2)).stderr

    def connect(self, who: str, project: str | None = None) -> covey.Client:
        return covey.connect(self.node.endpoint, token=self.tokens[who], project=project, timeout=60)

    def write(self, name: str, text: str) -> Path:
        (self.directory / name).write_text(text)
        return self.directory / name


def changes(rows: list[dict[str, Any]]) -> dict[str, str]:
    return {f"{row['kind']} {row['name']}": row["change"] for row in rows}


def names(client: covey.Client, kind: Any, column: str = "name") -> list[str]:
    return sorted(row[column] for row in client.list(kind).to_pylist())


def score(client: covey.Client) -> float:
    return float(client.predict("fraud", UNUSUAL).to_pylist()[0]["prediction"])


def run_quickstart(cluster: Scenario, team: str) -> None:
    """Runs the quickstart's script unchanged, on the team's payments and with nothing but its token."""
    example = cluster.directory / team / "examples" / "quickstart"
    example.mkdir(parents=True)
    DATA[team].to_csv(example / "payments.csv", index=False)
    cluster.cli(team, "apply", "-f", QUICKSTART)
    variables: dict[str, Any] = {}
    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(cluster.directory / team)
        patch.setenv("COVEY_ENDPOINT", cluster.node.endpoint)
        patch.setenv("COVEY_TOKEN", cluster.tokens[team])
        exec(block(QUICKSTART_PAGE, "python", "covey.connect()"), variables)  # noqa: S102 (our own page)
    with variables["client"] as client:
        client.apply(covey.Monitor(name="drift", deployment="fraud", window=f"{WINDOW_DAYS[team]}d"))


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Scenario]:
    directory = tmp_path_factory.mktemp("projects")
    with running(directory / "node") as node:
        cluster = Scenario(directory, node, enable_auth(node.endpoint))
        cluster.cli("root", "apply", "-f", cluster.write("setup.yaml", SETUP))
        with cluster.connect("root") as root:
            root.apply(covey.Project(name="risk"))
        for team in DATA:
            created = cluster.cli("root", "token", "create", team, "--role", "engineer", "--project", team)
            cluster.tokens[team] = created["token"]
            run_quickstart(cluster, team)
        yield cluster


@pytest.fixture
def risk(cluster: Scenario) -> Iterator[covey.Client]:
    with cluster.connect("risk") as client:
        yield client


@pytest.fixture
def ads(cluster: Scenario) -> Iterator[covey.Client]:
    with cluster.connect("ads") as client:
        yield client


@pytest.mark.parametrize("team", DATA)
def test_a_team_lists_only_its_own_objects(cluster: Scenario, team: str) -> None:
    with cluster.connect(team) as client:
        assert names(client, "project") == [team]
        assert names(client, "entity") == ["card", "payment"]
        assert names(client, "view") == ["card_payments", "outcomes"]
        for kind in ("service", "dataset", "model", "deployment"):
            assert names(client, kind) == ["fraud"], kind
        assert names(client, "monitor") == ["drift"]
        assert client.get("monitor", "drift")["window"] == timedelta(days=WINDOW_DAYS[team])
        assert client.get("entity", "card")["namespace"] == {"risk": "default", "ads": "marketing"}[team]
        lineage = client.lineage()
    assert ("column/card_payments.amount", "view/card_payments") in lineage
    assert not any(f"/{name}." in str(lineage) for name in DATA)
    assert set(changes(cluster.cli(team, "plan", "-f", QUICKSTART)).values()) == {"unchanged"}
    counted = cluster.cli(team, "sql", "select count(*) as stored from history.outcomes")
    assert counted == [{"stored": len(DATA[team])}]
    assert cluster.cli(team, "auth", "whoami")["project"] == team


def test_each_team_is_served_by_its_own_model(
    cluster: Scenario, risk: covey.Client, ads: covey.Client
) -> None:
    assert score(risk) > 0.5 > score(ads)
    with pytest.raises(covey.PermissionDeniedError):
        risk.predict("ads.fraud", UNUSUAL)
    with cluster.connect("risk", "ads") as visitor, pytest.raises(covey.PermissionDeniedError):
        visitor.list("model")
    assert cluster.cli("risk", "auth", "can-i", "predict", "deployment/fraud")["allowed"]
    cluster.fails("risk", "auth", "can-i", "predict", "deployment/ads.fraud")


def test_the_selected_project_applies_to_every_channel(
    cluster: Scenario, ads: covey.Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def models() -> list[str]:
        async with await covey.connect_async(cluster.node.endpoint, token=cluster.tokens["root"]) as client:
            return [row["name"] for row in (await client.list("model")).to_pylist()]

    assert asyncio.run(models()) == []
    with cluster.connect("root", "*") as root:
        assert names(root, "model") == ["ads.fraud", "risk.fraud"]
    monkeypatch.setenv("COVEY_PROJECT", "ads")
    assert asyncio.run(models()) == ["fraud"]
    with cluster.connect("root") as root, root.feature_stream() as stream:
        assert score(root) < 0.5
        assert stream.features("fraud", UNUSUAL).to_pylist() == ads.features("fraud", UNUSUAL).to_pylist()
        assert len(root.dataset("fraud").to_pandas()) == len(DATA["ads"])
    with pytest.raises(covey.InvalidError, match="is not a name"):
        cluster.connect("root", "A b")


def test_jobs_and_experiments_are_separate(cluster: Scenario, risk: covey.Client, ads: covey.Client) -> None:
    own, other = names(risk, "job", "id"), names(ads, "job", "id")
    assert own
    assert other
    assert not set(own) & set(other)
    with pytest.raises(covey.NotFoundError):
        risk.get("job", other[0])
    for team in DATA:
        member = Caller(cluster.node.endpoint, cluster.tokens[team])
        member.call("Tracking/CreateExperiment", name="tuning")
        run = member.call("Tracking/CreateRun", experiment="tuning")
        found = member.call("Tracking/SearchRuns", experiments=["tuning"])["runs"]
        assert [each["id"] for each in found] == [run["id"]]


def test_a_team_downloads_only_its_own_files(risk: covey.Client, ads: covey.Client, tmp_path: Path) -> None:
    for team, client in (("risk", risk), ("ads", ads)):
        client.download_dataset("fraud", tmp_path / team)
        assert pd.read_parquet(tmp_path / team)["fraud"].sum() == DATA[team]["fraud"].sum()
    with pytest.raises(covey.PermissionDeniedError):
        risk.download_dataset("ads.fraud", tmp_path / "foreign")
    file = ads._connection.run(datasets.readable("fraud", None)).artifact  # noqa: SLF001
    received: list[bytes] = []
    with pytest.raises(covey.PermissionDeniedError):
        risk._connection.run(artifacts.stream(file, received.append))  # noqa: SLF001
    assert not received


def test_a_view_is_readable_only_while_it_is_shared(
    cluster: Scenario, risk: covey.Client, ads: covey.Client
) -> None:
    borrowed = covey.FeatureService(
        name="borrowed", views=[covey.Selection("risk.card_payments", ["amount_mean_7d"])]
    )
    with pytest.raises(covey.PermissionDeniedError):
        ads.apply(borrowed)
    share = cluster.write("share.yaml", "{kind: Share, view: card_payments, projects: [ads]}")
    for change in ("create", "unchanged"):
        assert changes(cluster.cli("risk", "apply", "-f", share)) == {"Share card_payments": change}
    assert ads.list("share").to_pylist() == [{"view": "risk.card_payments", "projects": ["ads"]}]
    assert cluster.cli("risk", "project", "show", "risk")["shares"][0]["view"] == "card_payments"

    ads.apply(borrowed)
    reads = [(ads, "borrowed"), (risk, "fraud"), (ads, "fraud")]
    shared, owners, own = (
        client.features(service, UNUSUAL)["card_payments__amount_mean_7d"].to_pylist()
        for client, service in reads
    )
    assert shared == owners != own
    query = 'select count(*) as stored from history."risk.card_payments"'
    assert cluster.cli("ads", "sql", query) == [{"stored": len(DATA["risk"])}]
    assert cluster.cli("ads", "sql", 'select card_id from "risk.card_payments"')
    cluster.fails("ads", "delete", "share", "risk.card_payments")
    assert "borrowed" not in cluster.fails("risk", "delete", "share", "card_payments")

    # Pruning removes the team's own service, and neither the received share nor the other team's service.
    pruned = changes(cluster.cli("ads", "apply", "-f", QUICKSTART, "--prune", "Share,FeatureService"))
    assert [name for name, change in pruned.items() if change == "remove"] == ["FeatureService borrowed"]
    assert names(risk, "share", "view") == ["card_payments"]
    assert (
        changes(cluster.cli("risk", "apply", "-f", QUICKSTART, "--prune", "Share"))["Share card_payments"]
        == "remove"
    )
    assert names(ads, "view") == ["card_payments", "outcomes"]
    cluster.fails("ads", "sql", query)

    risk.apply(covey.Share(view="outcomes", projects=["ads"]))
    assert "risk.outcomes" in names(ads, "view")
    risk.delete("share", "outcomes")
    assert names(ads, "share", "view") == []


def test_one_file_creates_a_project_and_its_objects(cluster: Scenario) -> None:
    entity = "{kind: Entity, name: card, join_keys: [{name: card_id, type: int64}]}"
    namespace, project = "{kind: Namespace, name: staff}", "{kind: Project, name: hr, namespace: staff}"
    file = cluster.write("hr.yaml", f"{entity}\n---\n{project}\n---\n{namespace}\n")
    kinds = ["Namespace staff", "Project hr", "Entity card"]
    for command, change in (("plan", "create"), ("apply", "create"), ("apply", "unchanged")):
        result = changes(cluster.cli("root", command, "-f", file, "--project", "hr"))
        assert list(result.items()) == [(kind, change) for kind in kinds]
    assert "entity `hr.card`" in cluster.fails("root", "project", "delete", "hr")
    cluster.cli("root", "delete", "entity", "card", project="hr")
    cluster.cli("root", "project", "delete", "hr", project="hr")
    assert [each["project"] for each in cluster.cli("root", "project", "list")] == ["default", "ads", "risk"]
    # Only the commands that work in a project need it to exist.
    cluster.cli("root", "status", project="hr")
    assert "`hr`" in cluster.fails("root", "model", "list", project="hr")


def test_python_creates_and_deletes_a_project(cluster: Scenario) -> None:
    definitions: list[covey.Definition] = [
        covey.RoleBinding(name="web-team", role="viewer", subjects=["group:web"], project="web"),
        covey.Entity(name="card", join_keys={"card_id": "int64"}),
        covey.Project(name="web", description="The shop"),
    ]
    with cluster.connect("root", "web") as root:
        assert [each.action for each in root.plan(*definitions)] == ["create"] * 3
        root.apply(*definitions)
        assert [each.action for each in root.plan(*definitions)] == ["unchanged"] * 3
        assert root.get("project", "web")["description"] == "The shop"
        assert root.get("role_binding", "web-team")["project"] == "web"
        with pytest.raises(covey.InvalidError, match="must not contain a dot"):
            root.apply(covey.Entity(name="web.user", join_keys={"user_id": "int64"}))
        with pytest.raises(covey.Error, match="web-team"):
            root.delete("project", "web")
        root.delete("role_binding", "web-team")
        root.delete("entity", "card")
        root.delete("project", "web")
        assert "web" not in names(root, "project")


def test_an_exported_project_neither_limits_a_token_nor_widens_pruning(cluster: Scenario) -> None:
    create = ("token", "create", "ci", "--role", "viewer")
    assert "--project" in cluster.fails("root", *create, project="risk")
    assert "project" not in cluster.cli("root", *create, "--project", "*", project="risk")
    assert "--prune" in cluster.fails("root", "apply", "-f", QUICKSTART, "--prune", "Deployment", project="*")


@needs_chromium
def test_the_web_ui_shows_a_team_only_its_project(cluster: Scenario, tmp_path: Path) -> None:
    viewer = cluster.cli("root", "token", "create", "browser", "--role", "viewer", "--project", "risk")[
        "token"
    ]
    address, selector = f"http://{cluster.node.endpoint}/", "select[name=project]"
    sections = "cluster sources features features/outcomes datasets jobs runs models models/fraud pipelines"
    sections += " deployments deployments/fraud drift lineage usage"
    browser = Browser(tmp_path)
    try:
        for token in (cluster.tokens["risk"], viewer):
            browser.open(address, "\n")
            assert "does not allow" not in browser.sign_in(token, "Needs attention")
            assert not browser.map_elements(selector, "each.value")
            for section in sections.split():
                text = browser.open(f"{address}#/{section}", "\n")
                assert not text.startswith(("Permission denied", "Not found", "Request failed")), section
                assert not re.search(r"\bads\.|marketing", text), section
        browser.open(f"{address}#/models", "fraud")
        assert "risk.fraud" in browser.sign_in(cluster.tokens["root"], "ads.fraud")
        assert browser.map_elements(f"{selector} option", "each.value") == ["*", "default", "ads", "risk"]
        browser.open(f"{address}?project=ads#/features", "card_payments")
        assert sorted(browser.table("Views")) == ["card_payments", "outcomes"]
        assert browser.map_elements(selector, "each.value") == ["ads"]
        assert not browser.errors
    finally:
        browser.close()


def test_projects_survive_a_restart(cluster: Scenario) -> None:
    cluster.node.restart()
    with cluster.connect("risk") as risk, cluster.connect("ads") as ads:
        wait_until(lambda: all(client.get("deployment", "fraud")["ready"] for client in (risk, ads)))
        assert names(risk, "model") == names(ads, "model") == ["fraud"]
        assert score(risk) > 0.5 > score(ads)
        with pytest.raises(covey.PermissionDeniedError):
            ads.get("model", "risk.fraud")
    assert set(changes(cluster.cli("root", "plan", "-f", cluster.directory / "setup.yaml")).values()) == {
        "unchanged"
    }
