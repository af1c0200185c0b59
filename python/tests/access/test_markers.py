"""No marker reaches a caller without the permission, on any route, and an erasure lasts. See `markers`."""

from __future__ import annotations

import gzip
import io
import os
import struct
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from dataclasses import dataclass, replace
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from support.callers import token_fields
from support.launcher import enable_auth, run, running, wait_until
from support.markers import calls, erasure, routes
from support.markers.calls.cluster import GROUPS, peer_calls
from support.markers.content import markers_in
from support.markers.marker import NUMBERS, OTHER, PERSON, PII, READERS, ROWS, Caller, Level, Marker
from support.markers.project import PARTNER, Project, plant, profile_lines
from support.markers.request import Request
from support.markers.sweep import Address, Attempt, Sweep, describe
from support.markers.wire import Session, Wire, credentials
from support.scenarios.file_sources import write

import covey
from covey import node
from covey.governance.erasure import ErasureReport

# `apply` warns that the request feature `payee` has no mark of its own.
pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")


@dataclass(frozen=True)
class Scenario:
    directory: Path
    server: node.Node
    root: Session
    projects: list[Project]
    # The cluster-wide admin is the last one.
    callers: list[Caller]


def node_options(directory: Path) -> list[str]:
    lake = str(directory / "lake")
    return ["--allow-source", lake, "--allow-export", lake, "--allow-job-commands"]


def create_callers(root: Session, projects: list[Project]) -> list[Caller]:
    """Every built-in role, cluster-wide and in the named project, and the default project's admin."""
    roles = [role["name"] for role in root.call("Access/ListRoles")["roles"] if role.get("built_in")]
    assert set(roles) == {"node"}.union(*READERS.values()), "state what each role may see in READERS"
    wanted = [Caller(role) for role in roles if role != "admin"]
    wanted += [*(Caller(role, 1) for role in roles if role != "node"), Caller("admin", 0)]
    callers = [Caller()]
    for number, caller in enumerate(wanted):
        secret, project = os.urandom(32), "" if caller.project is None else projects[caller.project].name
        root.call("Access/CreateToken", token_fields(f"caller{number}", caller.role, project, secret))
        callers.append(replace(caller, token=f"covey_{secret.hex()}"))
    return [*callers, Caller("admin", token=root.token)]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Scenario]:
    directory = tmp_path_factory.mktemp("markers")
    (directory / "lake").mkdir()
    projects = [Project(index, directory / "lake") for index in (0, 1)]
    run("init", "--data-dir=node", f"--groups={GROUPS}", "--replication-factor=1", directory=directory)
    with covey.start(directory / "node", timeout=60, options=node_options(directory)) as client:
        assert client.node
        with closing(Wire(client.node.endpoint)) as wire, ThreadPoolExecutor() as pool:
            root = Session(wire, enable_auth(client)["root"])
            for definition in (projects[1].definition(), {"name": PARTNER}):
                root.call("Projects/ApplyProject", {"project": definition})
            list(pool.map(lambda project: plant(project, replace(root, project=project.name)), projects))
            yield Scenario(directory, client.node, root, projects, create_callers(root, projects))


def reads(cluster: Scenario) -> list[Request]:
    return [*calls.READS, *peer_calls(cluster.root.wire.methods)]


def has_running_jobs(root: Session) -> bool:
    jobs = replace(root, project="*").call("Training/ListJobs", {"include_builds": True})["jobs"]
    return any(job["state"] in ("JOB_STATE_PENDING", "JOB_STATE_RUNNING") for job in jobs)


@pytest.fixture(scope="module")
def sweep(cluster: Scenario) -> Sweep:
    sweep = Sweep(cluster.root, cluster.projects)
    sweep.run(sweep.attempts(request, cluster.callers) for request in calls.WRITES)
    wait_until(lambda: not has_running_jobs(cluster.root))
    sweep.run(sweep.attempts(request, cluster.callers) for request in reads(cluster))
    return sweep


def fail_with(problems: str) -> None:
    if problems:
        pytest.fail(problems, pytrace=False)


def test_markers_are_found_in_every_encoding() -> None:
    string, number = Marker(1, PII, "email"), Marker(1, PII, f"{OTHER}number")
    rows = pa.table({"string": [f"{'zq1piix' * 9}-{string}"] * 50, "number": [NUMBERS[number]] * 50})
    parquet, arrow = io.BytesIO(), io.BytesIO()
    pq.write_table(rows, parquet, compression="zstd", write_statistics=False)
    with pa.ipc.new_stream(arrow, rows.schema, options=pa.ipc.IpcWriteOptions(compression="zstd")) as writer:
        writer.write_table(rows)
    for content in (
        parquet.getvalue(),
        arrow.getvalue(),
        gzip.compress(parquet.getvalue()),
        f"{string} {NUMBERS[number]}".encode(),
        f"{string} {NUMBERS[number]:.11e}".encode(),
        str(string).encode() + struct.pack("<d", NUMBERS[number]),
        str(string).encode() + struct.pack(">d", NUMBERS[number]),
    ):
        assert markers_in([content]) == {string, number}, content


