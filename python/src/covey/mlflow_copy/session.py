"""The state that the steps of one copy share."""

from __future__ import annotations

import logging
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

from mlflow.exceptions import MlflowException

from .files import Files
from .provenance import COPY_OF, ORIGIN, user_tags
from .server import Server

_PARENT = "mlflow.parentRunId"
_logger = logging.getLogger(__name__)


@dataclass(frozen=True)
class Copy:
    """A run or logged model in Covey."""

    id: str
    location: str
    # The original ID of the run, or of the run that logged the model.
    run: str | None


class Session:
    """Both sides of a copy, and its progress."""

    def __init__(self, source: Server, target: Server) -> None:
        self.source = source
        self.target = target
        self.origin = source.identity()
        if self.origin == target.identity():
            raise MlflowException("`source` and `target` are the same store; give another node as `target`")
        self.reset()

    def reset(self) -> None:
        """Forgets everything that was read."""
        self.source_files = Files(self.source)
        self.target_files = Files(self.target)
        # By original ID.
        self.copies: dict[str, Copy] = {}
        self.failures: list[str] = []

    @contextmanager
    def attempt(self, subject: str) -> Iterator[None]:
        """Records a failure, so that one object does not stop the others."""
        try:
            yield
        # Each artifact store has its own exceptions.
        except Exception as error:
            _logger.warning("%s failed, and is skipped: %s", subject, error)
            self.failures.append(f"{subject}: failed: {error}")

    def copy_id(self, original: str | None) -> str | None:
        """The ID in Covey of a run or logged model, if it has been copied."""
        copy = self.copies.get(original or "")
        return copy.id if copy else None

    def run_tags(self, run: Any) -> dict[str, str]:
        """The tags that a run's copy should have."""
        tags = user_tags(run.data.tags)
        if parent := self.copy_id(tags.get(_PARENT)):
            tags[_PARENT] = parent
        return tags

    def model_origin(self, model: Any) -> str:
        """Distinguishes a registered model from a deleted one of the same name."""
        return f"{self.origin}/{model.creation_timestamp}"

    def version_copies(self, model: Any) -> dict[int, Any]:
        """The copies of a model's versions, by original number. Releases up to 0.4 recorded no origin."""
        copies: dict[int, Any] = {}
        for version in self.target.versions(model.name).values():
            if COPY_OF in version.tags and version.tags.get(ORIGIN) in (None, self.model_origin(model)):
                copies.setdefault(int(version.tags[COPY_OF]), version)
        return copies
