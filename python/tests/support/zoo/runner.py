"""Takes one case from fitting to served predictions."""

from __future__ import annotations

import time
from dataclasses import dataclass
from typing import Any

import covey
from covey.deployments.serving import Predictions

from .cases import CASES
from .comparison import compare, expect
from .data import FRESH, INPUTS
from .routes import ROUTES

_LOAD_SECONDS = 120


@dataclass(frozen=True)
class Served:
    runtime: str
    difference: float


def serve(client: covey.Client, route: str, name: str) -> Served:
    """Raises an error if the model is rejected, is not verified or differs from the original."""
    case, registered = CASES[name], f"zoo-{route}-{name}".replace("_", "-")
    model, rows = case.fit(), INPUTS[case.inputs](FRESH)
    expected = expect(case, model, rows)
    ROUTES[route](client, registered, case, model)
    version = client.get("model", registered)
    client.apply(covey.Deployment(name=registered, model=registered, version=1))
    try:
        difference = compare(expected, predict(client, registered, rows).to_pandas())
    finally:
        client.delete("deployment", registered)
    assert version["status"] == "verified", f"the version is {version['status']}"
    return Served("python" if version["algorithm"] == "python" else "native", difference)


def predict(client: covey.Client, deployment: str, rows: Any) -> Predictions:
    """Waits until the deployment has loaded."""
    deadline = time.monotonic() + _LOAD_SECONDS
    while True:
        try:
            return client.predict(deployment, rows.to_frame() if rows.ndim == 1 else rows)
        except covey.UnavailableError:  # noqa: PERF203 (the client backs off)
            if time.monotonic() > deadline:
                raise
