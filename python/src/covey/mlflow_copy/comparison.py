"""Compares both sides after a copy. Files are compared by content."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from .files import Manifest, model_files
from .provenance import COPY_OF, ORIGIN, user_tags
from .server import ACTIVE
from .session import Session

_MISSING = "missing in Covey"
_EXTRA = "only in Covey"
_DELETED = "is deleted, so the URIs of its runs and logged models do not load in Covey"
_NEW_ID = (
    "keeping IDs needs a node of this release, cluster-wide permissions on experiments, "
    "the namespace `default`, and an unused ID"
)


def differences(session: Session) -> list[str]:
    """One line for each difference, which starts with its URI."""
    found = []
    for experiment in session.source.experiments():
        found += _about(session, f"experiment `{experiment.name}`", _experiment(session, experiment))
        if experiment.lifecycle_stage != ACTIVE:
            found.append(f"experiment `{experiment.name}`: {_DELETED}")
            continue
        for run in session.source.runs(experiment.experiment_id):
            found += _about(session, f"runs:/{run.info.run_id}", _run(session, run))
        found += _logged_models(session, experiment)
    copies = {model.name: model for model in session.target.models()}
    for model in session.source.models():
        copy = copies.pop(model.name, None)
        found += _model(session, model, copy) if copy else [f"models:/{model.name}: {_MISSING}"]
    orphans = (name for name, copy in copies.items() if copy.tags.get(ORIGIN, "").startswith(session.origin))
    return found + [f"models:/{name}: {_EXTRA}" for name in orphans]


def is_warning(difference: str) -> bool:
    """Whether it leaves the copy of everything active complete."""
    return difference.endswith((_EXTRA, _DELETED, _NEW_ID))


def run_differences(session: Session, run: Any, copy: Any) -> list[str]:
    """The differences between the contents of a run and of its copy."""
    found = _values("attribute", run_state(run.info), run_state(copy.info))
    found += _value("the lifecycle stage", run.info.lifecycle_stage, copy.info.lifecycle_stage)
    found += _values("parameter", run.data.params, copy.data.params)
    found += _values("tag", session.run_tags(run), copy.data.tags)
    points = session.source.points(run).keys() - session.target.points(copy).keys()
    found += [f"points of metric `{key}` are {_MISSING}" for key in sorted({key for key, *_ in points})]
    found += [f"dataset `{name}` is {_MISSING}" for name, _ in sorted(datasets(run) - datasets(copy))]
    return found + _directory(session, run.info.artifact_uri, copy.info.artifact_uri)


def run_state(info: Any) -> dict[str, Any]:
    """The attributes of a run that can change. MLflow's API cannot clear them, so empty ones are omitted."""
    return {name: value for name in ("run_name", "status", "end_time") if (value := getattr(info, name))}


def datasets(run: Any) -> set[tuple[str, str]]:
    """The names and digests of a run's datasets."""
    return {(it.dataset.name, it.dataset.digest) for it in getattr(run.inputs, "dataset_inputs", [])}


def _about(session: Session, subject: str, lines: Iterable[str]) -> list[str]:
    with session.attempt(subject):
        return [f"{subject}: {line}" for line in lines]
    return []


def _experiment(session: Session, experiment: Any) -> Iterator[str]:
    copy = session.target.client.get_experiment_by_name(experiment.name)
    if experiment.lifecycle_stage == ACTIVE:
        yield from _values("tag", user_tags(experiment.tags), copy.tags) if copy else [_MISSING]
    if copy and copy.tags.get(ORIGIN) == session.origin:
        yield from _value("the lifecycle stage", experiment.lifecycle_stage, copy.lifecycle_stage)


def _run(session: Session, run: Any) -> Iterator[str]:
    copy_id = session.copy_id(run.info.run_id)
    yield from _id(run.info.run_id, copy_id)
    if copy_id:
        yield from run_differences(session, run, session.target.client.get_run(copy_id))


