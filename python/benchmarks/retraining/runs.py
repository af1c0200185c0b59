"""Waits for a pipeline's runs, so that a replay does not depend on how long they take."""

from __future__ import annotations

import time
from typing import Any

import covey

FINAL_STAGES = ("promoted", "kept", "failed")
POLL_SECONDS = 0.2
TIMEOUT_SECONDS = 600


def settle(client: covey.Client, pipeline: str) -> None:
    """Returns when no run is open, no retest is due, and the deployment serves the champion."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not _is_idle(client, pipeline):
        if time.monotonic() > deadline:
            raise TimeoutError(f"pipeline `{pipeline}` is still running after {TIMEOUT_SECONDS} s")
        time.sleep(POLL_SECONDS)
    promoted = [run["number"] for run in client.pipeline_runs(pipeline) if run["stage"] == "promoted"]
    if promoted:
        client.wait_for_pipeline(pipeline, max(promoted), timeout=TIMEOUT_SECONDS)


def trainings(client: covey.Client, pipeline: str) -> list[dict[str, Any]]:
    """The runs that are not retests."""
    return [run for run in client.pipeline_runs(pipeline) if run["cause"] != "retest"]


def _is_idle(client: covey.Client, pipeline: str) -> bool:
    """Whether the pipeline has nothing left to do. Starts a retest if one is due."""
    runs = client.pipeline_runs(pipeline)
    if any(run["stage"] not in FINAL_STAGES for run in runs):
        return False
    try:
        client.start_pipeline(pipeline, retest=True)
    except covey.StateError:
        # The request is also rejected if the node has just started the retest itself.
        return len(client.pipeline_runs(pipeline)) == len(runs)
    return False
