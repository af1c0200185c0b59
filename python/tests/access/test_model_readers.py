"""A model receives a masked column only with its deployment owner's permission, or with a grant."""

from __future__ import annotations

import json
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import pytest
from support.callers import Caller
from support.callers import attempt as run_command
from support.launcher import cli, connect_in, endpoint_in, wait_until
from support.manual import Shell
from support.scenarios.splits import populate

import covey
from covey import Column, Deployment, FeatureService, Member, Selection

pytestmark = pytest.mark.filterwarnings(
    "ignore:the version receives the real values", "ignore:.*columns.model_readers"
)

SALARY, AGE = 73_510.0, 40.0
CARD = {"card_id": "c1"}
MISSING_GRANT = r"may not use column/risk\.cards__salary.*feature grant cards salary --to ads --project risk"


def cards(*readers: str) -> covey.FeatureView:
    salary = Column("salary", "float64", pii=True, model_readers=readers)
    columns = [salary, Column("tier", "string", pii=True), Column("age", "float64")]
    return covey.FeatureView(name="cards", entity="card", columns=columns)


@dataclass(frozen=True)
class Teams:
    """Project `risk` shares `cards` with `ads`, whose engineer may not read its PII."""

    root: Caller
    member: Caller
    # The cluster's admin, in `risk` and in `ads`.
    risk: covey.Client
    admin: covey.Client
    engineer: covey.Client
    directory: Path

    def model(self, name: str, feature: str, alias: str | None = None) -> covey.Model:
        return tenth(self.directory, name, feature, alias)


def tenth(directory: Path, name: str, feature: str, alias: str | None = None) -> covey.Model:
    """A new model file that returns a tenth of one feature."""
    number = len(list(directory.iterdir()))
    pipeline = {
        "inputs": [{"name": feature, "kind": "number"}],
        "steps": [{"constant": 10}, {"binary": ["divide", 0, 1]}],
        "outputs": [{"name": "prediction", "column": 2}],
        "meaning": "number",
    }
    file = directory / f"{number}.model"
    # The padding makes each file a different version.
    file.write_text(f"covey-pipeline 1\n{json.dumps(pipeline)}{' ' * number}\n")
    return covey.Model(name=name, file=file, service="reach", alias=alias)


def predict(client: covey.Client, deployment: str) -> float:
    return float(client.predict(deployment, CARD).to_pandas()["prediction"][0])


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Teams]:
    directory = tmp_path_factory.mktemp("readers")
    with covey.start(directory / "node", timeout=60) as client:
        assert client.node
        endpoint = client.node.endpoint
        root = Caller(endpoint, cli(client, "token", "create", "root", "--role", "admin")["token"])
        client.apply(*(covey.Project(name=name) for name in ("risk", "ads", "web")))
        with covey.connect(endpoint, project="risk") as risk, covey.connect(endpoint, project="ads") as ads:
            entity = covey.Entity(name="card", join_keys={"card_id": "string"})
            risk.apply(entity, cards(), covey.Share(view="cards", projects=["ads"]))
            risk.push("cards", CARD | {"salary": SALARY, "tier": "gold", "age": AGE}, event_time="2026-01-01")
            doubled = {"doubled": "cards__salary * 2"}
            ads.apply(FeatureService(name="reach", views=[Selection("risk.cards")], transformations=doubled))
            for name, feature in [("pay", "cards__salary"), ("age", "cards__age"), ("derived", "doubled")]:
                ads.apply(tenth(directory, name, feature))
            ads.apply(replace(tenth(directory, "unbound", "cards__salary"), service=None))
            ads.apply(Deployment(name="legacy", model="pay", version=1))
        cli(client, "auth", "enable", "--token", root.token)
        member = root.create_token("ads-engineer", "engineer", "ads")
        with (
            covey.connect(endpoint, token=root.token, project="risk") as risk,
            covey.connect(endpoint, token=root.token, project="ads") as admin,
            member.connect() as engineer,
        ):
            yield Teams(root, member, risk, admin, engineer, directory)


@pytest.fixture
def teams(cluster: Teams) -> Teams:
    """Every test starts without a grant."""
    cluster.risk.apply(cards())
    return cluster


