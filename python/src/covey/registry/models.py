"""Registers model objects from other libraries, after the server has verified their predictions."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any, Literal

import pyarrow as pa

from ..calls.references import ModelName, ServiceName
from ..catalog import declared
from ..catalog.projects import local_name
from ..errors import ArgumentTypeError, Error, InvalidError, PermissionDeniedError, StateError, warn
from ..importing import drift_reference, mlflow_models, native, original
from ..importing.options import TOLERANCE, Options
from ..importing.recorded import EXPECTED_FILE, Original
from ..presentation.display import Card
from ..runtime import stored
from ..runtime.options import SETTINGS, WorkerOptions
from ..transport import api, effects
from ..transport.effects import Plan
from ..values import arguments, conversion
from ..values.durations import Duration, Timestamp, timestamp_micros
from ..values.tables import Rows, to_parquet
from ..wire import features_pb2 as features
from ..wire import registry_pb2 as registry
from . import aliases, artifacts

if TYPE_CHECKING:
    from ..expressions.endpoint import Endpoint
    from ..expressions.training_data import TrainingData

# Errors about these fields concern one conversion, so another may succeed.
_CONVERSION_ERROR = re.compile(r"(file|verification) is invalid")
_TIES = "ONNX can break distance ties between nearest neighbors differently"


@dataclass(frozen=True)
class Verification(Card):
    """The result of comparing a version's outputs with those of the original model."""

    rows: int
    relative_tolerance: float
    absolute_tolerance: float
    largest_difference: float

    @classmethod
    def of(cls, spec: registry.VersionSpec) -> Verification | None:
        """The verification of a version, if it has one."""
        if not spec.HasField("verification"):
            return None
        result = spec.verification
        return cls(
            result.rows, result.relative_tolerance, result.absolute_tolerance, result.largest_difference
        )


@dataclass(frozen=True)
class Logged(Card):
    """A version of a model in the registry."""

    model: str
    version: int
    # The names of its inputs, in the order of the model.
    inputs: list[str]
    runtime: Literal["native", "python"] = field(default="native", compare=False)
    verification: Verification | None = field(default=None, compare=False)

    def deploy(self, *_: Any, **__: Any) -> Endpoint:
        """Serves a version that was registered with `data`; see `covey.FittedModel.deploy`."""
        reason = f"version {self.version} of `{self.model}` was registered without `data`"
        raise InvalidError(reason, "pass the result of `training_set` as `data`, or apply a covey.Deployment")


