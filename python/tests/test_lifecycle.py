"""Random lifecycle sequences match a reference model, and known faults do not.

COVEY_LIFECYCLE_SEQUENCES is the number of sequences, and COVEY_LIFECYCLE_SEED the seed of the first one.
COVEY_LIFECYCLE_SHRINK_SECONDS limits the time spent on minimizing a failure.
"""

from __future__ import annotations

import os
import time
from collections.abc import Iterator

import pytest
from launcher import Cluster
from lifecycle.checks import Invariant
from lifecycle.registry import Step
from lifecycle.runner import Run, explore, replay
from lifecycle.shrinking import shrink
from test_releases import RELEASES, unpack_binary

SEQUENCES = int(os.environ.get("COVEY_LIFECYCLE_SEQUENCES", "4"))
SEED = int(os.environ.get("COVEY_LIFECYCLE_SEED", "0"))
SHRINK_SECONDS = int(os.environ.get("COVEY_LIFECYCLE_SHRINK_SECONDS", "180"))

FAULTY_RELEASE = "338050b"
PUSHED = [Step("declare"), Step("push")]
TRAINED = [*PUSHED, Step("build"), Step("train")]
DECLARE_WITH_RETENTION, DEPLOY_WITH_ROLLOUT = Step("declare", 1), Step("deploy", 1)
FAULTS = {
    "edit-changes-predictions": (Invariant.PREDICTION, [*TRAINED, Step("deploy"), Step("edit_expression")]),
    "stale-dataset-is-reused": (
        Invariant.TRAINING,
        [*PUSHED, Step("build"), Step("edit_expression"), Step("build")],
    ),
    "filling-a-column-doubles-windows": (Invariant.RECOUNT, [*PUSHED, Step("add_column"), Step("re_push")]),
    "longer-window-blocks-reads": (
        Invariant.READABLE,
        [DECLARE_WITH_RETENTION, Step("push"), Step("backfill_window")],
    ),
    "scaling-undoes-a-rollback": (
        Invariant.ROLLBACK,
        [
            *TRAINED,
            DEPLOY_WITH_ROLLOUT,
            Step("train"),
            Step("roll_out"),
            Step("abort_rollout"),
            Step("scale"),
        ],
    ),
}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Cluster(tmp_path_factory.mktemp("lifecycle")) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def faulty_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    binary = unpack_binary(FAULTY_RELEASE, tmp_path_factory.mktemp("faulty"))
    with Cluster(binary.parent, binary=str(binary)) as cluster:
        yield cluster
    binary.unlink()


def minimize(cluster: Cluster, failed: Run) -> list[Step]:
    deadline = time.monotonic() + SHRINK_SECONDS

    def fails(steps: list[Step]) -> bool:
        violation = replay(cluster, steps).violation if time.monotonic() < deadline else None
        return bool(violation and failed.violation and violation.invariant == failed.violation.invariant)

    return shrink(failed.steps, fails)


@pytest.mark.parametrize("fault", FAULTS)
def test_a_known_fault_is_fixed(cluster: Cluster, fault: str) -> None:
    steps = [*FAULTS[fault][1], Step("delete_all")]
    run = replay(cluster, steps)
    assert not run.violation, str(run.violation)
    assert run.steps == steps


def test_an_imported_model_keeps_its_predictions_after_an_edit(cluster: Cluster) -> None:
    steps = [*PUSHED, *map(Step, ("build", "import_model", "deploy", "edit_expression", "delete_all"))]
    run = replay(cluster, steps)
    assert not run.violation, str(run.violation)
    assert run.steps == steps


def test_sealed_rows_survive_late_rows_edits_and_erasure(cluster: Cluster) -> None:
    writes = [Step("burst", 1), Step("burst", 4), Step("push_into_burst", 5), Step("correct", 50)]
    edits = [Step("add_column"), Step("re_push"), Step("backfill_window", 31), Step("change_retention", 1)]
    erasure = [Step("verify_datasets"), Step("erase"), Step("burst", 1), Step("build")]
    steps = [*PUSHED, *writes, Step("build"), Step("train"), *edits, *erasure, Step("delete_all")]
    run = replay(cluster, steps)
    assert not run.violation, str(run.violation)
    assert run.steps == steps


def test_offset_and_lifetime_windows_survive_bursts_and_corrections(cluster: Cluster) -> None:
    windows = [Step("backfill_offset_or_lifetime_window", choice) for choice in (0, 4)]
    steps = [*PUSHED, *windows, Step("burst", 1), Step("correct", 50), Step("build"), Step("delete_all")]
    run = replay(cluster, steps)
    assert not run.violation, str(run.violation)
    assert run.steps == steps


def test_a_restored_view_reads_like_the_original(cluster: Cluster) -> None:
    edits = [Step("burst", 1), Step("correct", 50), Step("add_column"), Step("re_push"), Step("restore_view")]
    steps = [
        DECLARE_WITH_RETENTION,
        Step("push"),
        *edits,
        Step("backfill_window"),
        Step("restore_view"),
        Step("delete_all"),
    ]
    run = replay(cluster, steps)
    assert not run.violation, str(run.violation)
    assert run.steps == steps


def test_a_restored_source_does_not_read_files_again_with_new_settings(cluster: Cluster) -> None:
    names = "add_source_file change_source add_source_file back_up_and_restore add_source_file delete_all"
    steps = [*PUSHED, *map(Step, names.split())]
    run = replay(cluster, steps)
    assert not run.violation, str(run.violation)
    assert run.steps == steps


def test_random_sequences_match_the_reference(cluster: Cluster) -> None:
    for batch in explore(cluster, range(SEED, SEED + SEQUENCES)):
        if failed := {seed: run for seed, run in batch.items() if run.violation}:
            lines = [f"seed {seed}, {run.steps[-1]}: {run.violation}" for seed, run in failed.items()]
            seed = min(failed, key=lambda each: len(failed[each].steps))
            lines.append(f"Rerun with COVEY_LIFECYCLE_SEED={seed} COVEY_LIFECYCLE_SEQUENCES=1, or replay:")
            try:
                failed[seed].steps = minimize(cluster, failed[seed])
            finally:
                # Report the failure even if the cluster breaks during shrinking.
                pytest.fail("\n".join([*lines, str(failed[seed].steps)]))


@pytest.mark.skipif(not RELEASES.is_dir(), reason="needs releases")
@pytest.mark.parametrize("fault", FAULTS)
def test_a_known_fault_is_caught_in_the_release_that_has_it(faulty_cluster: Cluster, fault: str) -> None:
    invariant, steps = FAULTS[fault]
    run = replay(faulty_cluster, steps)
    assert run.violation
    assert (run.violation.invariant, run.steps) == (invariant, steps), str(run.violation)


def test_shrinking_keeps_only_the_steps_and_choices_that_cause_the_failure() -> None:
    def fails(steps: list[Step]) -> bool:
        cause = Step("add_column", 7)
        return cause in steps and any(each.operation == "re_push" for each in steps[steps.index(cause) :])

    noise = [Step("push", 3), Step("restart"), Step("add_column", 2)]
    steps = [Step("re_push", 1), *noise, Step("add_column", 7), *noise, Step("re_push", 9), *noise]
    assert shrink(steps, fails) == [Step("add_column", 7), Step("re_push")]
