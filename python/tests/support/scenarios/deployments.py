"""Deploys models that return their input, which shows the features that they get."""

from __future__ import annotations

from typing import Any

import lightgbm
import numpy as np

import covey
from support.launcher import run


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


def messages(client: covey.Client, command: str, code: int = 0) -> str:
    """Runs a command, checks its exit code and returns its standard error."""
    return run(*command.split(), on=client, code=code).stderr
