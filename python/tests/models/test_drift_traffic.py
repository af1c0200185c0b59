"""Drift on dependent rows: measured noise, repeated entities, input faults, learned baselines and replay."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
import pytest
from lightgbm import LGBMRegressor
from support.callers import Caller
from support.launcher import cli, wait_for
from support.manual import Shell

import covey
from covey.frame import Frame

INPUTS = ["temperature", "amount", "unused"]
ROWS = 400
# A Thursday, like the start of every weekly window.
SERVED = "2025-05-01"
FAULTS = {1: "unit_change", 2: "stuck_value", 3: "null_jump"}


def traffic(start: str, days: int, seed: int) -> pd.DataFrame:
    """Rows whose temperature varies between days as much as within one."""
    random, day = np.random.default_rng(seed), np.arange(days).repeat(ROWS)
    rows = pd.DataFrame(
        {
            "day": day,
            "event_time": pd.date_range(start, periods=days, tz="UTC")[day] + pd.Timedelta(hours=12),
            "temperature": random.normal(15, 3, days)[day] + random.normal(0, 3, len(day)),
            "amount": random.lognormal(3, 0.5, len(day)),
            "unused": random.normal(size=len(day)),
        }
    )
    return rows.assign(cost=rows["temperature"] + rows["amount"] / 5)


def incidents() -> pd.DataFrame:
    """Two weeks with the `FAULTS` in the amount, one in an unused input on day 4, and a shift on day 5."""
    rows = traffic(SERVED, 14, seed=2)
    rows.loc[rows["day"] == 1, "amount"] *= 100
    rows.loc[rows["day"] == 2, "amount"] = 20.0
    rows.loc[(rows["day"] == 3) & (rows.index % 4 == 0), "amount"] = np.nan
    rows.loc[rows["day"] == 4, "unused"] = np.nan
    rows.loc[rows["day"] == 5, "amount"] *= 1.7
    return rows


def fitted(rows: pd.DataFrame) -> Any:
    return LGBMRegressor(n_estimators=10, verbose=-1).fit(rows[INPUTS].assign(unused=0.0), rows["cost"])


@pytest.fixture(scope="module")
def shop(client: covey.Client) -> covey.Client:
    history = traffic("2025-01-01", 60, seed=1)
    client.apply(covey.FeatureService(name="tr", request=dict.fromkeys(INPUTS, "float64")))
    client.build_dataset(
        "tr", history.rename(columns={"event_time": "at"}), service="tr", label="cost", timestamp="at"
    )
    client.build_dataset("tr_incidents", incidents(), service="tr", label="cost")
    client.train("tr", algorithm="linear_regression", model="tr_trained", alias="live", holdout_fraction=0.2)
    client.log_model(
        fitted(history),
        name="tr_imported",
        alias="live",
        example=history[INPUTS],
        event_times=history["event_time"],
    )
    return client


def serve(client: covey.Client, name: str, model: str, rows: pd.DataFrame, **settings: Any) -> pd.DataFrame:
    client.apply(
        covey.Deployment(name=name, model=model, alias="live"), covey.Monitor(name, name, "1d", **settings)
    )
    for at, day in rows.groupby("event_time"):
        client.predict(name, day.drop(columns="event_time"), as_of=pd.Timestamp(str(at)))
    return by_day(client.drift(name, flush=True))


def by_day(result: Frame) -> pd.DataFrame:
    scores: pd.DataFrame = result.to_pandas()
    return scores.assign(day=(scores["window"] - pd.Timestamp(SERVED, tz="UTC")).dt.days)


def alerted(scores: pd.DataFrame) -> list[int]:
    return sorted(set(scores["day"][scores["window_drifted"]]))


@pytest.mark.parametrize("model", ["tr_trained", "tr_imported"])
def test_faults_and_shifts_alert_but_ordinary_days_do_not(shop: covey.Client, model: str) -> None:
    scores = serve(shop, model, model, incidents())
    assert alerted(scores) == [1, 2, 3, 5]
    broken = scores.dropna(subset="fault")
    assert dict(zip(broken["day"], broken["fault"], strict=True)) == FAULTS
    assert shop.drift_alerts(model)["faults"].to_pylist() == [["amount"]] * 3 + [[]]
    assert set(scores["noise"]) == {"training"}
    assert scores["usual"][scores["feature"] == "temperature"].sum() >= 10
    monitor = covey.Monitor("trial", model, "1d")
    for dataset in (None, "tr_incidents"):
        pd.testing.assert_frame_equal(by_day(shop.replay_drift(monitor, dataset=dataset)), scores)


def test_a_replay_applies_other_settings_and_changes_nothing(shop: covey.Client, shell: Shell) -> None:
    rows = traffic(SERVED, 21, seed=3)
    assert alerted(serve(shop, "tr_replayed", "tr_imported", rows)) == []
    strict = covey.Monitor("trial", "tr_replayed", "1d", ks_threshold=0.3, watch=["temperature"])
    reference = np.sort(traffic("2025-01-01", 60, seed=1)["temperature"])
    ranks = np.searchsorted(reference, np.sort(rows["temperature"].to_numpy().reshape(-1, ROWS))) / len(
        reference
    )
    gaps = np.abs(ranks - np.arange(ROWS) / ROWS).max(axis=1)
    found = set(alerted(by_day(shop.replay_drift(strict))))
    assert set() < set(np.flatnonzero(gaps > 0.33)) <= found <= set(np.flatnonzero(gaps > 0.29))
    weeks = by_day(shop.replay_drift(covey.Monitor("trial", "tr_replayed", "7d"), since="2025-05-02"))
    assert weeks.groupby("day")["rows"].first().to_dict() == {7: 7 * ROWS, 14: 7 * ROWS}

    assert shop.node
    shell.environment["COVEY_ENDPOINT"] = f"http://{shop.node.endpoint}"
    listed = shell.json("covey drift replay tr_replayed --dataset tr_incidents --until 2025-05-03")
    assert [(it["alert"], it["faults"]) for it in listed] == [(False, []), (True, ["amount"])]
    assert len(shop.drift_alerts("tr_replayed")) == 0

    for monitor, message in [
        (covey.Monitor("trial", "tr_replayed", "36h"), "not a multiple of 1d"),
        (covey.Monitor("trial", "tr_replayed", "1s"), "1s is not a window"),
        (covey.Monitor("trial", "tr_replayed", "1d", drift_share=2), "drift_share"),
        (covey.Monitor("trial", "tr_replayed", "1d", watch=["amuont"]), "`amuont` is not an input"),
    ]:
        with pytest.raises(covey.InvalidError, match=message):
            shop.replay_drift(monitor)


@pytest.mark.parametrize(("skip_faults", "day"), [(False, 1), (True, 5)])
def test_a_pipeline_can_skip_faults(shop: covey.Client, tmp_path: Path, skip_faults: bool, day: int) -> None:
    name = f"tr_retrain_{day}"
    columns = [covey.Column(it, "float64") for it in [*INPUTS, "cost"]]
    shop.apply(
        covey.Entity(name=name, join_keys={"order": "int64"}),
        covey.FeatureView(name=name, entity=name, columns=columns),
    )
    shop.push(name, traffic("2025-04-20", 2, seed=4).drop(columns="day").reset_index(names="order"))
    spine = covey.Spine(view=name, since="2025-04-01", until=SERVED)
    shop.apply(
        covey.Dataset(name=name, service="tr", spine=spine, label="cost"),
        covey.Pipeline(
            name,
            model="tr_trained",
            alias="next",
            dataset=name,
            algorithm="linear_regression",
            holdout="1d",
            gate=covey.Gate("rmse"),
            cooldown="30d",
            skip_faults=skip_faults,
        ),
    )
    assert alerted(serve(shop, name, "tr_trained", incidents(), pipeline=name)) == [1, 2, 3, 5]
    first = min(shop.pipeline_runs(name), key=lambda run: run["number"])
    assert first["as_of"] == pd.Timestamp(SERVED, tz="UTC") + pd.Timedelta(days=day + 1)

    (tmp_path / "rule.yaml").write_text(f"{{kind: AlertRule, name: {name}, watch: drift, of: {name}}}")
    shop.apply(tmp_path / "rule.yaml")
    # A unit change, then a shift.
    for start, factor, is_skipped in [("2025-05-15", 100, skip_faults), ("2025-05-16", 1.7, False)]:
        rows = traffic(start, 1, seed=8)
        serve(shop, name, "tr_trained", rows.assign(amount=rows["amount"] * factor), pipeline=name)
        alert = notification(shop, name, start)
        assert alert["details"].get("skipped_pipeline") == (name if is_skipped else None)
        assert (f"pipeline `{name}` does not retrain" in alert["what"]) == is_skipped


def notification(client: covey.Client, deployment: str, day: str) -> Any:
    """Waits until a deployment's alert is about this day's window."""
    assert client.node
    caller = Caller(client.node.endpoint, token="")

    def raised() -> list[Any]:
        rules = caller.call("Alerting/ListAlertRules")["rules"]
        alerts = [it for rule in rules for it in rule.get("raised", []) if day in it["what"]]
        return [it for it in alerts if it["details"]["deployment"] == deployment]

    return wait_for(raised, bool, poll=0.2)[0]


def test_a_small_reference_warns_and_is_replaced_by_the_first_windows(client: covey.Client) -> None:
    history, rows = traffic("2025-01-01", 5, seed=1), traffic(SERVED, 10, seed=5)
    client.log_model(fitted(history), name="tr_small", alias="live", example=history[INPUTS].head())
    rows.loc[rows["day"].isin([2, 9]), "amount"] *= 100
    with pytest.warns(UserWarning, match="has 5 rows, fewer than 200"):
        scores = serve(client, "tr_small", "tr_small", rows)
    assert list(scores.groupby("day")["status"].first()) == ["no_reference"] * 7 + [
        "stable",
        "stable",
        "drifted",
    ]
    bins = client.drift_distribution("tr_small", "amount").to_pandas()
    assert bins["reference_rows"].sum() == 8 * ROWS


def test_a_small_reference_shows_a_gross_change_but_not_ordinary_days(client: covey.Client) -> None:
    history = traffic("2025-01-01", 5, seed=1)
    example = history[INPUTS].head(60)
    client.log_model(fitted(history), name="tr_gross", alias="live", example=example)
    rows = traffic(SERVED, 4, seed=5)
    rows.loc[rows["day"] == 2, "amount"] += 5 * example["amount"].std()
    with pytest.warns(UserWarning, match="has 60 rows, fewer than 200"):
        scores = serve(client, "tr_gross", "tr_gross", rows)
    statuses = list(scores.groupby("day")["status"].first())
    assert statuses == ["no_reference", "no_reference", "drifted", "no_reference"]
    assert len(client.drift_alerts("tr_gross")) == 1


def test_explicit_thresholds_apply_to_a_small_reference(client: covey.Client) -> None:
    history, rows = traffic("2025-01-01", 5, seed=1), traffic(SERVED, 9, seed=5)
    client.log_model(fitted(history), name="tr_explicit", alias="live", example=history[INPUTS].head(100))
    rows["amount"] *= 100
    with pytest.warns(UserWarning, match="has 100 rows, fewer than 200, so small changes"):
        scores = serve(client, "tr_explicit", "tr_explicit", rows, psi_threshold=0.2, watch=["amount"])
    assert alerted(scores) == list(range(9))
    pd.testing.assert_frame_equal(by_day(client.replay_drift("tr_explicit")), scores)


def test_noise_is_learned_for_a_reference_without_timestamps(client: covey.Client) -> None:
    history, rows = traffic("2025-01-01", 60, seed=1), traffic(SERVED, 21, seed=6)
    client.log_model(fitted(history), name="tr_untimed", alias="live", example=history[INPUTS])
    rows.loc[rows["day"] == 20, "amount"] = 20.0
    scores = serve(client, "tr_untimed", "tr_untimed", rows)
    before, after = scores[scores["day"] < 7], scores[scores["day"] >= 7]
    assert before["noise"].isna().all()
    assert len(alerted(before)) >= 4
    assert (set(after["noise"]), alerted(after)) == ({"learned"}, [20])


def test_event_times_are_one_timestamp_per_example_row(client: covey.Client) -> None:
    rows = traffic(SERVED, 1, seed=1)
    for times, message in [
        (rows["event_time"][:3], "has 3 values"),
        (rows["day"], "not a column of timestamps"),
    ]:
        with pytest.raises(covey.InvalidError, match=message):
            client.log_model(fitted(rows), name="tr_invalid", example=rows[INPUTS], event_times=times)


def test_repeated_customers_count_once_per_visit(client: covey.Client) -> None:
    random, count = np.random.default_rng(7), 5000
    customers = pd.DataFrame({"tr_customer": range(count), "age": random.normal(45, 12, count)})
    entity = covey.Entity(name="tr_customer", join_keys={"tr_customer": "int64"})
    service = covey.FeatureService(name="tr_visits", views=[covey.Selection("tr_visits", ["age"])])
    client.apply(entity, covey.infer_view(customers, name="tr_visits", entity=entity), service)
    client.push("tr_visits", customers, event_time="2025-01-01")
    examples = customers.rename(columns={"age": "y"}).assign(event_time=pd.Timestamp("2025-02-01", tz="UTC"))
    client.build_dataset("tr_visits", examples, service="tr_visits", label="y")
    client.train("tr_visits", algorithm="linear_regression", model="tr_visits", alias="live")
    visitors = [*random.choice(count, 500), *random.choice(np.flatnonzero(customers["age"] > 45), 100)]
    days = pd.date_range(SERVED, periods=6, tz="UTC")
    rows = pd.DataFrame({"tr_customer": np.repeat(visitors, 10), "event_time": days.repeat(1000)})
    scores = serve(client, "tr_visits", "tr_visits", rows)
    assert alerted(scores) == [5]
    assert scores["effective_rows"].between(70, 135).all()
    client.build_dataset("tr_visited", rows, service="tr_visits")
    replayed = client.replay_drift(covey.Monitor("trial", "tr_visits", "1d"), dataset="tr_visited")
    pd.testing.assert_frame_equal(by_day(replayed), scores)


def store_orders(start: str, days: int, seed: int) -> pd.DataFrame:
    """Orders from the same 80 stores on every day. Each store has one distance."""
    rows = traffic(start, days, seed)
    rows = pd.concat([rows, rows], ignore_index=True)
    store = np.arange(len(rows)) % 80
    rows = rows.assign(tr_order=rows.index + seed * 100_000, tr_store=store, distance=100.0 + store)
    rows["late"] = rows["distance"] + 20 * rows["unused"] > 140
    return rows[["tr_order", "event_time", "tr_store", "distance", "late"]]


def test_a_canary_is_a_sample_of_entities_and_deleted_versions_are_not_replayed(shop: covey.Client) -> None:
    events = shop.events(
        "tr_orders", store_orders("2025-04-01", 10, seed=1), id="tr_order", time="event_time"
    )
    farthest = events.by("tr_store")["distance"].max("lifetime").alias("farthest")
    data = events.training_set([events["distance"], farthest], label="late")
    endpoint = data.train().deploy("tr_canary", monitor="1d", rollout=covey.Rollout([(0.5, "1h")]))
    data.train(seed=1).deploy("tr_canary")
    rows = store_orders(SERVED, 4, seed=2).drop(columns="late")
    rows.loc[rows["event_time"] == rows["event_time"].max(), "distance"] *= 100
    for _, day in rows.groupby("event_time"):
        endpoint.score(day)
    scores = by_day(shop.drift("tr_canary", flush=True))
    assert alerted(scores) == [3]
    assert scores["effective_rows"].between(20, 80).all()
    broken = scores[(scores["day"] == 3) & (scores["feature"] == "distance")]
    assert list(broken["fault"]) == ["unit_change"] * 2
    pd.testing.assert_frame_equal(by_day(shop.replay_drift("tr_canary")), scores)
    with pytest.raises(covey.InvalidError, match="`tr_incidents@1` has no column"):
        shop.replay_drift("tr_canary", dataset="tr_incidents")

    endpoint.delete()
    events.delete()
    shop.apply(covey.Deployment(name="tr_canary", model="tr_trained", alias="live"))
    assert len(shop.replay_drift(covey.Monitor("trial", "tr_canary", "1d"))) == 0


@pytest.fixture(scope="module")
def depots(client: covey.Client) -> pd.DataFrame:
    """One day's requests from 12 depots, for two versions of a model whose input is the depot's area."""
    name = "tr_depot"
    areas = pd.DataFrame({name: range(12), "area": 100.0 + np.arange(12)})
    entity = covey.Entity(name=name, join_keys={name: "int64"})
    service = covey.FeatureService(name=name, views=[covey.Selection(name, ["area"])])
    client.apply(entity, covey.infer_view(areas, name=name, entity=entity), service)
    client.push(name, areas, event_time="2025-01-01")
    rows = pd.DataFrame({name: np.arange(12).repeat(200), "event_time": pd.Timestamp(SERVED, tz="UTC")})
    client.build_dataset(name, rows.assign(y=rows[name] / 2), service=name, label="y")
    for seed in (1, 2):
        client.train(name, algorithm="linear_regression", model=name, seed=seed)
    return rows


def test_a_canary_with_few_entities_raises_no_alert(client: covey.Client, depots: pd.DataFrame) -> None:
    name, rollout = "tr_few", covey.Rollout([(0.5, "1h")])
    client.set_alias("tr_depot", "live", 1)
    client.apply(covey.Deployment(name=name, model="tr_depot", alias="live", rollout=rollout))
    keys = depots[["tr_depot"]].drop_duplicates()
    client.predict(name, keys)
    client.set_alias("tr_depot", "live", 2)
    wait_for(lambda: {client.predict(name, keys[it : it + 1]).version for it in range(12)}, {1, 2}.issubset)
    client.apply(covey.Monitor(name, name, "1d"))
    client.predict(name, depots, as_of="event_time")
    scores = by_day(client.drift(name, flush=True, until="2025-05-02"))
    assert (set(scores["version"]), set(scores["status"])) == ({1, 2}, {"stable"})
    # One row per depot, but two depots can share a hash bucket.
    assert list(scores["effective_rows"]) == pytest.approx(list(scores["rows"] / 200), abs=1)


def test_a_replay_reports_a_result_that_late_rows_of_another_version_change(
    client: covey.Client, depots: pd.DataFrame
) -> None:
    name, is_early = "tr_late", depots["tr_depot"] % 4 == 0
    client.apply(covey.Deployment(name=name, model="tr_depot", version=1), covey.Monitor(name, name, "1d"))
    client.predict(name, depots[is_early], as_of="event_time")
    assert alerted(by_day(client.drift(name, flush=True))) == [0]
    assert [it["differs"] for it in cli(client, "drift", "replay", name)] == [False]
    client.apply(covey.Deployment(name=name, model="tr_depot", version=2))
    wait_for(lambda: client.predict(name, depots[["tr_depot"]][:1]).version, lambda version: version == 2)
    client.predict(name, depots[~is_early], as_of="event_time")
    client.drift(name, flush=True)
    with pytest.warns(UserWarning, match="differs for 1 of 2 windows"):
        assert alerted(by_day(client.replay_drift(name, until="2025-05-02"))) == []
    listed = cli(client, "drift", "replay", name, "--until", "2025-05-02")
    assert [(it["version"], it["differs"]) for it in listed] == [(1, True), (2, False)]
