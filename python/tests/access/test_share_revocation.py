"""A revoked share stops every kind of dependent with the reason, and sharing again restores them."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from dataclasses import dataclass

import pandas as pd
import pytest
from sklearn.linear_model import LinearRegression
from support.callers import Caller, alerts, attempt
from support.launcher import enable_auth, wait_until
from support.manual import commands

import covey
from covey import Column, Selection

SHARE = covey.Share(view="cards", projects=["ads", "web"])
REASON = "`risk.cards`, which is no longer shared with `ads`"
CARD, DAY = {"card_id": [1]}, "2025-01-01"
SPINE = pd.DataFrame({**CARD, "event_time": pd.Timestamp("2025-02-01", tz="UTC")})
# The services `reach` and `chained`, a training set, a model version, three deployments, a monitor and two
# pipelines.
DEPENDENTS = 10


@dataclass(frozen=True)
class Teams:
    root: Caller
    owner: Caller
    member: Caller
    risk: covey.Client
    ads: covey.Client


def define_dependents(ads: covey.Client) -> None:
    age = Selection("risk.cards", ["age"])
    looked_up = Selection("risk.cards", ["age"], keys={"card_id": "users__card"})
    columns = [Column("card", "int64"), Column("taste", "vector(2)")]
    ads.apply(
        covey.Entity(name="card", join_keys={"card_id": "int64"}),
        covey.Entity(name="user", join_keys={"user_id": "int64"}),
        covey.FeatureView(name="users", entity="user", columns=columns),
        covey.FeatureView(name="bids", entity="card", columns=[Column("bid", "float64")]),
        covey.FeatureView(name="scores", entity="card", columns=[Column("prediction", "float64")]),
        covey.FeatureService(name="reach", views=[age]),
        covey.FeatureService(name="pinned", views=[age]),
        covey.FeatureService(name="chained", views=[Selection("users", ["card"]), looked_up]),
        covey.FeatureService(name="own", views=[Selection("bids"), Selection("users")]),
    )
    ads.push("users", {"user_id": [1], "card": [1], "taste": [[1.0, 0.0]]}, event_time=DAY)
    ads.push("bids", {**CARD, "bid": [3.0]}, event_time=DAY)
    for service, feature in (("pinned", "cards__age"), ("own", "bids__bid")):
        rows = pd.DataFrame({feature: [0.0, 1.0, 2.0]})
        model = LinearRegression().fit(rows, 2 * rows[feature])
        ads.log_model(model, name=service, service=service, example=rows)
    ads.build_dataset("kept", SPINE, service="reach")
    nearest = covey.Nearest(view="risk.cards", column="embedding", query="users__taste", count=1)
    retrieval = covey.Retrieval(item="card_id", sources=[nearest])
    ads.apply(
        # Only the model's revision reads the view now.
        covey.FeatureService(name="pinned", views=[Selection("bids")]),
        covey.Deployment(name="live", model="pinned", version=1),
        covey.Deployment(name="guarded", model="pinned", version=1, fallback=covey.Fallback(value=0.0)),
        covey.Deployment(name="own", model="own", version=1),
        covey.Deployment(name="similar", model="own", version=1, retrieval=retrieval),
        covey.Monitor(name="live", deployment="live", window="1h"),
    )
    ads.apply(
        covey.Pipeline(name="by_input", predict=covey.Predict("own", entities="risk.cards", into="scores")),
        covey.Pipeline(name="by_model", predict=covey.Predict("live", entities="bids", into="scores")),
    )


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Teams]:
    with covey.start(tmp_path_factory.mktemp("revocation") / "node", timeout=60) as client:
        assert client.node
        client.apply(*(covey.Project(name=name) for name in ("risk", "ads", "web")))
        root = Caller(client.node.endpoint, enable_auth(client)["root"])
        owner, member = root.create_token("risk", "admin", "risk"), root.create_token("ads", "admin", "ads")
        with owner.connect() as risk, member.connect() as ads:
            columns = [Column("age", "float64"), Column("embedding", "vector(2)")]
            entity = covey.Entity(name="card", join_keys={"card_id": "int64"})
            risk.apply(entity, covey.FeatureView(name="cards", entity="card", columns=columns), SHARE)
            risk.push("cards", {**CARD, "age": [21.0], "embedding": [[1.0, 0.0]]}, event_time=DAY)
            define_dependents(ads)
            yield Teams(root, owner, member, risk, ads)


@pytest.fixture
def teams(cluster: Teams) -> Teams:
    cluster.risk.apply(SHARE)
    return cluster


def build(ads: covey.Client) -> object:
    built = ads.build_dataset("built", SPINE, service="reach").to_pandas()
    ads.delete("dataset", "built")
    return list(built["cards__age"])


def run(ads: covey.Client, name: str) -> object:
    return [ads.wait_for_pipeline(name, ads.start_pipeline(name)["number"])["rows"]]


USES: dict[str, tuple[Callable[[covey.Client], object], float]] = {
    "service": (lambda ads: ads.features("reach", CARD)["cards__age"].to_pylist(), 21),
    "lookup": (lambda ads: ads.features("chained", {"user_id": 1})["cards__age"].to_pylist(), 21),
    "cached prediction": (lambda ads: ads.predict("live", CARD)["prediction"].to_pylist(), 42),
    "fallback": (lambda ads: ads.predict("guarded", CARD)["prediction"].to_pylist(), 42),
    "batch prediction": (lambda ads: ads.predict_all("live", SPINE)["prediction"].to_pylist(), 42),
    "search": (lambda ads: ads.recommend("similar", {"user_id": 1}).items, 1),
    "dataset build": (build, 21),
    "pipeline input": (lambda ads: run(ads, "by_input"), 1),
    "pipeline model": (lambda ads: run(ads, "by_model"), 1),
}


def test_the_owner_sees_the_number_of_dependents_and_can_revoke_anyway(teams: Teams) -> None:
    assert teams.risk.get("share", "cards")["dependents"] == DEPENDENTS
    assert teams.ads.get("share", "risk.cards")["dependents"] is None
    shown = json.loads(teams.owner.run("project", "show", "risk", "--output=json"))
    assert shown["shares"][0]["dependents"] == DEPENDENTS
    code, error = attempt(teams.owner, "delete", "share", "cards")
    assert (code, f"{DEPENDENTS} dependents" in error, "reach" in error) == (1, True, False)
    assert "(hidden)" not in error
    assert attempt(teams.member, "delete", "share", "risk.cards", "--force")[0] == 1
    assert "`hr`" in attempt(teams.owner, "delete", "share", "cards", "--from=ads,hr", "--force")[1]
    assert attempt(teams.owner, "delete", "view", "cards", "--force")[0] == 2
    assert teams.risk.get("share", "cards")["projects"] == ["ads", "web"]

    code, notice = attempt(teams.owner, "delete", "share", "risk.cards", "--from=ads", "--force")
    assert (code, notice.split()[-1]) == (0, str(DEPENDENTS))
    assert teams.risk.get("share", "cards")["projects"] == ["web"]
    assert "revoke share" in teams.root.run("audit", "list", "--object=view/risk.cards")


def test_the_documented_commands_end_a_share(teams: Teams) -> None:
    for command in commands("docs/security/projects.md"):
        teams.owner.run(*command.split()[1:])
    assert teams.risk.get("share", "cards")["projects"] == ["web"]


def test_a_share_ends_only_for_the_named_projects(teams: Teams) -> None:
    with pytest.raises(covey.InvalidError, match="from_projects is empty"):
        teams.risk.delete("share", "risk.cards", from_projects=[], force=True)
    teams.risk.delete("share", "risk.cards", from_projects="web")
    assert teams.risk.get("share", "cards")["projects"] == ["ads"]


@pytest.mark.parametrize("kind", USES)
def test_a_dependent_fails_with_the_reason_until_the_view_is_shared_again(teams: Teams, kind: str) -> None:
    use, expected = USES[kind]
    assert use(teams.ads) == pytest.approx([expected])
    teams.risk.delete("share", "cards", from_projects="ads", force=True)
    with pytest.raises(covey.Error, match=REASON):
        use(teams.ads)
    teams.risk.apply(SHARE)
    assert use(teams.ads) == pytest.approx([expected])


def test_a_revocation_binds_every_caller_and_is_diagnosed(teams: Teams) -> None:
    teams.risk.delete("share", "cards", force=True)
    assert REASON in attempt(teams.root, "feature", "get", "ads.reach", "--row=card_id=1")[1]
    assert REASON in attempt(teams.member, "dataset", "verify", "kept")[1]
    feast = {"feature_service": "reach", "entities": CARD}
    assert REASON in teams.member.send("get-online-features", feast)[1]
    findings = (
        teams.root.call("Cluster/Examine")["findings"] + teams.member.call("Cluster/Examine")["findings"]
    )
    stopped = {each["subject"].removeprefix("ads.") for each in findings if REASON in each["what"]}
    assert {"live", "guarded", "similar"} <= stopped
    assert teams.ads.predict("own", CARD)["prediction"].to_pylist() == pytest.approx([6])
    assert "reach" in teams.ads.list("service")["name"].to_pylist()
    report = teams.owner.run("feature", "erase", "--entity=card_id=1", "--dry-run")
    assert "training set" in report.split("not searched")[0]


def test_stopped_dependents_are_listed_and_raise_alerts(teams: Teams) -> None:
    member, stopped = teams.member, {"live", "guarded", "similar"}

    def states() -> dict[str, str]:
        listed = member.call("Access/ListOwners")["objects"]
        return {it["name"]: it["state"] for it in listed if it["state"] != "active"}

    teams.risk.delete("share", "cards", force=True)
    listed = json.loads(member.run("deploy", "list", "--output=json"))
    assert {it["deployment"] for it in listed if REASON in it["blocked_reason"]} == stopped
    assert REASON in member.run("deploy", "show", "live")
    for wait in ("0s", "1m"):
        code, text = attempt(member, "deploy", "live", "--replicas=1", "--wait", wait)
        assert (code, "`live` is blocked" in text) == (0, True)
    assert states() == dict.fromkeys([*stopped, "by_model"], "blocked") | {"by_input": "paused"}
    advice = [it["next"] for it in member.call("Cluster/Examine")["findings"] if REASON in it["what"]]
    assert len(advice) == len(states())
    assert not any("transfer" in it for it in advice)
    wait_until(lambda: {it.split(".")[-1] for it in alerts(teams.root)} == set(states()))
    teams.risk.apply(SHARE)
    assert (states(), "blocked" in member.run("deploy", "show", "live")) == ({}, False)
    wait_until(lambda: not alerts(teams.root))
