"""Restores of one view or project into the running cluster, incremental backups, and `covey reclaim`."""

from __future__ import annotations

import base64
import json
import random
import subprocess
from collections.abc import Iterator
from dataclasses import replace
from datetime import datetime, timedelta, timezone
from pathlib import Path
from typing import Any

import pandas as pd
import pytest
from sklearn.linear_model import LinearRegression
from support.launcher import connect_in, start_in
from support.manual import Shell
from support.scenarios.backups import back_up

import covey

pytestmark = pytest.mark.long

START = datetime(2026, 1, 1, tzinfo=timezone.utc)
CARD = covey.Entity(name="card", join_keys={"card_id": "int64"})
TOTAL = covey.Aggregate("amount", "sum", "30d", name="total")
AMOUNT, NOTE = covey.Column("amount", "int64", nullable=True), covey.Column("note", "string", nullable=True)
PAYMENTS = covey.FeatureView(name="payments", entity="card", columns=[AMOUNT, NOTE], aggregates=[TOTAL])


@pytest.fixture
def client(shell: Shell) -> Iterator[covey.Client]:
    start_in(shell, 1, "--init cards --init-groups 2 --memory 1GiB")
    with connect_in(shell) as client:
        yield client


def day(number: float) -> datetime:
    return START + timedelta(days=number)


def row(card: int, time: float, **values: Any) -> dict[str, Any]:
    return {"card_id": card, "event_time": day(time), **values}


def read(client: covey.Client, view: str, card: int, *days: float) -> list[tuple[Any, ...]]:
    """The amount, the note and the total as of each day."""
    client.apply(covey.FeatureService(name=view, views=[covey.Selection(view, ["amount", "note", "total"])]))
    rows = client.features(
        view, [{"card_id": card, "at": day(each)} for each in days], as_of="at", consistency="linearizable"
    )
    return [tuple(each[f"{view}__{name}"] for name in ("amount", "note", "total")) for each in rows]


def now() -> str:
    return datetime.now(timezone.utc).isoformat()


def is_stored(text: str, directory: Path) -> bool:
    return any(text.encode() in path.read_bytes() for path in directory.rglob("*") if path.is_file())


def test_a_deleted_view_returns_as_of_a_time_without_erased_entities(
    shell: Shell, client: covey.Client
) -> None:
    client.apply(CARD, PAYMENTS)
    client.push("payments", [row(card, 1, amount=1, note="first") for card in (1, 2)])
    shell.run("covey backup create backups")
    client.push("payments", [row(1, 2, amount=10)], partial=True)
    before = now()
    client.push("payments", [row(1, 3, amount=100, note="mistake")])
    client.delete("view", "payments")
    back_up(shell)
    shell.run("covey feature erase --entity card_id=2")

    assert "has no view `payments`" in shell.run(
        "covey restore backups --only view/payments --as copy", code=1
    )
    restore = f"covey restore backups --as-of {before} --only view/payments --as copy"
    assert shell.json(restore)["restored"] == [
        {"kind": "view", "name": "copy", "count": 2, "erased_entities": 1, "erased_events": None}
    ]
    assert read(client, "copy", 1, 1.5, 4) == [(1, "first", 1), (10, "first", 11)]
    assert read(client, "copy", 2, 4) == [(None, None, 0)]
    assert "view `copy` exists" in shell.run(restore, code=1)
    assert read(client, "copy", 1, 4) == [(10, "first", 11)]


def test_corrections_deletions_and_rows_from_before_a_rule_are_kept(
    shell: Shell, client: covey.Client
) -> None:
    view = replace(PAYMENTS, columns=[AMOUNT, NOTE, covey.Column("id", "int64")], event_key=["id"])
    client.apply(CARD, view)
    client.push("payments", [row(1, 1, id=1, amount=-1, note=None), row(1, 2, id=2, amount=10, note="b")])
    client.push("payments", [row(1, 1, id=1, amount=5, note="c", created_time=day(3))])
    client.push("payments", [row(1, 2, id=2, deleted=True, created_time=day(4))])
    strict = [
        covey.Column("amount", "int64", nullable=True, min=0),
        covey.Column("note", "string"),
        view.columns[2],
    ]
    client.apply(replace(view, columns=strict))
    shell.run("covey backup create backups && covey restore backups --only view/payments --as copy")
    expected = [(-1, None, -1), (10, "b", 9), (10, "b", 15), (5, "c", 5)]
    assert read(client, "copy", 1, 1.5, 2.5, 3.5, 4.5) == expected
    assert [each.action for each in client.plan(replace(view, name="copy", columns=strict))] == ["unchanged"]


