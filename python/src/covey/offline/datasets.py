"""Training sets: built by the cluster, fetched as data frames."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from datetime import datetime, timedelta, timezone

import pyarrow as pa

from ..calls.references import ColumnName, DatasetName, ServiceName
from ..catalog.declared import EVENT_TIME, invalidate_schemas, service_inputs, with_service_hint
from ..definitions.data import NegativeSampling
from ..errors import (
    Error,
    InvalidError,
    NotFoundError,
    PermissionDeniedError,
    StateError,
    UnavailableError,
    UnsupportedError,
    warn,
)
from ..frame import Frame
from ..presentation.progress import ProgressCallback, clear_progress, progress_callback
from ..presentation.records import Record, to_record
from ..registry import artifacts
from ..transport import api, effects
from ..transport.effects import Plan
from ..values import conversion
from ..values.arguments import Names, check_version, names
from ..values.mixed import with_typed
from ..values.tables import Rows, from_parquet, require_columns, to_original_table, to_parquet
from ..values.timestamps import TimeArgument, converted_times
from ..wire import features_pb2 as features
from ..wire import training_pb2 as training
from .waiting import wait_for_success

_EPOCH = datetime(1970, 1, 1, tzinfo=timezone.utc)


class TrainingSet(Frame):
    """A version of a training set: for each example its features and its label."""

    def __init__(self, arrow: pa.Table, manifest: features.DatasetManifest) -> None:
        super().__init__(arrow)
        self.name = manifest.spec.name
        self.version = manifest.version
        self.service = manifest.spec.service
        # The revision of the service that it was built with; see `Client.log_model`.
        self.service_revision = manifest.service_revision or 1
        # The features that were added, removed or redefined since the build.
        self.stale_features = list(manifest.stale_features)
        # The features that are null because its builder may not read them; see `Client.log_model`.
        self.masked = list(manifest.masked)
        self.label = manifest.spec.label or None
        # The other columns of the spine, which are not features.
        self.kept = list(manifest.spec.keep)
        # With negative sampling, the column with the row weights.
        self.weight_column = manifest.weight_column or None
        # The column with the time of each example.
        self.timestamp = (
            manifest.spec.spine.view.timestamp or manifest.spec.spine.file.timestamp or EVENT_TIME
        )
        # SHA-256 of the Parquet file. Rebuilding a version yields the same hash.
        self.sha256 = manifest.content_sha256
        self.created_at = _EPOCH + timedelta(microseconds=manifest.created_at_micros)

    def _summary(self) -> str:
        return f"[{len(self)} rows, {self.name} version {self.version}]"


def parse_reference(dataset: str) -> tuple[str, int]:
    """Parses NAME@VERSION. An omitted version is 0, which means the newest."""
    name, _, version = dataset.partition("@")
    if not name or (version and not version.isdigit()):
        raise InvalidError(f"`{dataset}` is not a valid dataset reference", "write NAME or NAME@VERSION")
    return name, int(version or 0)


def dataset(name: DatasetName, version: int | None = None) -> Plan[TrainingSet]:
    """Downloads a training set into memory, by default its newest version. See also `scan_dataset`.

    Args:
        name: The name of a training set built by `Client.apply`.
        version: The version number, starting at 1.
    """
    manifest = yield from readable(name, version)
    data = yield from artifacts.download(manifest.artifact)
    return TrainingSet(from_parquet([data]), manifest)


def readable(name: str, version: int | None) -> Plan[features.DatasetManifest]:
    """Returns the manifest of a version whose rows the caller may read. Warns if the newest is stale."""
    manifest = yield from find(name, version)
    label = f"dataset `{name}@{manifest.version}`"
    if manifest.HasField("erased_at_micros"):
        raise StateError(
            f"{label} is erased, because it held an entity that was erased",
            "build a new version with `Client.rebuild_dataset`",
        )
    if manifest.personal:
        raise PermissionDeniedError(
            f"{label} has PII columns that you may not read: {', '.join(manifest.personal)}",
            "build your own version, in which they are null, or ask an admin for permission",
        )
    if manifest.stale_features and version is None:
        changed = "`, `".join(manifest.stale_features)
        warn(f"{label} is stale: `{changed}` changed after it was built; call `Client.rebuild_dataset`")
    return manifest


def build_dataset(
    name: DatasetName,
    rows: Rows,
    *,
    service: ServiceName,
    label: ColumnName | None = None,
    time: ColumnName | None = None,
    timestamp: ColumnName | None = None,
    keep: bool | Sequence[ColumnName] | str = False,
    negative_sampling: NegativeSampling | None = None,
    progress: bool | ProgressCallback = True,
) -> Plan[TrainingSet]:
    """Joins examples with a service's features as of their timestamps, into a new training set version.

    Args:
        name: The training set name, for `Client.train`.
        rows: The examples, with the service's join keys and request features, a timestamp and the label.
        service: The feature service to join.
        label: The label column.
        time: The column with the time of each example. Defaults to `event_time`.
        timestamp: The same as `time`.
        keep: Other columns to copy into the set, such as an ID, or `True` for all. Models do not train on
            them.
        negative_sampling: Keeps only a fraction of the negative examples, and adds a weight column.
        progress: Whether to show progress in a terminal or notebook, or a progress callback.
    """
    spec = yield from upload_examples(
        name, rows, service, label, TimeArgument.of(time=time, timestamp=timestamp), keep
    )
    if negative_sampling:
        spec.negative_sampling.CopyFrom(negative_sampling.wire())
    return (yield from dataset(name, (yield from build(spec, progress_callback(progress)))))


def upload_examples(
    name: str, rows: Rows, service: str, label: str | None, time: TimeArgument, keep: bool | Names = False
) -> Plan[features.DatasetSpec]:
    """Uploads examples, and returns the specification of a training set with them as its spine."""
    table = to_original_table(rows)
    timestamp = time.required_column(table, EVENT_TIME)
    require_columns(table, [label or timestamp], "pass the label column as `label`")
    times = yield from converted_times(table, timestamp)
    table = table.set_column(table.column_names.index(timestamp), timestamp, times)
    yield from invalidate_schemas()
    types = (yield from service_inputs(service)).types
    required = list(dict.fromkeys([*types, timestamp, label or timestamp]))
    require_columns(table, required)
    wanted = table.column_names if keep is True else names("keep", keep or None)
    require_columns(table, wanted, "correct `keep`")
    kept = [each for each in dict.fromkeys(wanted) if each not in required]
    required += kept
    table = with_typed(
        table,
        [name for name in table.column_names if name not in types and (types or name in (label, *kept))],
    )
    examples = yield from conversion.prepare_read(table.select(required) if types else table, types)
    file = yield from artifacts.upload("spine.parquet", to_parquet(examples))
    spine = features.Spine(file=features.Spine.FileSpine(artifact=file, timestamp=timestamp))
    return features.DatasetSpec(name=name, service=service, spine=spine, label=label or "", keep=kept)


def rebuild_dataset(name: DatasetName, *, progress: bool | ProgressCallback = True) -> Plan[int]:
    """Builds a new version of a training set with the current rows and definitions, and returns its number.

    Args:
        name: The name of a training set built by `Client.apply`.
        progress: Whether to show progress in a terminal or notebook, or a progress callback.
    """
    newest = yield from find(name, None)
    return (yield from build(newest.spec, progress_callback(progress), newest.part_rows))


def find(name: str, version: int | None) -> Plan[features.DatasetManifest]:
    """Returns the manifest of a version, by default the newest."""
    manifests = yield from versions(name, chunks_of=version or 0)
    matching = [each for each in manifests if version in (None, each.version)]
    if not matching:
        reason = (
            f"dataset `{name}` does not exist"
            if version is None
            else f"dataset `{name}` has no version {version}"
        )
        raise NotFoundError(reason, "build it with client.apply(covey.Dataset(...))")
    return max(matching, key=lambda each: each.version)


def successor(name: str, version: int) -> Plan[features.DatasetManifest | None]:
    """Returns the version that erasures have rewritten an erased one to, if there is one."""
    current = version
    for each in sorted((yield from versions(name, chunks_of=0)), key=lambda it: it.version):
        is_erased = each.HasField("erased_at_micros")
        if each.version == version and not is_erased:
            return None
        if each.rewritten_from == current:
            if not is_erased:
                return each
            current = each.version
    return None


def up_to_date(spec: features.DatasetSpec, *, definitions_only: bool = False) -> Plan[int]:
    """Returns the version that needs no rebuild, or 0. Warns if it lacks new rows."""
    request = features.CheckDatasetRequest(spec=spec, definitions_only=definitions_only)
    try:
        reply = yield from effects.call(api.CHECK_DATASET, request)
    except (UnsupportedError, PermissionDeniedError):
        # Older servers have no revisions, and with authentication they deny unknown calls.
        manifests = yield from versions(spec.name)
        return max((manifest.version for manifest in manifests if manifest.spec == spec), default=0)
    for warning in reply.warnings:
        warn(warning)
    return reply.version


def warn_about_new_rows(name: str) -> Plan[None]:
    """Warns if views have changed since the newest version was built. A failed check is not an error."""
    with suppress(Error):
        yield from up_to_date((yield from find(name, None)).spec)


def verify_dataset(name: DatasetName, version: int | None = None) -> Plan[Record]:
    """Rebuilds a version from its manifest, and returns whether the result is `identical`, with both hashes.

    Args:
        name: The training set name.
        version: The version number. Defaults to the newest.
    """
    check_version(version)
    request = features.VerifyDatasetRequest(name=name, version=version)
    return to_record((yield from effects.call(api.VERIFY_DATASET, request, is_long=True)))


def require_support(spec: features.DatasetSpec) -> Plan[None]:
    """Rejects kept columns and a filter if a node of an earlier release would ignore them."""
    if spec.spine.view.filter and not (yield from _reads_filters(spec.name)):
        reason = "a filter on the examples needs cluster version 5"
        raise StateError(reason, "upgrade the cluster, and finalize the upgrade")
    # Both came with the same cluster version.
    if spec.keep and not (yield from conversion.is_supported(is_required=True)):
        raise StateError("`keep` needs cluster version 4", "upgrade the cluster, or omit it")


def _reads_filters(name: str) -> Plan[bool]:
    """Whether the node rejects an invalid filter. Such a node also checks the cluster version in a build.

    Unlike the calls that return that version, this needs only permission on the dataset.
    """
    spine = features.Spine(view=features.Spine.ViewSpine(filter="("))
    request = features.CheckDatasetRequest(spec=features.DatasetSpec(name=name, spine=spine))
    try:
        yield from effects.call(api.CHECK_DATASET, request)
    except InvalidError as error:
        return "spine.filter" in error.reason
    except UnsupportedError:
        pass
    return False


def versions(name: str, *, chunks_of: int | None = None) -> Plan[list[features.DatasetManifest]]:
    """Returns the manifests of a training set's versions. With `chunks_of`, only that one lists chunks."""
    request = features.ListDatasetsRequest(name=name, chunks_of=chunks_of)
    reply = yield from effects.call(api.LIST_DATASETS, request)
    return [manifest for manifest in reply.datasets if manifest.spec.name == name]