def log_model(
    model: Any,
    *,
    name: ModelName | None = None,
    data: TrainingData | None = None,
    alias: str | None = None,
    service: ServiceName | None = None,
    service_revision: int | None = None,
    inputs: arguments.Names = (),
    masked_inputs: arguments.Names = (),
    example: Rows | None = None,
    event_times: Any = None,
    trained_until: Timestamp | None = None,
    method: str | None = None,
    classes: Iterable[object] = (),
    vector: bool = False,
    runtime: Literal["auto", "native", "python"] = "auto",
    tolerance: float = TOLERANCE,
    requirements: arguments.Names = (),
    memory: str | None = None,
    score: str | None = None,
    score_meaning: Literal["probability", "value"] | None = None,
    typed_outputs: bool = False,
    missing_strings: Literal["none", "nan"] | None = None,
    deterministic: bool = True,
    workers: int | None = None,
    timeout: float | Duration | None = None,
) -> Plan[Logged]:
    """Registers a model if Covey reproduces its predictions on the example and on generated probes.

    Args:
        model: A fitted estimator or pipeline, a function or PyTorch module, an ONNX model or an MLflow
            pyfunc. For text embeddings: a `SentenceTransformer`, its Hugging Face name or directory, or an
            `OnnxEncoder`. Their input is `text`, and their output is a vector.
        name: The registered model's name. It is created if it does not exist.
        data: The result of `Events.training_set` that the model was fitted on. It supplies the name, the
            service, the inputs and the example, and the result can be deployed with `deploy`.
        alias: An alias to point to the new version, such as the one that a deployment serves.
        service: The feature service that provides the inputs. Without one, callers pass them to `predict`.
        service_revision: The revision that the model was trained on, from `TrainingSet.service_revision`.
            Defaults to the current definitions.
        inputs: Input names in model order. Defaults to the names used in training.
        masked_inputs: The inputs that were masked in the training data, from `TrainingSet.masked`.
            The version always receives null for them.
        example: Example inputs in the form that the model takes: a DataFrame, an array, a tensor or a
            dictionary of them. They provide the input types and the drift reference, and up to 2,000 of
            them are stored with the version.
        event_times: A timestamp per example row, from which drift monitoring measures how much ordinary
            windows differ. Defaults to those of `data`, or to the example's `event_time` column.
        trained_until: The exclusive end of the training data, in event time. Pipeline gates do not score the
            version on earlier rows. Defaults to the end of `data`.
        method: The method to serve. Defaults to `predict_proba`, or else `predict`.
        classes: The class names of a model that has no `classes_`.
        vector: Whether the outputs are one vector, `embedding`. This requires the Python runtime.
        runtime: `auto` uses the Python runtime only if no native conversion passes verification.
        tolerance: The allowed relative difference from the original's outputs.
        requirements: For the Python runtime: pip requirements besides the detected ones, paths of
            wheels to store with the version, and index options such as `--extra-index-url URL`. A native
            version ignores this and the other runtime options, with a warning.
        memory: For the Python runtime: each worker's memory limit. Defaults to `2GiB`.
        score: The output that `prediction` is, as a name or `NAME[INDEX]`. Defaults to the probability of
            the second of two classes, or else to the first output that can be a score.
        score_meaning: Whether the score is a `probability` or another `value`, if Covey cannot tell.
        typed_outputs: Whether outputs keep their types even if floats could hold them all.
        missing_strings: Whether the model was trained with `none` or `nan` for missing strings, if neither
            its example nor its fitted encoders show that.
        deterministic: False for a model that is random or reads the clock. Its values are not verified.
        workers: For the Python runtime: the number of worker processes on each node. Defaults to 1.
        timeout: For the Python runtime: how long a call may take before its worker is replaced. Defaults to
            `2m`.
    """
    if data is not None:
        _check_data(data, service or service_revision or arguments.names("inputs", inputs))
        inputs, fitted_on = data.import_arguments(model)
        if example is None and event_times is None:
            event_times = data[data.timestamp]
        name, example = name or data.service, fitted_on if example is None else example
        service, service_revision = data.service, data.service_revision
        masked_inputs = [*arguments.names("masked_inputs", masked_inputs), *set(inputs) & set(data.masked)]
    if name is None:
        raise ArgumentTypeError("log_model: `name` is missing", "pass the model's `name`, or its `data`")
    if runtime not in ("auto", "native", "python"):
        raise InvalidError(f"runtime: `{runtime}` is unknown", "use `auto`, `native` or `python`")
    names, labels = arguments.names("inputs", inputs), arguments.listed("classes", classes)
    worker = WorkerOptions(arguments.names("requirements", requirements), memory, workers, timeout)
    types = (yield from _feature_types(service)) if service else {}
    is_typed = yield from conversion.is_supported(is_required=True)
    options = Options(
        example,
        names,
        method,
        labels,
        tolerance,
        types,
        vector,
        score,
        score_meaning,
        typed_outputs,
        deterministic,
        missing_strings,
        is_typed,
    )
    if mlflow_models.is_pyfunc(model):
        options = replace(options, is_bound=bool(service or names))
        options, settings = (
            mlflow_models.with_defaults(model, options),
            mlflow_models.settings(model.metadata),
        )
        worker = replace(
            worker, **{it: settings[it] for it in SETTINGS if it in settings and it not in worker.given()}
        )
    recorded = original.record(model, options)
    reference = drift_reference.rows(recorded, event_times)
    for note in recorded.warnings:
        warn(note)
    request = _request(name, (service, service_revision), recorded.names, alias)
    request.masked_inputs.extend(arguments.names("masked_inputs", masked_inputs))
    _set_training_end(request, trained_until, data)
    if is_typed:
        request.typed_signature.CopyFrom(recorded.typed_signature())
    yield from _upload_expected(recorded, request)
    if reference is not None:
        file = to_parquet(reference)
        request.reference.CopyFrom((yield from artifacts.upload("reference.parquet", file)))
    result = yield from _import_best(recorded, request, runtime, worker)
    _warn_about(result, worker)
    if alias:
        yield from aliases.wait_until_served(name, alias, result.version)
    return result if data is None else data.imported(result)


def _set_training_end(
    request: registry.ImportModelRequest, given: Timestamp | None, data: TrainingData | None
) -> None:
    if given is not None:
        request.trained_until_micros = timestamp_micros("trained_until", given)
    elif data is not None:
        request.trained_until_micros = data.until_micros


def _warn_about(result: Logged, worker: WorkerOptions) -> None:
    if result.runtime == "native" and worker.given():
        ignored = " and ".join(f"`{each}`" for each in worker.given())
        warn(f'the version is served natively, which ignores {ignored}; to override, pass runtime="python"')
    if result.verification is None:
        warn("the version is unverified, because the cluster has not been upgraded to version 3")


def _check_data(data: object, conflicting: object) -> None:
    if not hasattr(data, "import_arguments"):
        next_step = "pass the result of `Events.training_set`, or pass rows as `example`"
        raise ArgumentTypeError(f"`data` is a {type(data).__name__}", next_step)
    if conflicting:
        raise InvalidError("`data` supplies `service`, `service_revision` and `inputs`", "omit them")


def register(
    name: str,
    file: registry.Artifact,
    service: tuple[str | None, int | None],
    inputs: Sequence[str],
    reference: registry.Artifact | None,
    alias: str | None,
    *,
    files: Sequence[registry.Artifact] = (),
) -> Plan[Logged]:
    """Registers an uploaded file as the next version of a model. `service` is a name and a revision."""
    request = _request(name, service, inputs, alias)
    request.files.extend(files)
    if reference is not None:
        request.reference.CopyFrom(reference)
    return (yield from _import(request, file))


