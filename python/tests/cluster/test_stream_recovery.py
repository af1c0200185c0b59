"""A stored stream and its views after the loss of one of two groups. Expected sums come from `PAYMENTS`."""

from __future__ import annotations

import itertools
import json
import math
import urllib.request
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from typing import Any

import pytest
from sklearn.linear_model import LinearRegression
from support.launcher import connect_in, endpoint_in, start_cluster_in, start_in, wait_until
from support.manual import Shell

import covey
from covey import Aggregate, Column, FeatureService, FeatureView, Selection

pytestmark = pytest.mark.long

KINDS = ("card", "shop")
# The views of `full` have all its columns. No view of `thin` has its `fee`.
STREAMS = ("full", "thin")
RECOVER = "covey recover groups --from-backup backups"
# A payment's card and shop, or its deletion. The keys `lost*` are in the lost group, and the others are not.
Version = tuple[str, str] | None
DELETED: Version = None


@dataclass(frozen=True)
class Payment:
    """A payment's versions before and after the backup, and what a recovery leaves of the last one."""

    is_row_lost: bool
    before: list[Version]
    after: list[Version]
    # The kinds of views that have the version, and the streams whose own rows do.
    remains_in: tuple[str, ...]
    version: int = -1


EVERYWHERE = (*KINDS, *STREAMS)
REBUILT = (*KINDS, "full")
PAYMENTS = {
    "in the backup": Payment(True, [("lost", "lost")], [], EVERYWHERE),
    "only in the stream": Payment(False, [], [("lost", "lost")], EVERYWHERE),
    "only in the views": Payment(True, [], [("safe", "safe")], REBUILT),
    "only in the view of cards": Payment(True, [], [("safe", "lost")], ("card",)),
    "without a copy": Payment(True, [], [("lost", "lost")], ()),
    "corrected": Payment(True, [("safe", "safe")], [("safe", "safe")], REBUILT),
    "moved": Payment(True, [("safe", "safe")], [("other", "other")], REBUILT),
    "moved out of the lost group": Payment(True, [("lost", "safe")], [("other", "safe")], REBUILT),
    "moved into the lost group": Payment(False, [("safe", "safe")], [("lost", "lost")], EVERYWHERE),
    "corrected without a copy": Payment(True, [("lost", "lost")], [("lost", "lost")], EVERYWHERE, version=0),
    "deleted": Payment(True, [("lost", "safe")], [DELETED], ()),
    "deleted in the stream": Payment(False, [("lost", "lost")], [DELETED], ()),
    "erased": Payment(True, [("erased", "lost")], [], ()),
    "moved to the erased card": Payment(True, [("safe", "lost")], [("erased", "lost")], ()),
    "new and erased": Payment(True, [], [("erased", "safe")], ()),
}


