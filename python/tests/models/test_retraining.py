"""The retraining loop on the server: the gate's power, retests, the cooldown and the protections."""

from __future__ import annotations

import uuid

import numpy as np
import pandas as pd
import pytest
from scipy import stats
from sklearn.linear_model import LogisticRegression
from sklearn.metrics import log_loss
from support.launcher import wait_for, wait_until

import covey

START = pd.Timestamp("2026-01-01", tz="UTC")
INPUTS = ["a", "b", "c"]


def day(number):
    return START + pd.Timedelta(days=number)


def traffic(days, per_day):
    random = np.random.default_rng(0)
    rows = pd.DataFrame(random.normal(size=(days * per_day, 3)), columns=INPUTS)
    times = START + pd.to_timedelta(rows.index * 86_400 // per_day, unit="s")
    return rows.assign(id=rows.index, event_time=times)


def labeled(rows, logits):
    chances = np.random.default_rng(1).random(len(rows))
    return rows.assign(y=(chances < 1 / (1 + np.exp(-logits))).astype(float))


def between(rows, since, until):
    return rows[(rows.event_time >= day(since)) & (rows.event_time < day(until))].reset_index(drop=True)


class Loop:
    """A view, service, dataset, model, deployment, monitor and pipeline of one name."""

    def __init__(self, client, rows, algorithm="logistic_regression"):
        self.client = client
        self.algorithm = algorithm
        self.name = name = f"loop_{uuid.uuid4().hex[:8]}"
        client.apply(
            covey.Entity(name, {"id": "int64"}),
            covey.FeatureView(name, name, columns=dict.fromkeys([*INPUTS, "y"], "float64")),
            covey.FeatureService(name, request=dict.fromkeys(INPUTS, "float64")),
        )
        client.push(name, rows)
        client.apply(covey.Dataset(name, name, covey.Spine(name, since=day(0), until=day(14)), label="y"))

    def train(self, *exclude):
        settings = {"algorithm": self.algorithm, "model": self.name, "alias": "live"}
        self.client.train(self.name, dataset_version=1, exclude=exclude, **settings)

    def declare(self, window="7d", **settings):
        name = self.name
        settings = {"holdout": "7d", "gate": covey.Gate("log_loss"), "cooldown": "0s", **settings}
        self.client.apply(
            covey.Deployment(name, name, alias="live"),
            covey.Pipeline(
                name, model=name, alias="live", dataset=name, algorithm=self.algorithm, **settings
            ),
            covey.Monitor(name, name, window, pipeline=name),
        )

    def run(self, as_of, **options):
        number = self.client.start_pipeline(self.name, as_of=day(as_of), **options)["number"]
        return self.client.wait_for_pipeline(self.name, number)

    def alert(self, rows):
        self.client.predict(self.name, rows[[*INPUTS, "event_time"]], ids=rows.id)
        self.client.drift(self.name, flush=True)
        return self.client.drift_alerts(self.name).to_pylist()[-1]

    def wait(self, number):
        wait_until(lambda: len(self.client.pipeline_runs(self.name)) >= number)
        return self.client.wait_for_pipeline(self.name, number)

    def serving(self):
        return self.client.predict(self.name, dict.fromkeys(INPUTS, 0.0)).version


def test_a_storm_on_which_the_candidate_wins_by_more_does_not_keep_it_out(client):
    runs = []
    for storm in (0, 5):
        rows = traffic(21, 200)
        rows["b"] += storm * (rows.event_time.dt.floor("D") == day(17))
        loop = Loop(client, labeled(rows, rows.a + 0.7 * rows.b - 1))
        loop.train("b")
        loop.declare()
        runs.append(loop.run(21))
    assert [it["stage"] for it in runs] == ["promoted", "promoted"]
    calm, stormy = (it["champion_metric"] - it["candidate_metric"] for it in runs)
    assert stormy > 2 * calm


def test_the_second_alert_learns_the_drift_and_the_third_says_why_it_starts_nothing(client):
    rows = traffic(35, 48)
    rows = labeled(rows, rows.a)
    rows["a"] += 2 * (rows.event_time >= day(14))
    loop = Loop(client, between(rows, 0, 28))
    loop.train()
    loop.declare(cooldown="14d")
    assert loop.wait(loop.alert(between(rows, 14, 21))["run"])["stage"] == "kept"
    second = loop.wait(loop.alert(between(rows, 21, 28))["run"])
    assert (second["stage"], second["cause"]) == ("promoted", "drift")
    third = loop.alert(between(rows, 28, 35).eval("a = a + 2"))
    assert third["run"] is None
    assert third["skip_reason"] == f"the pipeline is cooling down after run {second['number']}"


def with_daily_gains(gains):
    """From day 14, a model that reads `b` has an absolute error that is lower by each day's gain."""
    rows = traffic(14 + len(gains), 48).assign(a=0.0, c=0.0)
    rows["b"] = np.concatenate([np.tile([-1.0, 1.0], 14 * 24), np.repeat(gains, 48)])
    rows["a"] = np.tile([-1.0, -1.0, 1.0, 1.0], len(rows) // 4)
    rows["y"] = np.where(rows.event_time < day(14), rows.b, 100.0)
    return rows


GAINS = [4, -3, 4, -3, 4, 4, -3] + [4] * 7


def undecided(client, gains=GAINS):
    rows = with_daily_gains(gains)
    loop = Loop(client, between(rows, 0, 21), "linear_regression")
    loop.train("b")
    loop.declare(gate=covey.Gate("mae"), cooldown="60d")
    return loop, rows


def test_a_candidate_from_drift_is_retested_when_labels_arrive(client):
    loop, rows = undecided(client)
    first = loop.wait(loop.alert(between(rows, 14, 21).eval("a = a + 5"))["run"])
    assert (first["stage"], first["comparison"]["outcome"]) == ("kept", "insufficient")
    client.push(loop.name, between(rows, 21, 28))
    retest = loop.wait(2)
    assert (retest["stage"], retest["retest_of"], retest["look"]) == ("promoted", 1, 2)
    assert (retest["candidate"], loop.serving(), len(client.list("model", loop.name))) == (2, 2, 2)
    expected = stats.ttest_1samp(GAINS, 0).confidence_interval(0.975).low
    assert retest["comparison"]["lower"] == pytest.approx(expected, abs=0.02)


def test_a_user_requests_each_retest_and_gets_at_most_four(client):
    loop, rows = undecided(client, [1, -1] * 20)
    loop.run(21)
    with pytest.raises(covey.StateError, match="from 336 to 471 rows"):
        loop.run(54, retest=True)
    client.push(loop.name, between(rows, 21, 54))
    for look, days in enumerate([10, 14, 20, 28], 2):
        run = loop.run(14 + days, retest=True)
        assert (run["number"], run["look"], run["comparison"]["days"]) == (look, look, days)
    with pytest.raises(covey.StateError, match="without a candidate"):
        loop.run(54, retest=True)


def test_a_new_champion_ends_the_retests(client):
    loop, rows = undecided(client)
    loop.run(21)
    client.push(loop.name, between(rows, 21, 28))
    loop.train("b", "c")
    with pytest.raises(covey.StateError, match="without a candidate"):
        loop.run(28, retest=True)


@pytest.fixture
def rows():
    rows = traffic(21, 240)
    return labeled(rows, 0.2 * rows.a + 1.2 * rows.b + 2 * rows.c)


def test_the_gate_compares_with_the_version_that_a_rollback_has_restored(client, rows):
    loop = Loop(client, rows)
    loop.train("b")
    loop.declare(exclude=["c"])
    loop.train("b", "c")
    wait_for(loop.serving, lambda version: version == 2)
    client.rollback(loop.name)
    run = loop.run(21)
    assert (run["stage"], run["champion"], run["comparison"]["outcome"]) == ("kept", 1, "fail")

    loop.declare()
    assert (loop.run(21)["champion"], loop.serving()) == (1, 4)
    assert client.rollback(loop.name) == 1
    assert "the same model as version 4, which was rolled back" in loop.run(21)["comparison"]["reason"]
    assert loop.serving() == 1


@pytest.mark.parametrize("trained_until", [18, None])
def test_an_imported_champion_is_scored_after_its_training_data_if_that_is_known(client, rows, trained_until):
    loop = Loop(client, rows)
    seen = between(rows, 0, 18)
    model = LogisticRegression().fit(seen[["a"]], seen.y.astype(int))
    end = trained_until and day(trained_until)
    client.log_model(
        model, name=loop.name, service=loop.name, alias="live", example=seen[["a"]], trained_until=end
    )
    loop.declare()
    run = loop.run(21)
    compared = between(rows, trained_until or 14, 21)
    assert run["champion_metric"] == pytest.approx(log_loss(compared.y, model.predict_proba(compared[["a"]])))
    assert ("training period of version 1 is unknown" in run["comparison"]["reason"]) == (end is None)


def test_a_broken_input_starts_no_run_and_stays_out_of_the_comparison(client, rows):
    loop = Loop(client, rows)
    loop.train("b")
    loop.declare("1d", deployment=loop.name, skip_faults=True)
    alert = loop.alert(between(rows, 17, 18).assign(c=0.0))
    assert (alert["faults"], alert["run"]) == (["c"], None)
    assert "inputs are broken" in alert["skip_reason"]
    clean = pd.concat([between(rows, 14, 17), between(rows, 18, 21)], ignore_index=True)
    scores = client.predict(loop.name, clean[INPUTS])["prediction"].to_pylist()
    run = loop.wait(loop.alert(between(rows, 20, 21).eval("c = c + 2"))["run"])
    assert run["champion_metric"] == pytest.approx(log_loss(clean.y, scores))
    assert "240 rows from windows with broken inputs" in run["comparison"]["reason"]


def test_without_a_cooldown_a_user_can_go_back_in_time(client, rows):
    loop = Loop(client, rows)
    loop.train()
    loop.declare()
    assert [loop.run(as_of)["number"] for as_of in (21, 20)] == [1, 2]
