"""Outputs and retrieval read a service revision of their own, and the model keeps its inputs.

A card pays 1 at noon of every day, so a sum over whole days equals its number of days.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from datetime import datetime, timedelta, timezone
from pathlib import Path
from typing import Any

import pytest
from support.launcher import cli, enable_auth, wait_for

import covey
from covey import Aggregate, Column, FeatureService, FeatureView, Output, Selection

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")
START = datetime.now(timezone.utc).replace(hour=0, minute=0, second=0, microsecond=0) - timedelta(days=40)
AT = START + timedelta(days=35)
REQUEST = {"card": "c1", "shop": "bad", "event_time": AT}


@dataclass
class Project:
    """A model that returns a card's 30-day sum. Its view, service and deployment have the same name."""

    client: covey.Client
    name: str

    def __post_init__(self) -> None:
        client, name = self.client, self.name
        self.spend, self.shops = f"{name}__spend", f"{name}_shops"
        self.blocked = f"{self.shops}__blocked"
        client.apply(*(covey.Entity(name=it, join_keys={it: "string"}) for it in ("card", "shop")))
        self.declare("30d")
        days = [START + timedelta(days=it) for it in range(39)]
        noons = [it + timedelta(hours=12) for it in days]
        client.push(name, {"card": "c1", "amount": 1.0, "event_time": noons})
        examples = {"card": "c1", "event_time": days, "y": [float(min(it, 30)) for it in range(39)]}
        client.build_dataset(name, examples, service=name, label="y")
        self.train()

    def train(self) -> None:
        name = self.name
        self.client.train(name, algorithm="linear_regression", model=name, alias="live", exclude=["twice"])

    def declare(self, window: str) -> None:
        name, spend = self.name, Aggregate("amount", "sum", window, name="spend")
        self.client.apply(
            FeatureView(
                name=name,
                entity="card",
                stream=f"{name}_events",
                columns=[Column("amount", "float64")],
                aggregates=[spend],
            ),
            FeatureService(
                name=name, views=[Selection(name, ["spend"])], transformations={"twice": f"2 * {self.spend}"}
            ),
        )

    def add_shops(self, *, pii: bool = False) -> None:
        """Declares another service, which also has a block list."""
        columns = [Column("blocked", "bool", pii=pii), Column("note", "string", nullable=True)]
        views = [Selection(self.shops, ["blocked"]), Selection(self.name, ["spend"])]
        self.client.apply(
            FeatureView(name=self.shops, entity="shop", columns=columns),
            FeatureService(name=self.shops, views=views),
        )
        self.client.push(self.shops, {"shop": ["bad", "good"], "blocked": [True, False], "event_time": START})

    def deployment(self, **fields: Any) -> covey.Deployment:
        name, outputs = self.name, [Output("seen", self.spend), Output("doubled", "twice")]
        base = covey.Deployment(
            name=name, model=name, alias="live", outputs=outputs, rules_service=name, log_predictions=True
        )
        return replace(base, **fields)

    def block(self, **fields: Any) -> None:
        outputs = [Output("seen", self.spend), Output("stop", self.blocked)]
        self.client.apply(self.deployment(rules_service=self.shops, outputs=outputs, **fields))

    def predict(self, *columns: str, **options: Any) -> tuple[Any, ...]:
        (row,) = self.client.predict(self.name, REQUEST, features=True, **options)
        assert (row[self.spend], round(row["prediction"])) == (30, 30)
        return tuple(row[it] for it in columns)


