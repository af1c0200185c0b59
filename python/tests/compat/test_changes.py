"""Changed definitions combined with ensembles, pipelines, bulk loads, PII and upgrades."""

from __future__ import annotations

import json
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

import pandas as pd
import pytest
from support.launcher import cli, enable_auth, run, wait_until
from support.releases import unpack_binary
from support.scenarios.risk_model import (
    CAPS,
    CARDS,
    DATASET,
    LIVE,
    PAYMENTS,
    PERCENT,
    ROWS,
    SERVICE,
    deploy_first_version,
    scores,
    train,
)

import covey
from covey import Column


@pytest.fixture
def live(tmp_path: Path) -> Iterator[covey.Client]:
    """A client for a new node that serves version 1."""
    with covey.start(tmp_path / "node", timeout=60) as client:
        deploy_first_version(client)
        yield client


def test_a_plan_names_the_impact_and_a_deployed_version_keeps_its_inputs(live: covey.Client) -> None:
    before = scores(live)
    service, dataset = live.plan(PERCENT, DATASET)
    assert service.fields == {
        "transformations[used].expression": ("amount / cards__cap", "100 * amount / cards__cap")
    }
    assert (service.deployments, service.stale_datasets, dataset.action) == (["risk"], ["risk@1"], "update")
    with pytest.raises(covey.StateError, match=r"deployment `risk`.*column `age`"):
        live.apply(replace(CARDS, columns=CARDS.columns[:1]))
    renamed = replace(
        CARDS, ttl="1d", columns=[Column("age", "int64"), Column("top", "float64", renamed_from="cap")]
    )
    live.apply(renamed, replace(SERVICE, transformations={"used": "cards__top"}), atomic=True)
    assert scores(live) == before
    cli(live, "dataset", "verify", "risk@1")
    live.push("cards", CAPS, event_time="2024-12-01", replace=True)
    cli(live, "feature", "service", "remove", "risk")
    assert scores(live) == before
    assert ("model/risk@1", "revision/risk@1") in live.lineage("column/cards.top")


def test_revisions_are_not_mixed_in_ensembles_or_prediction_logs(live: covey.Client) -> None:
    live.predict("risk", ROWS[:50], ids=range(50))
    cli(live, "drift", "flush", "risk")
    live.apply(PERCENT, DATASET)
    average = covey.Average([(covey.Member("risk", version=train(live)), 1.0)])
    with pytest.raises(covey.InvalidError, match="conflicting definitions"):
        live.apply(covey.Deployment(name="both", model="risk", version=1, average=average))
    with pytest.warns(UserWarning, match="`used`"):
        live.apply(covey.Dataset(name="log", service="risk", spine=covey.Spine(deployment="risk")))
    logged = live.dataset("log").to_pandas()
    assert logged.used.isna().all()
    assert sorted(logged.amount) == sorted(ROWS.amount[:50])


def test_a_pipeline_evaluates_the_champion_with_its_own_revision(live: covey.Client) -> None:
    pipeline = covey.Pipeline(
        name="again",
        model="risk",
        alias="live",
        dataset="risk",
        algorithm="gradient_boosting",
        parameters={"n_estimators": 10},
        holdout="5d",
        gate=covey.Gate("auc", 0.1),
        cooldown="1h",
    )
    live.apply(PERCENT, pipeline)
    cli(live, "pipeline", "start", "again", "--as-of", "2025-01-25")
    wait_until(lambda: cli(live, "pipeline", "runs", "again")[0]["stage"] in ("kept", "promoted", "failed"))
    # With the new definition the champion's AUC would be near 0.5, and the candidate would win.
    assert cli(live, "pipeline", "runs", "again")[0]["stage"] == "kept"


def test_a_version_that_needs_another_column_takes_over_only_when_promoted(live: covey.Client) -> None:
    before = scores(live)
    live.apply(replace(SERVICE, request={"amount": "float64", "fee": "float64"}), DATASET)
    train(live, "live")
    wait_until(lambda: "needs the column `fee`" in json.dumps(cli(live, "doctor")))
    assert scores(live) == before
    cli(live, "rollout", "retry", "risk")
    wait_until(lambda: live.predict("risk", ROWS[:1]).version == 2)
    assert [live.rollback("risk"), live.rollback("risk")] == [1, 1]
    assert scores(live) == before