@dataclass
class Scenario:
    """A cluster whose node n2 has the group g1 and nothing else."""

    shell: Shell
    client: covey.Client
    keys: dict[str, int] = field(default_factory=dict)
    ids: dict[str, int] = field(default_factory=dict)

    def choose_keys(self) -> None:
        """An integer key has the same group in all entities."""
        groups = {key: self.read("full", "card", [key]).positions.keys() for key in range(60)}
        lost = (key for key in groups if 1 in groups[key])
        safe = (key for key in groups if 1 not in groups[key])
        self.keys = {"lost": next(lost), **{name: next(safe) for name in ("safe", "other", "erased")}}
        self.ids = {name: next(lost if it.is_row_lost else safe) for name, it in PAYMENTS.items()}

    def row(self, name: str, number: int) -> dict[str, Any]:
        """A version of a payment. No two sets of versions have the same total."""
        versions = PAYMENTS[name].before + PAYMENTS[name].after
        number %= len(versions)
        card, shop = (self.keys[key] for key in versions[number] or versions[0] or ())
        amount = 1 << (2 * list(PAYMENTS).index(name) + number)
        values = {"payment": self.ids[name], "card": card, "shop": shop, "amount": amount}
        times = {"event_time": "2026-01-01", "created_time": f"2026-01-0{2 + number}"}
        return {**values, **times, "deleted": versions[number] is DELETED}

    def push(self, rows: list[dict[str, Any]]) -> None:
        self.client.push("full", rows)
        self.client.push("thin", [{**row, "fee": 1} for row in rows])

    def erase(self) -> None:
        self.shell.run(f"covey feature erase --entity card={self.keys['erased']}")

    def read(self, stream: str, kind: str, keys: list[int], consistency: str = "linearizable") -> Any:
        return self.client.features(f"{stream}_{kind}", {kind: keys}, consistency=consistency)

    def check(self, expected: dict[str, list[dict[str, Any]]]) -> None:
        """Compares the views and the streams' own rows with the rows that each should have."""
        keys = list(self.keys.values())
        for stream, kind in itertools.product(STREAMS, KINDS):
            totals = self.read(stream, kind, keys)[f"{stream}_{kind}__total"].to_pylist()
            recount = [sum(row["amount"] for row in expected[kind] if row[kind] == key) for key in keys]
            assert totals == recount, (stream, kind)
        for stream in STREAMS:
            rows = self.client.features(
                stream, {"payment": list(self.ids.values())}, consistency="linearizable"
            )
            found = {tuple(row[f"{stream}__{it}"] for it in (*KINDS, "amount")) for row in rows}
            wanted = {tuple(row[it] for it in (*KINDS, "amount")) for row in expected[stream]}
            assert found - {(None, None, None)} == wanted, stream

    def remaining(self) -> dict[str, list[dict[str, Any]]]:
        """The rows of each place. One that lacks a payment's last version keeps the one in the backup."""
        rows: dict[str, list[dict[str, Any]]] = {place: [] for place in EVERYWHERE}
        for (name, payment), place in itertools.product(PAYMENTS.items(), EVERYWHERE):
            if place in payment.remains_in:
                rows[place].append(self.row(name, payment.version))
            elif payment.remains_in and payment.before:
                rows[place].append(self.row(name, 0))
        return rows

    def recoveries(self) -> dict[str, Any]:
        return {it["stream"]: it for it in self.shell.json("covey status")["stream_recoveries"]}

    def findings(self) -> dict[str, Any]:
        found = json.loads(self.shell.run("covey doctor --output json || true"))
        return {it["subject"]: it for it in found if it["topic"] == "recovery"}


def declare(client: covey.Client) -> None:
    client.apply(*(covey.Entity(name=it, join_keys={it: "int64"}) for it in ("payment", *KINDS)))
    total = Aggregate("amount", "sum", "lifetime", name="total")
    for stream in STREAMS:
        own = [*KINDS, "amount", *(["fee"] if stream == "thin" else [])]
        views = [(stream, "payment", own, [])]
        views += [(f"{stream}_{kind}", kind, ["payment", "amount"], [total]) for kind in KINDS]
        for name, entity, columns, aggregates in views:
            view = FeatureView(
                name=name,
                entity=entity,
                stream=stream,
                event_key="payment",
                columns=[Column(column, "int64") for column in columns],
                aggregates=list(aggregates),
            )
            selection = Selection(name, ["total"] if aggregates else columns)
            client.apply(view, FeatureService(name=name, views=[selection]))


def place_groups(shell: Shell, lone: int = 1, host: str = "n2") -> bool:
    """Moves one group to its own host, and the others to n1. Returns whether they were there already."""
    shell.run(f"covey node wait {host}")
    is_placed = True
    for replica in shell.json("covey group list --all-nodes"):
        group, node = replica["group"], replica["node"]
        target = host if group == lone else "n1"
        if replica["role"] != "learner" and node != target:
            # A move is rejected while the planner changes the group.
            shell.run(f"covey group move g{group} --from {node} --to {target} || true")
            is_placed = False
    return is_placed


@pytest.fixture
def scenario(shell: Shell) -> Iterator[Scenario]:
    """The cluster after all writes of `PAYMENTS`, with a backup that lacks the later ones."""
    start_cluster_in(shell, 2, "--groups 2 --replication-factor 1", "--memory 1GiB")
    wait_until(lambda: place_groups(shell))
    with connect_in(shell) as client:
        declare(client)
        scenario = Scenario(shell, client)
        scenario.choose_keys()
        scenario.push([scenario.row(name, 0) for name, it in PAYMENTS.items() if it.before])
        model = LinearRegression().fit([[1], [2]], [1, 2])
        client.log_model(model, name="risk", service="full_card", example=[{"full_card__total": 1}])
        shell.run("covey backup create backups")
        scenario.push([scenario.row(name, -1) for name, it in PAYMENTS.items() if it.after])
        yield scenario


