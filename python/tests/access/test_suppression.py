"""Erased rows do not return through sources, restores and mirrors, and later events are accepted."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import pandas as pd
import pytest
from support.launcher import cli, connect_in, run, start_in, wait_until
from support.manual import Shell
from support.releases import unpack_binary
from support.scenarios.decisions import deploy
from support.scenarios.file_sources import CARD, DAY, amounts, payment, source, view, wait_for_status, write
from support.scenarios.prediction_log import logged, logging_deployment, predict

import covey
from covey import Column
from covey.node import find_binary

# Compression leaves the first occurrence of a string intact.
SECRET = "Zk3vQx9TqLw8RbY1"
NOTE = Column("note", "string", nullable=True)


@pytest.fixture(scope="module")
def root(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("suppression")


@pytest.fixture(scope="module")
def lake(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("lake")


@pytest.fixture(scope="module")
def node(root: Path, lake: Path) -> Iterator[covey.Client]:
    with covey.start(root / "node", timeout=60, options=["--allow-source", str(lake)]) as client:
        client.apply(CARD)
        yield client


def now() -> str:
    return pd.Timestamp.now(tz="UTC").isoformat()


def erase(client: covey.Client, card: object, *flags: str) -> None:
    cli(client, "feature", "erase", f"--entity=card={card}", *flags)


def has_secret(directory: Path) -> bool:
    for path in directory.rglob("*"):
        # A compaction may replace it.
        with suppress(FileNotFoundError):
            if path.is_file() and SECRET.encode() in path.read_bytes():
                return True
    return False


def cards(shell: Shell) -> list[Any]:
    return [row["card"] for row in shell.json("covey sql 'select card from history.paid order by 1'")]


def test_a_source_drops_old_rows_until_the_entry_is_removed(
    node: covey.Client, root: Path, lake: Path
) -> None:
    erase(node, "gone")
    # The view is newer than the erasure.
    node.apply(view("read", NOTE), source(lake, "read"))
    old = [payment("gone", 1, note=SECRET), payment("gone", 200, note=SECRET)]
    write(lake / "read" / "a.jsonl", [*old, payment("gone", 2, event_time=now()), payment("kept", 3)])
    wait_for_status(node, "read", rows=2, skipped={"suppressed": 2})
    assert amounts(node, "read") == [2, 3]
    assert len(node.dead_letters("read")) == 0
    assert not has_secret(root / "node")

    remove = ("feature", "suppression", "remove", "--entity=card=gone")
    assert [cli(node, *remove)["removed"] for _ in range(2)] == [1, 0]
    write(lake / "read" / "b.jsonl", [payment("gone", 4)])
    wait_until(lambda: amounts(node, "read") == [2, 3, 4])


def test_pushes_are_suppressed_only_on_request(node: covey.Client) -> None:
    node.apply(view("pushed"))
    erase(node, "again")
    erase(node, "blocked", "--suppress-pushes")
    rows = {"card": ["again", "blocked"] * 50, "amount": [float(number) for number in range(100)]}
    with pytest.warns(Warning, match=r"suppressed: .*rows: 50"):
        assert node.push("pushed", rows, event_time=DAY).accepted == 50
    assert node.push("pushed", {"card": ["blocked"], "amount": [99.0]}, event_time=now()).accepted == 1
    assert amounts(node, "pushed") == [*range(0, 100, 2), 99]


def test_an_import_erases_old_data_of_another_cluster(node: covey.Client, tmp_path: Path) -> None:
    for card in (3, 1003, "unknown"):
        erase(node, card)
    path = node.export_suppression_list(tmp_path / "erased.list")
    assert path.stat().st_mode & 0o777 == 0o600
    assert "unknown" not in path.read_text()
    with covey.start(tmp_path / "other", timeout=60) as other:
        deploy(other)
        other.apply(logging_deployment("logged"))
        ids = predict(other, "logged", range(20))
        other.push("holders", {"card": [3], "country": ["old"]}, event_time="2024-01-01")
        other.push("holders", {"card": [3], "country": ["new"]}, event_time=now())
        # The other cluster has its own hash key.
        erase(other, 5000)
        command = ("feature", "suppression", "import", str(path))
        report = cli(other, *command)
        assert report["matched"] == 2
        assert report["unmatched"] >= 1
        assert {"rows", "predictions", "training set"} <= {each["erased"] for each in report["erased"]}
        assert any("model `risk@1`" in each for each in report["left"])
        assert any("unreferenced uploads" in each for each in report["unsearched"])
        assert not any("unreferenced uploads" in each for each in report["left"])
        assert cli(other, "sql", "select country from history.holders where card = 3") == [{"country": "new"}]
        assert cli(other, "sql", "select card from history.by_card where card = 3") == []
        assert [row["id"] for row in logged(other, "logged")] == [it for it in ids if not it.endswith("3")]
        again = cli(other, *command)
        assert (again["new_entries"], again["erased"]) == (0, [])


def test_a_restore_applies_a_list_or_a_newer_backup(shell: Shell) -> None:
    start_in(shell, 1, "--init cards")
    with connect_in(shell) as client:
        client.apply(CARD, view("paid", NOTE))
        rows = {"card": ["c1", "c2"], "amount": [1.0, 2.0], "note": [SECRET, "other"]}
        client.push("paid", rows, event_time=DAY)
    old = shell.json("covey backup create backups")["backup"]
    shell.run("covey feature erase --entity card=c1 && covey feature suppression export erased.list")
    shell.wait_for(f"[[ $(date -u +%Y-%m-%dT%H-%M-%SZ) > {old} ]] && echo later; true", "later")
    shell.run("covey backup create backups")
    shell.run("covey feature suppression remove --entity card=c1")
    lifted = shell.json("covey feature suppression export lifted.list")
    assert (lifted["entries"], lifted["removed_entries"]) == (0, 1)
    shell.kill(0)

    restore = f"rm -rf n1 && covey restore backups/{old} --data-dir n1"
    shell.run("head -n 3 erased.list > truncated.list")
    assert "checksum" in shell.run(f"{restore} --suppression-list truncated.list", code=1)
    for flags, expected in [
        ("--ignore-newer-erasures", ["c1", "c2"]),
        ("--ignore-newer-erasures --suppression-list erased.list", ["c2"]),
        ("", ["c2"]),
        ("--suppression-list lifted.list", ["c2"]),
    ]:
        report = shell.json(f"{restore} {flags}")
        assert report.get("matched", 0) == 2 - len(expected), json.dumps(report)
        start_in(shell, 1)
        assert cards(shell) == expected
        if "c1" not in expected:
            wait_until(lambda: not has_secret(shell.directory / "n1"))
        shell.kill(-1)


@pytest.mark.full
def test_a_restore_with_a_list_keeps_cluster_version_3(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    current, earlier = find_binary(), str(unpack_binary("b8b6233", tmp_path))
    backup, restored = str(tmp_path / "backup"), tmp_path / "restored"
    monkeypatch.setenv("COVEY_BINARY", earlier)
    with covey.start(tmp_path / "node", timeout=60) as client:
        client.apply(CARD, view("paid"))
        client.push("paid", {"card": ["c1", "c2"], "amount": [1.0, 2.0]}, event_time=DAY)
        cli(client, "backup", "create", backup)
        erase(client, "c1")
        erased = client.export_suppression_list(tmp_path / "erased.list")
    run("restore", backup, f"--data-dir={restored}", f"--suppression-list={erased}", binary=current)
    # Release 0.3 can still open the result.
    for binary in (current, earlier):
        monkeypatch.setenv("COVEY_BINARY", binary)
        with covey.start(restored, timeout=60) as client:
            assert cli(client, "upgrade", "status")["cluster_version"] == 3
            assert amounts(client, "paid") == [2]


@pytest.mark.long
def test_a_promoted_mirror_has_the_list_and_applies_a_newer_one(shell: Shell, lake: Path) -> None:
    allowed = f"--allow-source {lake}"
    start_in(shell, 2, f"--init cards {allowed}")
    primary = "--endpoint http://127.0.0.1:7410"
    with connect_in(shell, 2) as client:
        client.apply(CARD, view("paid"), source(lake, "paid"))
        write(lake / "paid" / "a.jsonl", [payment(card, 1) for card in ("c1", "c2", "c3")])
        wait_for_status(client, "paid", rows=3)
    shell.run(f"covey feature erase --entity card=c1 {primary}")
    shell.run(f"covey mirror follow --data-dir n1 {primary} &")
    shell.wait_for("covey mirror status --data-dir n1 --output json | tr -d ' ' || true", '"as_of":"20')
    shell.kill(-1)
    shell.run(f"covey feature erase --entity card=c2 {primary}")
    shell.run(f"covey feature suppression export erased.list {primary}")
    shell.kill(0)

    promote = f"covey mirror promote --data-dir n1 --accept-loss --suppression-list erased.list {primary}"
    report = shell.json(f"{promote} --timeout 2s")
    assert (report["new_entries"], report["matched"]) == (1, 1)
    start_in(shell, 1, allowed)
    assert cards(shell) == ["c3"]
    write(lake / "paid" / "b.jsonl", [payment(card, 2) for card in ("c1", "c2", "c4")])
    wait_until(lambda: "c4" in cards(shell))
    assert cards(shell) == ["c3", "c4"]