def _logged_models(session: Session, experiment: Any) -> Iterator[str]:
    models = session.source.logged_models(experiment.experiment_id)
    for model in models:
        yield from _about(session, f"models:/{model.model_id}", _logged_model(session, model))
    copy = session.target.client.get_experiment_by_name(experiment.name)
    copies = session.target.logged_models(copy.experiment_id) if copy else []
    # Of a run's models with one name, the newest loads.
    loaded = {(it.source_run_id, it.name): it.tags.get(COPY_OF, it.model_id) for it in copies}
    for (run, name), model_id in {(it.source_run_id, it.name): it.model_id for it in models}.items():
        if run_copy := session.copy_id(run):
            yield from _value(f"runs:/{run}/{name}: the model", model_id, loaded.get((run_copy, name)))


def _logged_model(session: Session, model: Any) -> Iterator[str]:
    copy_id = session.copy_id(model.model_id)
    yield from _id(model.model_id, copy_id)
    if copy_id:
        copy = session.target.client.get_logged_model(copy_id)
        yield from _value("the status", str(model.status), str(copy.status))
        yield from _values("parameter", model.params, copy.params)
        yield from _values("tag", user_tags(model.tags), copy.tags)
        metrics = {it.key for it in model.metrics or []} - {it.key for it in copy.metrics or []}
        yield from (f"metric `{key}` is {_MISSING}" for key in sorted(metrics))
        yield from _directory(session, model.artifact_location, copy.artifact_location)


def _id(original: str, copy: str | None) -> Iterator[str]:
    if copy != original:
        yield f"has the ID {copy} in Covey; {_NEW_ID}" if copy else _MISSING


def _model(session: Session, model: Any, copy: Any) -> Iterator[str]:
    uri = f"models:/{model.name}"
    yield from _about(session, uri, _annotations(model, copy))
    versions = session.source.versions(model.name)
    copies = session.version_copies(model)
    for number, version in versions.items():
        yield from _about(session, f"{uri}/{number}", _version(session, version, copies.get(number)))
    for number in sorted(session.target.versions(model.name).keys() - versions.keys()):
        yield f"{uri}/{number}: {_EXTRA}"
    for alias, number in model.aliases.items():
        version = copies.get(int(number))
        if not version or copy.aliases.get(alias) != version.version:
            yield f"{uri}@{alias}: does not point to a copy of version {number} in Covey"
    yield from (f"{uri}@{alias}: {_EXTRA}" for alias in sorted(copy.aliases.keys() - model.aliases.keys()))


def _version(session: Session, version: Any, copy: Any) -> Iterator[str]:
    if not copy:
        yield _MISSING
        return
    if int(version.version) != int(copy.version):
        yield f"is version {copy.version} in Covey, which never reuses a number; load it by an alias"
    yield from _value("the stage", version.current_stage or "None", copy.current_stage)
    yield from _annotations(version, copy)
    uri = session.source_files.version_uri(version)
    wanted = model_files(session.source_files.manifest(uri))
    if not wanted:
        yield f"has no files at `{uri}`; check that this machine can read the artifact store"
    # A conversion adds files, so only the original ones count.
    yield from _files(wanted, session.target_files.manifest(session.target_files.version_uri(copy)))


def _annotations(original: Any, copy: Any) -> Iterator[str]:
    yield from _value("the description", original.description or "", copy.description or "")
    yield from _values("tag", user_tags(original.tags), copy.tags)


def _directory(session: Session, source: str, target: str) -> list[str]:
    wanted = session.source_files.manifest(source)
    present = session.target_files.manifest(target)
    return _files(wanted, present) + [
        f"file `{path}` is {_EXTRA}" for path in sorted(present.keys() - wanted)
    ]


def _files(wanted: Manifest, present: Manifest) -> list[str]:
    paths = sorted(dict(wanted.items() - present.items()))
    return [f"file `{path}` is {'different in Covey' if path in present else _MISSING}" for path in paths]


def _values(kind: str, wanted: Mapping[str, Any], present: Mapping[str, Any]) -> list[str]:
    return [
        line for key, value in wanted.items() for line in _value(f"{kind} `{key}`", value, present.get(key))
    ]


def _value(name: str, wanted: Any, present: Any) -> list[str]:
    return [] if wanted == present else [f"{name} is {wanted!r} in MLflow and {present!r} in Covey"]
