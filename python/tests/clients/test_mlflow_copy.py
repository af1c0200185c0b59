"""`covey.from_mlflow` keeps the meaning of URIs, and never writes to its source."""

from __future__ import annotations

import os
import shutil
import sys
from pathlib import Path

import mlflow
import pandas as pd
import pytest
from sklearn.linear_model import LinearRegression
from support.callers import MLFLOW, ok
from support.mlflow_source import Source, predictions, using
from support.scenarios.two_teams import teams as teams

import covey
from covey import from_mlflow

pytestmark = pytest.mark.filterwarnings("ignore::FutureWarning")


@pytest.fixture(scope="module")
def empty_store(tmp_path_factory):
    """MLflow's schema migrations take seconds, so they run once."""
    path = tmp_path_factory.mktemp("mlflow") / "mlflow.db"
    mlflow.MlflowClient(f"sqlite:///{path}").search_experiments()
    return path


@pytest.fixture
def source(empty_store, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("MLFLOW_DISABLE_TELEMETRY", "true")
    monkeypatch.setenv("MLFLOW_ENABLE_ARTIFACTS_PROGRESS_BAR", "false")
    shutil.copy(empty_store, tmp_path)
    source = Source(tmp_path)
    # The environment names the source, as in the shell of a team that still uses MLflow.
    with using(source.uri):
        yield source


@pytest.fixture
def target(tmp_path):
    with covey.start(tmp_path / "node", timeout=60) as client:
        uri = f"http://{client.node.endpoint}"
        yield mlflow.MlflowClient(uri, uri)


@pytest.fixture
def copy(source, target, monkeypatch, capsys):
    """Runs the command, checks its status and that the source is unchanged, and returns its report."""

    def run(status=0, to=target.tracking_uri):
        before = source.snapshot()
        monkeypatch.setattr(sys, "argv", ["from_mlflow", source.uri, to])
        capsys.readouterr()
        result = from_mlflow.main()
        report = capsys.readouterr().err
        assert result == status, report
        assert source.snapshot() == before
        return report

    return run


def assert_same_models(source, target):
    expected = predictions(source.uri, source.uris)
    assert any(expected.values())
    assert predictions(target.tracking_uri, source.uris) == expected


@pytest.mark.parametrize("seed", range(int(os.environ.get("MLFLOW_COPY_SEEDS", "1"))))
def test_every_uri_loads_the_same_model_after_random_changes(source, target, copy, seed):
    source.random.seed(seed)
    for _ in range(3):
        source.change()
        copy()
        assert_same_models(source, target)
    assert "copied 0 runs and 0 versions" in copy()


@pytest.mark.parametrize("side", ["source", "target"])
def test_the_environment_does_not_redirect_a_copy(source, target, copy, side):
    source.register("price", source.log_model())
    source.set_alias()
    before = source.snapshot()
    with using(source.uri if side == "source" else target.tracking_uri):
        copier = from_mlflow.Copier(mlflow.MlflowClient(source.uri), mlflow.MlflowClient(target.tracking_uri))
        copier.experiments()
        copier.models()
        assert (copier.runs, copier.versions, copier.differences()) == (1, 1, [])
        assert source.snapshot() == before
        copy()
    assert_same_models(source, target)


def test_a_model_that_the_node_converts_loads_as_its_original(source, client, copy):
    rows = pd.DataFrame({"size": [1.0, 2.0, 4.0]})
    model = LinearRegression().fit(rows, [3.0, 5.0, 9.0])
    with mlflow.start_run(experiment_id=source.experiment) as run:
        mlflow.sklearn.log_model(
            model, name="model", registered_model_name="price", input_example=rows, pip_requirements=[]
        )
    node = f"http://{client.node.endpoint}"
    copy(to=node)
    with using(node) as registry:
        assert not registry.get_model_version("price", "1").status_message
        for uri in ("models:/price/1", f"runs:/{run.info.run_id}/model"):
            assert mlflow.pyfunc.load_model(uri).predict(rows) == pytest.approx([3.0, 5.0, 9.0])


def test_a_store_is_not_copied_to_itself(copy):
    assert "the same store" in copy(1, to=f"sqlite:///{Path.cwd()}/./mlflow.db")


def test_a_rerun_updates_a_run_and_keeps_what_was_added_in_covey(source, target, copy):
    old = source.client
    run = source.add_run()
    source.register("price", source.log_files())
    old.set_tag(run, "draft", "yes")
    old.log_text(run, "draft", "draft.txt")
    old.log_metric(run, "loss", 2.0, step=0)
    copy()
    target.set_tag(run, "reviewed", "yes")
    target.set_registered_model_alias("price", "live", "1")
    old.delete_tag(run, "draft")
    (source.directory / "files" / run / "artifacts" / "draft.txt").unlink()
    old.log_metric(run, "loss", 1.0, step=1)
    old.set_terminated(run)
    assert "models:/price@live: only in Covey\ndifferences between MLflow and Covey: 1\n" in copy()
    assert target.get_run(run).data.tags.keys() & {"draft", "reviewed"} == {"reviewed"}
    assert target.get_run(run).info.status == "FINISHED"
    assert [point.value for point in target.get_metric_history(run, "loss")] == [2.0, 1.0]
    with using(target.tracking_uri):
        assert [file.path for file in target.list_artifacts(run)] == ["nested"]


def test_the_versions_of_a_deleted_experiment_stay(source, target, copy):
    source.register("price", source.log_model())
    copy()
    source.register("price", source.log_files())
    source.client.delete_experiment(source.experiment)
    assert "experiment `prices`: is deleted" in copy()
    assert target.get_experiment_by_name("prices").lifecycle_stage == "deleted"
    uris = ["models:/price/1", "models:/price/2"]
    assert predictions(target.tracking_uri, uris) == predictions(source.uri, uris)
    source.client.restore_experiment(source.experiment)
    copy()
    assert_same_models(source, target)


def test_a_version_that_was_deleted_in_covey_does_not_return_as_the_latest(source, target, copy):
    source.register("price")
    source.register("price")
    copy()
    target.delete_model_version("price", "1")
    assert "models:/price/1: missing in Covey" in copy(1)
    latest = ["models:/price/latest"]
    assert predictions(target.tracking_uri, latest) == predictions(source.uri, latest)


def test_an_overwritten_version_is_listed(source, copy):
    source.register("price", source.log_files("checkpoint"))
    copy()
    source.overwrite_checkpoint()
    assert "models:/price/1: file `data/weights.txt` is different in Covey" in copy(1)


def test_a_reused_number_is_listed_and_does_not_load_the_deleted_model(source, target, copy):
    source.register("price")
    copy()
    source.delete_model()
    source.register("price")
    source.client.set_registered_model_alias("price", "champion", "1")
    assert "models:/price/1: is version 2 in Covey" in copy(1)
    expected = predictions(source.uri, ["models:/price@champion"]) | {"models:/price/1": None}
    assert predictions(target.tracking_uri, expected) == expected


def test_a_version_that_fails_keeps_its_number_for_a_rerun(source, target, copy):
    source.register("price")
    source.register("price")
    source.client.set_model_version_tag("price", "1", "covey.service", "absent")
    assert "models:/price/2: missing in Covey" in copy(1)
    source.client.delete_model_version_tag("price", "1", "covey.service")
    copy()
    assert_same_models(source, target)


def test_only_a_cluster_wide_caller_chooses_an_unused_id(teams):
    wanted = "0123456789abcdef" * 2

    def create(caller, experiment="0"):
        body = {"experiment_id": experiment, "tags": [{"key": "covey.copy_id", "value": wanted}]}
        run = ok(caller, f"{MLFLOW}/runs/create", body)["run"]
        assert [tag["key"] for tag in run["data"]["tags"]] == ["mlflow.runName"]
        return run["info"]["run_id"]

    assert create(teams.risk) != wanted
    assert create(teams.root) == wanted
    assert create(teams.root) == wanted
    other = ok(teams.root, f"{MLFLOW}/experiments/create", {"name": "other"})["experiment_id"]
    assert create(teams.root, other) != wanted
