"""Experiments and runs through MLflow's fluent API and its client, unmodified."""

import math
import tempfile
from pathlib import Path

import mlflow
from mlflow.entities import Metric, Param, RunTag, ViewType

from refusals import refused

NAME = f"fraud {mlflow.__version__}"
client = mlflow.MlflowClient()


def logs_and_reads_a_run():
    with mlflow.start_run(run_name="first", tags={"team": "risk"}) as run:
        mlflow.log_param("depth", 3)
        mlflow.log_param("depth", 3)
        mlflow.log_params({"rate": 0.1, "empty": ""})
        for step in range(5):
            mlflow.log_metric("loss", 1 / (step + 1), step=step)
        mlflow.log_metrics({"auc": 0.9, "nothing": math.nan, "far": -math.inf})
        mlflow.set_tag("stage", "trial")
        with mlflow.start_run(run_name="inner", nested=True) as inner:
            mlflow.log_metric("auc", 0.5)
    found = client.get_run(run.info.run_id)
    assert found.info.run_name == "first" and found.info.status == "FINISHED"
    assert found.info.end_time >= found.info.start_time > 0
    assert found.data.params == {"depth": "3", "rate": "0.1", "empty": ""}, found.data.params
    metrics = found.data.metrics
    assert (metrics["loss"], metrics["auc"]) == (0.2, 0.9), metrics
    assert math.isnan(metrics["nothing"]) and metrics["far"] < -1e308
    assert found.data.tags["team"] == "risk" and found.data.tags["stage"] == "trial"
    assert client.get_run(inner.info.run_id).data.tags["mlflow.parentRunId"] == run.info.run_id
    history = client.get_metric_history(run.info.run_id, "loss")
    assert [(point.step, point.value) for point in history] == [(step, 1 / (step + 1)) for step in range(5)]
    return run.info.run_id


def repeats_change_nothing(run_id):
    points = [Metric("twice", 1.0, 1_000 + step, step) for step in range(3)]
    for _ in range(2):
        client.log_batch(run_id, metrics=points, params=[Param("a", "b")], tags=[RunTag("c", "d")])
    assert len(client.get_metric_history(run_id, "twice")) == 3
    refused(lambda: client.log_param(run_id, "a", "other"), "INVALID_PARAMETER_VALUE", "Changing param values is not allowed")
    client.delete_tag(run_id, "c")
    assert "c" not in client.get_run(run_id).data.tags
    refused(lambda: client.delete_tag(run_id, "c"), "RESOURCE_DOES_NOT_EXIST", "No tag with name: c")
    client.update_run(run_id, name="renamed")
    found = client.get_run(run_id)
    assert found.info.run_name == found.data.tags["mlflow.runName"] == "renamed"


def keeps_files(run_id):
    with tempfile.TemporaryDirectory() as directory:
        large = Path(directory, "large file +1.bin")
        large.write_bytes(bytes(range(256)) * 20_000)
        client.log_artifact(run_id, large, "data")
        client.log_dict(run_id, {"a": [1, 2]}, "notes/a.json")
        client.log_text(run_id, "", "empty.txt")
        assert [entry.path for entry in client.list_artifacts(run_id)] == ["data", "empty.txt", "notes"]
        (entry,) = client.list_artifacts(run_id, "data")
        assert (entry.path, entry.file_size) == ("data/large file +1.bin", 5_120_000)
        downloaded = client.download_artifacts(run_id, "data", directory)
        assert Path(downloaded, large.name).read_bytes() == large.read_bytes()
        assert Path(client.download_artifacts(run_id, "empty.txt", directory)).read_bytes() == b""
    uri = client.get_run(run_id).info.artifact_uri
    assert mlflow.artifacts.load_dict(f"{uri}/notes/a.json") == {"a": [1, 2]}


