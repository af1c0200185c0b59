"""Rollouts compare two versions on the same labeled rows, and act only on what the labels show."""

from __future__ import annotations

import itertools
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import numpy as np
import pandas as pd
import pytest
from sklearn.metrics import roc_auc_score
from support.launcher import wait_until

import covey

CHAMPION, INVERTED, COPY = 1, 2, 3
REQUESTS = itertools.count()


def examples(count: int, seed: int) -> pd.DataFrame:
    random = np.random.default_rng(seed)
    x = random.normal(size=count)
    times = pd.Timestamp("2025-01-01", tz="UTC")
    return pd.DataFrame({"x": x, "y": x + random.normal(0, 0.5, count) > 0, "event_time": times})


@pytest.fixture(scope="module")
def compared(client: covey.Client) -> covey.Client:
    """A client with the three versions of the model `compared`."""
    client.apply(covey.FeatureService(name="compared", views=[], request={"x": "float64"}))
    rows = examples(200, 0)
    for labels in (rows.y, ~rows.y, rows.y):
        client.build_dataset("compared", rows.assign(y=labels), service="compared", label="y")
        client.train("compared", algorithm="logistic_regression", model="compared")
    return client


def deployment(name: str, version: int, rollout: covey.Rollout) -> covey.Deployment:
    return covey.Deployment(
        name=name, model="compared", version=version, log_predictions=True, rollout=rollout
    )


def start(client: covey.Client, name: str, version: int, rollout: covey.Rollout) -> None:
    """Deploys the champion, and waits for the first step of a rollout of `version`."""
    client.apply(deployment(name, CHAMPION, rollout))
    client.apply(deployment(name, version, rollout))
    wait_until(lambda: client.rollout(name)["step"] == 1)


def serve_until(client: covey.Client, name: str, condition: Callable[[Any], object]) -> Any:
    """Sends labeled requests until the rollout's status meets the condition, and returns the status."""

    def is_met() -> object:
        request = next(REQUESTS)
        rows, ids = examples(100, request), [f"{request}-{row}" for row in range(100)]
        client.predict(name, rows[["x"]], ids=ids)
        client.label(name, ids, rows.y.tolist())
        return condition(client.rollout(name))

    wait_until(is_met)
    return client.rollout(name)


@pytest.mark.parametrize("share", [0, 0.5, 1])
def test_an_inverted_model_is_rolled_back_at_every_share(compared: covey.Client, share: float) -> None:
    name = f"inverted-{int(100 * share)}"
    start(compared, name, INVERTED, covey.Rollout([(share, "0s")], auc_loss=0.02, requests_min=1))
    status = serve_until(compared, name, lambda status: not status["candidate"])
    assert (status["stable"], status["refused"]) == (CHAMPION, INVERTED)
    (comparison,) = status["history"][-1]["evidence"]["comparisons"]
    rows = examples(20_000, 0)
    auc = roc_auc_score(rows.y, rows.x)
    assert (comparison["metric"], comparison["outcome"]) == ("auc", "fail")
    assert comparison["baseline"] == pytest.approx(auc, abs=0.08)
    # The versions rank in opposite orders, so their AUCs add up to 1 only on the same rows.
    assert comparison["baseline"] + comparison["candidate"] == pytest.approx(1)
    compared.delete("deployment", name)


def test_a_copy_passes_every_step(compared: covey.Client) -> None:
    limits = {"average_precision": 0.02, "log_loss": 0.02, "ndcg_at_5": 0.3}
    start(compared, "copied", COPY, covey.Rollout([(0, "0s"), (0.5, "0s")], quality=limits, requests_min=1))
    status = serve_until(compared, "copied", lambda status: not status["candidate"])
    assert status["stable"] == COPY
    comparisons = status["history"][-1]["evidence"]["comparisons"]
    assert {each["metric"]: each["outcome"] for each in comparisons} == dict.fromkeys(limits, "pass")
    compared.delete("deployment", "copied")


def test_without_ids_only_a_manual_promotion_ends_the_step(compared: covey.Client) -> None:
    start(compared, "unlabeled", COPY, covey.Rollout([(0, "0s")], auc_loss=0.02, requests_min=1))

    def waits_for_ids() -> bool:
        compared.predict("unlabeled", {"x": 1.0})
        return "send `ids`" in compared.rollout("unlabeled")["waits_for"]

    wait_until(waits_for_ids)
    status = compared.rollout("unlabeled", "promote", reason="urgent")
    assert status["stable"] == COPY
    assert status["history"][-1]["reason"] == "urgent; overrides the evidence on `auc` (insufficient)"
    compared.delete("deployment", "unlabeled")


def test_a_limit_that_cannot_be_evaluated_is_rejected(compared: covey.Client) -> None:
    def declared(metric: str) -> covey.Deployment:
        return deployment("unfit", CHAMPION, covey.Rollout([(0, "1m")], quality={metric: 0.1}))

    for definition, expected in [
        (declared("acu"), "`acu`"),
        (declared("rmse"), "does not apply to a binary classifier"),
        (replace(declared("auc"), log_predictions=False), "log_predictions"),
    ]:
        with pytest.raises(covey.InvalidError, match=expected):
            compared.apply(definition)