def test_a_recovery_keeps_every_last_copy_and_does_what_its_dry_run_says(scenario: Scenario) -> None:
    shell = scenario.shell
    scenario.erase()
    shell.kill(1)
    plans = {it["stream"]: it for it in shell.json(RECOVER)["streams"]}
    for stream, missing in [("full", []), ("thin", ["fee"])]:
        views = [f"{stream}_{kind}" for kind in KINDS]
        assert plans[stream] == {
            "stream": stream,
            "groups": ["g1"],
            "keeping_views": views,
            "rebuilds_rows": not missing,
            "missing_columns": missing,
            "columns_at_risk": list(KINDS),
            "incomplete_views": [stream, *views],
        }
    text = shell.run(f"{RECOVER} 2>&1")
    assert "no view has `fee`" in text
    assert "lose nothing" not in text

    shell.run(f"{RECOVER} --lost-nodes n2 --accept-loss")
    expected = scenario.remaining()
    scenario.check(expected)
    kept = {
        stream: [name for name, it in PAYMENTS.items() if it.remains_in and stream not in it.remains_in]
        for stream in STREAMS
    }
    recoveries = scenario.recoveries()
    assert {it["state"] for it in recoveries.values()} == {"reconciled"}
    assert {name: it["kept_events"] for name, it in recoveries.items()} == {it: len(kept[it]) for it in kept}
    # A deletion needs no column, so it is rebuilt in both streams.
    rebuilt = sum(it.remains_in == REBUILT for it in PAYMENTS.values())
    assert [recoveries[it]["rebuilt_events"] for it in STREAMS] == [rebuilt + 1, 1]
    findings = scenario.findings()
    assert {it["severity"] for it in findings.values()} == {"notice"}
    assert "no view has `fee`" in findings["view/thin"]["what"]

    # The remedy completes the kept events, and counts none twice.
    again = [scenario.row(name, -1) for name in kept["thin"]]
    scenario.push(again)
    latest = {place: {it["payment"]: it for it in rows + again} for place, rows in expected.items()}
    scenario.check({place: list(rows.values()) for place, rows in latest.items()})


def test_a_version_that_was_erased_after_the_backup_does_not_return_to_another_view(
    scenario: Scenario,
) -> None:
    shell, client = scenario.shell, scenario.client
    groups = {key: scenario.read("full", "card", [key]).positions.keys() for key in range(100, 160)}
    payment, erased, other, shop = [key for key in groups if 1 in groups[key]][:4]
    first = {"payment": payment, "card": erased, "shop": shop, "amount": 666, "event_time": "2026-01-01"}
    client.push("full", [{**first, "created_time": "2026-01-02"}])
    shell.run("covey backup create later")
    client.push("full", [{**first, "card": other, "amount": 1, "created_time": "2026-01-04"}])
    shell.run(f"covey feature erase --entity card={erased}")
    # A fenced cluster cannot repeat the erasure, so even a local read must not be served.
    shell.run("covey mirror fence")
    shell.kill(1)
    shell.run("covey recover groups --from-backup later --lost-nodes n2 --accept-loss --wait 0s")
    for service, key in [("full", f"payment={payment}"), ("full_shop", f"shop={shop}")]:
        command = f"covey feature get {service} --entity {key} --consistency local --timeout 1s"
        assert "repeating erasures" in shell.run(command, code=3)
    shell.run("covey mirror fence --lift")
    # The correction had no copy outside the lost group.
    for time in ("2026-01-03", "2026-01-05"):
        read = client.features("full_shop", {"shop": [shop]}, time=time, consistency="linearizable")
        assert read["full_shop__total"].to_pylist() == [0], time
    for view in ("full", "full_card", "full_shop"):
        assert 666 not in client.history(view)["amount"].to_pylist(), view


