"""The temporary dataset, model and deployment of a backtest, which share one name."""

from __future__ import annotations

import contextlib
import uuid

import pyarrow as pa

from ..catalog import objects
from ..definitions import Deployment
from ..errors import Error, InvalidError, NotFoundError, PermissionDeniedError, StateError, warn
from ..offline import batches, datasets, jobs, training
from ..presentation.progress import ProgressCallback
from ..transport import api, effects
from ..transport.effects import Plan
from ..wire import features_pb2 as features
from ..wire import serving_pb2 as serving
from ..wire import training_pb2

# The part of the dataset's name that is kept, so that grants by name prefix apply.
_PREFIX_LENGTH_MAX = 40


class Workspace:
    """Builds, trains and predicts under a unique name."""

    def __init__(self, spec: features.DatasetSpec, on_progress: ProgressCallback) -> None:
        self._spec = spec
        self._on_progress = on_progress
        self._name = f"{spec.name[:_PREFIX_LENGTH_MAX]}-backtest-{uuid.uuid4().hex[:6]}"
        self._jobs = 0
        # The kinds of objects that may exist, in the order of their creation.
        self._created: dict[objects.Kind, None] = {}

    def check_permissions(self) -> Plan[None]:
        """Fails unless the caller may create, use and delete the objects. Call it before any of them exists.

        The server authorizes a request before it looks for the object, so these requests change nothing.
        """
        name = self._name
        spec = training_pb2.JobSpec(dataset=name, model=name)
        spec.batch.deployment = name
        request = training_pb2.SubmitJobRequest(id=f"{name}-0", spec=spec)
        kinds: list[objects.Kind] = ["deployment", "model", "dataset"]
        try:
            for kind in kinds:
                with contextlib.suppress(NotFoundError):
                    yield from objects.delete(kind, name)
            with contextlib.suppress(NotFoundError, InvalidError):
                yield from effects.call(api.SUBMIT_JOB, request)
        except PermissionDeniedError as error:
            pattern = f"{name.rpartition('-')[0]}-*"
            raise PermissionDeniedError(
                f"a backtest creates and deletes temporary objects, but {error.reason}",
                f"ask for all permissions on the datasets, models, deployments and jobs `{pattern}`",
            ) from error

    def build(self, grid: features.Spine.GridSpine) -> Plan[int]:
        """Builds a version with this grid, and returns its number."""
        self._created["dataset"] = None
        spec = features.DatasetSpec(
            name=self._name,
            service=self._spec.service,
            label=self._spec.label,
            spine=features.Spine(grid=grid),
        )
        return (yield from datasets.build(spec, self._on_progress))

    def read(self, version: int) -> Plan[pa.Table]:
        """Downloads a dataset version."""
        return (yield from datasets.dataset(self._name, version)).arrow

    def forecast(self, settings: training_pb2.JobSpec, train: int, test: int) -> Plan[pa.ChunkedArray]:
        """Trains on one dataset version, and returns the predictions for the rows of another."""
        spec = training_pb2.JobSpec(dataset=self._name, dataset_version=train, model=self._name)
        spec.MergeFrom(settings)
        self._created["model"] = None
        trained = yield from training.run_job(self._next_job(), spec, self._on_progress)
        self._created["deployment"] = None
        deployment = Deployment(name=self._name, model=self._name, version=trained.version)
        yield from effects.call(api.APPLY_DEPLOYMENT, serving.ApplyDeploymentRequest(spec=deployment.wire()))
        scored = yield from batches.predict_all(
            self._name,
            dataset=f"{self._name}@{test}",
            raw=True,
            job=self._next_job(),
            progress=self._on_progress,
        )
        if scored["prediction"].null_count:
            reason = scored["reason"].drop_null()[0].as_py()
            raise StateError(f"the backtest could not predict some rows: {reason}", "fix the features")
        if scored["model_version"].unique().to_pylist() != [trained.version]:
            raise StateError(f"deployment `{self._name}` served another version", "run the backtest again")
        # The next model gets a new deployment, so that it does not wait for a replica to switch versions.
        yield from objects.delete("deployment", self._name)
        del self._created["deployment"]
        return scored["prediction"]

    def delete(self) -> Plan[None]:
        """Cancels the last job if it is running, and deletes all objects. Warns about those that remain."""
        if self._jobs:
            with contextlib.suppress(Error):
                yield from jobs.cancel_job(f"{self._name}-{self._jobs}")
        for kind in reversed(self._created):
            yield from self._delete(kind)

    def _delete(self, kind: objects.Kind) -> Plan[None]:
        try:
            yield from objects.delete(kind, self._name)
        except NotFoundError:
            return
        except Error as error:
            warn(f"the backtest's temporary {kind} `{self._name}` remains; delete it: {error.reason}")

    def _next_job(self) -> str:
        self._jobs += 1
        return f"{self._name}-{self._jobs}"
