"""Restricted roles cannot distinguish clusters that differ only in their secrets. See `noninterference`."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

import pytest
from support.noninterference.actor import Step
from support.noninterference.roles import MEMBERS, Member
from support.noninterference.runner import Result, compare, run_in_both
from support.noninterference.workload import SCENARIOS, features, indirect_reads, models
from support.releases import unpack_binary

# Reflection also lists the services of the peer port. The marker test shows that clients cannot call them.
PEER_PACKAGES = ("covey.node.", "covey.peer.")


@pytest.fixture(scope="module")
def results(tmp_path_factory: pytest.TempPathFactory) -> list[Result]:
    return run_in_both(tmp_path_factory.mktemp("noninterference"), MEMBERS, SCENARIOS)


def fail_with(problems: Iterable[str]) -> None:
    if report := "\n".join(problems):
        pytest.fail(report, pytrace=False)


def test_restricted_roles_observe_the_same_in_both_clusters(results: list[Result]) -> None:
    found = compare(*(result.members for result in results))
    fail_with("\n    ".join([str(step), *differences[:3]]) for step, differences in found.items())


def test_the_fields_that_may_differ_have_no_secret_strings(results: list[Result]) -> None:
    fail_with(str(step) for result in results for step in result.members.disclosures)


def test_every_permitted_operation_succeeds(results: list[Result]) -> None:
    failures = results[0].members.failures | results[1].members.failures
    fail_with(f"{step}: {error}" for step, error in failures.items())


def test_every_role_calls_every_rpc(results: list[Result]) -> None:
    result = results[0]
    assert result.built_in_roles <= {member.role for member in MEMBERS}, "add the new role to `MEMBERS`"
    rpcs = {rpc for rpc in result.rpcs if not rpc.startswith(PEER_PACKAGES)}
    for member in MEMBERS:
        called = {step.route for step in result.members.observations if step.member == member.name}
        assert sorted(rpcs - called) == [], f"{member.name} must call these in noninterference/workload"


def test_the_cluster_admin_observes_both_kinds_of_secrets(results: list[Result]) -> None:
    reads = {Step(admin, "", "covey.v1.Features/ReadRows", 1) for admin in ("risk_admin", "vault_admin")}
    assert reads <= compare(*(result.admin for result in results)).keys()
    assert reads <= set(results[0].admin.disclosures)


@pytest.mark.full
def test_the_leaks_of_release_0_3_are_detected(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("COVEY_BINARY", str(unpack_binary("b8b6233", tmp_path)))
    safe = [features.define, features.read, features.build_datasets]
    leaking = [models.retrain, indirect_reads.import_a_reader, indirect_reads.use_a_denied_spine]
    members = [Member("engineer", "ads"), Member("analyst", "vault")]
    found = compare(*(result.members for result in run_in_both(tmp_path, members, [*safe, *leaking])))

    assert {step.scenario for step in found} == {scenario.__name__ for scenario in leaking}
    for step, field in [
        # A pipeline trains on another project's masked salaries.
        (Step("ads_engineer", "retrain", "covey.v1.Serving/Predict", 1), "PredictReply.predictions"),
        # An imported model returns a tenth of them.
        (Step("ads_engineer", "import_a_reader", "covey.v1.Serving/Predict", 1), "PredictReply.predictions"),
        # A grid has the values of a denied view as its labels.
        (Step("vault_analyst", "use_a_denied_spine", "covey.v1.Registry/DownloadArtifact", 1), "revenue"),
    ]:
        assert any(field in difference for difference in found.get(step, [])), step