def test_rows_that_were_pushed_after_an_erasure_survive_a_recovery_and_the_erased_ones_do_not(
    scenario: Scenario,
) -> None:
    shell, client = scenario.shell, scenario.client
    groups = {key: scenario.read("full", "card", [key]).positions.keys() for key in range(100, 160)}
    lost = (key for key in groups if 1 in groups[key])
    safe = (key for key in groups if 1 not in groups[key])
    first = {"amount": 666, "event_time": "2026-01-01", "created_time": "2026-01-02"}
    again = {"amount": 5, "created_time": "2026-01-04"}
    # The backup has the first erasure and the push after it. It lacks the second.
    backed_up = {**first, "payment": next(lost), "card": next(lost), "shop": next(lost)}
    reused = {**first, "payment": next(safe), "card": next(safe), "shop": next(lost)}
    client.push("full", [backed_up, reused])
    client.erase({"card": [backed_up["card"]]})
    client.push("full", [{**backed_up, **again}])
    shell.run("covey backup create later")
    client.erase({"card": [reused["card"]]})
    client.push("full", [{**reused, **again, "card": next(safe)}])
    shell.kill(1)
    shell.run("covey recover groups --from-backup later --lost-nodes n2 --accept-loss")
    shops = {"shop": [backed_up["shop"], reused["shop"]]}
    for time, total in [("2026-01-03", 0), ("2026-01-05", 5)]:
        read = client.features("full_shop", shops, time=time, consistency="linearizable")
        assert read["full_shop__total"].to_pylist() == [total, total], time
    assert scenario.read("full", "card", [backed_up["card"]])["full_card__total"].to_pylist() == [5]
    row = client.features("full", {"payment": [backed_up["payment"]]}, consistency="linearizable")
    assert row["full__amount"].to_pylist() == [5]


@pytest.mark.parametrize("during", ["outage", "recovery"])
def test_an_erasure_removes_only_its_entitys_versions_of_the_events_that_a_stream_has_lost(
    scenario: Scenario, during: str
) -> None:
    shell, client = scenario.shell, scenario.client
    groups = {key: scenario.read("full", "card", [key]).positions.keys() for key in range(100, 180)}
    lost = (key for key in groups if 1 in groups[key])
    safe = (key for key in groups if 1 not in groups[key])
    early, late, other = itertools.islice(safe, 3)
    # The cards of each payment's versions before and after the backup, and the versions that must remain.
    # `early` is erased before the loss, and `late` after it. `None` stands for the first erasure.
    cases = {
        "pushed again": ([early], [None, early], [1]),
        "pushed again for another card": ([early], [None, other], [1]),
        "first pushed after the erasure": ([], [None, early], [0]),
        "moved away": ([late], [other], [1]),
        "new and moved away": ([], [late, other], [1]),
        "moved away and back": ([late], [other, late], []),
        "corrected": ([late], [late], []),
        "new": ([], [late], []),
    }
    phases: list[list[dict[str, Any]]] = [[], [], []]
    expected = []
    for name, (before, after, remaining) in cases.items():
        event = {"payment": next(lost), "shop": next(safe), "event_time": "2026-01-01"}
        versions = [(0, card) for card in before]
        versions += [(2 if None in after else 1, card) for card in after if card is not None]
        for number, (phase, card) in enumerate(versions):
            amount = 1_000 + 10 * list(cases).index(name) + number
            row = {**event, "card": card, "amount": amount, "created_time": f"2026-01-0{2 + 2 * number}"}
            phases[phase].append(row)
            if number in remaining:
                expected.append(row)
    rows = [row for phase in phases for row in phase]

    scenario.push(phases[0])
    shell.run("covey backup create later")
    scenario.push(phases[1])
    client.erase({"card": [early]})
    scenario.push(phases[2])
    shell.kill(1)
    recover = "covey recover groups --from-backup later --lost-nodes n2 --accept-loss"
    if during == "outage":
        wait_until(
            lambda: (
                "only in the other groups"
                in shell.run(f"covey feature erase --entity card={late} 2>&1 || true")
            )
        )
        shell.run(recover)
    else:
        shell.run(f"{recover} --wait 0s")
        client.erase({"card": [late]})
    wait_until(lambda: shell.json("covey status")["views_incomplete"] == 0)

    for stream, kind in itertools.product(STREAMS, KINDS):
        keys = sorted({row[kind] for row in rows})
        for time in ("2026-01-03", "2026-01-05", "2026-01-07"):
            read = client.features(f"{stream}_{kind}", {kind: keys}, time=time, consistency="linearizable")
            known = [row for row in expected if row["created_time"] < time]
            recount = [sum(row["amount"] for row in known if row[kind] == key) for key in keys]
            assert read[f"{stream}_{kind}__total"].to_pylist() == recount, (stream, kind, time)
    for stream, wanted in [("full", expected), ("thin", [])]:
        stored = client.features(stream, {"payment": [row["payment"] for row in rows]})
        amounts = set(stored[f"{stream}__amount"].to_pylist()) - {None}
        assert amounts == {row["amount"] for row in wanted}, stream


