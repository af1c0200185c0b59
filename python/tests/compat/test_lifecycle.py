"""Random lifecycle sequences match a reference model, and known faults do not.

COVEY_LIFECYCLE_SEQUENCES is the number of sequences per state machine, and COVEY_LIFECYCLE_SEED the seed of
the first one. COVEY_LIFECYCLE_MACHINE selects only `models` or `events`.
COVEY_LIFECYCLE_SHRINK_SECONDS limits the time spent on minimizing a failure.
"""

from __future__ import annotations

import os
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from support.launcher import Cluster
from support.lifecycle.checks import Invariant
from support.lifecycle.machines import EVENTS, MACHINES
from support.lifecycle.registry import Step
from support.lifecycle.runner import Run, explore, replay, replay_all
from support.lifecycle.shrinking import shrink
from support.releases import unpack_binary

SEQUENCES = int(os.environ.get("COVEY_LIFECYCLE_SEQUENCES", "4"))
SEED = int(os.environ.get("COVEY_LIFECYCLE_SEED", "0"))
MACHINE = os.environ.get("COVEY_LIFECYCLE_MACHINE")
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

RELEASE_WITH_EVENT_FAULTS = "b8b6233"
# That release has no stored streams.
FORWARDED, KEYLESS = ([Step("declare", choice), Step("push")] for choice in (1, 2))
LOGGED = [*FORWARDED, Step("deploy"), Step("predict")]
EVENT_FAULTS = {
    "correction-misses-a-view-silently": (Invariant.OUTCOME, [*FORWARDED, Step("move", 1)]),
    "oldest-version-wins": (Invariant.RECOUNT, [*FORWARDED, Step("push_newest_first")]),
    "customer-table-is-rejected": (Invariant.OUTCOME, [*FORWARDED, Step("follow_table")]),
    "recorded-event-counts-twice": (
        Invariant.RECOUNT,
        [*KEYLESS, Step("deploy"), Step("record_pushed_event")],
    ),
    "late-burst-counts-zero": (Invariant.ARRIVAL, [*FORWARDED, Step("deploy"), Step("record_late_burst")]),
    "rename-empties-logged-features": (
        Invariant.LOG,
        [*LOGGED, Step("rename_column"), Step("build_from_log")],
    ),
    "two-services-mix-in-a-column": (
        Invariant.DEFINITION,
        [*LOGGED, Step("replace_service"), Step("build_from_log")],
    ),
    "recreated-view-mixes-in-a-column": (
        Invariant.DEFINITION,
        [*LOGGED, Step("recreate_view"), Step("deploy"), Step("build_from_log")],
    ),
    "label-does-not-follow-a-rename": (
        Invariant.OUTCOME,
        [*FORWARDED, Step("rename_column"), Step("build_from_events", 1)],
    ),
    "rule-keeps-a-definition-silently": (
        Invariant.OUTCOME,
        [*FORWARDED, Step("deploy"), Step("redefine_window"), Step("change_rules")],
    ),
}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Cluster(tmp_path_factory.mktemp("lifecycle")) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def faulty_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with release_cluster(FAULTY_RELEASE, tmp_path_factory.mktemp("faulty")) as cluster:
        yield cluster


@contextmanager
def release_cluster(commit: str, directory: Path) -> Iterator[Cluster]:
    binary = unpack_binary(commit, directory)
    with Cluster(directory, binary=str(binary)) as cluster:
        yield cluster
    binary.unlink()


def replay_event_faults(cluster: Cluster) -> dict[str, Run]:
    """Each sequence must reach its last step."""
    sequences = [steps for _, steps in EVENT_FAULTS.values()]
    runs = replay_all(cluster, sequences, EVENTS)
    assert [run.steps for run in runs] == sequences, [str(run.violation) for run in runs]
    return dict(zip(EVENT_FAULTS, runs, strict=True))


def minimize(cluster: Cluster, failed: Run) -> list[Step]:
    deadline = time.monotonic() + SHRINK_SECONDS

    def fails(steps: list[Step]) -> bool:
        violation = replay(cluster, steps, failed.machine).violation if time.monotonic() < deadline else None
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


