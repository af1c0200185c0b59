"""A deployment's `service` provides the inputs of versions that have no feature service."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import lightgbm
import numpy as np
import pytest
from support.launcher import wait_until

import covey


def define(client: covey.Client, name: str, size: str) -> None:
    client.apply(
        covey.FeatureService(name=name, request={"amount": "float64"}, transformations={"size": size})
    )


def register(client: covey.Client, name: str, feature: str = "size", **options: Any) -> None:
    """Registers a model that returns its input, an integer from 0 to 9."""
    values = np.arange(100.0) % 10
    rows = lightgbm.Dataset(values[:, None], values, feature_name=[feature])
    model = lightgbm.train({"verbose": -1, "learning_rate": 1, "min_data_in_leaf": 1}, rows, 1)
    client.log_model(model, name=name, **options)


def deploy(client: covey.Client, name: str, **options: Any) -> covey.Deployment:
    define(client, name, "amount * 2")
    register(client, name, alias="live")
    deployment = covey.Deployment(name=name, model=name, alias="live", service=name, **options)
    client.apply(deployment)
    return deployment


def served(client: covey.Client, name: str) -> tuple[int, int]:
    """The version, and the input that it gets for an amount of 3."""
    result = client.predict(name, {"amount": 3.0})
    assert not result.fallback
    return result.version, round(result["prediction"][0].as_py())


def test_edits_do_not_change_the_inputs(client: covey.Client) -> None:
    deployment = deploy(client, "fed")
    define(client, "fed", "amount * 3")
    client.apply(replace(deployment, fallback=covey.Fallback(value=0.5)))
    # The fallback responds while the model loads.
    wait_until(lambda: not client.predict("fed", {"amount": 3.0}).fallback)
    assert served(client, "fed") == (1, 6)
    assert client.predict_all("fed", {"amount": [3.0]})["prediction"].to_pylist() == pytest.approx([6])
    with pytest.warns(Warning, match="`size`, which has changed"):
        register(client, "fed", alias="live")
    assert served(client, "fed") == (1, 6)
    register(client, "fed", alias="live", service="fed")
    assert served(client, "fed") == (3, 9)


def test_a_running_deployment_gets_and_changes_its_service(client: covey.Client) -> None:
    register(client, "fed-later")
    deployment = covey.Deployment(name="fed-later", model="fed-later", version=1)
    client.apply(deployment)
    client.predict("fed-later", {"size": 1.0}, raw=True)
    define(client, "fed-twice", "amount * 2")
    define(client, "fed-thrice", "amount * 3")
    client.apply(replace(deployment, service="fed-twice"))

    def is_bound() -> bool:
        try:
            return served(client, "fed-later") == (1, 6)
        except covey.InvalidError:
            return False

    wait_until(is_bound)
    client.apply(replace(deployment, service="fed-thrice"))
    wait_until(lambda: served(client, "fed-later") == (1, 9))


def test_a_rollout_candidate_gets_the_service(client: covey.Client) -> None:
    deploy(client, "fed-rollout", rollout=covey.Rollout(steps=[(0.9, None)]))
    register(client, "fed-rollout", alias="live")
    wait_until(lambda: served(client, "fed-rollout") == (2, 6))


def test_a_service_that_cannot_apply_is_rejected(client: covey.Client) -> None:
    deployment = deploy(client, "fed-wrong")
    register(client, "fed-wrong", "weight")
    with pytest.raises(covey.Error, match=r"`weight`.*does not provide"):
        client.apply(replace(deployment, alias=None, version=2))
    with pytest.raises(covey.Error, match="fed-other"):
        client.apply(replace(deployment, service="fed-other"))
    define(client, "fed-other", "amount")
    register(client, "fed-wrong", service="fed-wrong")
    with pytest.raises(covey.Error, match="`fed-other` would be ignored"):
        client.apply(replace(deployment, alias=None, version=3, service="fed-other"))