def test_rules_follow_an_edit_when_they_are_applied_and_can_be_taken_back(client: covey.Client) -> None:
    project = Project(client, "edited")
    client.apply(project.deployment())
    project.declare("2d")
    assert project.predict("seen", "doubled") == (30, 60)
    assert "apply the deployment again" in str(cli(client, "doctor"))
    assert [it.action for it in client.plan(project.deployment())] == ["update"]
    client.apply(project.deployment())
    assert [it.action for it in client.plan(project.deployment())] == ["unchanged"]
    assert project.predict("seen", "doubled", "edited__spend#rules", "twice") == (2, 4, 2, 60)
    project.declare("5d")
    cli(client, "deploy", "edited", "--queue-limit", 50)
    assert project.predict("seen") == (2,)
    client.apply(project.deployment(rules_revision=1))
    assert project.predict("seen", "doubled") == (30, 60)
    with pytest.raises(covey.NotFoundError, match="edited@9"):
        client.apply(project.deployment(rules_revision=9))


def test_without_the_setting_rules_keep_the_revision_of_the_model(client: covey.Client) -> None:
    project = Project(client, "released")
    project.declare("2d")
    with pytest.warns(UserWarning, match="set `rules_service`"):
        client.apply(project.deployment(rules_service=None))
    assert project.predict("seen") == (30,)


@pytest.mark.parametrize("kind", ["single", "ensemble"])
def test_every_route_reads_a_new_view_by_a_new_key(client: covey.Client, kind: str) -> None:
    project = Project(client, kind)
    project.declare("2d")
    project.add_shops()
    average = covey.Average([(covey.Member(kind, version=1), 1.0)])
    project.block(average=average if kind == "ensemble" else None)
    rows = {**REQUEST, "shop": ["bad", "good", "new"]}
    for scored in (
        client.predict(kind, rows),
        client.predict(kind, rows, row_by_row=True),
        client.predict_all(kind, rows, progress=False),
        client.predict(kind, {**rows, "amount": [1.0, 2.0, 3.0]}, record=f"{kind}_events"),
    ):
        found = [(round(it["prediction"]), it["seen"], it["stop"]) for it in scored]
        assert found == [(30, 2, True), (30, 2, False), (30, 2, None)]
    with pytest.raises(covey.InvalidError, match="shop"):
        client.predict(kind, {"card": "c1"})


def test_a_raw_request_cannot_pass_the_input_of_the_model_to_a_rule(client: covey.Client) -> None:
    project = Project(client, "given")
    project.declare("2d")
    client.apply(project.deployment(outputs=[Output("seen", project.spend)]))
    with pytest.raises(covey.InvalidError, match="given__spend#rules"):
        client.predict("given", {project.spend: 30.0}, raw=True)
    (row,) = client.predict("given", {project.spend: 30.0, "given__spend#rules": 2.0}, raw=True)
    assert (round(row["prediction"]), row["seen"]) == (30, 2)


def test_both_sides_of_a_rollout_have_the_same_rules(client: covey.Client) -> None:
    project = Project(client, "canary")
    project.declare("2d")
    project.add_shops()
    project.block(rollout=covey.Rollout([(0.5, None)], by=["shop"]))
    client.predict("canary", REQUEST)
    project.declare("7d")
    examples = {"card": "c1", "event_time": [START + timedelta(days=it) for it in range(8)], "y": range(8)}
    client.build_dataset("canary", examples, service="canary", label="y")
    project.train()
    rows = {**REQUEST, "shop": [f"s{it}" for it in range(40)]}
    found = wait_for(
        lambda: {(round(it["prediction"]), it["seen"]) for it in client.predict("canary", rows)},
        lambda it: len(it) > 1,
    )
    assert found == {(30, 2), (7, 2)}


def test_retrieval_filters_by_features_that_the_model_lacks(client: covey.Client) -> None:
    project = Project(client, "ranked")
    project.declare("2d")
    project.add_shops()
    retrieval = covey.Retrieval(item="shop", filter=f"not {project.blocked} and {project.spend} = 2")
    client.apply(project.deployment(outputs=[], retrieval=retrieval, rules_service=project.shops))
    found = client.recommend("ranked", {"card": "c1"}, candidates=["bad", "good"], as_of=AT)
    assert (found.items, [round(it["score"]) for it in found]) == (["good"], [30])


