"""Copies experiments, runs with their files, registered models and aliases from an MLflow server.

    python -m covey.from_mlflow http://old:5000 http://node:7400

Requires the MLflow client. Running it again resumes an interrupted copy and picks up new objects. Runs get
new IDs and versions get new numbers; the tag `covey.copy_of` holds the original.
"""

from __future__ import annotations

import argparse
import sys
import tempfile
from collections.abc import Callable, Iterator
from typing import Any

import mlflow
from mlflow.entities import Param, RunTag
from mlflow.exceptions import MlflowException

# The tag for the original run ID or version number, and the tag that marks a run as fully copied.
COPY_OF = "covey.copy_of"
COMPLETE = "covey.copy_is_complete"
_PARENT = "mlflow.parentRunId"
# Batch size limits per request.
_METRICS_MAX, _PARAMS_OR_TAGS_MAX = 1_000, 100


def main() -> int:
    """Parses the arguments and runs the copy."""
    parser = argparse.ArgumentParser(
        prog="python -m covey.from_mlflow",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("source", help="the source MLflow server, such as http://old:5000")
    parser.add_argument("target", help="any Covey node, such as http://node:7400")
    args = parser.parse_args()
    copier = Copier(mlflow.MlflowClient(args.source), mlflow.MlflowClient(args.target))
    copier.experiments()
    copier.models()
    sys.stderr.write(f"copied {copier.runs} runs and {copier.versions} versions of models\n")
    return 0


class Copier:
    """Copies from one server to another."""

    def __init__(self, source: mlflow.MlflowClient, target: mlflow.MlflowClient) -> None:
        self._source, self._target = source, target
        # The numbers of objects copied by this invocation.
        self.runs = self.versions = 0
        # The copies of all runs, by their old ids.
        self._copies: dict[str, Any] = {}

    def experiments(self) -> None:
        """Copies all experiments with their runs."""
        for experiment in _paginate(self._source.search_experiments):
            existing = self._target.get_experiment_by_name(experiment.name)
            if existing is None:
                created = self._target.create_experiment(experiment.name, tags=experiment.tags)
                existing = self._target.get_experiment(created)
            self._scan_copies(existing.experiment_id)
            # Parent runs start before their children.
            results = _runs(self._source, experiment.experiment_id, order_by=["attributes.start_time ASC"])
            for run in results:
                if run.info.run_id not in self._copies:
                    self._copy_run(run, existing.experiment_id)

    def _scan_copies(self, experiment: str) -> None:
        """Records previously copied runs and deletes incomplete copies."""
        for run in list(_runs(self._target, experiment, filter_string=f"tags.`{COPY_OF}` LIKE '%'")):
            if COMPLETE in run.data.tags:
                self._copies[run.data.tags[COPY_OF]] = run.info
            else:
                self._target.delete_run(run.info.run_id)

    def _copy_run(self, run: Any, experiment: str) -> None:
        info, tags = run.info, run.data.tags | {COPY_OF: run.info.run_id}
        if tags.get(_PARENT) in self._copies:
            tags[_PARENT] = self._copies[tags[_PARENT]].run_id
        copy = self._target.create_run(experiment, start_time=info.start_time, run_name=info.run_name)
        copy_id = copy.info.run_id
        params = [Param(name, text) for name, text in run.data.params.items()]
        for batch in _batches(params, _PARAMS_OR_TAGS_MAX):
            self._target.log_batch(copy_id, params=batch)
        for batch in _batches([RunTag(name, text) for name, text in tags.items()], _PARAMS_OR_TAGS_MAX):
            self._target.log_batch(copy_id, tags=batch)
        for metric in run.data.metrics:
            for points in _batches(self._source.get_metric_history(info.run_id, metric), _METRICS_MAX):
                self._target.log_batch(copy_id, metrics=points)
        if run.inputs and run.inputs.dataset_inputs:
            self._target.log_inputs(copy_id, run.inputs.dataset_inputs)
        if self._source.list_artifacts(info.run_id):
            with tempfile.TemporaryDirectory() as directory:
                self._target.log_artifacts(
                    copy_id, self._source.download_artifacts(info.run_id, "", directory)
                )
        if info.end_time:
            self._target.set_terminated(copy_id, info.status, info.end_time)
        self._target.set_tag(copy_id, COMPLETE, "true")
        self._copies[info.run_id] = copy.info
        self.runs += 1

    def models(self) -> None:
        """Copies all registered models with their versions and aliases."""
        for model in _paginate(self._source.search_registered_models):
            try:
                self._target.create_registered_model(model.name, model.tags, model.description)
            except MlflowException as error:
                if error.error_code != "RESOURCE_ALREADY_EXISTS":
                    raise
            existing = _versions(self._target, model.name)
            numbers = {version.tags.get(COPY_OF): version.version for version in existing}
            for version in _versions(self._source, model.name):
                if str(version.version) not in numbers:
                    numbers[str(version.version)] = self._copy_version(version)
            for alias, number in model.aliases.items():
                self._target.set_registered_model_alias(model.name, alias, numbers[str(number)])

    def _copy_version(self, version: Any) -> str:
        run = self._copies.get(version.run_id)
        _, is_in_run, path = version.source.rpartition(f"/{version.run_id}/artifacts/")
        if run is None or not is_in_run:
            run, path = self._copy_files(version, run), f"{version.name}/{version.version}"
        created = self._target.create_model_version(
            version.name,
            f"{run.artifact_uri}/{path}",
            run.run_id,
            version.tags | {COPY_OF: str(version.version)},
            description=version.description,
        )
        if version.current_stage not in (None, "None"):
            self._target.transition_model_version_stage(version.name, created.version, version.current_stage)
        self.versions += 1
        return str(created.version)

    def _copy_files(self, version: Any, run: Any) -> Any:
        """Copies a version's files that belong to no run into the given run or a new one."""
        if run is None:
            name = f"{version.name} {version.version}"
            run = self._target.create_run("0", run_name=name).info
            self._target.set_terminated(run.run_id)
        uri = self._source.get_model_version_download_uri(version.name, version.version)
        with tempfile.TemporaryDirectory() as directory:
            files = mlflow.artifacts.download_artifacts(
                artifact_uri=uri, dst_path=directory, tracking_uri=self._source.tracking_uri
            )
            self._target.log_artifacts(run.run_id, files, f"{version.name}/{version.version}")
        return run


def _paginate(search: Callable[..., Any], **kwargs: Any) -> Iterator[Any]:
    """Yields the results of a paginated search."""
    token = None
    while True:
        page = search(**kwargs, page_token=token)
        yield from page
        token = page.token
        if not token:
            return


def _runs(client: mlflow.MlflowClient, experiment: str, **kwargs: Any) -> Iterator[Any]:
    return _paginate(client.search_runs, experiment_ids=[experiment], **kwargs)


def _versions(client: mlflow.MlflowClient, model: str) -> list[Any]:
    """The versions of a model, the oldest first."""
    results = _paginate(client.search_model_versions, filter_string=f"name = '{model}'")
    return sorted(results, key=lambda version: int(version.version))


def _batches(values: Any, size: int) -> Iterator[Any]:
    return (values[start : start + size] for start in range(0, len(values), size))


if __name__ == "__main__":
    sys.exit(main())
