"""Checks that a node has the data copied from another one by `covey.from_mlflow`."""

import os
import sys

import mlflow
from mlflow.tracking._tracking_service.utils import _artifact_repos_cache

source, target = mlflow.MlflowClient(f"http://{sys.argv[1]}"), mlflow.MlflowClient(os.environ["MLFLOW_TRACKING_URI"])


def runs(client):
    """The data of every run, by its id."""
    # MLflow caches artifact locations by run id, which both sides share.
    _artifact_repos_cache.clear()
    found = {}
    for experiment in client.search_experiments():
        for run in client.search_runs([experiment.experiment_id], max_results=1_000):
            run_id, data = run.info.run_id, run.data
            points = {name: client.get_metric_history(run_id, name) for name in data.metrics}
            history = {name: [(p.step, p.timestamp, str(p.value)) for p in of_metric] for name, of_metric in points.items()}
            files = [(file.path, file.file_size) for file in client.list_artifacts(run_id)]
            inputs = sorted(each.dataset.digest for each in run.inputs.dataset_inputs)
            found[run_id] = (
                experiment.name, run.info.run_name, run.info.status, run.info.end_time, data.params, history, files, inputs
            )
    return found


def models(client):
    """The versions and aliases of every model."""
    versions = [(v.name, v.version, v.description) for v in client.search_model_versions()]
    return sorted(versions), {model.name: model.aliases for model in client.search_registered_models()}


old, new = runs(source), runs(target)
assert len(old) > 10, len(old)
assert old == {run: new[run] for run in old}, [(old[run], new.get(run)) for run in old if old[run] != new.get(run)]
assert models(source) == models(target), (models(source), models(target))