def test_erasing_a_former_card_keeps_a_payment_whose_new_card_is_lost(scenario: Scenario) -> None:
    shell, client = scenario.shell, scenario.client
    groups = {key: scenario.read("full", "card", [key]).positions.keys() for key in range(100, 160)}
    payment, new = [key for key in groups if 1 in groups[key]][:2]
    former, shop = [key for key in groups if 1 not in groups[key]][:2]
    first = {"payment": payment, "card": former, "shop": shop, "amount": 666, "event_time": "2026-01-01"}
    client.push("full", [{**first, "created_time": "2026-01-02"}])
    shell.run("covey backup create later")
    client.push("full", [{**first, "card": new, "amount": 1, "created_time": "2026-01-04"}])
    shell.kill(1)
    shell.run("covey recover groups --from-backup later --lost-nodes n2 --accept-loss")
    client.erase({"card": [former]})
    for time, total in [("2026-01-03", 0), ("2026-01-05", 1)]:
        read = client.features("full_shop", {"shop": [shop]}, time=time, consistency="linearizable")
        assert read["full_shop__total"].to_pylist() == [total], time
    assert 666 not in client.history("full")["amount"].to_pylist()


def test_an_erased_version_of_a_kept_payment_does_not_return_with_its_views_group(scenario: Scenario) -> None:
    shell, client = scenario.shell, scenario.client
    groups = {key: scenario.read("full", "card", [key]).positions.keys() for key in range(100, 160)}
    lost = (key for key in groups if 1 in groups[key])
    safe = (key for key in groups if 1 not in groups[key])
    first = {"amount": 666, "event_time": "2026-01-01", "created_time": "2026-01-02"}
    rows = [{**first, "payment": next(lost), "card": next(safe), "shop": next(safe)} for _ in range(2)]
    client.push("full", rows)
    shell.run("covey backup create later")
    client.erase({"card": [rows[0]["card"]]})
    client.erase({"payment.payment": [rows[1]["payment"]]})
    again = {"card": next(lost), "amount": 5, "created_time": "2026-01-04"}
    client.push("full", [{**row, **again} for row in rows])
    shell.kill(1)
    shell.run("covey recover groups --from-backup later --lost-nodes n2 --accept-loss")
    start_in(shell, 3, "--memory 1GiB --join 127.0.0.1:7400")
    wait_until(lambda: place_groups(shell, 2, "n3"))
    # The stream's group now has a write after the first recovery, and the payments only as kept events.
    scenario.erase()
    shell.kill(2)
    shell.run("covey recover groups --from-backup later --lost-nodes n3 --accept-loss")
    shops = {"shop": [row["shop"] for row in rows]}
    for time, total in [("2026-01-03", 0), ("2026-01-05", 5)]:
        read = client.features("full_shop", shops, time=time, consistency="linearizable")
        assert read["full_shop__total"].to_pylist() == [total, total], time


def keys_by_group(scenario: Scenario) -> tuple[Iterator[int], Iterator[int]]:
    """Unused keys of the group that is lost, and of the others."""
    groups = {key: scenario.read("full", "card", [key]).positions.keys() for key in range(100, 160)}
    return (key for key in groups if 1 in groups[key]), (key for key in groups if 1 not in groups[key])


def total_of(scenario: Scenario, kind: str, key: int) -> int:
    return scenario.read("full", kind, [key])[f"full_{kind}__total"].to_pylist()[0]


def test_a_repeated_erasure_finds_the_copies_in_a_group_that_was_down(scenario: Scenario) -> None:
    shell, client = scenario.shell, scenario.client
    lost, safe = keys_by_group(scenario)
    card, shop = next(safe), next(lost)
    event = {"payment": next(safe), "card": card, "shop": shop, "event_time": "2026-01-01"}
    client.push("full", [{**event, "amount": 666}])
    shell.kill(1)
    with pytest.raises(covey.StateError, match="without a quorum"):
        client.erase({"card": [card]})
    assert total_of(scenario, "card", card) == 0
    start_in(shell, 2, "--memory 1GiB --join 127.0.0.1:7400")
    assert total_of(scenario, "shop", shop) == 666
    client.erase({"card": [card]})
    assert total_of(scenario, "shop", shop) == 0
    assert 666 not in client.history("full")["amount"].to_pylist()


