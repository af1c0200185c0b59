"""A real MLflow store on SQLite, random operations on it, and the models that its URIs load."""

from __future__ import annotations

import itertools
import os
import random
import sqlite3
import tempfile
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from unittest.mock import patch

import mlflow
from mlflow.entities import LoggedModelOutput, ViewType
from mlflow.exceptions import MlflowException
from mlflow.tracking._tracking_service.utils import _artifact_repos_cache

ALIASES = ("champion", "Next_Best")
STAGES = ("Staging", "Production", "Archived")


@contextmanager
def using(uri):
    """Points MLflow at a server, as in a new process. Its cache is by run ID, which both sides share."""
    _artifact_repos_cache.clear()
    with (
        patch.dict(os.environ, MLFLOW_TRACKING_URI=uri, MLFLOW_REGISTRY_URI=uri),
        patch("mlflow.tracking._tracking_service.utils._tracking_uri", uri),
        patch("mlflow.tracking._model_registry.utils._registry_uri", uri),
    ):
        yield mlflow.MlflowClient()
    _artifact_repos_cache.clear()


class Constant:
    def __init__(self, value):
        self.value = value

    def predict(self, _rows, params=None):  # noqa: ARG002 (MLflow's signature)
        return self.value


def _load_pyfunc(path):
    return Constant(int(Path(path).read_text()))


def predictions(server, uris):
    """The prediction of the model at each URI, or None if MLflow cannot load it."""
    found = dict.fromkeys(uris)
    with using(server):
        for uri in uris:
            # Without a destination, MLflow writes into a local artifact store.
            with tempfile.TemporaryDirectory() as directory, suppress(MlflowException):
                found[uri] = mlflow.pyfunc.load_model(uri, dst_path=directory).predict([0])
    return found


class Source:
    """Every model that it saves predicts another number."""

    def __init__(self, directory, seed=0):
        self.directory = directory
        self.uri = f"sqlite:///{directory}/mlflow.db"
        self.client = mlflow.MlflowClient(self.uri, self.uri)
        self.random = random.Random(seed)  # noqa: S311 (reproducible)
        self.numbers = itertools.count(1)
        self.experiment = self.client.create_experiment("prices", (directory / "files").as_uri())
        self.runs = []
        self.logged = []
        self.versions = {}
        # Every URI that has ever been valid.
        self.uris = set()

    def snapshot(self):
        with closing(sqlite3.connect(self.directory / "mlflow.db")) as database:
            rows = list(database.iterdump())
        files = (path for path in (self.directory / "files").rglob("*") if path.is_file())
        return rows, {path: (path.stat().st_mtime_ns, path.read_bytes()) for path in files}

    def save(self):
        number = next(self.numbers)
        weights = self.directory / "weights.txt"
        weights.write_text(str(number))
        path = self.directory / "files" / f"saved-{number}"
        mlflow.pyfunc.save_model(path, loader_module=__name__, data_path=str(weights), pip_requirements=[])
        return str(path)

    def add_run(self):
        self.runs.append(self.client.create_run(self.experiment).info.run_id)
        return self.runs[-1]

    def any_run(self):
        return self.random.choice(self.runs) if self.runs else self.add_run()

    def log_files(self, path=None):
        run = self.any_run()
        path = path or f"nested/model-{next(self.numbers)}"
        self.client.log_artifacts(run, self.save(), path)
        self.uris.add(f"runs:/{run}/{path}")
        return self.random.choice([f"runs:/{run}", self.client.get_run(run).info.artifact_uri]) + f"/{path}"

    def overwrite_checkpoint(self):
        self.log_files("checkpoint")

    def log_model(self):
        run = self.any_run()
        model = self.client.create_logged_model(self.experiment, "model", run, params={"depth": "3"}).model_id
        self.client.log_model_artifacts(model, self.save())
        self.client.log_outputs(run, [LoggedModelOutput(model, 0)])
        self.client.log_metric(run, "auc", self.random.random(), model_id=model)
        self.client.finalize_logged_model(model, "READY")
        self.logged.append(model)
        self.uris |= {f"models:/{model}", f"runs:/{run}/model"}
        return f"models:/{model}"

    def delete_logged_model(self):
        if self.logged:
            self.client.delete_logged_model(self.logged.pop(self.random.randrange(len(self.logged))))

    def update_run(self):
        run = self.any_run()
        self.client.log_metric(run, "loss", self.random.choice([0.5, float("nan")]), step=next(self.numbers))
        self.client.log_param(run, f"p{next(self.numbers)}", "1")
        self.client.set_terminated(run, self.random.choice(["FINISHED", "FAILED"]))

    def delete_run(self):
        run = self.any_run()
        self.client.delete_run(run)
        self.runs.remove(run)

    def restore_runs(self):
        for run in self.client.search_runs([self.experiment], run_view_type=ViewType.DELETED_ONLY):
            self.client.restore_run(run.info.run_id)
            self.runs.append(run.info.run_id)

    def rename_experiment(self):
        self.client.rename_experiment(self.experiment, f"prices {next(self.numbers)}")

    def register(self, name=None, source=None):
        name = name or self.random.choice([*self.versions, *self.versions, f"Bob's {next(self.numbers)}"])
        if name not in self.versions:
            self.client.create_registered_model(name)
        source = source or self.random.choice([self.log_files, self.log_model, self.save])()
        number = self.client.create_model_version(name, source).version
        self.versions.setdefault(name, []).append(number)
        self.uris |= {f"models:/{name}/{number}", f"models:/{name}/latest"}
        return name, number

    def any_version(self):
        versions = [(name, number) for name, numbers in self.versions.items() for number in numbers]
        return self.random.choice(versions) if versions else self.register()

    def promote(self):
        self.register(source="models:/{}/{}".format(*self.any_version()))

    def delete_version(self):
        name, number = self.any_version()
        self.client.delete_model_version(name, number)
        self.versions[name].remove(number)

    def set_alias(self):
        name, number = self.any_version()
        alias = self.random.choice(ALIASES)
        self.client.set_registered_model_alias(name, alias, number)
        self.uris.add(f"models:/{name}@{alias}")

    def delete_alias(self):
        self.client.delete_registered_model_alias(self.any_version()[0], self.random.choice(ALIASES))

    def set_stage(self):
        name, number = self.any_version()
        stage = self.random.choice(STAGES)
        self.client.transition_model_version_stage(name, number, stage, stage == "Production")
        self.uris.add(f"models:/{name}/{stage}")

    def rename_model(self):
        name, _ = self.any_version()
        new = f"price-{next(self.numbers)}"
        self.client.rename_registered_model(name, new)
        self.versions[new] = self.versions.pop(name)
        self.uris |= {uri.replace(name, new) for uri in self.uris}

    def delete_model(self):
        name, _ = self.any_version()
        self.client.delete_registered_model(name)
        del self.versions[name]

    def change(self):
        """Applies twenty operations to random objects, in a random order."""
        operations = [self.register] * 4 + [self.delete_version, self.set_alias, self.set_stage] * 2
        operations += [self.add_run, self.update_run, self.delete_run, self.restore_runs, self.promote]
        operations += [self.log_model, self.delete_logged_model, self.overwrite_checkpoint, self.delete_alias]
        operations += [self.random.choice([self.rename_model, self.delete_model, self.rename_experiment])]
        self.random.shuffle(operations)
        with using(self.uri):
            for operation in operations:
                operation()
