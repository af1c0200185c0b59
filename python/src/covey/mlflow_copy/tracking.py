"""Creates, renames and deletes the copies of experiments, runs and logged models."""

from __future__ import annotations

from collections import defaultdict
from functools import partial
from typing import Any

from mlflow.entities import RunTag

from . import contents
from .provenance import COPY_OF, ORIGIN, REQUESTED_ID, update_tags, user_tags
from .server import ACTIVE, DEFAULT_EXPERIMENT, find
from .session import Copy, Session


class TrackingCopy:
    """One pass over the source's experiments."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._client = session.target.client
        self._created = 0

    def run(self) -> int:
        """Returns the number of new runs. Contents come last, because they refer to other experiments."""
        session = self._session
        experiments = self._experiments()
        runs = [run for old, new in experiments.items() for run in self._runs(old, new)]
        models = [model for old, new in experiments.items() for model in self._logged_models(old, new)]
        points = defaultdict(list)
        for model in models:
            for point in model.metrics or []:
                points[point.run_id].append(point)
            with session.attempt(f"models:/{model.model_id}"):
                contents.update_logged_model(session, model)
        for run_id in runs:
            with session.attempt(f"runs:/{run_id}"):
                contents.update_run(session, session.source.client.get_run(run_id), points[run_id])
        return self._created

    def _experiments(self) -> dict[str, str]:
        """Returns the IDs of the active experiments' copies, by original ID."""
        session = self._session
        existing = session.target.experiments()
        copies = {it.tags.get(COPY_OF): it for it in existing if it.tags.get(ORIGIN) == session.origin}
        ids = {}
        # A rename can free the name of a new experiment.
        for original in sorted(session.source.experiments(), key=lambda it: it.experiment_id not in copies):
            copy = copies.get(original.experiment_id)
            with session.attempt(f"experiment `{original.name}`"):
                if original.lifecycle_stage == ACTIVE:
                    ids[original.experiment_id] = self._update_experiment(original, copy)
                elif copy and copy.lifecycle_stage == ACTIVE:
                    self._delete_experiment(original, copy)
        return ids

    def _update_experiment(self, original: Any, copy: Any) -> str:
        client = self._client
        copy = copy or client.get_experiment_by_name(original.name)
        copy = copy or client.get_experiment(client.create_experiment(original.name))
        if copy.lifecycle_stage != ACTIVE:
            client.restore_experiment(copy.experiment_id)
        with self._session.attempt(f"experiment `{original.name}`"):
            update_tags(
                copy.tags if copy.tags.get(ORIGIN) == self._session.origin else {},
                user_tags(original.tags) | {COPY_OF: original.experiment_id, ORIGIN: self._session.origin},
                partial(client.set_experiment_tag, copy.experiment_id),
                lambda key: client.delete_experiment_tag(copy.experiment_id, key),
            )
            if copy.name != original.name:
                client.rename_experiment(copy.experiment_id, original.name)
        return str(copy.experiment_id)

    def _delete_experiment(self, original: Any, copy: Any) -> None:
        """Deletes a copy, unless it holds anything else."""
        target = self._session.target
        tags = [run.data.tags for run in target.runs(copy.experiment_id)]
        tags += [model.tags for model in target.logged_models(copy.experiment_id)]
        if copy.name != original.name:
            self._client.rename_experiment(copy.experiment_id, original.name)
        if copy.experiment_id != DEFAULT_EXPERIMENT and all(
            it.get(ORIGIN) == self._session.origin for it in tags
        ):
            self._client.delete_experiment(copy.experiment_id)

    def _runs(self, source_experiment: str, experiment: str) -> list[str]:
        """Returns the original IDs of the runs that have a copy."""
        session = self._session
        copies: dict[str, Any] = {}
        unmarked: dict[str, Any] = {}
        for run in session.target.runs(experiment):
            if run.data.tags.get(ORIGIN) == session.origin:
                copies.setdefault(run.data.tags[COPY_OF], run.info)
            elif COPY_OF in run.data.tags and run.info.lifecycle_stage == ACTIVE:
                unmarked.setdefault(run.data.tags[COPY_OF], run.info)
        originals = {run.info.run_id: run.info for run in session.source.runs(source_experiment)}
        for run_id, info in originals.items():
            with session.attempt(f"runs:/{run_id}"):
                copy = copies.pop(run_id, None) or self._create_run(info, experiment, unmarked.get(run_id))
                session.copies[run_id] = Copy(copy.run_id, copy.artifact_uri, run_id)
        for run_id, copy in copies.items():
            with session.attempt(f"runs:/{run_id}"):
                if copy.lifecycle_stage == ACTIVE and not find(session.source.client.get_run, run_id):
                    self._client.delete_run(copy.run_id)
        return [run_id for run_id in originals if run_id in session.copies]

    def _create_run(self, info: Any, experiment: str, earlier: Any) -> Any:
        """`earlier` is an interrupted copy, or one of release 0.4. It is reused if the ID cannot be kept."""
        store = self._session.target.store
        create = partial(store.create_run, experiment, info.user_id, info.start_time, run_name=info.run_name)
        run = create([RunTag(COPY_OF, info.run_id), RunTag(REQUESTED_ID, info.run_id)])
        # Jobs of the same name have the same run ID in every Covey cluster.
        if COPY_OF not in run.data.tags:
            run = create([RunTag(COPY_OF, info.run_id)])
        if earlier and run.info.run_id not in (info.run_id, earlier.run_id):
            self._client.delete_run(run.info.run_id)
            return earlier
        self._created += 1
        return run.info

    def _logged_models(self, source_experiment: str, experiment: str) -> list[Any]:
        """Returns the originals that have a copy. Their order is kept: `runs:/RUN/NAME` loads the newest."""
        session = self._session
        existing = reversed(session.target.logged_models(experiment))
        copies = {it.tags[COPY_OF]: it for it in existing if it.tags.get(ORIGIN) == session.origin}
        originals = session.source.logged_models(source_experiment)
        for model in originals:
            with session.attempt(f"models:/{model.model_id}"):
                copy = copies.pop(model.model_id, None) or self._client.create_logged_model(
                    experiment,
                    name=model.name,
                    source_run_id=session.copy_id(model.source_run_id) or model.source_run_id,
                    tags={COPY_OF: model.model_id, REQUESTED_ID: model.model_id, ORIGIN: session.origin},
                    model_type=model.model_type,
                )
                session.copies[model.model_id] = Copy(
                    copy.model_id, copy.artifact_location, model.source_run_id
                )
        for model_id, copy in copies.items():
            with session.attempt(f"models:/{model_id}"):
                if not find(session.source.client.get_logged_model, model_id):
                    self._client.delete_logged_model(copy.model_id)
        return [model for model in originals if model.model_id in session.copies]
