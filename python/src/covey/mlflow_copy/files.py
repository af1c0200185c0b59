"""Reads and writes the artifacts of one side of a copy.

The client's artifact methods must not be used. They cache locations by run ID, which both sides share, and
resolve `models:/` URIs against the server of the environment.
"""

from __future__ import annotations

import hashlib
import posixpath
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from mlflow.store.artifact.artifact_repository_registry import get_artifact_repository
from mlflow.store.artifact.mlflow_artifacts_repo import MlflowArtifactsRepository
from mlflow.store.artifact.utils.models import get_model_name_and_version
from mlflow.utils.uri import add_databricks_profile_info_to_artifact_uri

from .server import Server, find

# SHA-256 digests by relative path.
Manifest = dict[str, str]
_CHUNK_BYTES = 1 << 20
# Files that registries add to a model.
_ADDED = ("registered_model_meta", "covey-why-not-served.txt", "covey-profile.json")


class Files:
    """A server's artifacts."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._manifests: dict[str, Manifest] = {}

    def manifest(self, uri: str) -> Manifest:
        """The files at a URI. They are read once, and again after a write."""
        if uri in self._manifests:
            return self._manifests[uri]
        with self.download(uri):
            return self._manifests[uri]

    def version_uri(self, version: Any) -> str:
        """The URI of a registered version's files."""
        return str(self._server.client.get_model_version_download_uri(version.name, version.version))

    @contextmanager
    def download(self, uri: str) -> Iterator[Path]:
        """A temporary directory with the files at a URI."""
        with tempfile.TemporaryDirectory() as name:
            for location in find(self._locations, uri) or []:
                self._download(location, name)
            paths = (path for path in Path(name).rglob("*") if path.is_file())
            self._manifests[uri] = {path.relative_to(name).as_posix(): _digest(path) for path in paths}
            yield Path(name)

    def upload(self, uri: str, directory: Path, paths: Iterable[str]) -> None:
        """Uploads some files of a directory."""
        repository = self._repository(uri)
        for path in paths:
            self._manifests.pop(uri, None)
            repository.log_artifact(str(directory / path), posixpath.dirname(path) or None)

    def delete(self, uri: str, path: str) -> None:
        """Deletes a file."""
        self._manifests.pop(uri, None)
        self._repository(uri).delete_artifacts(path)

    def _download(self, location: str, directory: str) -> None:
        repository = self._repository(location)
        if find(repository.list_artifacts):
            repository.download_artifacts("", directory)
            return
        # A version's source can be a single file.
        parent, _, name = location.rpartition("/")
        if name not in ("", "artifacts"):
            repository = self._repository(parent)
            if any(it.path == name and not it.is_dir for it in find(repository.list_artifacts) or []):
                repository.download_artifacts(name, directory)

    def _locations(self, uri: str) -> list[str]:
        """Resolves a URI as MLflow does. The files of a later location replace those of an earlier one."""
        client = self._server.client
        if uri.startswith("models:/"):
            selected = get_model_name_and_version(client, uri)
            if len(selected) == 1:
                return [client.get_logged_model(*selected).artifact_location]
            return self._locations(client.get_model_version_download_uri(*selected))
        if not uri.startswith("runs:/"):
            return [uri]
        run_id, _, path = uri.removeprefix("runs:/").strip("/").partition("/")
        run = client.get_run(run_id).info
        name, _, inner = path.partition("/")
        models = self._server.logged_models(run.experiment_id)
        named = [it for it in models if it.source_run_id == run_id and it.name == name]
        return [join(run.artifact_uri, path), *(join(it.artifact_location, inner) for it in named[-1:])]

    def _repository(self, location: str) -> Any:
        if location.startswith("mlflow-artifacts:"):
            location = MlflowArtifactsRepository.resolve_uri(location, self._server.uri)
        return get_artifact_repository(
            add_databricks_profile_info_to_artifact_uri(location, self._server.uri)
        )


def join(uri: str, path: str) -> str:
    """Appends a path, which may be empty."""
    return f"{uri}/{path}".rstrip("/")


def model_files(manifest: Manifest, directory: str = "") -> Manifest:
    """The files of the model in a directory, without those that a registry has added."""
    prefix = f"{directory}/" if directory else ""
    inner = {
        path.removeprefix(prefix): digest for path, digest in manifest.items() if path.startswith(prefix)
    }
    return {path: digest for path, digest in inner.items() if path not in _ADDED}


def _digest(path: Path) -> str:
    digest = hashlib.sha256()
    with path.open("rb") as file:
        while chunk := file.read(_CHUNK_BYTES):
            digest.update(chunk)
    return digest.hexdigest()
