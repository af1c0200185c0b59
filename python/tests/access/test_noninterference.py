"""Restricted roles cannot distinguish clusters that differ only in their secrets. See `noninterference`."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

import pyarrow as pa
import pytest
from support.noninterference.actor import Actor, Step
from support.noninterference.data import SECRET, purchases
from support.noninterference.messages import BOOSTING
from support.noninterference.projects import fill_project
from support.noninterference.roles import MEMBERS, Member
from support.noninterference.runner import Result, compare, run_in_both
from support.noninterference.workload import (
    DISCLOSURES,
    SCENARIOS,
    disclosures,
    features,
    indirect_reads,
    models,
)
from support.releases import unpack_binary

import covey
from covey.expressions.declaring import run
from covey.expressions.names import digest
from covey.expressions.training_data import HOLDOUT_FRACTION
from covey.transport import api, effects
from covey.wire import monitoring_pb2

# Reflection also lists the services of the peer port. The marker test shows that clients cannot call them.
PEER_PACKAGES = ("covey.node.", "covey.peer.")


@pytest.fixture(scope="module")
def results(tmp_path_factory: pytest.TempPathFactory) -> list[Result]:
    return run_in_both(tmp_path_factory.mktemp("noninterference"), MEMBERS, [*SCENARIOS, *DISCLOSURES])


def fail_with(problems: Iterable[str]) -> None:
    if report := "\n".join(problems):
        pytest.fail(report, pytrace=False)


def observed(result: Result, *scenarios: Callable[[Actor], None]) -> dict[Step, Any]:
    names = {scenario.__name__ for scenario in scenarios}
    return {step: it for step, it in result.members.observations.items() if step.scenario in names}


def differences(results: list[Result], *scenarios: Callable[[Actor], None]) -> dict[Step, list[str]]:
    names = {scenario.__name__ for scenario in scenarios}
    found = compare(*(result.members for result in results))
    return {step: it for step, it in found.items() if step.scenario in names}


def test_restricted_roles_observe_the_same_in_both_clusters(results: list[Result]) -> None:
    found = differences(results, *SCENARIOS)
    fail_with("\n    ".join([str(step), *it[:3]]) for step, it in found.items())


@pytest.mark.parametrize(
    ("scenario", "fields"),
    [
        (disclosures.guess_an_id, r"GetOnlineFeaturesReply\.(features|statuses)|\.found|PushReply\.warnings"),
        (disclosures.guess_a_value, r"PushReply\.(present|accepted|positions|supports_)"),
        (disclosures.describe_a_denied_dataset, r"Artifact\.(bytes|chunks|sha256)|\.content_sha256"),
    ],
    ids=["id", "value", "dataset"],
)
def test_a_deliberate_disclosure_is_limited_to_its_fields(
    results: list[Result], scenario: Callable[[Actor], None], fields: str
) -> None:
    found = [(step, it) for step, each in differences(results, scenario).items() for it in each]
    assert found
    fail_with(f"{step}: {it}" for step, it in found if not re.search(fields, it.partition(": ")[0]))


def test_deliberate_disclosures_have_no_secret_strings(results: list[Result]) -> None:
    """Unlike `Transcript.disclosures`, this includes the calls that send a guess."""
    observations = (it for result in results for it in observed(result, *DISCLOSURES).items())
    fail_with(str(step) for step, it in observations if SECRET in str(it))


def test_a_wrong_guess_at_a_value_is_stored(results: list[Result]) -> None:
    for member in ("risk_engineer", "vault_analyst"):
        calls = observed(results[1], disclosures.guess_a_value)
        guess, repeated = (
            it["body"][0] for step, it in calls.items() if step.member == member and it["body"]
        )
        assert guess["PushReply.accepted"] > 0
        assert repeated["PushReply.present"] == guess["PushReply.accepted"] + guess["PushReply.present"]


def test_a_masked_id_changes_only_the_order_of_a_scan(results: list[Result]) -> None:
    def rows(result: Result, step: Step) -> list[str]:
        body = result.members.observations[step]["body"]
        columns = body if isinstance(body, dict) else body[0]["ReadRowsReply.rows"]["Table.arrow"]
        return sorted(map(str, pa.table(columns).to_pylist()))

    scans = differences(results, disclosures.scan_by_a_masked_id)
    assert scans
    for step in scans:
        assert rows(results[0], step) == rows(results[1], step), step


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


def test_the_cluster_admin_observes_the_secrets_of_each_generated_view(results: list[Result]) -> None:
    reads = {step for step in results[0].admin.observations if step.scenario == "generated"}
    assert reads
    assert reads <= compare(*(result.admin for result in results)).keys()


def test_job_ids_and_triggers_do_not_confirm_a_guess_at_the_training_set(client: covey.Client) -> None:
    """They differ between any two clusters, so a comparison cannot show what they are derived from."""
    events = client.events("orders", purchases(0), id="number", time="at", pii=["debt"])
    examples = events.training_set([events["amount"]], label="fraud")
    examples.train(**BOOSTING).deploy().retrain()

    def names(source: object) -> list[str]:
        parameters = sorted({"holdout_fraction": HOLDOUT_FRACTION, **BOOSTING["parameters"]}.items())
        options = {"algorithm": BOOSTING["algorithm"], "search": None, "seed": 0}
        arguments = (examples.compiled.intermediates, parameters, options)
        return [
            digest(examples.name, examples.version, source, *arguments),
            digest(source, examples.service_revision, pipeline.SerializeToString(deterministic=True)),
        ]

    request = monitoring_pb2.ListPipelinesRequest()
    [pipeline] = run(client, effects.call(api.LIST_PIPELINES, request)).pipelines
    public = str([client.list("job"), client.pipeline_runs(pipeline.name)])
    # Release 0.4 used the file's hash. The creation time shows that `names` has the right formulas.
    assert [it for it in names(examples.sha256) if it in public] == []
    assert [it for it in names(examples.identities()[0]) if it not in public] == []


@pytest.mark.full
def test_the_leaks_of_release_0_3_are_detected(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("COVEY_BINARY", str(unpack_binary("b8b6233", tmp_path)))
    safe = [features.define, features.read, features.build_datasets]
    leaking = [models.retrain, indirect_reads.import_a_reader, indirect_reads.use_a_denied_spine]
    members = [Member("engineer", "ads"), Member("analyst", "vault")]
    # The release cannot store the events of the expression API.
    results = run_in_both(tmp_path, members, [*safe, *leaking], [fill_project])
    found = compare(*(result.members for result in results))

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