@pytest.mark.full
def test_the_known_faults_of_events_are_fixed(cluster: Cluster) -> None:
    runs = replay_event_faults(cluster)
    assert not {fault: str(run.violation) for fault, run in runs.items() if run.violation}


def test_views_of_a_stored_stream_follow_corrections_erasure_and_recreation(cluster: Cluster) -> None:
    names = "push move correct delete_event add_view deploy record erase_card recreate_view deploy"
    builds = "build_from_log recompute_from_log build_at_arrival delete_all"
    steps = [Step("declare", 5), *map(Step, f"{names} {builds}".split())]
    run = replay(cluster, steps, EVENTS)
    assert not run.violation, str(run.violation)
    assert run.steps == steps


def test_rules_keep_their_own_definitions_until_they_are_applied_again(cluster: Cluster) -> None:
    names = "push deploy redefine_window pin_rules record build_from_log rename_column predict pin_rules"
    steps = [Step("declare"), *map(Step, f"{names} replace_service predict erase_card delete_all".split())]
    run = replay(cluster, steps, EVENTS)
    assert not run.violation, str(run.violation)
    assert run.steps == steps


def test_an_erased_version_does_not_bring_back_the_one_before_it(cluster: Cluster) -> None:
    corrections = [Step("correct", choice) for choice in range(1, 6)]
    deletions = [Step("delete_event", 3), Step("delete_event", 9), Step("correct", 6)]
    steps = [
        Step("declare"),
        Step("push", 1),
        *corrections,
        *deletions,
        Step("erase_card"),
        Step("delete_all"),
    ]
    run = replay(cluster, steps, EVENTS)
    assert not run.violation, str(run.violation)
    assert run.steps == steps


@pytest.mark.full
def test_random_sequences_match_the_reference(cluster: Cluster) -> None:
    machines = [MACHINES[MACHINE]] if MACHINE else list(MACHINES.values())
    for seeds in explore(cluster, machines, range(SEED, SEED + SEQUENCES)):
        if failed := [run for run in seeds if run.violation]:
            lines = [f"{run.machine.name} {seeds[run]}, {run.steps[-1]}: {run.violation}" for run in failed]
            run = min(failed, key=lambda each: len(each.steps))
            settings = {"MACHINE": run.machine.name, "SEED": seeds[run], "SEQUENCES": 1}
            variables = " ".join(f"COVEY_LIFECYCLE_{name}={value}" for name, value in settings.items())
            lines.append(f"Rerun with {variables}, or replay:")
            try:
                run.steps = minimize(cluster, run)
            finally:
                # Report the failure even if the cluster breaks during shrinking.
                pytest.fail("\n".join([*lines, str(run.steps)]))


@pytest.mark.full
@pytest.mark.parametrize("fault", FAULTS)
def test_a_known_fault_is_caught_in_the_release_that_has_it(faulty_cluster: Cluster, fault: str) -> None:
    invariant, steps = FAULTS[fault]
    run = replay(faulty_cluster, steps)
    assert run.violation
    assert (run.violation.invariant, run.steps) == (invariant, steps), str(run.violation)


@pytest.mark.full
def test_the_known_faults_of_events_are_caught_in_the_release_that_has_them(tmp_path: Path) -> None:
    with release_cluster(RELEASE_WITH_EVENT_FAULTS, tmp_path) as cluster:
        runs = replay_event_faults(cluster)
    caught = {fault: run.violation and run.violation.invariant for fault, run in runs.items()}
    assert caught == {fault: invariant for fault, (invariant, _) in EVENT_FAULTS.items()}


def test_shrinking_keeps_only_the_steps_and_choices_that_cause_the_failure() -> None:
    def fails(steps: list[Step]) -> bool:
        cause = Step("add_column", 7)
        return cause in steps and any(each.operation == "re_push" for each in steps[steps.index(cause) :])

    noise = [Step("push", 3), Step("restart"), Step("add_column", 2)]
    steps = [Step("re_push", 1), *noise, Step("add_column", 7), *noise, Step("re_push", 9), *noise]
    assert shrink(steps, fails) == [Step("add_column", 7), Step("re_push")]