def test_a_rollback_returns_to_the_version_that_served_last(live: covey.Client) -> None:
    assert [train(live, "live"), live.rollback("risk"), train(live, "live")] == [2, 1, 3]
    # Version 3 first replaces version 1, and then version 2.
    live.set_alias("risk", "live", 2)
    live.set_alias("risk", "live", 3)
    assert live.rollback("risk") == live.predict("risk", ROWS[:1]).version == 2


def test_a_version_takes_over_if_callers_have_the_column_that_it_adds(live: covey.Client) -> None:
    live.apply(replace(SERVICE, request={"amount": "float64", "fee": "float64"}), DATASET)
    assert live.predict("risk", ROWS[:1]).version == 1
    train(live, "live")
    wait_until(lambda: live.predict("risk", ROWS[:1]).version == 2)


def test_a_shadow_is_compared_with_its_own_revision(live: covey.Client) -> None:
    live.apply(replace(LIVE, rollout=covey.Rollout(steps=[(0, None)])))
    live.apply(PERCENT, DATASET)
    train(live, "live")
    wait_until(lambda: scores(live) and cli(live, "rollout", "status", "risk").get("asked"))
    # Trees do not depend on the scale of a feature.
    assert cli(live, "rollout", "status", "risk")["difference"] < 0.01


def test_added_columns_can_be_filled_in_any_order(live: covey.Client) -> None:
    added = [Column(name, "int64", nullable=True) for name in ("b", "c")]
    live.apply(
        replace(CARDS, columns=[*CARDS.columns, *added], aggregates=[covey.Aggregate("age", "sum", "7d")])
    )
    for values in ({"c": 2}, {"b": 1}, {}, {"b": 1, "c": 2}):
        live.push("cards", CAPS.assign(**values), event_time="2024-12-01")
    (row,) = live.features("risk", {"id": 0, "amount": 1.0}, as_of="2024-12-02").to_pylist()
    assert (row["cards__b"], row["cards__c"], row["cards__age_sum_7d"]) == (1, 2, 3)


def test_ties_in_a_spine_are_reported_or_kept(live: covey.Client) -> None:
    live.push("payments", ROWS[:10].assign(amount=1.0))
    with pytest.warns(UserWarning, match=r"view `payments` has new or changed rows \(10\)"):
        assert live.apply(DATASET)[0].version == 1
    with pytest.warns(UserWarning, match="10 spine rows"):
        assert live.rebuild_dataset("risk") == 2
    live.apply(replace(DATASET, spine=replace(DATASET.spine, keep_ties=True)))
    assert [len(live.dataset("risk", version)) for version in (1, 2, 3)] == [336, 336, 346]


def test_pii_stays_masked_under_the_former_name_of_a_column(live: covey.Client) -> None:
    assert live.node
    live.apply(
        replace(CARDS, columns=[CARDS.columns[0], Column("years", "int32", pii=True, renamed_from="age")])
    )
    engineer = enable_auth(live, engineer="engineer")["engineer"]
    with covey.connect(live.node.endpoint, token=engineer) as client:
        assert client.predict("risk", ROWS[:1], features=True)["cards__age"].to_pylist() == [None]
        with pytest.raises(covey.PermissionDeniedError, match="cards__age"):
            client.dataset("risk")
        with pytest.raises(covey.PermissionDeniedError):
            client.apply(
                replace(CARDS, columns=[CARDS.columns[0], Column("open", "int32", renamed_from="years")])
            )


def test_dead_letters_stay_masked_after_their_pii_column_is_dropped(live: covey.Client) -> None:
    secret = Column("secret", "int64", nullable=True, max=999, pii=True)
    live.apply(replace(CARDS, columns=[*CARDS.columns, secret]))
    with pytest.warns(UserWarning, match="12345"):
        live.push("cards", CAPS[:2].assign(secret=[1, 12345]), event_time="2024-12-02")
    live.apply(CARDS)
    admin, engineer = enable_auth(live, admin="admin", engineer="engineer").values()
    for token, is_visible in ((admin, True), (engineer, False)):
        assert (
            "12345" in json.dumps(cli(live, "feature", "dead-letters", "cards", "--token", token))
        ) == is_visible