def test_the_data_of_a_rule_cannot_be_dropped_or_deleted(client: covey.Client) -> None:
    project = Project(client, "needed")
    project.add_shops()
    project.block()
    client.delete("service", project.shops)
    note = Column("note", "string", nullable=True)
    with pytest.raises(covey.StateError, match="deployment `needed`"):
        client.apply(FeatureView(name=project.shops, entity="shop", columns=[note]))
    with pytest.raises(covey.StateError, match="deployment `needed`"):
        client.delete("view", project.shops)
    assert project.predict("stop") == (True,)
    client.apply(project.deployment())
    client.delete("view", project.shops)


def test_a_training_set_has_the_logged_transformations_of_a_rule(client: covey.Client) -> None:
    project = Project(client, "logged")
    formulas = {"twice": "2 * tip", "more": "twice + 1"}
    client.apply(FeatureService(name="tips", request={"tip": "float64"}, transformations=formulas))
    client.apply(project.deployment(rules_service="tips", outputs=[Output("total", "more")]))
    client.predict("logged", {**REQUEST, "tip": 4.0}, ids=["tipped"])
    for service, expected in (("logged", (60, None)), ("tips", (8, 9))):
        client.apply(covey.Dataset(f"{service}_log", service, covey.Spine(deployment="logged")))
        (row,) = client.dataset(f"{service}_log").to_pylist()
        assert (row["twice"], row.get("more")) == expected


def test_the_features_and_lookup_keys_of_a_rule_are_in_use(client: covey.Client) -> None:
    project = Project(client, "used")
    project.add_shops()
    views = [Selection("homes"), Selection(project.shops, keys={"shop": "homes__usual"})]
    client.apply(FeatureView("homes", "card", {"usual": str}), FeatureService(project.shops, views=views))
    project.block()
    # A model's features count once a replica has loaded it.
    wait_for(client.usage, lambda usage: any(it["view"] == "used" and it["deployments"] for it in usage))
    used = {(it["view"], it["feature"]) for it in client.usage() if "used" in it["deployments"]}
    assert used == {("used", "spend"), ("homes", "usual"), (project.shops, "blocked")}
    assert [it["feature"] for it in client.usage(project.shops, unused=True)] == ["note"]


def test_a_request_column_cannot_have_two_types(client: covey.Client) -> None:
    project = Project(client, "typed")
    client.apply(FeatureService(name="numbered", request={"card": "int64"}))
    with pytest.raises(covey.InvalidError, match="`card` is int64, but string"):
        client.apply(project.deployment(rules_service="numbered", outputs=[Output("odd", "card % 2")]))


def test_masking_and_erasure_cover_the_features_of_former_rules(tmp_path: Path) -> None:
    with covey.start(tmp_path / "node", timeout=60) as client:
        project = Project(client, "private")
        project.add_shops(pii=True)
        hidden = FeatureService(
            name="hidden", views=[Selection(project.shops)], transformations={"twice": project.blocked}
        )
        client.apply(hidden, project.deployment(rules_service="hidden"))
        assert project.predict("doubled", "twice#rules", ids=["erased"]) == (True, True)
        tokens = enable_auth(client, engineer="engineer")
        assert client.node
        with (
            covey.connect(client.node.endpoint, token=tokens["engineer"]) as engineer,
            covey.connect(client.node.endpoint, token=tokens["root"]) as root,
        ):
            columns = ("doubled", "twice#rules", project.blocked, "seen")
            (row,) = engineer.predict("private", {**REQUEST, "shop": "good"}, features=True, ids=["kept"])
            assert [row[it] for it in columns] == [None, None, None, 30]
            root.apply(project.deployment(rules_service=None))
            logged = engineer.prediction_log("private", flush=True)
            assert [[row.get(it) for it in columns] for row in logged] == [[None, None, None, 30]] * 2
            root.erase({"shop": ["bad"]})
            assert [(it["id"], it["doubled"]) for it in root.prediction_log("private")] == [("kept", False)]