def test_rows_from_before_a_dropped_column_a_condition_and_a_lower_tolerance_are_kept(
    shell: Shell, client: covey.Client
) -> None:
    view = replace(
        PAYMENTS, columns=[AMOUNT, NOTE, covey.Column("old", "int64", nullable=True)], future_tolerance="30d"
    )
    client.apply(CARD, view)
    client.push("payments", [row(1, 1, amount=1, note="a", old=1)])
    client.push("payments", [row(1, 2, amount=10)], partial=True)
    client.push("payments", [row(2, 1, amount=1, note="complete", old=1)])
    client.push("payments", [row(2, 1, note="tied")], partial=True)
    client.push("payments", [row(2, 1, amount=2)], partial=True)
    client.push("payments", [row(1, 3, old=2)], partial=True)
    ahead = (datetime.now(timezone.utc) - START).days + 20
    client.push("payments", [row(1, ahead, amount=100, note="b", old=3)])
    noted = covey.Aggregate("amount", "sum", "30d", where="note = 'a'", name="noted")
    final = replace(PAYMENTS, aggregates=[TOTAL, noted], future_tolerance="1h")
    client.apply(final)
    shell.run("covey backup create backups")
    assert shell.json("covey restore backups --only view/payments --as copy")["restored"][0]["count"] == 7
    assert read(client, "copy", 2, 4) == [(2, "tied", 3)]
    # A window that ends beyond the future tolerance is null.
    assert read(client, "copy", 1, 4, ahead + 1) == [(10, "a", 11), (100, "b", None)]
    assert [each.action for each in client.plan(replace(final, name="copy"))] == ["unchanged"]


def test_a_restore_that_is_terminated_as_its_view_appears_leaves_nothing(
    shell: Shell, client: covey.Client
) -> None:
    client.apply(CARD, PAYMENTS)
    client.push("payments", [row(card, 1, amount=1, note="a") for card in range(30_000)])
    shell.run("covey backup create backups")
    copy = replace(PAYMENTS, name="copy")
    command = ["bash", "-c", "exec covey restore backups --only view/payments --as copy"]
    with subprocess.Popen(command, cwd=shell.directory, env=shell.environment) as restore:
        while client.plan(copy)[0].action == "create":
            assert restore.poll() is None
        restore.terminate()
    assert restore.returncode == 1
    assert client.plan(copy)[0].action == "create"


def test_a_project_returns_with_its_services_and_models(shell: Shell, client: covey.Client) -> None:
    client.apply(covey.Project(name="risk"))
    endpoint = shell.environment["COVEY_ENDPOINT"]
    with covey.connect(endpoint, project="risk", timeout=60) as risk:
        risk.apply(
            CARD, PAYMENTS, covey.FeatureService(name="fraud", views=[covey.Selection("payments", ["total"])])
        )
        risk.push("payments", [row(1, 1, amount=21, note="a")])
        example = pd.DataFrame({"payments__total": [1.0, 2.0]})
        model = LinearRegression().fit(example, [2, 4])
        risk.log_model(model, name="double", service="fraud", alias="live", example=example)
    shell.run("covey deploy scores --model double --alias live --project risk && covey backup create backups")
    report = shell.json("covey restore backups --only project/risk --as again")
    assert [each["name"] for each in report["restored"]] == ["payments", "fraud", "double"]
    assert report["left_out"][0] == "deployments: scores"
    shell.run("covey deploy scores --model double --alias live --project again")
    with covey.connect(endpoint, project="again", timeout=60) as again:
        assert again.predict("scores", {"card_id": 1}, as_of=day(2)).to_pandas().prediction[
            0
        ] == pytest.approx(42)
    assert "project `again` exists" in shell.run(
        "covey restore backups --only project/risk --as again", code=1
    )


def totals(shell: Shell, project: str) -> list[int]:
    """The totals of three cards, after pushing their old rows again."""
    with covey.connect(shell.environment["COVEY_ENDPOINT"], project=project, timeout=60) as client:
        client.apply(CARD, PAYMENTS)
        client.push("payments", [row(card, 1, amount=card, note="a") for card in (1, 2, 3)])
        return [read(client, "payments", card, 2)[0][2] for card in (1, 2, 3)]


def erase(shell: Shell, project: str, card: int) -> str:
    return shell.run(
        f"covey feature erase --suppress-pushes --entity card_id={card} --project {project} 2>&1"
    )


def delete_project(shell: Shell, project: str) -> None:
    with covey.connect(shell.environment["COVEY_ENDPOINT"], project=project, timeout=60) as client:
        client.delete("service", "payments")
        client.delete("view", "payments")
        client.delete("entity", "card")
    shell.run(f"covey project delete {project}")


