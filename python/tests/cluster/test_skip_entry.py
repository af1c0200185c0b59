"""Log entries that panic on every replica. A fail point panics at each entry that contains `MARKER`."""

from __future__ import annotations

import re
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from datetime import datetime, timezone
from pathlib import Path
from typing import Any

import pytest
from support.launcher import Cluster, Node, enable_auth, eventually, output, run, wait_for

import covey

pytestmark = pytest.mark.long

MARKER = "poisonous"
ADVICE = re.compile(r"`covey group skip-entry (g\d+) (\d+)`")
MISSING = re.compile(r"`card_notes` (not found|does not exist)")
DEFINITIONS = (
    covey.Entity(name="card", join_keys={"card_id": "int64"}),
    covey.FeatureView(name="cards", entity="card", columns=[covey.Column("holder", "string", pii=True)]),
    covey.FeatureService(name="cards", views=[covey.Selection("cards")]),
)


@pytest.fixture(autouse=True)
def _fail_point(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("FAILPOINTS", f"apply::entry=return({MARKER})")


def push(node: Node, card: int, holder: str, *, timeout: str = "60s", code: int | None = 0) -> str:
    """Pushes a row, with the card as its sequence number. Returns the error output."""
    row = f'{{"card_id": {card}, "holder": "{holder}"}}'.encode()
    words = ["feature", "push", "cards", "--file=-", "--format=json", "--event-time=2026-01-01"]
    words += ["--producer=till", f"--first-sequence={card}", f"--timeout={timeout}"]
    return run(*words, on=node.endpoint, stdin=row, code=code).stderr


def holders(node: Node) -> list[Any]:
    with node.connect() as client:
        rows = client.features("cards", {"card_id": [1, 2, 3, 4]}, consistency="linearizable")
    return [row["cards__holder"] for row in rows]


def stopped_entry(node: Node) -> tuple[str, str]:
    """The group and the index that `status` names, and `doctor` too."""
    status = wait_for(
        lambda: run("status", "--timeout=2s", on=node.endpoint, code=None).stderr, ADVICE.search
    )
    (entry,) = set(ADVICE.findall(status))
    assert entry in ADVICE.findall(run("doctor", on=node.endpoint, code=None).stdout)
    return entry[0], entry[1]


def audited(node: Node) -> set[tuple[str, str]]:
    records = output("audit", "list", on=node.endpoint)
    return {(each["operation"], each["by"]) for each in records if "skip" in each["operation"]}


def test_three_nodes_skip_a_push_and_a_definition(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with Cluster(tmp_path, nodes=3, replication_factor=3, groups=1) as cluster:
        first, second, third = cluster.nodes
        cluster.client.apply(*DEFINITIONS)
        push(first, 1, "ada")
        push(first, 2, MARKER, timeout="5s", code=None)
        group, index = stopped_entry(first)
        dry_run = run("group", "skip-entry", group, index, on=first.endpoint)
        assert "nothing has changed" in dry_run.stderr
        assert "for view cards" in dry_run.stdout
        assert "covey recover" not in run("doctor", on=first.endpoint, code=None).stdout
        wrong = run("group", "skip-entry", group, int(index) - 1, "--accept-loss", on=first.endpoint, code=1)
        assert "is applied on" in wrong.stderr

        third.kill()
        for _ in range(2):
            run("group", "skip-entry", group, index, "--accept-loss", on=first.endpoint)
        assert "already skipped" in run("group", "skip-entry", group, index, on=first.endpoint).stderr
        push(second, 3, "cy")
        assert f"`{index} of group g1` is skipped" in push(second, 2, MARKER, code=1)
        # It has the original entry, and returns with a fix, so it applies that entry and must be rebuilt.
        with monkeypatch.context() as fixed:
            fixed.delenv("FAILPOINTS")
            third.start()
        third.wait_until_ready()
        eventually(lambda: run("verify", on=first.endpoint))
        assert holders(third) == ["ada", None, "cy", None]

        assert MARKER in run("group", "skipped", "show", group, index, on=third.endpoint).stdout
        run("feature", "erase", "--entity=card_id=2", on=first.endpoint)
        assert MARKER not in run("group", "skipped", "show", group, index, on=third.endpoint).stdout
        assert [each["deleted"] for each in output("group", "skipped", "list", on=first.endpoint)] == [True]

        tokens = enable_auth(first.endpoint, root="admin", eve="viewer")
        monkeypatch.setenv("COVEY_TOKEN", tokens["root"])
        third.restart()
        run("token", "create", MARKER, "--role=viewer", "--timeout=5s", on=first.endpoint, code=None)
        for node in cluster.nodes:
            node.restart()
        group, index = stopped_entry(second)
        assert group == "g0"
        skip = ("group", "skip-entry", group, index, "--accept-loss")
        assert "may not" in run(*skip, "--token", tokens["eve"], on=second.endpoint, code=None).stderr
        run(*skip, on=second.endpoint)
        show = ("group", "skipped", "show", group, index)
        assert "may not" in run(*show, "--token", tokens["eve"], on=first.endpoint, code=None).stderr
        assert output(*show, on=first.endpoint)["skipped_by"] == "root"
        assert {each["token"] for each in output("token", "list", on=third.endpoint)} == {"root", "eve"}
        assert {("skip entry", "root"), ("keep skipped entry", "covey")} <= audited(first)
        eventually(lambda: run("verify", on=first.endpoint))


def test_each_skip_of_a_repeated_step_is_audited(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    stream = {"stream": "notes", "event_key": "id"}
    text = covey.Column("text", "string")
    notes = covey.FeatureView("notes", "note", [covey.Column("card_id", "int64"), text], **stream)
    derived = covey.FeatureView("card_notes", "card", [covey.Column("id", "int64"), text], **stream)
    monkeypatch.delenv("FAILPOINTS")
    with Cluster(tmp_path, nodes=1, groups=1) as cluster, ThreadPoolExecutor() as pool:
        (node,) = cluster.nodes
        cluster.client.apply(DEFINITIONS[0], covey.Entity("note", {"id": "int64"}), notes)
        cluster.client.push("notes", {"id": [1], "card_id": 1, "text": MARKER, "event_time": "2026-01-01"})
        monkeypatch.setenv("FAILPOINTS", f"apply::entry=return({MARKER})")
        node.restart()
        with covey.connect(node.endpoint, timeout="2s") as client, suppress(covey.Error):
            client.apply(derived)
        skipped = [stopped_entry(node)]
        assert "for view card_notes" in run("group", "skip-entry", *skipped[0], on=node.endpoint).stdout
        run("group", "skip-entry", *skipped[0], "--accept-loss", on=node.endpoint)

        def is_deleted() -> bool:
            """An attempt that has timed out can still take effect."""
            attempt = run("delete", "view", "card_notes", "--timeout=2s", on=node.endpoint, code=None)
            return attempt.returncode == 0 or MISSING.search(attempt.stderr) is not None

        deletion = pool.submit(wait_for, is_deleted, bool, poll=0.1)

        def skip_next() -> bool:
            was_deleted = deletion.done()
            stopped = ADVICE.findall(run("status", "--timeout=2s", on=node.endpoint, code=None).stderr)
            for entry in stopped:
                run("group", "skip-entry", *entry, "--accept-loss", on=node.endpoint)
            skipped.extend(stopped)
            return was_deleted and not stopped

        def operators() -> list[str]:
            return [each["skipped_by"] for each in output("group", "skipped", "list", on=node.endpoint)]

        wait_for(skip_next, bool)
        deletion.result()
        assert len(wait_for(operators, all)) == len(set(skipped))
        assert MISSING.search(run("delete", "view", "card_notes", on=node.endpoint, code=1).stderr)
        with node.connect() as client:
            assert client.history("notes")["text"].to_pylist() == [MARKER]


def test_single_node_skips_an_entry_and_a_point_in_time_restore_replays_the_skip(tmp_path: Path) -> None:
    backups = tmp_path / "backups"
    with Cluster(tmp_path, nodes=1, groups=1) as cluster:
        (node,) = cluster.nodes
        cluster.client.apply(*DEFINITIONS)
        push(node, 1, "ada")
        run("backup", "create", backups, on=node.endpoint)
        push(node, 2, MARKER, timeout="2s", code=None)
        node.restart()
        group, index = stopped_entry(node)
        run("group", "skip-entry", group, index, "--accept-loss", on=node.endpoint)
        push(node, 3, "cy")
        # A restore to this time replays the log on the first backup.
        until = datetime.now(timezone.utc).isoformat()
        push(node, 4, "di")
        run("backup", "create", backups, on=node.endpoint)

    restored = Node(tmp_path / "restored")
    run("restore", backups, f"--as-of={until}", *restored.location)
    restored.start()
    try:
        assert holders(restored) == ["ada", None, "cy", None]
        show = ("group", "skipped", "show", group, index)
        assert MARKER in run(*show, on=restored.endpoint).stdout
        assert "still hold their data" in run("doctor", on=restored.endpoint, code=None).stdout
        run("group", "skipped", "delete", group, index, on=restored.endpoint)
        assert MARKER not in run(*show, on=restored.endpoint).stdout
    finally:
        restored.stop()