def build(spec: features.DatasetSpec, on_progress: ProgressCallback, part_rows: int = 0) -> Plan[int]:
    """Builds a new version, and returns its number. Follows the job on another node if this one fails."""
    yield from require_support(spec)
    last = features.BuildDatasetProgress()

    def on_update(progress: features.BuildDatasetProgress) -> None:
        nonlocal last
        last = progress
        on_progress(f"building dataset {spec.name}", progress.rows_done, progress.rows_total)

    request = features.BuildDatasetRequest(spec=spec, part_rows=part_rows)
    try:
        yield from effects.watch(api.BUILD_DATASET, request, on_update)
    except NotFoundError as error:
        raise (yield from with_service_hint(error, spec.service)) from None
    except UnavailableError:
        if not last.job:
            raise
    finally:
        clear_progress(on_progress)
    if last.HasField("manifest"):
        version, warnings = last.manifest.version, last.warnings
    elif last.job:
        finished = yield from wait_for_success(training.Job(id=last.job), on_progress)
        version, warnings = finished.version, finished.build.warnings
    else:
        raise UnavailableError(f"the build of dataset `{spec.name}` ended without a result", "build it again")
    if spec.spine.view.filter and not (yield from find(spec.name, version)).spec.spine.view.filter:
        reason = f"a node of an earlier release has built `{spec.name}@{version}` without its filter"
        raise StateError(reason, "delete that version, and finish the upgrade")
    for warning in warnings:
        warn(warning)
    return version
