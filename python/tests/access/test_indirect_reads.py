"""Operations are authorized and audited for all that they read, and pipelines and jobs act as their owner."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Any

import pandas as pd
import pytest
from google.protobuf.json_format import ParseDict
from support.callers import Caller
from support.launcher import cli, wait_until

import covey
from covey import Column, FeatureService, Selection
from covey.registry import artifacts
from covey.wire import registry_pb2 as registry

pytestmark = pytest.mark.filterwarnings("ignore:.*null in every example")

SALARY = "cards__salary"
CARDS = pd.DataFrame(
    [{"card_id": f"c{card}", "salary": 20_000.0 + card * 3_000, "partner": "c0"} for card in range(20)]
)
VISITS = pd.DataFrame(
    {
        "visit_id": row,
        "card_id": f"c{row % 20}",
        "pages": float(row % 7),
        "spent": float(row % 20 + row % 7 + row % 3),
        "event_time": pd.Timestamp(2026, 1, row % 27 + 2, tz="UTC"),
    }
    for row in range(600)
)
SPINE = covey.Spine(view="visits", since="2026-01-02", until="2026-01-20")
GRID = replace(SPINE, until="2026-01-05", grid=covey.Grid(period="1d", horizons=[1]))
PLAIN = FeatureService(name="plain", views=[Selection("risk.cards", ["age"])], request={"pages": "float64"})
RICH = replace(PLAIN, name="rich", views=[Selection("risk.cards", ["salary"])])
READ_SERVICES = {"actions": ["read"], "kinds": ["service"], "names": ["*"]}
READ_VIEWS = {**READ_SERVICES, "kinds": ["view"]}
WORK = {
    "actions": ["read", "write", "alter", "predict"],
    "kinds": ["dataset", "artifact", "job", "model", "pipeline", "deployment"],
    "names": ["*"],
}


@dataclass(frozen=True)
class Team:
    """The default project, with which `risk` shares its cards. Only the admin may read PII."""

    root: Caller
    admin: covey.Client
    engineer: covey.Client

    def grant(self, role: str, *grants: object) -> None:
        self.root.call("Access/ApplyRole", role={"name": role, "grants": grants})

    def member(self, name: str, *grants: object) -> Caller:
        self.grant(name, *grants)
        return self.root.create_token(name, name)

    def audited(self, by: str) -> set[tuple[str, str, str]]:
        records = json.loads(self.root.run("audit", "list", "--by", by, "--output", "json"))
        return {(it["operation"], it["object"], it["outcome"]) for it in records}


def retraining(name: str) -> covey.Pipeline:
    return covey.Pipeline(
        name=name,
        model=name,
        alias="champion",
        dataset=name,
        algorithm="linear_regression",
        holdout="5d",
        gate=covey.Gate("rmse"),
        cooldown="0s",
    )


def dataset(name: str, service: str = "rich") -> covey.Dataset:
    return covey.Dataset(name=name, service=service, spine=SPINE, label="spent")


def run(client: covey.Client, name: str) -> Any:
    client.start_pipeline(name, as_of="2026-01-29")
    return client.wait_for_pipeline(name)


def salaries(client: covey.Client, name: str) -> set[float]:
    return set(client.dataset(name).to_pandas()[SALARY].dropna())


@pytest.fixture(scope="module")
def team(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Team]:
    directory = tmp_path_factory.mktemp("indirect") / "node"
    with covey.start(directory, timeout=60, options=["--allow-job-commands"]) as client:
        assert client.node
        token = cli(client, "token", "create", "root", "--role", "admin")["token"]
        root = Caller(client.node.endpoint, token)
        root.call("Projects/ApplyProject", project={"name": "risk"})
        private = [Column("salary", "float64", pii=True), Column("partner", "string", pii=True)]
        columns = [*private, Column("born", "timestamp", pii=True), Column("age", "float64")]
        with covey.connect(root.endpoint, project="risk", timeout=60) as risk:
            risk.apply(
                covey.Entity(name="card", join_keys={"card_id": "string"}),
                covey.FeatureView(name="cards", entity="card", columns=columns),
            )
            risk.push(
                "cards", CARDS.assign(age=CARDS.index % 3, born=VISITS.event_time), event_time="2026-01-01"
            )
        root.call("Projects/ShareView", share={"view": "risk.cards", "projects": ["default"]})
        columns = [Column("card_id", "string"), Column("pages", "float64"), Column("spent", "float64")]
        client.apply(
            covey.Entity(name="visit", join_keys={"visit_id": "int64"}),
            covey.FeatureView(name="visits", entity="visit", columns=columns),
            covey.FeatureView(name="scores", entity="visit", columns=[Column("prediction", "float64")]),
            FeatureService(name="pages", views=[Selection("visits", ["pages"])]),
            PLAIN,
            RICH,
        )
        client.push("visits", VISITS)
        client.apply(
            dataset("legacy"), retraining("legacy"), dataset("simple", "plain"), retraining("simple")
        )
        client.apply(replace(PLAIN, name="growing"), dataset("growing", "growing"), retraining("growing"))
        cli(client, "auth", "enable", "--token", token)
        with root.connect() as admin, root.create_token("eve", "engineer", "default").connect() as engineer:
            yield Team(root, admin, engineer)


def test_a_grid_needs_its_view_and_is_audited(team: Team) -> None:
    grid = covey.Dataset(name="grid", service="pages", spine=GRID, label="spent")
    with team.member("analyst", WORK, READ_SERVICES).connect() as analyst:
        for spine in (SPINE, GRID):
            with pytest.raises(covey.PermissionDeniedError, match="read view/visits"):
                analyst.apply(replace(grid, spine=spine))
        team.grant("analyst", WORK, READ_SERVICES, READ_VIEWS)
        analyst.apply(grid)
        expected = {("build dataset", "view/visits", "denied"), ("read view", "view/visits", "done")}
        wait_until(lambda: expected <= team.audited("analyst"))
        team.grant("analyst", WORK, {"actions": ["write"], "kinds": ["view"], "names": ["scores"]})
    pipeline = {"name": "forecast", "predict": {"deployment": "any", "grid": "grid", "into": "scores"}}
    other = team.root.create_token("forecaster", "analyst")
    assert "read view/visits" in other.fails(403, "Monitoring/ApplyPipeline", pipeline=pipeline)


def test_a_run_masks_what_its_owner_may_not_read_regardless_of_who_starts_it(team: Team) -> None:
    team.engineer.apply(dataset("spend"), retraining("spend"))
    assert run(team.admin, "spend")["stage"] == "promoted"
    assert salaries(team.engineer, "spend") == salaries(team.engineer, "spend-holdout") == set()
    team.engineer.apply(covey.Deployment(name="spend", model="spend", alias="champion"))
    predictions = team.engineer.predict("spend", CARDS[["card_id"]].assign(pages=1.0))["prediction"]
    assert len(set(predictions.to_pylist())) == 1
    assert run(team.engineer, "spend")["stage"] == "kept"


def test_a_run_has_the_current_permissions_of_its_owner(team: Team) -> None:
    # Neither reading the dataset nor writing the holdout set is needed.
    own = [
        {"actions": ["write"], "kinds": ["dataset"], "names": ["paid"]},
        {"actions": ["alter"], "kinds": ["model", "pipeline"], "names": ["paid"]},
        READ_SERVICES,
    ]
    column = {**READ_SERVICES, "kinds": ["column"]}
    team.admin.apply(dataset("paid"))
    with team.member("payroll", *own, READ_VIEWS, column).connect() as owner:
        owner.apply(retraining("paid"))
    assert run(team.engineer, "paid")["stage"] == "promoted"
    assert salaries(team.admin, "paid") == set(CARDS.salary)
    wait_until(lambda: ("read column", f"column/risk.{SALARY}", "done") in team.audited("payroll"))
    for kept, missing in ((column, "view/visits"), (READ_VIEWS, f"column/risk.{SALARY}")):
        team.grant("payroll", *own, kept)
        with pytest.raises(covey.StateError, match=f"may not read {missing}"):
            run(team.admin, "paid")


def test_a_pipeline_needs_the_inputs_of_its_dataset(team: Team) -> None:
    with team.member("scheduler", WORK, READ_SERVICES).connect() as scheduler:
        with pytest.raises(covey.PermissionDeniedError, match="read view/visits"):
            scheduler.apply(replace(retraining("borrowed"), dataset="legacy"))
        scheduler.apply(replace(retraining("legacy"), seed=1))


def test_another_users_pipeline_cannot_be_pointed_at_hidden_columns(team: Team) -> None:
    service, pipeline = replace(PLAIN, name="trusted"), retraining("trusted")
    excluding = replace(retraining("excluding"), dataset="legacy", exclude=[SALARY])
    team.admin.apply(service, dataset("trusted", "trusted"), pipeline, excluding)
    changes: list[Any] = [
        replace(pipeline, dataset="legacy"),
        replace(excluding, exclude=[]),
        replace(retraining("legacy"), model="mine"),
        dataset("trusted", "rich"),
        replace(RICH, name="trusted"),
    ]
    for change in changes:
        with pytest.raises(covey.PermissionDeniedError, match=f"read column/risk.{SALARY}"):
            team.engineer.apply(change)
    team.engineer.apply(service, replace(pipeline, seed=3))
    assert team.engineer.rebuild_dataset("trusted") == 2


def test_another_users_pipeline_gains_no_hidden_column_from_a_first_build(team: Team) -> None:
    team.admin.apply(dataset("early", "plain"), retraining("early"))
    with pytest.warns(UserWarning, match="does not exist"):
        team.admin.apply(replace(retraining("early"), dataset="late"))
    with pytest.raises(covey.PermissionDeniedError, match=f"read column/risk.{SALARY}"):
        team.engineer.apply(dataset("late"))
    # The service could change while this build runs.
    with pytest.raises(covey.PermissionDeniedError, match="chooses its inputs"):
        team.engineer.apply(dataset("late", "plain"))
    team.admin.apply(dataset("late", "plain"))
    assert team.engineer.rebuild_dataset("late") == 2


def test_choosing_a_pipelines_dataset_needs_all_columns_that_it_may_read(team: Team) -> None:
    team.admin.apply(dataset("aimed", "plain"), retraining("aimed"))
    team.engineer.apply(dataset("harmless", "plain"))
    member = team.root.create_token("aimer", "engineer", "default")
    # Each of these may get a version with salaries at any time.
    for name, target in (("aimed", "harmless"), ("aimed", "harmless-holdout"), ("simple", "building")):
        with pytest.raises(covey.PermissionDeniedError, match=r"chooses its inputs.*covey owner transfer"):
            team.engineer.apply(replace(retraining(name), dataset=target))
    member.run("owner", "transfer", "pipeline/aimed")
    team.engineer.apply(replace(retraining("aimed"), dataset="harmless"))


def test_a_holdout_set_does_not_choose_the_inputs_of_another_users_pipeline(team: Team) -> None:
    team.admin.apply(dataset("feeder-holdout", "plain"), retraining("feeder-holdout"))
    team.engineer.apply(dataset("feeder"), retraining("feeder"))
    with pytest.raises(covey.StateError, match="would choose the inputs of pipeline `feeder-holdout`"):
        run(team.engineer, "feeder")
    assert SALARY not in team.admin.dataset("feeder-holdout").to_pandas()


def test_replacing_a_pipelines_code_needs_all_columns_that_it_may_read(team: Team) -> None:
    jobs = {"actions": ["run"], "kinds": ["job"], "names": ["*"]}
    coder = team.member("coder", WORK, READ_SERVICES, READ_VIEWS, jobs)
    team.admin.apply(dataset("coded", "plain"))
    program = {"command": ["true"], "role": "coder"}
    names = dict.fromkeys(("name", "model", "dataset", "alias"), "coded")
    pipeline = {**names, "holdout_micros": 1_000_000, "gate_metric": "rmse", "run": program}
    for caller in (team.root, coder):
        caller.call("Monitoring/ApplyPipeline", pipeline=pipeline)
    changes: list[dict[str, Any]] = [{"command": ["false"]}, {"environment": {"PYTHONPATH": "mine"}}]
    for change in changes:
        changed = {**pipeline, "run": {**program, **change}}
        for name in ("coded", "simple"):
            denial = coder.fails(403, "Monitoring/ApplyPipeline", pipeline={**changed, "name": name})
            assert "chooses its inputs or code" in denial
        coder.call("Monitoring/ApplyPipeline", pipeline={**changed, "name": "own-code"})


def test_a_pipeline_without_an_owner_does_not_mask_a_new_column_silently(team: Team) -> None:
    team.admin.apply(replace(RICH, name="growing"))
    with pytest.raises(covey.StateError, match=f"new feature `{SALARY}`.*build dataset `growing`"):
        run(team.admin, "growing")
    team.admin.rebuild_dataset("growing")
    assert run(team.admin, "growing")["stage"] == "promoted"
    assert salaries(team.admin, "growing") == set(CARDS.salary)


def test_a_denied_column_of_the_champion_is_explained(team: Team) -> None:
    team.engineer.apply(dataset("crowned"), retraining("crowned"))
    team.admin.train("legacy", algorithm="linear_regression", model="crowned", alias="champion")
    cause = f"{SALARY}, which a run needs to evaluate the champion, model `crowned@champion`.*move the alias"
    with pytest.raises(covey.StateError, match=cause):
        run(team.engineer, "crowned")
    heir = team.root.create_token("heir", "engineer", "default")
    assert re.search(cause, heir.fails(403, "Access/TransferOwner", objects=["pipeline/crowned"]))


def test_a_shared_views_project_sees_reads_through_a_service(team: Team) -> None:
    with team.member("builder", WORK, READ_SERVICES, READ_VIEWS).connect() as builder:
        builder.apply(dataset("seen", "plain"))
    with team.root.create_token("runner", "builder").connect() as runner:
        runner.apply(retraining("seen"))
    run(team.admin, "seen")
    risk = replace(team, root=team.root.create_token("watcher", "auditor", "risk"))
    read = ("read view", "view/risk.cards", "done")
    wait_until(lambda: read in risk.audited("builder") & risk.audited("runner"))


def test_an_alias_gives_a_deployer_no_service_that_it_may_not_read(team: Team) -> None:
    team.admin.train("simple@1", algorithm="linear_regression", model="awaited", alias="live")
    team.admin.train("legacy", algorithm="linear_regression", model="awaited", exclude=[SALARY])
    waiter = team.member("waiter", WORK, {**READ_SERVICES, "names": ["plain"]})
    live = {"name": "live", "model": "awaited", "alias": "live"}
    team.root.call("Serving/ApplyDeployment", spec=live)
    assert "any service" in waiter.fails(403, "Serving/ApplyDeployment", spec={**live, "alias": "next"})
    waiter.call("Serving/ApplyDeployment", spec={**live, "name": "next", "alias": "next"})
    for caller, alias in ((waiter, "live"), (team.root, "next")):
        denial = caller.fails(403, "Registry/SetAlias", model="awaited", alias=alias, version=2)
        assert "`token:waiter` may not read service/rich" in denial
    team.root.call("Registry/SetAlias", model="awaited", alias="next", version=1)
    team.root.call("Registry/SetAlias", model="awaited", alias="live", version=2)


def test_another_users_pipeline_gains_no_hidden_column_from_a_deletion(team: Team) -> None:
    for service in ("rich", "plain"):
        team.engineer.apply(dataset("stacked", service))
    team.admin.apply(retraining("stacked"))
    member = team.root.create_token("tidy", "engineer", "default")
    assert SALARY in member.fails(403, "Definitions/DeleteDataset", name="stacked", version=2)
    member.call("Definitions/DeleteDataset", name="stacked", version=1)


def test_another_users_pipeline_gains_no_hidden_column_from_a_view(team: Team) -> None:
    columns = [Column("items", "float64"), Column("tip", "float64", pii=True)]
    view = covey.FeatureView(name="bills", entity="visit", columns=columns)
    team.admin.apply(view, FeatureService(name="bills", views=[Selection("bills")]))
    team.admin.push("bills", VISITS[["visit_id"]].assign(items=1.0, tip=2.0), event_time="2026-01-01")
    team.admin.apply(dataset("bills", "bills"), replace(retraining("bills"), exclude=["bills__tip"]))
    largest = covey.Aggregate(column="tip", function="max", window="30d")
    with pytest.raises(covey.PermissionDeniedError, match="read column/bills__tip"):
        team.engineer.apply(replace(view, aggregates=[largest]))
    team.engineer.apply(replace(view, aggregates=[replace(largest, column="items")]))


def test_a_pipeline_without_an_owner_keeps_its_columns_and_gains_none(team: Team) -> None:
    assert run(team.engineer, "legacy")["stage"] == "promoted"
    assert salaries(team.admin, "legacy") == set(CARDS.salary)
    team.engineer.apply(dataset("simple", "rich"))
    assert run(team.engineer, "simple")["stage"] == "promoted"
    assert salaries(team.engineer, "simple") == set()
    team.admin.train("legacy", algorithm="linear_regression", model="simple", alias="champion")
    with pytest.raises(covey.StateError, match=f"cannot be evaluated, because its input `{SALARY}`"):
        run(team.engineer, "simple")


def test_training_on_an_unmasked_set_must_exclude_its_hidden_columns(team: Team) -> None:
    options: dict[str, Any] = {"algorithm": "linear_regression", "model": "copied"}
    uses: list[dict[str, Any]] = [{}, {"exclude": [SALARY], "weight_column": SALARY}]
    for use in uses:
        with pytest.raises(covey.PermissionDeniedError, match=f"`{SALARY}` has personal data"):
            team.engineer.train("legacy", **options, **use)
    assert team.engineer.train("legacy", exclude=[SALARY], **options).version == 1


def test_a_profile_does_not_have_the_hash_of_a_set_with_hidden_columns(team: Team) -> None:
    team.engineer.train("legacy", algorithm="linear_regression", model="profiled", exclude=[SALARY])
    files = team.root.call("Registry/GetVersion", model="profiled", number=1)["spec"]["artifacts"]
    (file,) = (it for it in files if it["name"] == "profile.json")
    download = artifacts.download(ParseDict(file, registry.Artifact()))
    profile = team.engineer._connection.run(download)  # noqa: SLF001 (no public method returns this file)
    assert json.loads(profile)["training"]["spec"]
    assert team.admin.dataset("legacy").sha256.encode() not in profile


def test_a_hidden_column_cannot_select_examples_or_features(team: Team) -> None:
    def by(key: str) -> Selection:
        return Selection("risk.cards", ["age"], role="other", keys={"card_id": key})

    chained = FeatureService(
        name="chained", views=[Selection("risk.cards", ["partner"]), by("cards__partner")]
    )
    with pytest.raises(covey.PermissionDeniedError, match=r"read column/risk\.cards__partner"):
        team.engineer.apply(chained)
    team.admin.apply(chained)
    team.engineer.apply(replace(chained, request={"pages": "float64"}))
    team.engineer.apply(FeatureService(name="keyed", views=[by("partner")]))
    for timestamp, column in ((None, "partner"), ("born", "born")):
        spine = replace(SPINE, view="risk.cards", since="2026-01-01", timestamp=timestamp)
        with pytest.raises(covey.PermissionDeniedError, match=f"spine column `{column}`"):
            team.engineer.apply(covey.Dataset(name="keyed", service="keyed", spine=spine))


def test_another_users_pipeline_cannot_be_made_to_join_by_a_hidden_column(team: Team) -> None:
    service = FeatureService(name="aged", views=PLAIN.views)
    spine = replace(SPINE, view="risk.cards", since="2026-01-01")
    examples = covey.Dataset(name="aged", service="aged", spine=spine, label="age")
    team.admin.apply(service, examples, retraining("aged"))
    with pytest.raises(covey.PermissionDeniedError, match=r"read column/risk\.cards__partner"):
        team.engineer.apply(
            covey.Entity(name="partner", join_keys={"partner": "string"}),
            covey.FeatureView(name="mirror", entity="partner", columns=[Column("same", "string")]),
            replace(service, views=[Selection("mirror")]),
        )


def test_deploying_needs_the_service_only_if_the_caller_would_get_its_features(team: Team) -> None:
    team.admin.train("simple@1", algorithm="linear_regression", model="served")
    spec = {"name": "served", "model": "served", "version": 1}
    curious = team.member("curious", WORK)
    assert "read service/plain" in curious.fails(403, "Serving/ApplyDeployment", spec=spec)
    assert curious.send("v2/repository/models/served/load", {})[0] == 403
    releaser = team.member("releaser", {**WORK, "actions": ["alter"]}, {**READ_SERVICES, "kinds": ["model"]})
    for caller in (releaser, curious):
        caller.call("Serving/ApplyDeployment", spec=spec)


@pytest.mark.parametrize("kind", ["custom", "training"])
def test_a_running_job_fails_when_its_owner_is_revoked(team: Team, kind: str) -> None:
    endless = {"n_estimators": 10_000, "num_leaves": 20, "learning_rate": 0.0001}
    specs = {
        "custom": {"run": {"command": ["sleep", "600"]}},
        "training": {
            "dataset": "legacy",
            "model": "endless",
            "algorithm": "gradient_boosting_regression",
            "parameters": endless,
        },
    }
    team.root.create_token(kind, "admin").call("Training/SubmitJob", id=kind, spec=specs[kind])

    def job() -> Any:
        return team.root.call("Training/GetJob", id=kind)

    wait_until(lambda: job()["state"] != "JOB_STATE_PENDING")
    team.root.call("Access/RevokeToken", name=kind)
    wait_until(lambda: job()["state"] != "JOB_STATE_RUNNING")
    assert job()["state"] == "JOB_STATE_FAILED"
    assert "revoked" in job()["reason"]
