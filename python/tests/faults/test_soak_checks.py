"""The soak test's checks accept correct results, and fail on wrong ones."""

import socket
import time
from contextlib import closing
from dataclasses import asdict
from datetime import datetime, timedelta, timezone

import pytest
from soak import growth, schedule
from soak.growth import MIB, Bound, Sample
from soak.ledger import Ledger, Payment, Snapshot
from soak.oracle import Oracle
from soak.relay import Relays
from soak.tally import Tally
from support.launcher import free_address

START = datetime(2026, 1, 1, tzinfo=timezone.utc)
END = START + timedelta(seconds=100)
PAYMENTS = [
    Payment(0, START, "a", "shop", 1.0, False),
    Payment(1, START + timedelta(seconds=50), "b", "shop", 10.0, True),
    Payment(2, START + timedelta(seconds=70), "a", "shop", 100.0, False),
]
NAMES = ("card_count", "card_sum", "shop_count", "shop_sum", "shop_cards")
FEATURES = [(0, 0, 0, 0, []), (0, 0, 1, 1, ["a"]), (0, 1, 2, 10, ["b", "a"])]
EXAMPLES = [
    asdict(it) | dict(zip(NAMES, row, strict=True)) for it, row in zip(PAYMENTS, FEATURES, strict=True)
]
LAST_WITHOUT_B = EXAMPLES[2] | {"shop_count": 1, "shop_sum": 0, "shop_cards": ["a"]}
COMPLETE = Oracle(Snapshot(PAYMENTS))
ERASING_B = Oracle(Snapshot(PAYMENTS, erasing=frozenset("b")))
ERASED_B = Oracle(Snapshot([PAYMENTS[0], PAYMENTS[2]], erased=frozenset("b")))


def differences(oracle, rows):
    return list(oracle.check_training_set(rows, START, END))


def series(values, bound):
    return [Sample("series", 10 * step, value, bound) for step, value in enumerate(values)]


def test_a_correct_training_set_passes():
    assert differences(COMPLETE, EXAMPLES) == []
    assert differences(ERASED_B, [EXAMPLES[0], LAST_WITHOUT_B]) == []


@pytest.mark.parametrize("oracle", [COMPLETE, ERASING_B])
@pytest.mark.parametrize(
    "wrong",
    [
        {"card_count": 1},
        {"card_sum": None},
        {"shop_count": 3},
        {"shop_sum": 11},
        {"shop_cards": ["b", "c"]},
        {"shop_cards": []},
        {"fraud": True},
    ],
)
def test_a_wrong_value_fails_even_during_an_erasure(oracle, wrong):
    [difference] = differences(oracle, [*EXAMPLES[:2], EXAMPLES[2] | wrong])
    assert difference.startswith(*wrong)


def test_a_missing_or_repeated_example_fails():
    assert differences(COMPLETE, EXAMPLES[:2]) == ["payment 2 is missing"]
    assert differences(COMPLETE, [*EXAMPLES, EXAMPLES[0]]) == ["payment 0 is present 2 times"]


def test_a_concurrent_erasure_may_remove_only_the_examples_that_have_its_card():
    assert differences(ERASING_B, EXAMPLES) == []
    assert differences(ERASING_B, [EXAMPLES[0], LAST_WITHOUT_B]) == []
    assert differences(ERASING_B, EXAMPLES[:1]) == []
    assert differences(ERASING_B, []) == ["payment 0 is missing"]


def test_an_erased_card_fails_in_examples_windows_and_lists():
    found = [each.split()[0] for each in differences(ERASED_B, EXAMPLES)]
    assert found == ["payment", "shop_count", "shop_sum", "shop_cards"]
    assert len(list(ERASED_B.check_erased(EXAMPLES))) == 2
    assert len(list(ERASED_B.check_history(EXAMPLES))) == 1


def test_an_erased_or_unlabeled_prediction_fails():
    rows = [{"id": "0", "prediction": 0.5, "label": None}, {"id": "1", "prediction": 0.5, "label": 1.0}]
    assert list(ERASED_B.check_prediction_log(rows, {0: 0.5, 1: 0.5})) == [
        "payment 1 is present, but was erased or does not belong here",
        "label of payment 0 is None, not 0.0",
    ]


def test_an_erasure_is_certain_only_for_reads_that_begin_after_it():
    ledger = Ledger(seed=1)
    with ledger.erasing() as card:
        during = time.monotonic()
    assert ledger.snapshot(during).erasing == {card}
    assert ledger.snapshot(time.monotonic() + 1).erased == {card}


def test_a_burst_passes_and_a_lasting_backlog_fails():
    bound = Bound(5, grace_seconds=20)
    assert list(growth.violations(series([9, 9, 0, 9, 9, 5], bound))) == []
    assert list(growth.violations(series([0, 6, 7, 8, 9], bound))) == [
        "series was above its bound from 10 s to 30 s: 8 against 5"
    ]


@pytest.mark.parametrize(("bytes_per_record", "failures"), [(500, 0), (5_000, 1)])
def test_disk_may_grow_only_with_the_stored_records(bytes_per_record, failures):
    samples = [
        Sample("state", it, 10 * it * bytes_per_record, growth.state_bytes(512 * MIB, 10 * it, MIB))
        for it in range(0, 3_600, 10)
    ]
    assert len(list(growth.violations(samples))) == failures


@pytest.mark.parametrize(("leaked_per_minute", "failures"), [(0, 0), (2 * MIB, 1)])
def test_a_memory_leak_fails_below_the_budget(leaked_per_minute, failures):
    samples = []
    for minute in range(60):
        bound = growth.unpooled_memory_bytes(samples, 512 * MIB)
        samples.append(Sample("memory", 60 * minute, 200 * MIB + minute * leaked_per_minute, bound))
    assert len(list(growth.violations(samples))) == failures


def test_a_failing_workload_is_reported_and_inconclusive():
    def fail():
        raise ValueError("rejected")

    tally = Tally()
    workloads = [schedule.Workload("push", fail, 10, writes_payments=True)]
    assert not schedule.run_all(workloads, 60, tally)
    assert tally.failure_counts == {"push": 1}
    assert list(schedule.shortfalls(workloads, 60, tally)) == ["push completed 0 of 6 rounds"]


def test_a_relay_adds_its_round_trip_time():
    address = free_address()
    with socket.create_server(("127.0.0.1", 0)) as server, closing(Relays(0.05)) as relays:
        relays.add(address, f"127.0.0.1:{server.getsockname()[1]}")
        with socket.create_connection(tuple(address.split(":"))) as client, server.accept()[0] as peer:
            began = time.monotonic()
            client.sendall(b"x")
            peer.sendall(peer.recv(1))
            assert client.recv(1) == b"x"
            assert time.monotonic() - began >= 0.05