def test_a_moved_payment_counts_for_its_card_throughout_the_erasure_of_its_former_one(
    scenario: Scenario,
) -> None:
    client = scenario.client
    rows = [
        {"payment": it, "shop": 1000, "amount": 1, "event_time": "2026-01-01"} for it in range(1000, 1200)
    ]
    client.push("full", [{**row, "card": 1001, "created_time": "2026-01-02"} for row in rows])
    client.push("full", [{**row, "card": 1003, "amount": 2, "created_time": "2026-01-04"} for row in rows])
    client.push("full", [{**row, "card": 1002, "amount": 3, "created_time": "2026-01-06"} for row in rows])
    client.push("full", [{**row, "card": 1002, "created_time": "2026-01-08"} for row in rows])

    def earlier(kind: str, key: int, days: list[int]) -> list[int]:
        keys = {kind: [key] * len(days), "at": [f"2026-01-0{day}" for day in days]}
        read = client.features(f"full_{kind}", keys, time="at", consistency="linearizable")
        return read[f"full_{kind}__total"].to_pylist()

    with ThreadPoolExecutor() as pool:
        erasure = pool.submit(client.erase, {"card": [1001]})
        while not erasure.done():
            assert (total_of(scenario, "card", 1002), total_of(scenario, "shop", 1000)) == (200, 200)
            assert earlier("card", 1003, [5, 7]) == [400, 0]
            assert earlier("card", 1002, [5, 7]) == [0, 600]
            assert earlier("shop", 1000, [5, 7]) == [400, 600]
        erasure.result()
    assert earlier("shop", 1000, [3, 5, 7, 9]) == [0, 400, 600, 200]


def test_an_erasure_during_an_outage_keeps_what_only_the_erased_card_knew(scenario: Scenario) -> None:
    shell, client = scenario.shell, scenario.client
    lost, safe = keys_by_group(scenario)
    first = {"amount": 1, "event_time": "2026-01-01", "created_time": "2026-01-02", "deleted": False}
    moved = {**first, "payment": next(lost), "card": next(safe), "shop": next(safe)}
    deleted = {**first, "payment": next(lost), "card": next(lost), "shop": next(lost)}
    client.push("full", [moved, deleted])
    shell.run("covey backup create later")
    second = {"amount": 2, "created_time": "2026-01-04"}
    last_card = next(safe)
    client.push("full", [{**moved, **second, "card": next(lost)}, {**deleted, **second, "card": last_card}])
    client.push("full", [{**deleted, "card": last_card, "created_time": "2026-01-05", "deleted": True}])
    shell.kill(1)
    with pytest.raises(covey.StateError, match="without a quorum"):
        client.erase({"card": [moved["card"], last_card]})
    shell.run("covey recover groups --from-backup later --lost-nodes n2 --accept-loss")
    assert [total_of(scenario, "shop", it["shop"]) for it in (moved, deleted)] == [2, 0]


def test_an_erased_version_does_not_return_in_another_recovered_group(shell: Shell) -> None:
    start_cluster_in(shell, 2, "--groups 2 --replication-factor 1", "--memory 1GiB")
    wait_until(lambda: place_groups(shell, 0, "n1"))
    for group in (1, 2):
        shell.run(f"covey group move g{group} --from n1 --to n2")
    hosts = {(0, "n1"), (1, "n2"), (2, "n2")}
    wait_until(
        lambda: {(it["group"], it["node"]) for it in shell.json("covey group list --all-nodes")} >= hosts
    )
    with connect_in(shell) as client:
        declare(client)
        scenario = Scenario(shell, client)
        in_first, in_second = keys_by_group(scenario)
        event = {"payment": next(in_first), "shop": next(in_second), "event_time": "2026-01-01"}
        client.push("full", [{**event, "card": 1, "amount": 666, "created_time": "2026-01-02"}])
        shell.run("covey backup create backups")
        client.push("full", [{**event, "card": 2, "amount": 2, "created_time": "2026-01-04"}])
        client.erase({"card": [1]})
        shell.kill(1)
        shell.run(f"{RECOVER} --lost-nodes n2 --accept-loss")
        assert total_of(scenario, "shop", event["shop"]) == 0


