"""Reads a repository with Feast itself, because its definitions are Python."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager, redirect_stdout
from pathlib import Path
from typing import Any

from feast.inference import update_feature_views_with_inferred_features_and_entities as infer
from feast.infra.provider import get_provider
from feast.repo_config import load_repo_config
from feast.repo_operations import parse_repo

from ..errors import InvalidError

_SETTINGS = "feature_store.yaml"


def read(directory: Path) -> tuple[Any, Any]:
    """Loads a repository's definitions and configuration, inferring omitted types like `feast apply`."""
    settings = directory / _SETTINGS
    if not settings.is_file():
        next_step = "specify a Feast repository directory"
        raise InvalidError(f"`{directory}` has no {_SETTINGS}", next_step)
    with _working_directory(directory), redirect_stdout(sys.stderr):
        config = load_repo_config(Path(), Path(_SETTINGS))
        contents = parse_repo(Path().resolve())
        provider = get_provider(config)
        views = [*contents.feature_views, *contents.stream_feature_views]
        for view in views:
            _infer_types(view, (provider, contents.entities, config))
        for service in contents.feature_services:
            service.infer_features({view.name: view for view in views})
    return contents, config


def _infer_types(view: Any, context: tuple[Any, ...]) -> None:
    """Infers the types that a view omits."""
    provider, entities, config = context
    try:
        infer(provider, [view], entities, config)
    except Exception as error:
        # Each source raises its own exception types.
        reason = f"the types of view `{view.name}` are not known: {error}"
        raise InvalidError(reason, "add a `schema`, or run this where its data can be read") from error


@contextmanager
def _working_directory(directory: Path) -> Iterator[None]:
    """Resolves relative paths and imports from the repository root, as Feast does."""
    previous = Path.cwd()
    os.chdir(directory)
    sys.path.insert(0, str(Path.cwd()))
    try:
        yield
    finally:
        sys.path.pop(0)
        os.chdir(previous)