PAY = Member("pay", version=1)
ROUTES: dict[str, dict[str, Any]] = {
    "primary": {"model": "pay"},
    "derived": {"model": "derived"},
    "bound": {"model": "unbound", "service": "reach"},
    "averaged": {"model": "age", "average": covey.Average([(PAY, 1.0)])},
    "ranked": {"model": "pay", "retrieval": covey.Retrieval(item="card_id")},
    "filtered": {"model": "age", "retrieval": covey.Retrieval(item="card_id", filter="cards__salary > 5")},
}
EXPECTED = {"derived": SALARY / 5, "averaged": (SALARY + AGE) / 20, "filtered": AGE / 10}


@pytest.mark.parametrize("name", ROUTES)
def test_a_deployment_uses_a_masked_column_only_while_it_is_granted(teams: Teams, name: str) -> None:
    engineer, deployment = teams.engineer, Deployment(name=name, version=1, **ROUTES[name])

    def score() -> float:
        if deployment.retrieval:
            # The caller needs the columns of a filter too.
            return float(teams.admin.recommend(name, {}, candidates=["c1"]).to_pandas()["score"][0])
        return predict(engineer, name)

    with pytest.warns(UserWarning, match="will be rejected.*may not use"):
        engineer.plan(deployment)
    with pytest.raises(covey.PermissionDeniedError, match=MISSING_GRANT):
        engineer.apply(deployment)
    teams.risk.apply(cards("ads"))
    engineer.apply(deployment)
    assert score() == pytest.approx(EXPECTED.get(name, SALARY / 10))
    assert engineer.features("reach", CARD)["cards__salary"].to_pylist() == [None]
    with pytest.warns(UserWarning, match="will stop serving"):
        teams.risk.plan(cards("web"))
    with pytest.warns(UserWarning, match="will stop serving"):
        teams.risk.apply(cards("web"))
    assert "may not use" in teams.member.run("deploy", "show", name)
    with pytest.raises(covey.PermissionDeniedError, match=MISSING_GRANT):
        score()
    if not deployment.retrieval:
        with pytest.raises(covey.PermissionDeniedError, match=MISSING_GRANT):
            engineer.submit_predictions(name, {"card_id": ["c1"]})


def test_a_job_reads_as_its_own_owner_once_its_deployment_is_removed(teams: Teams) -> None:
    teams.admin.apply(Deployment(name="removed", model="pay", version=1))
    # Scoring these takes far longer than removing the deployment.
    rows = {"card_id": ["c1"] * 500_000}
    allowed, denied = (it.submit_predictions("removed", rows) for it in (teams.admin, teams.engineer))
    teams.admin.delete("deployment", "removed")
    teams.admin.wait_for_job(allowed)
    assert teams.admin.get("job", allowed)["state"] == "succeeded"
    with pytest.raises(covey.Error, match="deployment was removed, the job's owner may not read it"):
        teams.engineer.wait_for_job(denied)


def test_a_fallback_and_a_switch_are_readers(teams: Teams) -> None:
    deployment = Deployment(name="routed", model="age", version=1)
    with pytest.raises(covey.PermissionDeniedError, match=MISSING_GRANT):
        teams.engineer.apply(replace(deployment, fallback=covey.Fallback(member=PAY)))
    teams.risk.apply(cards("ads"))
    with pytest.raises(covey.PermissionDeniedError, match=r"may not use column/risk\.cards__tier"):
        teams.engineer.apply(
            replace(deployment, switch=covey.Switch("cards__tier", [covey.Case("gold", PAY)]))
        )


@pytest.mark.parametrize("owner", ["engineer", "admin"])
def test_no_route_moves_a_deployment_to_a_version_that_unmasks(teams: Teams, owner: str) -> None:
    engineer, member, name = teams.engineer, teams.member, f"of_{owner}"
    engineer.apply(teams.model(name, "cards__salary", "champion"))
    engineer.apply(teams.model(name, "cards__age", "champion"))
    getattr(teams, owner).apply(Deployment(name=name, model=name, alias="champion"))
    with pytest.raises(covey.PermissionDeniedError, match=MISSING_GRANT):
        engineer.apply(teams.model(name, "cards__salary", "champion"))
    assert len(member.call("Registry/ListVersions", model=name)["versions"]) == 2
    assert "may not use" in member.fails(403, "Registry/SetAlias", model=name, alias="champion", version=1)
    assert "may not use" in member.fails(403, "Serving/RollBack", name=name)
    move = {"name": name, "alias": "champion", "version": "1"}
    status, text = member.send("api/2.0/mlflow/registered-models/alias", move)
    assert (status, "may not use" in text) == (403, True)
    assert predict(engineer, name) == AGE / 10
    # A deployment may name a version before it exists.
    member.call("Serving/ApplyDeployment", spec={"name": name, "model": name, "version": 3})
    with pytest.raises(covey.PermissionDeniedError, match=MISSING_GRANT):
        engineer.apply(teams.model(name, "cards__salary"))