@pytest.mark.filterwarnings("ignore:suppressed")
def test_a_restored_project_suppresses_what_the_original_had_erased(
    shell: Shell, client: covey.Client
) -> None:
    client.apply(covey.Project(name="risk"), covey.Project(name="other"))
    assert totals(shell, "risk") == [1, 2, 3]
    erase(shell, "risk", 1)
    back_up(shell)
    erase(shell, "risk", 2)
    shell.run("covey restore backups --only project/risk --as again")
    client.apply(covey.Project(name="again", description="changed"))
    assert (totals(shell, "again"), totals(shell, "other")) == ([0, 0, 3], [1, 2, 3])

    # From here on, the projects are independent.
    assert "project `again`" in erase(shell, "risk", 3)
    shell.run("covey feature suppression remove --entity card_id=1 --project again")
    shell.run("covey feature suppression remove --entity card_id=2 --project risk")
    assert (totals(shell, "again"), totals(shell, "risk")) == ([1, 0, 3], [0, 2, 0])

    back_up(shell)
    delete_project(shell, "again")
    shell.run("covey restore backups --only project/again --as third")
    assert totals(shell, "third") == [1, 0, 3]
    shell.run("covey restore backups --only project/again --as fourth")
    back_up(shell)
    shell.run("covey restore backups --only project/fourth --as fifth")
    shell.run("covey feature suppression remove --entity card_id=2 --project fourth")
    assert (totals(shell, "fourth"), totals(shell, "fifth")) == ([1, 2, 3], [1, 0, 3])

    delete_project(shell, "risk")
    shell.run("covey restore backups --only project/risk --as risk")
    assert totals(shell, "risk") == [0, 2, 0]


@pytest.mark.filterwarnings("ignore:suppressed")
def test_a_project_takes_its_suppression_entries_to_another_cluster(
    shell: Shell, client: covey.Client
) -> None:
    for card in (1, 2):
        if card == 2:
            delete_project(shell, "risk")
        client.apply(covey.Project(name="risk"))
        assert totals(shell, "risk") == [1, 2, 3]
        erase(shell, "risk", card)
    back_up(shell)
    shell.run("covey feature suppression export all.list")

    start_in(shell, 2, "--init far --init-groups 1 --memory 1GiB")
    shell.run(f"export COVEY_ENDPOINT={shell.localize('http://127.0.0.1:7410')}")
    with connect_in(shell, 2) as far:
        far.apply(covey.Project(name="risk"))
    assert totals(shell, "risk") == [1, 2, 3]
    shell.run("covey restore backups --only project/risk --as again")
    assert (totals(shell, "again"), totals(shell, "risk")) == ([1, 0, 3], [1, 2, 3])

    # The first card was erased only in the deleted project of that name.
    delete_project(shell, "risk")
    shell.run(
        "covey restore backups --only project/risk --as risk && covey feature suppression import all.list"
    )
    with covey.connect(shell.environment["COVEY_ENDPOINT"], project="risk", timeout=60) as risk:
        assert read(risk, "payments", 1, 2) == [(1, "a", 1)]
    shell.run("covey restore backups --only project/risk --as third")
    delete_project(shell, "risk")
    shell.run("covey restore backups --only project/risk --as risk")
    assert (totals(shell, "risk"), totals(shell, "third")) == ([1, 0, 3], [1, 0, 3])


@pytest.mark.filterwarnings("ignore:suppressed")
def test_an_erasure_in_all_projects_covers_the_backup_of_a_deleted_one(
    shell: Shell, client: covey.Client
) -> None:
    client.apply(covey.Project(name="risk"), covey.Project(name="other"))
    assert (totals(shell, "risk"), totals(shell, "other")) == ([1, 2, 3], [1, 2, 3])
    back_up(shell)
    delete_project(shell, "risk")
    erase(shell, "'*'", 2)
    shell.run("covey restore backups --only project/risk --as again")
    assert totals(shell, "again") == [1, 0, 3]
    client.apply(covey.Project(name="risk"))
    assert totals(shell, "risk") == [1, 2, 3]
    assert "project `again`" not in erase(shell, "risk", 1)


def test_an_erasure_in_all_projects_covers_a_deleted_entity(shell: Shell, client: covey.Client) -> None:
    client.apply(CARD, PAYMENTS, covey.Project(name="other"))
    client.push("payments", [row(card, 1, amount=card, note="a") for card in (1, 2)])
    assert totals(shell, "other") == [1, 2, 3]
    back_up(shell)
    client.delete("view", "payments")
    client.delete("entity", "card")
    erase(shell, "'*'", 2)
    shell.run("covey restore backups --only view/payments --as copy")
    assert [read(client, "copy", card, 2) for card in (1, 2)] == [[(1, "a", 1)], [(None, None, 0)]]


