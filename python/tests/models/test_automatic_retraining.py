"""`deploy(retrain=...)` closes the loop from a drift alert to a better serving version."""

from __future__ import annotations

import uuid

import numpy as np
import pandas as pd
import pytest
from sklearn.metrics import log_loss
from support.launcher import enable_auth

import covey

pytestmark = pytest.mark.filterwarnings("error::UserWarning")
WEEK = 7 * 48


def history():
    """Four weeks of orders. After two, prices rise without causing more returns."""
    random = np.random.default_rng(0)
    rows = pd.DataFrame({"id": range(4 * WEEK), "price": random.normal(size=4 * WEEK)})
    rows["ts"] = pd.date_range("2026-01-01", periods=len(rows), freq="30min", tz="UTC")
    rows["shop"] = random.choice(["a", "b"], len(rows))
    rows["returned"] = random.random(len(rows)) < 1 / (1 + np.exp(-rows.price))
    rows["price"] += 2 * (rows.id >= 2 * WEEK)
    return rows


@pytest.fixture
def orders(client):
    name = f"p{uuid.uuid4().hex[:8]}"
    client.apply(covey.Project(name=name))
    with covey.connect(client.node.endpoint, project=name, timeout=60) as scoped:
        yield scoped.events("orders", history()[: 2 * WEEK], id="id", time="ts")


def train(orders, algorithm="logistic_regression"):
    features = [orders["price"], orders.by("shop").count("3h") / 10]
    return orders.training_set(features, label="returned").train(algorithm)


def test_drift_retrains_on_the_served_features_with_default_labels(orders):
    client = orders.client
    model = train(orders)
    labels = covey.LabelPolicy(maturity="1s", default=False)
    endpoint = model.deploy("returns", retrain=True, monitor="14d", labels=labels)
    orders.training_set([orders.by("shop")["price"].max("1d")], label="returned", since="2026-01-10")
    later = history()[2 * WEEK :].reset_index(drop=True)
    client.events("orders", later.drop(columns="returned"), id="id", time="ts")
    endpoint.label(later[later.returned][["id", "returned"]])
    before = endpoint.score(later)["prediction"].to_pylist()
    endpoint.drift()
    client.wait_for_pipeline("returns_auto")

    (run,) = endpoint.runs()
    assert (run["cause"], run["stage"], endpoint.version) == ("drift", "promoted", 2)
    holdout = later[WEEK:]
    after = endpoint.score(holdout)["prediction"].to_pylist()
    expected = [log_loss(holdout.returned, it) for it in (before[WEEK:], after)]
    assert [run["champion_metric"], run["candidate_metric"]] == pytest.approx(expected)
    assert [it.name for it in endpoint.serving().spec.signature] == list(model.data.compiled.inputs)
    assert endpoint.training_set().rows == 3 * WEEK
    assert endpoint.rollback() == 1


def test_the_setting_is_kept_changed_exported_and_removed(orders, tmp_path):
    client = orders.client

    def state():
        stored = [client.get("pipeline", it["name"]) for it in client.list("pipeline")]
        pipelines = [(it["algorithm"], (it["schedule"] or {}).get("cron")) for it in stored]
        return pipelines, bool(client.get("monitor", "returns")["pipeline"])

    model = train(orders)
    for arguments in [{"retrain": True}, {"retrain": True}, {}, {"monitor": "7d"}]:
        endpoint = model.deploy("returns", **arguments)
        assert state() == ([("logistic_regression", "0 3 * * mon")], True)
    (tmp_path / "endpoint.yaml").write_text(endpoint.to_yaml())
    assert [it.kind for it in client.plan(tmp_path) if it.action != "unchanged"] == ["Training"]
    assert "kind: Pipeline" in endpoint.to_yaml()

    trees = train(orders, "gradient_boosting")
    with pytest.raises(covey.InvalidError, match="cron"):
        trees.deploy("returns", retrain="weekly")
    assert (endpoint.version, state()) == (1, ([("logistic_regression", "0 3 * * mon")], True))
    trees.deploy("returns", retrain="0 0 1 1 *")
    assert state() == ([("gradient_boosting", "0 0 1 1 *")], False)
    endpoint.rollback()
    assert state() == ([("logistic_regression", "0 0 1 1 *")], False)
    model.deploy("returns", retrain=False)
    assert state() == ([], False)
    model.deploy("returns", retrain="drift")
    assert state() == ([("logistic_regression", None)], True)
    endpoint.delete()
    assert not len(client.list("pipeline"))


def test_a_recreated_endpoint_retrains_on_the_same_traffic_again(orders):
    model = train(orders)
    orders.client.events("orders", history(), id="id", time="ts")
    for number in (1, 2):
        endpoint = model.deploy("returns", retrain=covey.Retrain(cooldown="30d"), monitor="14d")
        endpoint.score(history()[2 * WEEK :].reset_index(drop=True))
        endpoint.drift()
        assert orders.client.wait_for_pipeline("returns_auto", number)["stage"] == "promoted"
        endpoint.delete()


def test_a_role_that_may_not_remove_the_pipeline_changes_nothing(tmp_path):
    kinds = ["entity", "view", "service", "dataset", "artifact", "model", "job", "deployment", "experiment"]
    own = covey.Grant(actions=["read", "write", "alter", "predict"], kinds=kinds)
    sight = covey.Grant(actions=["describe"], kinds=["pipeline"])
    with covey.start(tmp_path / "node", timeout=60) as started:
        started.apply(covey.Role("blind", grants=[own]), covey.Role("sighted", grants=[own, sight]))
        tokens = enable_auth(started, blind="blind", sighted="sighted")
        clients = {
            name: covey.connect(started.node.endpoint, token=token, timeout=60)
            for name, token in tokens.items()
        }
        models = {
            name: train(client.events("orders", history()[: 2 * WEEK], id="id", time="ts"))
            for name, client in clients.items()
        }
        root = clients["root"]
        models["root"].deploy("returns", retrain=True)
        for name in ("blind", "sighted"):
            with pytest.raises(covey.PermissionDeniedError, match="returns_auto"):
                models[name].deploy("returns", retrain=False)
            with pytest.raises(covey.PermissionDeniedError, match="nothing has changed"):
                clients[name].endpoint("returns").delete()
            assert root.get("monitor", "returns")["pipeline"] == "returns_auto"

        models["root"].deploy("returns", retrain=False)
        models["sighted"].deploy("returns", retrain=False)
        clients["sighted"].endpoint("returns").delete()
        assert [len(root.list(kind)) for kind in ("deployment", "monitor", "pipeline")] == [0, 0, 0]