def test_a_deleted_namespace_and_its_view_come_back_empty(client: covey.Client) -> None:
    for _ in range(2):
        client.apply(
            covey.Namespace(name="scratch"),
            covey.Entity(name="scratch", namespace="scratch", join_keys={"id": "int64"}),
            replace(CARDS, name="scratch", entity="scratch"),
        )
        assert client.push("scratch", CAPS, event_time="2024-12-01").accepted == len(CAPS)
        with pytest.raises(covey.StateError, match="used by entity `scratch`"):
            client.delete("namespace", "scratch")
        for kind in ("view", "entity", "namespace"):
            client.delete(kind, "scratch")


@pytest.mark.full
def test_the_upgrade_pins_existing_versions(tmp_path: Path) -> None:
    unpack_binary("338050b", tmp_path)
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("COVEY_BINARY", str(tmp_path / "covey"))
        with covey.start(tmp_path / "node", timeout=60) as client:
            deploy_first_version(client)
            before = scores(client)
    with covey.start(tmp_path / "node", timeout=60) as client:
        assert scores(client) == before
        with pytest.warns(UserWarning, match="an edit changes the inputs of deployed models"):
            client.plan(PERCENT)
        with pytest.warns(UserWarning, match="an edit changes the inputs of deployed models"):
            client.apply(covey.FeatureService(name="early", request={"amount": "float64"}))
        cli(client, "upgrade", "finalize")
        assert client.apply(PERCENT, DATASET)[1].version == 2
        assert scores(client) == before
        cli(client, "dataset", "verify", "risk@1")


def test_float32_features_are_compared_with_constants_at_their_precision(client: covey.Client) -> None:
    view = covey.FeatureView(
        name="rates",
        entity="rated",
        columns=[Column("x", "float32")],
        aggregates=[
            covey.Aggregate("x", "count", "1d", where="x = 0.1", name="hits"),
            covey.Aggregate("x", "max", "1d", name="top"),
            covey.Aggregate("x", "last_n", "1d", count=2, name="recent"),
        ],
    )
    conditions = [
        "rates.x = 0.1",
        "not rates.x != 0.1",
        "rates.x <= 0.1",
        "not 0.1 < rates.x",
        "rates.x in (0.3, 0.1)",
        "rates.x between 0 and 0.1",
        "-rates.x = -0.1",
        "coalesce(rates.x, 0) = 0.1",
        "nullif(rates.x, 0.1) is null",
        "case rates.x when 0.1 then true else false end",
        "rates.top = 0.1",
        "contains(rates.recent, 0.1)",
        "rates.hits = 1",
    ]
    checks = {f"check_{index}": text for index, text in enumerate(conditions)}
    service = covey.FeatureService(name="rates", views=[covey.Selection("rates")], transformations=checks)
    client.apply(covey.Entity(name="rated", join_keys={"id": "int64"}), view, service)
    client.push("rates", pd.DataFrame({"id": [0, 1], "x": [0.1, 0.2]}), event_time="2025-01-01")
    client.apply(replace(view, columns=[Column("x", "float64")]))
    client.push("rates", pd.DataFrame({"id": [2], "x": [0.1]}), event_time="2025-01-01")
    assert client.plan(service)[0].action == "unchanged"
    rows = client.features("rates", pd.DataFrame({"id": [0, 1, 2]}), as_of="2025-01-01T12:00:00Z")
    for name, text in checks.items():
        assert rows[name].to_pylist() == [True, False, True], text


def test_a_plan_warns_that_a_shorter_retention_deletes_rows(live: covey.Client, tmp_path: Path) -> None:
    def warnings(fields: str) -> Any:
        (tmp_path / "cards.yaml").write_text(
            f"kind: FeatureView\nname: cards\nentity: card\n{fields}\n"
            "columns: [{name: cap, type: float64}, {name: age, type: int32}]\n"
        )
        return cli(live, "plan", "-f", str(tmp_path / "cards.yaml"))[0]["warnings"]

    cli(live, "deploy", "remove", "risk")
    live.apply(replace(CARDS, ttl="90d"), DATASET)
    train(live)
    assert warnings("ttl: 80d") == []
    assert warnings("ttl: 90d\nretention: 100d") == [
        "rows older than 100d will be permanently deleted, except each entity's current row",
        "datasets that cannot be verified or rebuilt once their rows are deleted: risk@1, risk@2",
        # Version 1 is pinned to the definition without a TTL.
        "model versions that can no longer serve: risk@1",
        "model versions that cannot predict as of times whose rows are deleted: risk@2",
    ]
    (change,) = live.plan(replace(CARDS, ttl="90d", retention="100d"))
    assert change.warnings == warnings("ttl: 90d\nretention: 100d")