def _request(
    name: str, service: tuple[str | None, int | None], inputs: Sequence[str], alias: str | None
) -> registry.ImportModelRequest:
    return registry.ImportModelRequest(
        model=name,
        service=service[0] or "",
        service_revision=service[1] or 0,
        inputs=inputs,
        alias=alias or "",
    )


def _feature_types(service: str) -> Plan[dict[str, pa.DataType]]:
    """The types of a service's request features and view columns, if the caller may see them."""
    types = dict((yield from declared.service_inputs(service)).types)
    try:
        catalog = yield from effects.call(api.GET_CATALOG, features.GetCatalogRequest())
    except PermissionDeniedError:
        return types
    for view in (each.view for found in catalog.services if found.name == service for each in found.views):
        columns = yield from declared.view_columns(view, ())
        types |= {f"{local_name(view)}__{column}": kind for column, kind in columns.items()}
    return {name: kind for name, kind in types.items() if kind in (pa.string(), pa.int64(), pa.bool_())}


def _upload_expected(recorded: Original, request: registry.ImportModelRequest) -> Plan[None]:
    rows = yield from artifacts.upload(EXPECTED_FILE, recorded.expected_file())
    request.expected.rows.CopyFrom(rows)
    request.expected.relative_tolerance = recorded.options.tolerance
    request.expected.absolute_tolerance = recorded.options.tolerance * recorded.scale


def _import_best(
    recorded: Original, request: registry.ImportModelRequest, runtime: str, worker: WorkerOptions
) -> Plan[Logged]:
    """Tries the native conversions, then the Python runtime, and last a conversion that breaks ties."""
    reasons: list[str] = []
    last_resort = None
    try:
        for converted in () if runtime == "python" else recorded.conversions():
            if converted.breaks_ties:
                last_resort = converted
            elif logged := (yield from _import_native(converted, request, reasons)):
                return logged
    except native.UnsupportedError as error:
        reasons.append(str(error))
    failure: Error = InvalidError("", 'pass runtime="auto" to use the Python runtime')
    if runtime != "native":
        try:
            return (yield from _import_python(recorded, request, worker))
        except (InvalidError, PermissionDeniedError) as error:
            failure = error
    if last_resort:
        recorded, reasons = original.with_ties(recorded), []
        yield from _upload_expected(recorded, request)
        if logged := (yield from _import_native(last_resort, request, reasons)):
            warn(f"{_TIES}, but did not on any probe; the Python runtime would serve this model exactly")
            return logged
    if not reasons:
        raise failure
    kind, note = type(recorded.predictor.model).__name__, f" ({_TIES})" if last_resort else ""
    reason = f"the {kind} cannot be served natively: {recorded.with_row(reasons[0])}{note}"
    reason += f". Python runtime: {failure.reason}" if failure.reason else ""
    raise type(failure)(reason, failure.next_step, failure.code)


def _import_native(
    converted: native.Conversion, request: registry.ImportModelRequest, reasons: list[str]
) -> Plan[Logged | None]:
    """Registers a conversion, or adds to `reasons` why the server has rejected it."""
    file = yield from artifacts.upload(converted.file, converted.data)
    del request.files[:]
    try:
        return (yield from _import(request, file))
    except InvalidError as error:
        if not _CONVERSION_ERROR.match(error.reason):
            raise
        reasons.append(error.reason)
        return None


def _import_python(
    recorded: Original, request: registry.ImportModelRequest, worker: WorkerOptions
) -> Plan[Logged]:
    files = stored.describe(recorded.predictor.signature, worker, is_typed=recorded.options.is_typed)
    files |= stored.serialize(recorded, worker)
    description = yield from artifacts.upload(stored.DESCRIPTION, files.pop(stored.DESCRIPTION))
    for name, data in files.items():
        request.files.append((yield from artifacts.upload(name, data)))
    try:
        return (yield from _import(request, description))
    except (InvalidError, PermissionDeniedError, StateError) as error:
        if isinstance(error, StateError) and error.reason.startswith("alias "):
            raise
        # Callers expect `InvalidError` for a model that cannot be served.
        kind = PermissionDeniedError if isinstance(error, PermissionDeniedError) else InvalidError
        raise kind(recorded.with_row(error.reason), error.next_step, error.code) from None


def _import(request: registry.ImportModelRequest, file: registry.Artifact) -> Plan[Logged]:
    request.file.CopyFrom(file)
    version = yield from effects.call(api.IMPORT_MODEL, request, is_long=True)
    for message in version.warnings:
        warn(message)
    if version.personal:
        warn(
            "the version receives the real values of PII that you may not read; if it was trained on masked "
            f"values, register it again with log_model(..., masked_inputs={list(version.personal)})"
        )
    for note in version.spec.typed_signature.warnings[len(request.typed_signature.warnings) :]:
        warn(note)
    spec, inputs = version.spec, [each.name for each in version.spec.signature]
    is_python = spec.algorithm == "python"
    return Logged(
        version.model, version.number, inputs, "python" if is_python else "native", Verification.of(spec)
    )