def test_an_incremental_backup_holds_only_the_changes_until_an_erasure(
    shell: Shell, client: covey.Client
) -> None:
    client.apply(CARD, PAYMENTS)
    generator = random.Random(1)  # noqa: S311 (test data)

    def append(count: int) -> None:
        cards = generator.choices(range(2, 2_000), k=count)
        client.push(
            "payments",
            [row(card, generator.random(), amount=1, note=generator.randbytes(40).hex()) for card in cards],
        )

    append(20_000)
    first = back_up(shell)
    for amount in (1, 2):
        append(200)
        client.push("payments", [row(1, amount, amount=amount, note="kept")])
        assert back_up(shell)["bytes_added"] < first["bytes"] / 20
    shell.run(f"covey backup remove backups/{first['backup']} && covey backup verify backups")
    shell.run("covey restore backups --only view/payments --as copy")
    assert read(client, "copy", 1, 3) == [(2, "kept", 3)]

    shell.run("covey feature erase --entity card_id=1")
    name = back_up(shell)["backup"]
    groups = json.loads((shell.directory / "backups" / name / "backup.json").read_text())["groups"]
    assert sum("increment" in group for group in groups.values()) == 1


def test_reclaim_frees_a_dropped_column_that_no_revision_reads(shell: Shell, client: covey.Client) -> None:
    client.apply(CARD, PAYMENTS)
    generator = random.Random(1)  # noqa: S311 (test data)
    notes = [base64.b64encode(generator.randbytes(1_500)).decode() for _ in range(1_000)]
    client.push(
        "payments",
        [row(number % 50, number / 1_000, amount=1, note=note) for number, note in enumerate(notes)],
    )
    samples = [note[:24] for note in notes[::50]]
    assert any(is_stored(sample, shell.directory / "n1") for sample in samples)
    client.apply(replace(PAYMENTS, columns=[AMOUNT]))
    assert shell.json("covey status")["dropped_features"] == 1
    assert shell.json("covey reclaim --keep-dropped")["dropped"] == []
    assert shell.json("covey reclaim")["dropped"] == [{"view": "payments", "features": ["note"]}]
    assert not any(is_stored(sample, shell.directory / "n1") for sample in samples)
    status = shell.json("covey status")
    assert (status["dropped_features"], status["reclaimable_bytes"]) == (0, 0)
    client.apply(PAYMENTS)
    assert read(client, "payments", 7, 2) == [(1, None, 20)]


def latest(client: covey.Client, view: str) -> list[list[int]]:
    """The amounts of card 1 on days 2 and 4, newest first."""
    client.apply(covey.FeatureService(name=view, views=[covey.Selection(view, ["amount", "latest"])]))
    keys = [{"card_id": 1, "at": day(each)} for each in (2, 4)]
    rows = list(client.features(view, keys, as_of="at", consistency="linearizable"))
    assert all(each[f"{view}__amount"] == each[f"{view}__latest"][0] for each in rows)
    return [list(each[f"{view}__latest"]) for each in rows]


@pytest.mark.parametrize(("id_type", "to_id"), [("int64", int), ("string", str)])
def test_simultaneous_events_keep_their_order_in_backfills_and_restores(
    shell: Shell, client: covey.Client, id_type: str, to_id: type
) -> None:
    plain = replace(
        PAYMENTS,
        columns=[AMOUNT, covey.Column("id", id_type)],
        event_key=["id"],
        aggregates=[covey.Aggregate("amount", "last_n", "30d", count=50, name="latest")],
    )
    columns = [AMOUNT, covey.Column("card_id", "int64")]
    stream = covey.FeatureView(
        name="events", entity="event", columns=columns, event_key="id", stream="events"
    )
    early = replace(plain, name="early", stream="events")
    client.apply(CARD, covey.Entity(name="event", join_keys={"id": id_type}), plain, stream, early)
    # Enough for a tile and a block.
    amounts, corrected = [each * 37 % 50 for each in range(50)], [7, 30, 2]
    events = [row(1, 1, id=to_id(each), amount=each) for each in amounts]
    corrections = [row(1, 1, id=to_id(each), amount=-each, created_time=day(3)) for each in corrected]
    for rows in (events[:44], *([each] for each in events[44:] + corrections)):
        client.push("payments", rows)
        client.push("events", rows)
    client.apply(replace(early, name="late"))

    pushed = [amounts[::-1], [-2, -30, -7, *(each for each in amounts[::-1] if each not in corrected)]]
    derived = latest(client, "early")
    assert [sorted(each) for each in derived] == [sorted(each) for each in pushed]
    assert sorted(derived[1][:3]) == [-30, -7, -2]
    assert latest(client, "late") == derived
    shell.run("covey backup create backups")
    for view, expected in (("payments", pushed), ("early", derived)):
        shell.run(f"covey restore backups --only view/{view} --as {view}_copy")
        assert latest(client, view) == latest(client, f"{view}_copy") == expected