def test_an_admin_cannot_give_a_column_to_the_deployment_of_an_engineer(teams: Teams) -> None:
    teams.engineer.apply(Deployment(name="lent", model="age", version=1))
    with pytest.raises(covey.PermissionDeniedError, match="owner `token:ads-engineer` may not"):
        teams.admin.apply(Deployment(name="lent", model="pay", version=1))


def test_an_engineer_operates_a_privileged_deployment_until_its_owner_is_revoked(teams: Teams) -> None:
    engineer, owner = teams.engineer, teams.root.create_token("release", "admin")
    deployment = Deployment(name="kept", model="kept", alias="champion")
    with covey.connect(owner.endpoint, token=owner.token, project="ads") as release:
        release.apply(teams.model("kept", "cards__salary", "champion"), deployment)
        release.apply(teams.model("kept", "doubled"))
    engineer.apply(replace(deployment, queue_limit=7, fallback=covey.Fallback(value=0.0)))
    # The fallback responds until the model has loaded.
    wait_until(lambda: predict(engineer, "kept") == SALARY / 10)
    with pytest.raises(covey.PermissionDeniedError, match="`token:ads-engineer` may not"):
        engineer.apply(teams.model("kept", "cards__salary", "champion"))
    teams.member.call("Registry/SetAlias", model="kept", alias="champion", version=2)
    wait_until(lambda: predict(engineer, "kept") == SALARY / 5)

    def is_audited() -> bool:
        lines = teams.root.run("audit", "list", "--operation", "read column").splitlines()
        return any(all(it in line for it in ("release", "cards__salary", "kept/1")) for line in lines)

    wait_until(is_audited)
    teams.root.call("Access/RevokeToken", name="release")
    with pytest.raises(covey.PermissionDeniedError, match="owner `token:release` is no longer valid"):
        predict(engineer, "kept")
    assert engineer.predict("kept", {"doubled": 50.0}, raw=True).to_pandas()["prediction"][0] == 5


def test_a_trained_version_needs_only_the_permission_of_the_owner(teams: Teams) -> None:
    admin, member = teams.admin, teams.member
    columns = [Column("card_id", "string"), Column("clicked", "bool")]
    admin.apply(
        covey.Entity(name="visit", join_keys={"visit_id": "int64"}),
        covey.FeatureView(name="visits", entity="visit", columns=columns),
    )
    visits = [CARD | {"visit_id": row, "clicked": row % 2 == 0} for row in range(100)]
    admin.push("visits", visits, event_time="2026-01-02")
    spine = covey.Spine(view="visits", since="2026-01-01", until="2026-02-01")
    admin.apply(covey.Dataset(name="clicks", service="reach", spine=spine, label="clicked"))
    teams.engineer.apply(teams.model("learned", "cards__age", "open"))
    teams.engineer.apply(Deployment(name="open", model="learned", alias="open"))
    with pytest.raises(covey.PermissionDeniedError, match="owner `token:ads-engineer` may not"):
        admin.train("clicks", algorithm="naive_bayes", model="learned", alias="open")
    assert len(member.call("Registry/ListVersions", model="learned")["versions"]) == 1
    admin.train("clicks", algorithm="logistic_regression", model="learned", alias="closed")
    owner = replace(teams.root.create_token("deployer", "admin"), project="ads")
    owner.call("Serving/ApplyDeployment", spec={"name": "closed", "model": "learned", "alias": "closed"})
    admin.train("clicks", algorithm="logistic_regression", model="learned", seed=7)
    member.call("Registry/SetAlias", model="learned", alias="closed", version=3)
    # An input that is masked in the training set needs no grant.
    teams.engineer.apply(covey.Dataset(name="masked", service="reach", spine=spine, label="clicked"))
    with pytest.warns(UserWarning, match="masked"):
        teams.engineer.train("masked", algorithm="logistic_regression", model="learned", alias="open")


