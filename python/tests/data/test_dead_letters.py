"""Rejected rows become dead letters once, can be replayed after a fix, and show in a source's status."""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterator
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from support.launcher import cli, enable_auth, wait_until
from support.manual import commands
from support.scenarios.file_sources import CARD, DAY, amounts, payment, source, view, wait_for_status, write

import covey
from covey import Column


@pytest.fixture(scope="module")
def lake(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("lake")


@pytest.fixture(scope="module")
def node(lake: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[covey.Client]:
    directory = tmp_path_factory.mktemp("letters") / "node"
    with covey.start(directory, timeout=60, options=["--allow-source", str(lake)]) as client:
        client.apply(CARD)
        yield client


def findings(client: covey.Client, subject: str) -> list[str]:
    return [json.dumps(it) for it in cli(client, "doctor") if subject in it.values()]


def test_each_rejected_line_is_one_dead_letter_and_is_replayed_once(node: covey.Client, lake: Path) -> None:
    node.apply(view("card_payments"), replace(source(lake, "payments"), view="card_payments"))
    path = lake / "payments" / "a.jsonl"
    lines = [payment("c1", 1), payment("c2", 200), "not json", payment(None, 4), payment("c2", 200)]
    write(path, lines)
    wait_for_status(node, "payments", rows=1, refused=4)
    write(path, [*lines, payment("c3", 6)])
    wait_until(lambda: amounts(node, "card_payments") == [1, 6])
    letters = sorted(node.dead_letters("card_payments"), key=lambda it: it["line"])
    assert [(it["source"], it["file"], it["line"]) for it in letters] == [
        ("payments", "a.jsonl", line) for line in (2, 3, 4, 5)
    ]
    assert letters[1]["raw"] == b"not json"
    assert "dead letters: 4" in findings(node, "view/card_payments")[0]

    node.apply(view("card_payments", limit=None))
    listing, replay, discard, show = (
        it.split()[1:] for it in commands("docs/guides/ingest-files.md#dead-letters")
    )
    assert cli(node, *replay) == {"resolved": 2, "superseded": 0, "rejected": 2, "skipped": 0}
    assert node.replay_dead_letters("card_payments").resolved == 0
    assert amounts(node, "card_payments") == [1, 6, 200, 200]
    assert sorted(it["position"] for it in cli(node, *listing)) == ["a.jsonl, line 3", "a.jsonl, line 4"]
    assert node.discard_dead_letters("card_payments", source="other") == 0
    assert cli(node, *discard) == {"discarded": 2}
    assert findings(node, "view/card_payments") == []
    assert cli(node, *show)["state"] == "running"


def test_replay_uses_the_corrected_format_options(node: covey.Client, lake: Path) -> None:
    node.apply(view("dates"), source(lake, "dates"))
    write(lake / "dates" / "a.csv", ["card,amount,event_time", f"c1,1,{DAY}", "c1,2,03/04/2025"])
    wait_for_status(node, "dates", rows=1, refused=1)
    node.apply(source(lake, "dates", file_options={"date_order": "dmy"}))
    assert node.replay_dead_letters("dates").resolved == 1
    (row,) = cli(node, "sql", "select event_time from history.dates where amount = 2")
    assert row["event_time"].startswith("2025-04-03")


def test_replay_respects_the_order_of_event_versions(node: covey.Client, lake: Path) -> None:
    events = view("events", Column("id", "int64"), event_key=["id"])
    node.apply(events, source(lake, "events"))
    versions = [
        # The first version of event 1 and the last one of event 2 are too large.
        payment("c1", 101, id=1),
        payment("c1", 1, id=1),
        payment("c2", 2, id=2),
        payment("c2", 102, id=2),
        # These have the key under another name, and an invalid time that keeps all their fields.
        *(payment(None, 3, id=3, number=f"c{it}", event_time="never", at=DAY) for it in (3, 4)),
        payment("c3", 33, id=3),
    ]
    write(lake / "events" / "a.jsonl", [payment("c4", 44, id=3), *versions])
    wait_for_status(node, "events", rows=4, refused=4)
    fixed = source(lake, "events", rename={"number": "card", "at": "event_time"})
    node.apply(view("events", Column("id", "int64"), limit=None, event_key=["id"]), fixed)
    replayed = node.replay_dead_letters("events")
    assert (replayed.resolved, replayed.superseded) == (4, 2)
    assert amounts(node, "events") == [1, 3, 33, 102]


def test_pushed_rows_are_replayed_unless_they_were_pushed_again(node: covey.Client) -> None:
    node.apply(view("pushed"))
    rows = [{"card": f"c{it}", "amount": float(it)} for it in (1, 200, 300)]
    for _ in range(2):
        with pytest.warns(UserWarning, match="200"):
            node.push("pushed", rows, event_time=DAY)
    node.apply(view("pushed", limit=None))
    node.push("pushed", rows[:2], event_time=DAY)
    node.replay_dead_letters("pushed")
    assert (amounts(node, "pushed"), len(node.dead_letters("pushed"))) == ([1, 200, 300], 0)


def test_status_and_doctor_report_a_bad_file_and_a_missing_directory(node: covey.Client, lake: Path) -> None:
    node.apply(view("broken"), source(lake, "broken"))
    write(lake / "broken" / "a.parquet", ["PAR1 is not enough"])
    write(lake / "broken" / "b.jsonl", [payment("c1", 1)])
    wait_for_status(node, "broken", rows=1, state="degraded", failed_parts=1)
    (part,) = node.source_status("broken")["parts"]
    assert (part["name"], bool(part["error"])) == ("a.parquet", True)
    assert "1 of its files cannot be read" in findings(node, "source/broken")[0]
    shutil.rmtree(lake / "broken")
    wait_for_status(node, "broken", state="stopped")
    assert "its last poll failed" in findings(node, "source/broken")[0]


def test_options_that_do_not_apply_are_rejected(node: covey.Client, lake: Path) -> None:
    node.apply(view("plain"))
    cases: list[tuple[dict[str, Any], str]] = [
        ({"format": "avro"}, "applies only to Kafka topics"),
        ({"format": "xml"}, "use json, avro, protobuf"),
        ({"mode": "follow"}, "need an `event_key`"),
        ({"file_options": {"decimal": "comma"}}, "decimal_separator"),
    ]
    for options, message in cases:
        with pytest.raises(covey.InvalidError, match=message):
            node.apply(source(lake, "plain", **options))


def test_follow_mode_is_accepted_only_if_the_build_reads_tables(node: covey.Client, lake: Path) -> None:
    appending = source(lake, "tabled")
    (lake / "tabled" / "_delta_log").mkdir()
    write(lake / "tabled" / "_delta_log" / f"{0:020}.json", ["corrupt"])
    node.apply(view("tabled", Column("id", "int64", nullable=False), event_key=["id"]), appending)
    wait_until(lambda: node.source_status("tabled")["trouble"])
    lacks_tables = "Cargo feature `lake`" in node.source_status("tabled")["trouble"]
    node.delete("source", "tabled")
    with pytest.raises(covey.InvalidError, match=r"mode .* `lake`") if lacks_tables else nullcontext():
        node.apply(replace(appending, mode="follow"))
    assert ("tabled" in json.dumps(cli(node, "source", "list"))) != lacks_tables


def test_raw_content_is_masked_and_erased(tmp_path: Path) -> None:
    lake = tmp_path / "lake"
    lake.mkdir()
    with covey.start(tmp_path / "node", timeout=60, options=["--allow-source", str(lake)]) as client:
        client.apply(CARD, view("people", Column("secret", "string", pii=True)), source(lake, "people"))
        lines = [payment("c0", 1, secret="x"), "c1 has hunter2", "c12 has swordfish"]
        write(lake / "people" / "a.jsonl", lines)
        wait_for_status(client, "people", rows=1, refused=2)
        cli(client, "feature", "erase", "--entity", "card=c1")
        assert [it["raw"] for it in client.dead_letters("people")] == [b"c12 has swordfish"]
        tokens = enable_auth(client, engineer="engineer")
        for token, is_visible in zip(tokens.values(), (True, False), strict=True):
            letters = cli(client, "feature", "dead-letters", "people", "--token", token)
            assert (len(letters), "swordfish" in json.dumps(letters)) == (1, is_visible)