def test_a_payment_that_has_moved_twice_never_counts_for_two_cards(scenario: Scenario) -> None:
    shell, client = scenario.shell, scenario.client
    groups = {key: scenario.read("full", "card", [key]).positions.keys() for key in range(100, 160)}
    payment, first, shop = [key for key in groups if 1 in groups[key]][:3]
    second = next(key for key in groups if 1 not in groups[key])
    event = {"payment": payment, "shop": shop, "event_time": "2026-01-01"}
    client.push("full", [{**event, "card": first, "amount": 1, "created_time": "2026-01-02"}])
    shell.run("covey backup create later")
    client.push("full", [{**event, "card": second, "amount": 2, "created_time": "2026-01-04"}])
    client.push("full", [{**event, "card": first, "amount": 4, "created_time": "2026-01-06"}])
    shell.kill(1)
    shell.run("covey recover groups --from-backup later --lost-nodes n2 --accept-loss")
    for time, totals in [("2026-01-03", [1, 0]), ("2026-01-05", [0, 2]), ("2026-01-07", [0, 0])]:
        read = client.features("full_card", {"card": [first, second]}, time=time, consistency="linearizable")
        assert read["full_card__total"].to_pylist() == totals, time


def test_reads_say_that_a_view_is_incomplete_until_it_is_reconciled(scenario: Scenario) -> None:
    shell, client = scenario.shell, scenario.client
    lost, safe = scenario.keys["lost"], scenario.keys["safe"]
    shell.run("covey deploy risk --model risk --version 1")
    shell.run("covey deploy strict --model risk --version 1 --max-staleness 5s")
    healthy = scenario.read("full", "card", [safe])["full_card__total"].to_pylist()
    # A fenced cluster can be recovered, but derives no events.
    shell.run("covey mirror fence")
    shell.kill(1)
    shell.run(f"{RECOVER} --lost-nodes n2 --accept-loss --wait 0s")

    # The build waits through the following checks.
    examples = {"card": [lost], "y": [1], "event_time": "2026-01-09"}
    pool = ThreadPoolExecutor()
    build = pool.submit(client.build_dataset, "waiting", examples, service="full_card", label="y")
    pool.shutdown(wait=False)
    assert scenario.recoveries()["full"]["incomplete_views"] == ["full", "full_card", "full_shop"]
    assert scenario.findings()["view/full_card"]["severity"] == "warning"
    for level in ("linearizable", "bounded=1h"):
        command = f"covey feature get full_card --entity card={lost} --consistency {level} --timeout 1s"
        assert "view `full_card` is not available" in shell.run(command, code=3)
    with covey.connect(endpoint_in(shell, 1), timeout=1) as impatient:
        with pytest.raises(covey.UnavailableError, match=r"`full_card`.* incomplete"):
            impatient.features("full_card", {"card": [safe, lost]}, consistency="linearizable")
        with pytest.raises(covey.UnavailableError, match="max_staleness"):
            impatient.predict("strict", {"card": [lost]})
    assert "incomplete" in shell.run("covey sql 'select * from full_card'", code=3)

    with pytest.warns(covey.StaleReadWarning, match="incomplete after a recovery: full_card"):
        served = [scenario.read("full", "card", [lost], "local"), client.predict("risk", {"card": [lost]})]
    for result in served:
        assert result.incomplete_views == ["full_card"]
        # The recovery alone takes 10 seconds.
        assert 10 < result.staleness < math.inf
    assert "incomplete" in shell.run(f"covey feature get full_card --entity card={lost} 2>&1")
    body = json.dumps({"feature_service": "full_card", "entities": {"card": [lost]}}).encode()
    url = f"http://{endpoint_in(shell, 1)}/get-online-features"
    request = urllib.request.Request(url, body, {"content-type": "application/json"})
    with urllib.request.urlopen(request) as response:  # noqa: S310
        assert response.headers["covey-incomplete-views"] == "full_card"

    fresh = scenario.read("full", "card", [safe])
    assert (fresh["full_card__total"].to_pylist(), fresh.incomplete_views) == (healthy, [])
    assert client.predict("strict", {"card": [safe]}).incomplete_views == []

    shell.run("covey mirror fence --lift")
    expected = scenario.remaining()
    total = sum(row["amount"] for row in expected["card"] if row["card"] == lost)
    assert build.result()["full_card__total"].to_pylist() == [total]
    wait_until(lambda: shell.json("covey status")["views_incomplete"] == 0)
    assert scenario.read("full", "card", [lost], "local").incomplete_views == []
    scenario.erase()
    scenario.check(expected)
