"""How a model version was trained, so that a pipeline can train its successors in the same way."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING, Any

from ..errors import NotFoundError
from ..wire import registry_pb2

if TYPE_CHECKING:
    from ..client import Client
    from .training_data import Parameters

# The prefix of the metrics that hold the hyperparameters which a search has chosen.
_CHOSEN = "chosen:"


def parameters_of(client: Client, version: registry_pb2.ModelVersion) -> dict[str, Any]:
    """The hyperparameters of a version that Covey has trained."""
    parameters: dict[str, Any] = {}
    with contextlib.suppress(NotFoundError):
        job = client.get("job", version.spec.lineage.job)
        parameters = job["parameters"] | job["text_parameters"]
    metrics = version.spec.metrics.items()
    parameters |= {name.removeprefix(_CHOSEN): it for name, it in metrics if name.startswith(_CHOSEN)}
    parameters.pop("holdout_fraction", None)
    return parameters


def metric_for(algorithm: str, parameters: Parameters) -> str:
    """The gate metric that fits an algorithm's objective."""
    if algorithm == "gaussian_mixture":
        return "auc"
    default = "regression" if algorithm in ("linear_regression", "gradient_boosting_regression") else "binary"
    objective = parameters.get("objective", default)
    if objective in ("binary", "multiclass"):
        return "log_loss"
    return {"lambdarank": "ndcg_at_10", "regression_l1": "mae"}.get(str(objective), "rmse")
