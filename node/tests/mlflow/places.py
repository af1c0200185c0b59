"""Files that are not sent to `mlflow-artifacts:`: those of an experiment with a location, and those of `mlflow-export-import`."""

import os
import sys
from pathlib import Path

import mlflow

from refusals import refused

NODE = os.environ["MLFLOW_TRACKING_URI"]
NAME = f"placed-{mlflow.__version__.split('.', maxsplit=1)[0]}"
FOLDER = Path(sys.argv[1]).parent / NAME
client = mlflow.MlflowClient()


def files_of_an_experiment_with_a_location_go_there() -> None:
    experiment = client.create_experiment(NAME, artifact_location=FOLDER.as_uri())
    assert client.get_experiment(experiment).artifact_location == FOLDER.as_uri()
    run = client.create_run(experiment).info
    client.log_text(run.run_id, "text", "model/notes.txt")
    assert (FOLDER / run.run_id / "artifacts/model/notes.txt").read_text() == "text"

    client.create_registered_model(NAME)
    for source in [f"{run.artifact_uri}/model", f"runs:/{run.run_id}/model"]:
        version = client.create_model_version(NAME, source, run.run_id)
        assert client.get_model_version_download_uri(NAME, version.version) == f"{run.artifact_uri}/model"
    for source in [FOLDER.as_uri(), f"{run.artifact_uri}-beside"]:
        refused(lambda source=source: client.create_model_version(NAME, source, run.run_id), "INVALID_PARAMETER_VALUE", "local path")


def what_the_importer_sends_is_in_the_cluster_for_everybody() -> None:
    name = f"imported-{NAME}"
    mlflow.set_tracking_uri(f"{NODE}/import")
    importer = mlflow.MlflowClient()
    run = importer.create_run(importer.create_experiment(name)).info
    assert run.artifact_uri.startswith("dbfs:/"), "the tool takes no other source"
    importer.log_text(run.run_id, "flavors: {}", "model/MLmodel")
    assert [file.path for file in importer.list_artifacts(run.run_id, "model")] == ["model/MLmodel"]
    importer.create_registered_model(name)
    importer.create_model_version(name, f"{run.artifact_uri}//7/old/artifacts/model", run.run_id)

    mlflow.set_tracking_uri(NODE)
    directory = client.get_run(run.run_id).info.artifact_uri
    assert directory.startswith("mlflow-artifacts:/")
    assert client.get_model_version(name, "1").source == f"{directory}/model"
    assert mlflow.artifacts.load_text(f"{client.get_model_version_download_uri(name, '1')}/MLmodel") == "flavors: {}"


files_of_an_experiment_with_a_location_go_there()
what_the_importer_sends_is_in_the_cluster_for_everybody()
