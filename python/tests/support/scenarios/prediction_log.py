"""A deployment that logs its predictions, and reads of its log."""

from __future__ import annotations

from typing import Any

import covey


def logging_deployment(name: str) -> covey.Deployment:
    return covey.Deployment(name=name, model="risk", alias="live", log_predictions=True)


def predict(client: covey.Client, name: str, numbers: range) -> list[str]:
    ids = [f"p{number}" for number in numbers]
    rows = {
        "card": [1000 + number % 10 for number in numbers],
        "shop": [1] * len(ids),
        "amount": [float(number % 100) for number in numbers],
    }
    client.predict(name, rows, ids=ids, as_of="2025-06-01T12:00:00Z")
    return ids


def logged(client: covey.Client, name: str) -> list[dict[str, Any]]:
    return client.prediction_log(name, flush=True).to_pylist()