def test_a_source_reports_a_rename_target_that_its_view_no_longer_has(tmp_path: Path) -> None:
    lake = tmp_path / "lake"
    lake.mkdir()
    with covey.start(tmp_path / "node", timeout=60, options=["--allow-source", str(lake)]) as client:
        client.apply(covey.Entity(name="card", join_keys={"id": "int64"}), CARDS)
        source = covey.Source(
            name="lake", view="cards", address=str(lake), rename={"years": "age"}, every="1s"
        )
        client.apply(source)
        client.apply(replace(CARDS, columns=CARDS.columns[:1]))
        error = "`rename` targets column `age`, which view `cards` no longer has"
        wait_until(lambda: error in json.dumps(cli(client, "source", "list")))
        wait_until(lambda: error in json.dumps(cli(client, "doctor")))
        (lake / "_rows.csv").write_text("id,cap,years,event_time\n1,100,3,2025-01-01T00:00:00Z\n")
        (lake / "_rows.csv").rename(lake / "rows.csv")
        client.apply(CARDS)
        wait_until(lambda: cli(client, "source", "list")[0]["rows"] == 1)
        wait_until(lambda: not cli(client, "source", "list")[0]["trouble"])
        assert "source/lake" not in json.dumps(cli(client, "doctor"))


def test_a_build_fails_if_its_view_is_deleted_meanwhile(tmp_path: Path) -> None:
    rows = pd.concat([ROWS.assign(event_time=ROWS.event_time + pd.Timedelta(seconds=it)) for it in range(50)])
    with covey.start(tmp_path / "node", timeout=60) as client, ThreadPoolExecutor(1) as pool:
        client.apply(covey.Entity(name="card", join_keys={"id": "int64"}), CARDS, PAYMENTS, SERVICE)
        client.push("cards", CAPS, event_time="2024-12-01")
        client.push("payments", rows.reset_index(drop=True))
        build = pool.submit(client.apply, DATASET)
        # Pinning the revision is the first step of a build.
        wait_until(lambda: build.done() or "revision/risk@1" in dict(client.lineage()))
        with suppress(covey.StateError):
            client.delete("view", "payments")
        if "dataset/risk@1" not in dict(client.lineage()):
            assert isinstance(build.exception(), covey.Error)
            assert "dataset/risk@1" not in dict(client.lineage())
        elif build.exception() is None:
            # The build won the race.
            built = client.dataset("risk").to_pandas()
            assert (len(built), built.used.isna().sum()) == (336 * 50, 0)


def test_promoting_a_version_that_cannot_load_warns(live: covey.Client, tmp_path: Path) -> None:
    def artifacts() -> set[Path]:
        return {path for path in (tmp_path / "node" / "artifacts").rglob("*") if path.is_file()}

    stepwise = replace(LIVE, rollout=covey.Rollout([(0, "1h")]))
    live.apply(stepwise)
    earlier = artifacts()
    version = live.train("risk", algorithm="logistic_regression", model="risk").version
    for path in artifacts() - earlier:
        path.unlink()
    live.apply(replace(stepwise, alias=None, version=version))
    wait_until(lambda: "intact copy" in live.rollout("risk")["waits_for"])
    assert "intact copy" in cli(live, "deploy", "show", "risk")["new_version_not_ready"]
    serving = live.rollout("risk")["stable"]
    promoted = run("rollout", "promote", "risk", "--full", "--output", "json", on=live)
    assert "may not be loaded" in promoted.stderr
    assert "intact copy" in promoted.stderr
    wait_until(lambda: "load_error" in cli(live, "rollout", "status", "risk"))
    for status in (json.loads(promoted.stdout), cli(live, "rollout", "status", "risk")):
        assert (status["answering_version"], status["version_not_loaded"]) == (serving, version)
        assert "intact copy" in status["load_error"]
