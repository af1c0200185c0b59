"""Reads the metadata of one side of a copy."""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from typing import Any

import mlflow
from mlflow.entities import ViewType
from mlflow.exceptions import MlflowException

DEFAULT_EXPERIMENT = "0"
ACTIVE = "active"


class Server:
    """An MLflow server, store or Covey node, at URIs that the environment cannot change."""

    def __init__(self, uri: str, registry: str) -> None:
        self.uri = uri
        self.client: Any = mlflow.MlflowClient(uri, registry)
        # The client's logging methods take an active model and asynchronous mode from the environment.
        self.store: Any = self.client._tracking_client.store  # noqa: SLF001 (no public accessor)

    def identity(self) -> str:
        """Identifies the store under any of its addresses, or else by its address without credentials."""
        try:
            created = self.client.get_experiment(DEFAULT_EXPERIMENT).creation_time
        except MlflowException as error:
            if error.error_code not in (
                "RESOURCE_DOES_NOT_EXIST",
                "PERMISSION_DENIED",
                "INVALID_PARAMETER_VALUE",
            ):
                raise
            created = None
        address = self.uri.rpartition("@")[2].rstrip("/")
        return hashlib.sha256(str(created or address).encode()).hexdigest()[:16]

    def experiments(self) -> list[Any]:
        """All experiments, including deleted ones."""
        return _paginate(self.client.search_experiments, view_type=ViewType.ALL)

    def runs(self, experiment: str) -> list[Any]:
        """An experiment's runs, oldest first. Deleted ones are included, because their URIs still load."""
        return _paginate(self.client.search_runs, experiment_ids=[experiment], run_view_type=ViewType.ALL)[
            ::-1
        ]

    def logged_models(self, experiment: str) -> list[Any]:
        """An experiment's logged models, oldest first. MLflow 2 has none."""
        if not hasattr(self.client, "search_logged_models"):
            return []
        return (find(_paginate, self.client.search_logged_models, experiment_ids=[experiment]) or [])[::-1]

    def points(self, run: Any) -> dict[tuple[str, int, int, str], Any]:
        """A run's metric history, by `point_key`."""
        histories = (self.client.get_metric_history(run.info.run_id, key) for key in run.data.metrics)
        return {point_key(it): it for history in histories for it in history}

    def models(self) -> list[Any]:
        """All registered models. Some stores omit aliases from search results."""
        found = _paginate(self.client.search_registered_models)
        return [self.client.get_registered_model(model.name) for model in found]

    def versions(self, model: str) -> dict[int, Any]:
        """A model's versions by number, in ascending order."""
        quoted = f'"{model}"' if "'" in model else f"'{model}'"
        found = _paginate(self.client.search_model_versions, filter_string=f"name = {quoted}")
        return {int(it.version): it for it in sorted(found, key=lambda it: int(it.version))}


def point_key(point: Any) -> tuple[str, int, int, str]:
    """Identifies a metric point. The value is a string, so that NaNs match."""
    return point.key, point.step, point.timestamp, str(float(point.value))


def find(get: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
    """Returns the result of a lookup, or None if the object or the endpoint does not exist."""
    try:
        return get(*args, **kwargs)
    except MlflowException as error:
        if error.error_code not in ("RESOURCE_DOES_NOT_EXIST", "ENDPOINT_NOT_FOUND", "NOT_FOUND"):
            raise
        return None


def _paginate(search: Callable[..., Any], **kwargs: Any) -> list[Any]:
    page = search(**kwargs)
    results = list(page)
    while page.token:
        page = search(**kwargs, page_token=page.token)
        results += page
    return results