def test_a_candidate_is_not_promoted_after_its_grant_is_revoked(teams: Teams) -> None:
    engineer, rollout = teams.engineer, covey.Rollout(steps=[(0.0, None)])
    engineer.apply(teams.model("shadowed", "cards__age", "champion"))
    engineer.apply(Deployment(name="shadowed", model="shadowed", alias="champion", rollout=rollout))
    teams.risk.apply(cards("ads"))
    engineer.apply(teams.model("shadowed", "cards__salary", "champion"))

    def is_shadow_audited() -> bool:
        assert predict(engineer, "shadowed") == AGE / 10
        return "shadowed/2" in teams.root.run("audit", "list", "--operation", "read column")

    wait_until(is_shadow_audited)
    teams.risk.apply(cards())
    denial = teams.member.fails(403, "Serving/SteerRollout", name="shadowed", order="ORDER_PROMOTE")
    assert "may not use" in denial
    assert predict(engineer, "shadowed") == AGE / 10


def test_a_deployment_without_an_owner_keeps_serving_and_is_listed(teams: Teams) -> None:
    teams.engineer.apply(Deployment(name="legacy", model="pay", version=1, queue_limit=7))
    assert predict(teams.engineer, "legacy") == SALARY / 10
    findings = teams.member.call("Cluster/Examine")["findings"]
    assert any("legacy" in it["subject"] and "cards__salary" in it["what"] for it in findings)
    with pytest.raises(covey.PermissionDeniedError, match=MISSING_GRANT):
        teams.engineer.apply(Deployment(name="legacy", model="derived", version=1))


def test_removing_a_grant_reports_the_deployments_that_used_it(teams: Teams, tmp_path: Path) -> None:
    file = tmp_path / "cards.yaml"
    columns = [{"name": it.name, "type": it.type, "pii": it.pii} for it in cards().columns]
    view = {"kind": "FeatureView", "name": "cards", "entity": "card", "columns": columns}
    file.write_text(json.dumps(view))
    for words in (["apply", "-f", str(file)], ["feature", "revoke", "cards", "salary", "--from=ads"]):
        teams.risk.apply(cards("ads"))
        teams.engineer.apply(Deployment(name="granted", model="pay", version=1))
        code, text = run_command(teams.root, *words, "--project=risk")
        assert code == 0, text
        assert "`ads.granted` will stop serving" in text
        assert "`ads.legacy` keeps using `salary`" in text
    assert "covey owner list" in run_command(teams.root, "predict", "ads.granted", "--row=card_id=c1")[1]


def test_only_a_reader_of_the_column_changes_its_grant(teams: Teams) -> None:
    root = teams.root
    root.run("feature", "grant", "cards", "salary", "--to", "ads,web", "--project", "risk")
    shown = teams.member.run("feature", "show", "risk.cards", "--output", "json")
    assert json.loads(shown)["model_readers"] == ["salary: ads"]
    with pytest.raises(covey.Error, match="grant of column `salary`"):
        teams.risk.delete("project", "web")
    with root.create_token("risk-engineer", "engineer", "risk").connect() as engineer:
        engineer.apply(replace(cards("ads", "web"), description="unchanged grants"))
        for readers in (["ads"], ["ads", "web", "risk"]):
            with pytest.raises(covey.PermissionDeniedError, match="may not change its grant"):
                engineer.apply(cards(*readers))
        root.run("feature", "revoke", "cards", "salary", "--from", "web", "--project", "risk")
        engineer.apply(cards("ads"))
    with pytest.raises(covey.Error, match="project `sales`"):
        teams.risk.apply(cards("sales"))
    with pytest.raises(covey.InvalidError, match="`age` is not marked `pii`"):
        teams.risk.apply(
            replace(cards(), name="open", columns=[Column("age", "float64", model_readers=["ads"])])
        )


def test_a_grant_discards_no_load_and_overwrites_no_other_change(teams: Teams) -> None:
    root = replace(teams.root, project="risk")
    teams.risk.apply(replace(cards(), name="staff"))
    grant = ("feature", "grant", "staff", "salary", "--to", "ads", "--project", "risk")

    def stored() -> Any:
        views = root.call("Features/GetCatalog")["views"]
        return next(it["definition"] for it in views if it["definition"]["name"] == "staff")

    load = root.call("Features/BeginLoad", view="staff")["load"]
    with pytest.raises(AssertionError, match="being loaded"):
        root.run(*grant)
    root.call("Features/EndLoad", view="staff", load=load)
    earlier = stored()
    root.run(*grant)
    assert "schema version" in root.fails(409, "Features/ApplyCatalog", views=[earlier], expected_version=2)
    assert stored() != earlier
    root.call("Features/ApplyCatalog", views=[earlier], expected_version=3)
    assert stored() == earlier