def test_every_route_has_a_request(cluster: Scenario) -> None:
    table = routes.table()
    served = table | set(cluster.root.wire.methods)
    covered = {request.row(table) for request in (*reads(cluster), *calls.WRITES)}
    assert sorted(served - covered) == [], "add requests for these routes to markers/calls"
    assert sorted(covered - served) == [], "these routes do not exist"


def test_no_marker_reaches_a_caller_without_the_permission(sweep: Sweep) -> None:
    fail_with(describe(sweep.leaks))


def test_every_request_is_valid_and_shows_its_markers_to_the_admin(sweep: Sweep) -> None:
    fail_with(describe(sweep.invalid))


def test_every_caller_sees_all_that_it_may_see(cluster: Scenario, sweep: Sweep) -> None:
    seen = {(each.attempt.caller, each.marker) for each in sweep.sightings}
    levels = {(caller, Marker(marker.project, marker.level, "any")) for caller, marker in seen}
    expected = [Marker(project, level, "any") for project in (0, 1) for level in Level]
    expected += [marker for marker in NUMBERS if marker.label.startswith(OTHER)]
    permitted = [(caller, each) for caller in cluster.callers for each in expected if caller.may_see(each)]
    found = seen | levels
    fail_with("\n".join(f"{pair[0]} never sees {pair[1]}" for pair in permitted if pair not in found))


def check_remains(root: Session, projects: list[Project], report: ErasureReport) -> str:
    """Repeats the reads as the admin, and lists the person's markers that the report does not explain."""
    project, sweep = projects[1], Sweep(root, projects)
    admin = Caller("admin", token=root.token)
    sweep.run([Attempt(request, admin, project, Address.HEADER)] for request in calls.READS)
    seen = {each.marker for each in sweep.sightings}
    # The reads still work, and find the person in the places that the report names.
    for level, label in [(PII, f"{OTHER}1note"), (PII, f"{OTHER}1phone"), (PII, f"{PERSON}email")]:
        assert Marker(project.index, level, label) in seen, describe(sweep.invalid)
    scoped = replace(root, project=project.name)
    return describe(erasure.unreported(sweep.sightings, report, scoped, project))


def read_source_again(root: Session, project: Project) -> None:
    write(project.directory / "profiles" / "b.jsonl", profile_lines(project))
    scoped = replace(root, project=project.name)

    def has_read() -> bool:
        status = scoped.call("Sources/GetSource", {"name": project["source"]})["source"]
        # The file has the person's valid and invalid row, and three more valid ones.
        return int(status.get("skipped", {}).get("suppressed", 0)) >= 2 and int(status["rows"]) >= 7

    wait_until(has_read)


def is_serving(root: Session, project: Project) -> bool:
    headers = credentials(root.token, project.name)
    names = [project[key] for key in ("live", "graded", "ranker")]
    return all(root.wire.http(f"GET v2/models/{name}/ready", {}, headers).is_ok for name in names)


def test_an_erased_person_remains_only_where_the_report_says(cluster: Scenario, sweep: Sweep) -> None:
    directory, root, project = cluster.directory, cluster.root, cluster.projects[1]
    planted = [(ROWS, "card"), (ROWS, "number"), (PII, "note"), (PII, "phone"), (PII, "number")]
    seen = {each.marker for each in sweep.sightings}
    assert {Marker(project.index, level, f"{PERSON}{label}") for level, label in planted} <= seen
    assert erasure.files_with_note(directory / "node", project)

    access = ("--endpoint", root.wire.endpoint, "--token", root.token)
    run("backup", "create", "backups", *access, directory=directory)
    with covey.connect(root.wire.endpoint, token=root.token, project=project.name, timeout=60) as client:
        report = client.erase({"card": [project.card(PERSON)]}, rewrite_datasets=True)
        client.export_suppression_list(directory / "erased.list")
    assert report.pending_nodes == {}
    problems = {"after the erasure": check_remains(root, cluster.projects, report)}

    cluster.server.stop()
    # The search on disk covers the node's log, which is alongside its data directory.
    restored = directory / "restored"
    restored.mkdir()
    run("restore", "../backups", "--data-dir=node", "--suppression-list=../erased.list", directory=restored)
    with running(restored / "node", *node_options(directory)) as server:
        with closing(Wire(server.endpoint)) as wire:
            root = Session(wire, root.token)
            wait_until(lambda: is_serving(root, project))
            read_source_again(root, project)
            problems["after the restore"] = check_remains(root, cluster.projects, report)
        # Files are purged in the background.
        with suppress(AssertionError):
            wait_until(lambda: not erasure.files_with_note(restored, project))
        problems["on disk"] = "\n".join(map(str, erasure.files_with_note(restored, project)))
    if any(problems.values()):
        lines = [f"{when}:\n{found}" for when, found in problems.items() if found]
        fail_with("\n".join([*lines, "the report:", *report.left, *report.unsearched]))
