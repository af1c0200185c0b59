"""An alias move that changes the meaning of a score warns, and is rejected only on request."""

import json

import numpy as np
import pandas as pd
import pytest
from sklearn.linear_model import LinearRegression, LogisticRegression
from support.callers import Caller
from support.inference_calls import post
from support.launcher import run

import covey

ROWS = pd.DataFrame({"size": np.linspace(-3, 3, 300)})
QUEUES = np.where(ROWS["size"] > 0, "sales", "billing")
BINARY = LogisticRegression().fit(ROWS, QUEUES)
TERNARY = LogisticRegression().fit(ROWS, np.where(ROWS["size"] > 1.5, "support", QUEUES))


def release(client, name, model, **options):
    client.log_model(model, name=name, alias="champion", example=ROWS, **options)
    client.apply(covey.Deployment(name=name, model=name, alias="champion"))


def test_a_third_class_takes_over_with_a_warning_on_every_route(client):
    release(client, "queues", BINARY)
    with pytest.warns(UserWarning, match="leaves version 1.*index of a class instead of a probability"):
        release(client, "queues", TERNARY)
    assert client.predict("queues", ROWS)["label"].to_pylist() == list(TERNARY.predict(ROWS))
    with pytest.warns(UserWarning, match="leaves version 2"):
        client.set_alias("queues", "champion", 1)
    assert "leaves version 1" in run("model", "alias", "set", "queues", "champion", "2", on=client).stderr

    move = {"name": "queues", "alias": "champion", "version": "1"}
    post(client, "/api/2.0/mlflow/registered-models/alias", move)
    found = Caller(client.node.endpoint, "").send("api/2.0/mlflow/model-versions/get?name=queues&version=1")
    tags = {it["key"]: it["value"] for it in json.loads(found[1])["model_version"]["tags"]}
    assert "leaves version 2" in tags["covey.alias_warning"]


def test_a_requested_check_rejects_only_another_meaning(client):
    client.log_model(BINARY, name="meaning_checked", alias="champion", example=ROWS)
    for model in (BINARY, TERNARY):
        client.log_model(model, name="meaning_checked", example=ROWS)
    client.set_alias("meaning_checked", "champion", 2, check_meaning=True)
    with pytest.raises(covey.StateError, match="at version 2"):
        client.set_alias("meaning_checked", "champion", 3, check_meaning=True)
    with pytest.raises(covey.InvalidError, match="cannot be combined"):
        client.set_alias("meaning_checked", "champion", 3, check_meaning=True, force=True)
    assert client.alias_history("meaning_checked", "champion")["version"].to_pylist() == [1, 2]


def test_a_declared_meaning_is_not_replaced_without_force(client):
    release(client, "meaning_declared", LinearRegression().fit(ROWS, ROWS["size"]), score_meaning="value")
    with pytest.raises(covey.StateError, match="register it without the alias"):
        release(client, "meaning_declared", BINARY)


def test_a_training_job_warns_about_its_alias_move(client):
    name = "meaning_trained"
    client.apply(covey.FeatureService(name=name, request={"size": "float64"}))
    rows = ROWS.assign(y=(ROWS["size"] > 0) * 1.0, event_time=pd.Timestamp("2026-01-01", tz="UTC"))
    client.build_dataset(name, rows, service=name, label="y")
    client.train(name, algorithm="logistic_regression", model=name, alias="champion")
    client.apply(covey.Deployment(name=name, model=name, alias="champion"))
    with pytest.warns(UserWarning, match="leaves version 1.*instead of a probability"):
        client.train(name, algorithm="linear_regression", model=name, alias="champion")
