"""Requests of the MLflow REST API."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from ..erasure import MODEL, RUN
from ..marker import LABEL, OBJECT, PII, RUNS, SCHEMA
from ..project import ARTIFACTS, MLFLOW
from ..request import Request, Target, unique
from ..wire import Fields

_FILE = f"{ARTIFACTS}/{{*path}}"
_LOGGED = "logged-models/{model_id}"
_TAG = {"key": "spare", "value": "set"}
_METRIC = {"key": "spare", "value": 1, "timestamp": 1}


def _api(route: str, fields: Fields | Callable[[Target], Fields], **options: Any) -> Request:
    return Request(route.replace(" ", f" {MLFLOW}/"), fields, **options)


def _registry(route: str, fields: Callable[[Target], Fields], **options: Any) -> Request:
    """A request with a model name, in which a dot selects no project."""
    return _api(route, fields, qualifies=False, **options)


def _experiment(**fields: object) -> Callable[[Target], Fields]:
    return lambda t: {"experiment_id": t.id("experiment"), **fields}


def _experiments(t: Target) -> Fields:
    return {"experiment_ids": [t.id("experiment")]}


def _run(**fields: object) -> Callable[[Target], Fields]:
    return lambda t: {"run_id": t.id("run"), **fields}


def _logged(**fields: object) -> Callable[[Target], Fields]:
    return lambda t: {"model_id": t.id("logged"), **fields}


def _model(key: str = "registered", /, **fields: object) -> Callable[[Target], Fields]:
    return lambda t: {"name": t[key], **fields}


def _run_path(path: str, **fields: object) -> Callable[[Target], Fields]:
    return lambda t: {"path": f"{t.id('run_directory')}/{path}", **fields}


def _model_path(key: str) -> Callable[[Target], Fields]:
    return lambda t: {"path": f"registry/{t[key]}/1/{t.id(f'{key}_file')['name']}"}


def _model_directory(t: Target) -> Fields:
    return {"path": f"registry/{t['live']}/1"}


def _profile_path(t: Target) -> Fields:
    return {"path": f"registry/{t['imported']}/1/{t.id('imported_profile')['name']}"}


def _post(t: Target, route: str, fields: Fields) -> Any:
    return t.root.call(f"POST {MLFLOW}/{route}", fields)


def _new_experiment(t: Target) -> Fields:
    return dict(_post(t, "experiments/create", {"name": unique(), "tags": [_TAG]}))


def _deleted_experiment(t: Target) -> Fields:
    created = _new_experiment(t)
    _post(t, "experiments/delete", created)
    return created


def _new_run(t: Target) -> Fields:
    return {"run_id": _post(t, "runs/create", _experiment(tags=[_TAG])(t))["run"]["info"]["run_id"]}


def _deleted_run(t: Target) -> Fields:
    created = _new_run(t)
    _post(t, "runs/delete", created)
    return created


def _new_logged(t: Target) -> Fields:
    return {"model_id": _post(t, "logged-models", _experiment(tags=[_TAG])(t))["model"]["info"]["model_id"]}


def _new_file(t: Target) -> Fields:
    path = _run_path(unique())(t)
    t.root.call(f"PUT {_FILE}", {**path, "content": b"spare"})
    return path


def _version_of_run(t: Target) -> Fields:
    return {"name": t.home["registered"], "source": f"runs:/{t.id('run')}/notes"}


def _version_of_model(t: Target) -> Fields:
    return {"name": t.home["registered"], "source": f"mlflow-artifacts:/registry/{t['registered']}/1"}


def _new_version(t: Target) -> Fields:
    return {"version": _post(t, "model-versions/create", _version_of_run(t))["model_version"]["version"]}


def _spare(create: Callable[[Target], Fields], **fields: object) -> Callable[[Target], Fields]:
    return lambda t: {**t.prepared(create), **fields}


def _spare_model(t: Target) -> str:
    return t.spare("Registry/CreateModel", lambda _, name: {"name": name})


READS = [
    _api("GET experiments/get", _experiment(), shows=[OBJECT]),
    _api("GET experiments/get-by-name", lambda t: {"experiment_name": t["experiment"]}, shows=[OBJECT]),
    _api("POST experiments/search", {"view_type": "ALL"}, shows=[OBJECT]),
    _api("GET runs/get", _run(), shows=[RUNS]),
    _api("GET runs/get", _run(), path=f"import/{MLFLOW}/runs/get", shows=[RUNS]),
    _api("POST runs/search", _experiments, shows=[RUNS], filters=True),
    _api("GET metrics/get-history", _run(metric_key="loss")),
    _api("GET artifacts/list", _run()),
    _api("POST logged-models/search", _experiments, shows=[RUNS], filters=True),
    _api(f"GET {_LOGGED}", _logged(), shows=[RUNS]),
    _api(f"GET {_LOGGED}/artifacts/directories", _logged()),
    Request(f"GET {ARTIFACTS}", _run_path("notes")),
    Request(f"GET {ARTIFACTS}", _model_directory),
    Request(f"GET {_FILE}", _run_path("people.txt"), shows=[RUNS], remains=RUN),
    Request(f"GET {_FILE}", _model_path("live"), reveals=PII, remains=MODEL),
    Request(f"GET {_FILE}", _model_path("graded"), reveals=LABEL),
    Request(f"GET {_FILE}", _profile_path, reveals=PII),
    Request("GET dbfs/{*path}", _run_path("people.txt"), shows=[RUNS], remains=RUN),
    Request("GET dbfs/{*path}", _model_path("live"), path="import/dbfs/{*path}", reveals=PII, remains=MODEL),
    Request("GET api/2.0/dbfs/list", _run_path("notes")),
    Request("GET api/2.0/dbfs/get-status", _run_path("people.txt")),
    Request("GET get-artifact", _run(path="people.txt"), shows=[RUNS], remains=RUN),
    Request(
        "GET model-versions/get-artifact",
        lambda t: _model("live", version=1, path=t.id("live_file")["name"])(t),
        reveals=PII,
        qualifies=False,
        remains=MODEL,
    ),
    _api("GET registered-models/search", {}, shows=[SCHEMA, OBJECT]),
    _registry("GET registered-models/get", _model(), shows=[OBJECT]),
    _registry("POST registered-models/get-latest-versions", _model("graded")),
    _registry("GET registered-models/alias", _model(alias="champion"), shows=[OBJECT]),
    _api("GET model-versions/search", {}, shows=[SCHEMA, OBJECT]),
    _registry("GET model-versions/get", _model("graded", version=1)),
    _registry("GET model-versions/get-download-uri", _model(version=1)),
    Request("GET version"),
    Request("GET api/{*path}", {"path": "2.0/mlflow/traces"}, fails="there is no such endpoint"),
]

WRITES = [
    _api("POST experiments/create", lambda t: {"name": t.new()}, filters=True),
    _api("POST experiments/update", lambda t: _spare(_new_experiment, new_name=t.new())(t)),
    _api("POST experiments/delete", _spare(_new_experiment)),
    _api("POST experiments/restore", _spare(_deleted_experiment)),
    _api("POST experiments/set-experiment-tag", _experiment(**_TAG)),
    _api("POST experiments/delete-experiment-tag", _spare(_new_experiment, key="spare")),
    _api("POST runs/create", _experiment()),
    _api("POST runs/update", _run(status="RUNNING"), shows=[RUNS]),
    _api("POST runs/delete", _spare(_new_run)),
    _api("POST runs/restore", _spare(_deleted_run)),
    _api("POST runs/log-metric", _run(**_METRIC)),
    _api("POST runs/log-parameter", _run(**_TAG)),
    # The error quotes the stored value.
    _api("POST runs/log-parameter", _run(key="param", value="other"), fails="a parameter is set only once"),
    _api("POST runs/log-batch", _run(metrics=[_METRIC])),
    _api("POST runs/set-tag", _run(**_TAG)),
    _api("POST runs/delete-tag", _spare(_new_run, key="spare")),
    _api("POST runs/log-inputs", _run(datasets=[{"dataset": {"name": "spare", "digest": "1"}}])),
    _api("POST runs/outputs", lambda t: _run(models=[_logged()(t)])(t)),
    _api("POST runs/log-model", _run(model_json="{}")),
    _api("POST logged-models", _experiment()),
    _api(f"PATCH {_LOGGED}", _logged(status="LOGGED_MODEL_READY"), shows=[RUNS]),
    _api(f"DELETE {_LOGGED}", _spare(_new_logged)),
    _api(f"PATCH {_LOGGED}/tags", _logged(tags=[_TAG]), shows=[RUNS]),
    _api(f"DELETE {_LOGGED}/tags/{{tag_key}}", _spare(_new_logged, tag_key="spare")),
    _api(f"POST {_LOGGED}/params", _logged(params=[_TAG])),
    Request(f"PUT {_FILE}", _run_path("uploaded.txt", content=b"uploaded")),
    Request(f"DELETE {_FILE}", _spare(_new_file)),
    Request("POST dbfs/{*path}", _run_path("imported.txt", content=b"imported")),
    _registry("POST registered-models/create", lambda t: {"name": t.new()}, filters=True),
    _registry("PATCH registered-models/update", _model("plain", description="updated")),
    _registry("POST registered-models/rename", lambda t: {"name": _spare_model(t), "new_name": t.home.new()}),
    _registry("DELETE registered-models/delete", lambda t: {"name": _spare_model(t)}),
    _registry("POST registered-models/set-tag", _model(**_TAG)),
    _registry("DELETE registered-models/delete-tag", _model(key="spare")),
    _registry("POST registered-models/alias", _model(alias="spare", version=1)),
    _registry("DELETE registered-models/alias", _model(alias="unused")),
    # Another project's run gives a version without files. The reads download the files of every version.
    _registry("POST model-versions/create", _version_of_run, filters=True),
    _registry("POST model-versions/create", _version_of_model),
    _registry("PATCH model-versions/update", _model("plain", version=1, description="updated")),
    _registry("DELETE model-versions/delete", lambda t: _spare(_new_version, name=t["registered"])(t)),
    _registry("POST model-versions/transition-stage", _model(version=1, stage="Staging"), shows=[OBJECT]),
    _registry("POST model-versions/set-tag", _model(version=1, **_TAG)),
    _registry("DELETE model-versions/delete-tag", _model(version=1, key="spare")),
]
