"""Brings the contents of a copied run or logged model up to date."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from typing import Any

from mlflow import entities

from . import comparison
from .provenance import COMPLETE, FILES, ORIGIN, inventory, removed, update_tags, user_tags
from .server import ACTIVE, point_key
from .session import Session

# Batch size limits per request.
_METRICS_MAX = 1_000
_PARAMS_MAX = 100


def update_run(session: Session, run: Any, model_points: list[Any]) -> None:
    """Updates a run's copy. A deleted one is restored for that only if it differs.

    `model_points` are the metrics that it logged for models. A run's history does not name their models.
    """
    store = session.target.store
    info = run.info
    copy_id = session.copies[info.run_id].id
    copy = store.get_run(copy_id)
    if copy.info.lifecycle_stage != ACTIVE:
        if not comparison.run_differences(session, run, copy):
            return
        store.restore_run(copy_id)
    files = _update_files(session, info.artifact_uri, copy.info.artifact_uri, copy.data.tags.get(FILES))
    params = [entities.Param(*it) for it in run.data.params.items() - copy.data.params.items()]
    for batch in _batches(params, _PARAMS_MAX):
        store.log_batch(copy_id, metrics=[], params=batch, tags=[])
    _update_metrics(session, run, copy, model_points)
    _update_links(session, run, copy)
    if comparison.run_state(info) != comparison.run_state(copy.info):
        store.update_run_info(
            copy_id, entities.RunStatus.from_string(info.status), info.end_time, info.run_name
        )
    update_tags(
        copy.data.tags,
        {ORIGIN: session.origin, FILES: files, **session.run_tags(run), COMPLETE: "true"},
        lambda key, text: store.set_tag(copy_id, entities.RunTag(key, text)),
        partial(store.delete_tag, copy_id),
    )
    if info.lifecycle_stage != ACTIVE:
        store.delete_run(copy_id)


def update_logged_model(session: Session, model: Any) -> None:
    """Updates a logged model's copy. Its metrics come with those of the runs."""
    client = session.target.client
    copy = client.get_logged_model(session.copies[model.model_id].id)
    files = _update_files(session, model.artifact_location, copy.artifact_location, copy.tags.get(FILES))
    if params := dict(model.params.items() - copy.params.items()):
        client.log_model_params(copy.model_id, params)
    update_tags(
        copy.tags,
        user_tags(model.tags) | {FILES: files},
        lambda key, text: client.set_logged_model_tags(copy.model_id, {key: text}),
        partial(client.delete_logged_model_tag, copy.model_id),
    )
    if model.status != copy.status:
        client.finalize_logged_model(copy.model_id, model.status)


def _update_files(session: Session, source: str, target: str, recorded: str | None) -> str:
    """Returns the new inventory."""
    present = session.target_files.manifest(target)
    with session.source_files.download(source) as directory:
        wanted = session.source_files.manifest(source)
        # An artifact store that is not mounted looks empty.
        if recorded and not wanted:
            return recorded
        for path in removed(present, wanted, recorded):
            session.target_files.delete(target, path)
        session.target_files.upload(target, directory, dict(wanted.items() - present.items()))
    return inventory(wanted)


def _update_metrics(session: Session, run: Any, copy: Any, model_points: list[Any]) -> None:
    history = session.source.points(run)
    linked = {point_key(it) for it in model_points}
    wanted = model_points + [it for key, it in history.items() if key not in linked]
    present = session.target.points(copy)
    points = [_translate(session, it) for it in wanted if point_key(it) not in present]
    for batch in _batches(points, _METRICS_MAX):
        session.target.store.log_batch(copy.info.run_id, metrics=batch, params=[], tags=[])


def _translate(session: Session, point: Any) -> Any:
    """Links a point to its model's copy, or to no model if that was deleted."""
    if not getattr(point, "model_id", None):
        return point
    return entities.Metric(**point.to_dictionary() | {"model_id": session.copy_id(point.model_id)})


def _update_links(session: Session, run: Any, copy: Any) -> None:
    store = session.target.store
    if comparison.datasets(run) - comparison.datasets(copy):
        store.log_inputs(copy.info.run_id, run.inputs.dataset_inputs)
    read = {it.model_id for it in getattr(copy.inputs, "model_inputs", [])}
    for link in getattr(run.inputs, "model_inputs", []):
        model_id = session.copy_id(link.model_id)
        if model_id and model_id not in read:
            store.log_inputs(copy.info.run_id, models=[entities.LoggedModelInput(model_id)])
    written = {it.model_id for it in _outputs(copy)}
    for link in _outputs(run):
        model_id = session.copy_id(link.model_id)
        if model_id and model_id not in written:
            store.log_outputs(copy.info.run_id, [entities.LoggedModelOutput(model_id, link.step)])


def _outputs(run: Any) -> list[Any]:
    outputs = getattr(run, "outputs", None)
    return list(outputs.model_outputs) if outputs else []


def _batches(values: list[Any], size: int) -> Iterator[list[Any]]:
    return (values[start : start + size] for start in range(0, len(values), size))