@pytest.mark.parametrize("last_day", [2, 3], ids=["simultaneous", "successive"])
def test_a_denied_prediction_records_no_events(teams: Teams, last_day: int) -> None:
    engineer, name = teams.engineer, f"orders{last_day}"
    teams.risk.apply(cards("ads"))
    engineer.apply(
        covey.Entity(name="buyer", join_keys={"card_id": "string"}),
        covey.FeatureView(name=name, entity="buyer", columns=[Column("amount", "float64")]),
        FeatureService(name=name, views=[Selection(name)]),
        Deployment(name=name, model="pay", version=1),
    )
    events = [CARD | {"amount": 5.0, "event_time": f"2026-01-0{day}T00:00:00Z"} for day in (2, last_day)]
    teams.risk.apply(cards())
    with pytest.raises(covey.PermissionDeniedError, match=MISSING_GRANT):
        engineer.predict(name, events, record=name)
    teams.risk.apply(cards("ads"))
    teams.risk.delete("share", "cards", force=True)
    with pytest.raises(covey.PermissionDeniedError, match="no longer shared"):
        engineer.predict(name, events, record=name)
    teams.risk.apply(covey.Share(view="cards", projects=["ads"]))
    assert engineer.features(name, CARD)[f"{name}__amount"].to_pylist() == [None]
    # A model that reads no masked column needs no grant.
    teams.risk.apply(cards())
    engineer.apply(Deployment(name="by_age", model="age", version=1))
    engineer.predict("by_age", events, record=name)
    assert engineer.features(name, CARD)[f"{name}__amount"].to_pylist() == [5.0]


def test_a_denied_canary_records_no_events(teams: Teams) -> None:
    engineer, rollout = teams.engineer, covey.Rollout(steps=[(0.5, None)])
    teams.risk.apply(cards("ads"))
    engineer.apply(
        covey.Entity(name="buyer", join_keys={"card_id": "string"}),
        covey.FeatureView(name="sales", entity="buyer", columns=[Column("amount", "float64")]),
        FeatureService(name="sales", views=[Selection("sales")]),
        teams.model("canary", "cards__age", "champion"),
        Deployment(name="canary", model="canary", alias="champion", rollout=rollout),
    )
    engineer.apply(teams.model("canary", "cards__salary", "champion"))
    keys = [{"card_id": f"k{number}"} for number in range(40)]
    values = {"salary": SALARY, "tier": "gold", "age": AGE}
    teams.risk.push("cards", [key | values for key in keys], event_time="2026-01-01")
    wait_until(lambda: SALARY / 10 in set(engineer.predict("canary", keys).to_pandas()["prediction"]))
    teams.risk.apply(cards())
    events = [key | {"amount": 5.0, "event_time": f"2026-01-0{day}"} for day in (2, 3) for key in keys]
    with pytest.raises(covey.PermissionDeniedError, match=MISSING_GRANT):
        engineer.predict("canary", events, record="sales")
    assert set(engineer.features("sales", keys)["sales__amount"].to_pylist()) == {None}


def test_a_declaration_and_an_alias_move_on_different_nodes_see_each_other(
    shell: Shell, tmp_path: Path
) -> None:
    populate(shell, 2)
    endpoints = [endpoint_in(shell, number) for number in (1, 2)]
    with connect_in(shell, 1) as client:
        client.apply(cards(), FeatureService(name="reach", views=[Selection("cards")]))
        for feature in ("cards__age", "cards__salary"):
            client.apply(tenth(tmp_path, "raced", feature))
        client.apply(Deployment(name="raced", model="raced", version=1))
    root = Caller(endpoints[0], "").create_token("root", "admin")
    root.run("auth", "enable")
    token = root.create_token("engineer", "engineer").token
    first, second = (Caller(endpoint, token) for endpoint in endpoints)
    with ThreadPoolExecutor(2) as pool:
        for attempt in range(20):
            alias = {"model": "raced", "alias": f"a{attempt}"}
            first.call("Registry/SetAlias", **alias, version=1)
            changes = [
                pool.submit(
                    first.send, "covey.v1.Serving/ApplyDeployment", {"spec": {"name": "raced", **alias}}
                ),
                pool.submit(second.send, "covey.v1.Registry/SetAlias", {**alias, "version": 2}),
            ]
            assert sorted(change.result()[0] for change in changes) == [200, 403]
            first, second = second, first
