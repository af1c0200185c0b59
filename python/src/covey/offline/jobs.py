"""Follows and cancels jobs that were already submitted."""

from __future__ import annotations

from ..calls.references import JobName
from ..presentation.progress import ProgressCallback, progress_callback
from ..presentation.records import Record, label_metrics, to_record
from ..registry.aliases import wait_until_served
from ..transport import api, effects
from ..transport.effects import Plan
from ..wire import training_pb2
from .waiting import wait_for_success


def get_job(job: str) -> Plan[Record]:
    """Describes a job."""
    return _describe((yield from effects.call(api.GET_JOB, training_pb2.GetJobRequest(id=job))))


def wait_for_job(job: JobName, *, progress: bool | ProgressCallback = True) -> Plan[Record]:
    """Waits until a job has succeeded and returns it. Raises `StateError` if it fails or is cancelled.

    Args:
        job: The job ID.
        progress: Whether to show progress in a terminal or notebook, or a progress callback.
    """
    found = yield from effects.call(api.GET_JOB, training_pb2.GetJobRequest(id=job))
    finished = yield from wait_for_success(found, progress_callback(progress))
    yield from wait_until_served(finished.spec.model, finished.spec.alias, finished.version)
    return _describe(finished)


def cancel_job(job: JobName) -> Plan[Record]:
    """Cancels a job by ID and returns it. Interrupting a call that waits for a job leaves the job running."""
    return _describe((yield from effects.call(api.CANCEL_JOB, training_pb2.GetJobRequest(id=job))))


def job_log(job: JobName) -> Plan[str]:
    """Returns the last 128 KiB of a custom job's output."""
    return (yield from effects.call(api.GET_JOB_LOG, training_pb2.GetJobRequest(id=job))).text


def _describe(job: training_pb2.Job) -> Record:
    is_training = not (job.spec.HasField("batch") or job.spec.HasField("run") or job.HasField("build"))
    return label_metrics(to_record(job)) if is_training else to_record(job)
