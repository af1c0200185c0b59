"""Reconciles the copies of registered models, their versions and their aliases."""

from __future__ import annotations

from functools import partial
from typing import Any

from . import version_files
from .provenance import ALIASES, COPY_OF, LAST_NUMBER, ORIGIN, inventory, removed, update_tags, user_tags
from .server import find
from .session import Session

# The source of a version without files, which only uses up a number.
_PLACEHOLDER = "mlflow-artifacts:/deleted-in-mlflow"


class RegistryCopy:
    """One pass over the source's registered models."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._client = session.target.client
        self._created = 0

    def run(self) -> int:
        """Returns the number of new versions."""
        session = self._session
        originals = session.source.models()
        for copy in session.target.models():
            if copy.tags.get(ORIGIN, "").startswith(session.origin):
                with session.attempt(f"models:/{copy.name}"):
                    self._delete_if_orphaned(copy)
        for model in originals:
            with session.attempt(f"models:/{model.name}"):
                self._update_model(model)
        return self._created

    def _delete_if_orphaned(self, copy: Any) -> None:
        """Deletes what came from a model that the source has deleted, renamed or replaced."""
        # A copy that was renamed in Covey no longer follows its original.
        if copy.tags.get(COPY_OF) != copy.name:
            return
        model = find(self._session.source.client.get_registered_model, copy.name)
        if model and self._session.model_origin(model) == copy.tags[ORIGIN]:
            return
        for version in self._session.target.versions(copy.name).values():
            if version.tags.get(ORIGIN) == copy.tags[ORIGIN]:
                self._client.delete_model_version(copy.name, version.version)
        if not model and not self._session.target.versions(copy.name):
            self._client.delete_registered_model(copy.name)

    def _update_model(self, model: Any) -> None:
        session = self._session
        client = self._client
        name = model.name
        copy = find(client.get_registered_model, name) or client.create_registered_model(name)
        # The inventories of another source do not apply.
        tags = copy.tags if copy.tags.get(ORIGIN, "").startswith(session.origin) else {}
        update_tags(
            tags,
            user_tags(model.tags) | {COPY_OF: name, ORIGIN: session.model_origin(model)},
            partial(client.set_registered_model_tag, name),
            partial(client.delete_registered_model_tag, name),
        )
        if (model.description or "") != (copy.description or ""):
            client.update_registered_model(name, model.description or "")
        versions = session.source.versions(name)
        # A failure ends the loop, because a later version would use up the number of the failed one.
        with session.attempt(f"models:/{name}"):
            # A version that was deleted in Covey must not return after newer ones, and become `latest`.
            newest = max(session.version_copies(model).keys() & versions.keys(), default=0)
            for number in sorted(it for it in versions if it > newest):
                self._create_version(model, versions[number])
        copies = session.version_copies(model)
        # Aliases move first, because a version cannot be deleted while it is served through one.
        self._update_aliases(model, copy.aliases, copies, tags.get(ALIASES))
        for number, version in copies.items():
            with session.attempt(f"models:/{name}/{number}"):
                original = versions.get(number) or find(
                    session.source.client.get_model_version, name, str(number)
                )
                if original:
                    self._update_version(model, original, version)
                elif ORIGIN in version.tags:
                    client.delete_model_version(name, version.version)

    def _create_version(self, model: Any, version: Any) -> None:
        session = self._session
        source = version_files.locate(session, version)
        self._skip_to(model, int(version.version))
        model_id = session.copy_id(version_files.logged_model_id(version))
        created = self._client.create_model_version(
            model.name,
            source,
            run_id=session.copy_id(version.run_id),
            tags=self._version_tags(model, version),
            run_link=version.run_link,
            description=version.description,
            await_creation_for=0,
            # MLflow 2 lacks the argument.
            **({"model_id": model_id} if model_id else {}),
        )
        self._client.set_registered_model_tag(model.name, LAST_NUMBER, created.version)
        self._created += 1

    def _skip_to(self, model: Any, number: int) -> None:
        """Uses up the numbers before `number`, as the source did: by registering and deleting versions."""
        client = self._client
        copy = client.get_registered_model(model.name)
        last = max([int(copy.tags.get(LAST_NUMBER, 0)), *(int(it.version) for it in copy.latest_versions)])
        while last + 1 < number:
            # With these tags, a rerun deletes a placeholder that an interruption has left.
            tags = {COPY_OF: str(last + 1), ORIGIN: self._session.model_origin(model)}
            last = int(client.create_model_version(model.name, _PLACEHOLDER, tags=tags).version)
            client.set_registered_model_tag(model.name, LAST_NUMBER, str(last))
            client.delete_model_version(model.name, str(last))

    def _version_tags(self, model: Any, version: Any) -> dict[str, str]:
        return user_tags(version.tags) | {
            COPY_OF: str(version.version),
            ORIGIN: self._session.model_origin(model),
        }

    def _update_version(self, model: Any, version: Any, copy: Any) -> None:
        client = self._client
        stage = version.current_stage or "None"
        if stage != copy.current_stage:
            client.transition_model_version_stage(copy.name, copy.version, stage)
        if (version.description or "") != (copy.description or ""):
            client.update_model_version(copy.name, copy.version, version.description or "")
        update_tags(
            copy.tags,
            self._version_tags(model, version),
            partial(client.set_model_version_tag, copy.name, copy.version),
            partial(client.delete_model_version_tag, copy.name, copy.version),
        )

    def _update_aliases(
        self, model: Any, present: dict[str, str], copies: dict[int, Any], recorded: str | None
    ) -> None:
        copied = set(model.aliases)
        for alias, number in model.aliases.items():
            copy = copies.get(int(number))
            if copy and present.get(alias) != copy.version:
                with self._session.attempt(f"models:/{model.name}@{alias}"):
                    self._client.set_registered_model_alias(model.name, alias, copy.version)
        for alias in removed(present, model.aliases, recorded):
            # It stays in the inventory for as long as its deletion is rejected.
            copied.add(alias)
            with self._session.attempt(f"models:/{model.name}@{alias}"):
                self._client.delete_registered_model_alias(model.name, alias)
                copied.remove(alias)
        if inventory(copied) != recorded:
            self._client.set_registered_model_tag(model.name, ALIASES, inventory(copied))
