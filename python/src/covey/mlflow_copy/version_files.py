"""Finds or stores the files from which a version's copy is registered."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from mlflow.entities import RunStatus

from .files import join, model_files
from .server import DEFAULT_EXPERIMENT
from .session import Session


def locate(session: Session, version: Any) -> str:
    """Returns a directory in Covey with exactly the version's files."""
    uri = session.source_files.version_uri(version)
    wanted = model_files(session.source_files.manifest(uri))
    for location, directory in _candidates(session, version, uri):
        if model_files(session.target_files.manifest(location), directory) == wanted:
            return join(location, directory)
    # The files belong to no run, or to a deleted experiment or logged model.
    name = f"{version.name} {version.version}"
    run = session.target.client.create_run(DEFAULT_EXPERIMENT, run_name=name).info
    with session.source_files.download(uri) as files:
        session.target_files.upload(run.artifact_uri, files, wanted)
    session.target.store.update_run_info(run.run_id, RunStatus.FINISHED, run.start_time, name)
    return str(run.artifact_uri)


def logged_model_id(version: Any) -> str:
    """The ID of a version's logged model, if it has one. MLflow's SQL stores keep it only in the source."""
    return str(getattr(version, "model_id", None) or version.source.removeprefix("models:/"))


def _candidates(session: Session, version: Any, uri: str) -> Iterator[tuple[str, str]]:
    """The copied runs and logged models that may have the files, each with a directory in it."""
    for path in (uri, version.source):
        parts = path.rstrip("/").split("/")
        skipped = 1 if path.startswith("runs:/") else 2
        for position, part in enumerate(parts):
            if part in session.copies:
                yield session.copies[part].location, "/".join(parts[position + skipped :])
    if version.run_id:
        yield from ((copy.location, "") for copy in session.copies.values() if copy.run == version.run_id)