def finds_runs(experiment_id):
    for number in range(7):
        with mlflow.start_run(run_name=f"many {number}"):
            mlflow.log_metric("F1 score", number / 10)
            mlflow.log_param("kind", "odd" if number % 2 else "even")

    def names(filter_string, **more):
        found = client.search_runs([experiment_id], filter_string, **more)
        return [run.info.run_name.removeprefix("many ") for run in found]

    order = ["metrics.`F1 score` DESC"]
    assert names("metrics.`F1 score` >= 0.3", order_by=order) == ["6", "5", "4", "3"]
    assert names("params.kind = 'odd' AND metrics.`F1 score` < 0.5", order_by=order) == ["3", "1"]
    assert names("attributes.run_name LIKE 'many %' AND params.kind != 'odd'", order_by=order) == ["6", "4", "2", "0"]
    assert names("params.kind IS NULL AND tags.stage = 'trial'") == ["renamed"]
    assert names("attributes.start_time > 0 AND run_name ILIKE 'MANY 1'") == ["1"]
    assert names("params.kind = 'even'")[0] == "6", "the newest comes first"
    found, token = [], None
    while token is not None or not found:
        page = client.search_runs([experiment_id], "params.kind LIKE '%'", max_results=3, order_by=order, page_token=token)
        assert 0 < len(page) <= 3
        found, token = found + [run.info.run_name for run in page], page.token or None
    assert found == [f"many {number}" for number in reversed(range(7))], found
    refused(lambda: names("metrics.a > 'x'"), "INVALID_PARAMETER_VALUE", "Expected numeric value type for metric")
    refused(lambda: names("colour = 'red'"), "INVALID_PARAMETER_VALUE", "Invalid attribute key 'colour' specified")


def links_datasets(experiment_id):
    import numpy as np

    data = mlflow.data.from_numpy(np.arange(6.0).reshape(3, 2), name="cards", targets=np.arange(3.0))
    with mlflow.start_run(run_name="with data") as run:
        mlflow.log_input(data, context="training")
    (found,) = client.get_run(run.info.run_id).inputs.dataset_inputs
    assert (found.dataset.name, found.dataset.digest) == ("cards", data.digest)
    runs = client.search_runs([experiment_id], "datasets.name = 'cards' AND dataset.context = 'training'")
    assert [found.info.run_id for found in runs] == [run.info.run_id]


def deletes_and_restores(run_id, experiment_id):
    client.delete_run(run_id)
    assert client.get_run(run_id).info.lifecycle_stage == "deleted"
    refused(lambda: client.log_metric(run_id, "x", 1), "INVALID_PARAMETER_VALUE", "must be in the 'active' state")
    deleted = client.search_runs([experiment_id], run_view_type=ViewType.DELETED_ONLY)
    assert [run.info.run_id for run in deleted] == [run_id]
    client.restore_run(run_id)
    client.log_metric(run_id, "x", 1)
    refused(lambda: client.get_run("0" * 32), "RESOURCE_DOES_NOT_EXIST", "not found")

    other = client.create_experiment(f"{NAME} other", tags={"a": "b"})
    client.set_experiment_tag(other, "c", "d")
    client.rename_experiment(other, f"{NAME} renamed")
    found = client.get_experiment(other)
    assert (found.name, found.tags) == (f"{NAME} renamed", {"a": "b", "c": "d"})
    refused(lambda: client.create_experiment(found.name), "RESOURCE_ALREADY_EXISTS", "already exists")
    client.delete_experiment(other)
    assert client.get_experiment(other).lifecycle_stage == "deleted"
    listed = client.search_experiments(filter_string=f"name LIKE '{NAME}%'")
    assert [experiment.name for experiment in listed] == [NAME]
    client.restore_experiment(other)
    assert client.get_experiment_by_name("nobody made this") is None
    assert client.get_experiment("0").name == "Default"


def main():
    experiment = mlflow.set_experiment(NAME)
    assert mlflow.set_experiment(NAME).experiment_id == experiment.experiment_id
    run_id = logs_and_reads_a_run()
    repeats_change_nothing(run_id)
    keeps_files(run_id)
    finds_runs(experiment.experiment_id)
    links_datasets(experiment.experiment_id)
    deletes_and_restores(run_id, experiment.experiment_id)


if __name__ == "__main__":
    main()
