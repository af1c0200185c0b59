"""A deployment's `service` provides the inputs of versions that have no feature service."""

from __future__ import annotations

from dataclasses import replace

import pytest
from support.launcher import wait_until
from support.scenarios.deployments import define, deploy, register, served

import covey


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
