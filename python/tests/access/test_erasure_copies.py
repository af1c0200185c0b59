"""An erasure removes the copies of erased events that windows and other entities' keys have made."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

import pandas as pd
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from support.launcher import Cluster, cli, wait_for, wait_until

import covey
from covey.expressions.events import Events

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")

# They share no substrings, which compression would replace.
CUSTOMER, DEVICE, STREET = "Kq7ZxW93mVb2", "Hy5TnR81pLc4", "Jd6GsF02wQe8"
# A customer, a device and a street for each of several erasures.
PEOPLE = [
    (CUSTOMER, DEVICE, STREET),
    ("Bv4XmU67kYa9", "Nf3CiO25zEr1", "Pw8AhD40tMj5"),
    ("Rg2LoS59xIu3", "Tz1VbK74qNd6", "Wc9EyH38fGs0"),
]
LATITUDE = 52.123456789
ERASED = 7


def orders(count: int = 20) -> pd.DataFrame:
    rows = pd.DataFrame({"id": range(count), "ts": pd.date_range("2025-01-01", periods=count, freq="h")})
    rows = rows.assign(customer="c1", device="d1", shop="s1", street="High St", item="tea", latitude=1.5)
    # No float64 has the erased account number.
    rows["account"] = [2**53 + 1 if it == ERASED else 5 for it in range(count)]
    rows["y"] = rows["id"] % 2 == 0
    rows.loc[ERASED, ["customer", "device", "street", "latitude"]] = [CUSTOMER, DEVICE, STREET, LATITUDE]
    return rows


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    with Cluster(tmp_path, nodes=1) as cluster:
        yield cluster


def stream(client: covey.Client, count: int = 20) -> Events:
    """Stores the orders, and makes customers an entity."""
    events = client.events("orders", orders(count), id="id", time="ts", known={"y": "1h"})
    events.training_set([events.by("customer").count("7d")], label="y", name="counts")
    return events


def ids(client: covey.Client, name: str) -> list[int]:
    return pa.table(client.dataset(name))["id"].to_pylist()


def finished_rows(cluster: Cluster, job: str) -> int:
    found = re.search(r"\d+", cli(cluster.nodes[0].endpoint, "job", "show", job)["progress"])
    return int(found[0]) if found else 0


def files_with_secrets(directory: Path, secrets: Sequence[str] = PEOPLE[0]) -> list[str]:
    """Searches the bytes of all files but the databases' file lists, and the rows of Parquet files."""
    found = []
    for path in directory.rglob("*"):
        if path.name.startswith(("MANIFEST", "LOG")):
            continue
        with suppress(FileNotFoundError, IsADirectoryError):
            content = path.read_bytes()
            if content.endswith(b"PAR1"):
                content += str(pq.read_table(pa.BufferReader(content)).to_pylist()).encode()
            found += [f"{it} in {path}" for it in secrets if it.encode() in content]
    return found


@pytest.mark.parametrize("entity", [{"customer": CUSTOMER}, {"id": ERASED}], ids=["customer", "event"])
def test_no_file_keeps_a_value_of_a_list_window_or_the_key_of_another_entity(
    cluster: Cluster, tmp_path: Path, entity: dict[str, object]
) -> None:
    client = cluster.client
    events = stream(client)
    shop = events.by("shop")
    features = [
        events.by("device").count("7d"),
        shop["customer"].last_n(3, "7d"),
        shop["street"].last_n(2, "7d").alias("streets"),
        shop["item"].last_n(3, "7d"),
    ]
    events.training_set(features, label="y", name="whole")
    events.training_set(features, label="y", name="later", since=orders().ts[ERASED + 2])
    assert files_with_secrets(tmp_path)

    planned = client.erase(entity, rewrite_datasets=True, dry_run=True)
    report = client.erase(entity, rewrite_datasets=True)

    # The next three orders have the customer in their window. All have tea, which the others bought too.
    assert ids(client, "whole") == [*range(ERASED), *range(ERASED + 4, 20)]
    assert ids(client, "later") == list(range(ERASED + 4, 20))
    assert planned.erased[("training set rows", "later version 1")] == 2
    assert report.erased[("training set rows", "later version 1")] == 2
    wait_until(lambda: not files_with_secrets(tmp_path))


def test_no_file_keeps_a_computed_value_or_key(cluster: Cluster, tmp_path: Path) -> None:
    client = cluster.client
    events = stream(client)
    shop = events.by("shop")
    features = [
        events.by(events["device"].upper(), events["ts"].weekday()).count("7d").alias("keyed"),
        shop[events["street"].upper()].last_n(2, "7d").alias("streets"),
        shop[events["customer"].length() > 0].last_n(5, "7d").alias("common"),
        events.by()["latitude"].mean(5).alias("mean"),
    ]
    events.training_set(features, label="y", name="whole")
    secrets = [*PEOPLE[0], DEVICE.upper(), STREET.upper()]
    assert files_with_secrets(tmp_path, [DEVICE.upper()])

    client.erase({"customer": CUSTOMER}, rewrite_datasets=True)

    # The next two orders have the street in their window.
    assert ids(client, "whole") == [*range(ERASED), *range(ERASED + 3, 20)]
    wait_until(lambda: not files_with_secrets(tmp_path, secrets))
    assert set(events.training_set(features, label="y", name="again")["mean"].to_pylist()) == {None, 1.5}


def test_no_file_keeps_a_joined_value_or_the_key_of_a_moved_event(cluster: Cluster, tmp_path: Path) -> None:
    client = cluster.client
    events = stream(client)
    _, region, note = PEOPLE[1]
    profiles = [
        {"customer": CUSTOMER, "region": region, "note": note},
        {"customer": "c1", "region": "north", "note": "n"},
    ]
    profile = events.join(client.table("profiles", profiles, key="customer"))
    features = [
        events.by(profile["region"]).count("7d").alias("keyed"),
        events.by("shop")[profile["note"]].last_n(2, "7d").alias("notes"),
    ]
    events.training_set(features, label="y", name="whole")
    # This order is the customer's for a while, so the erasure removes only one of its versions.
    client.events("orders", [order(30, "s2", PEOPLE[0])])
    events.update([{"id": 30, "customer": "c1", "device": "d1", "street": "High St"}])
    assert files_with_secrets(tmp_path, [note])

    client.erase({"customer": CUSTOMER}, rewrite_datasets=True)

    assert ids(client, "whole") == [*range(ERASED), *range(ERASED + 3, 20)]
    wait_until(lambda: not files_with_secrets(tmp_path, [*PEOPLE[0], region, note]))
    assert events.training_set(features, label="y", name="again")["keyed"].to_pylist() == list(range(19))


def test_a_stream_that_joins_an_entity_under_another_name_is_reported(cluster: Cluster) -> None:
    client = cluster.client
    events = stream(client)
    devices = client.table("devices", [{"serial": DEVICE, "os": "ios"}], key="serial")
    events.training_set(
        [events.by("shop")[events.join(devices, on="device")["os"]].n_unique("7d")], label="y"
    )

    report = client.erase({"serial": DEVICE})

    assert any("`orders`" in it and "`device`" in it for it in report.left), report.left


def test_an_example_that_looked_up_an_entity_through_a_list_is_erased(cluster: Cluster) -> None:
    client = cluster.client
    events = stream(client)
    client.table("shops", [{"shop": "s1", "owners": ["x", STREET]}], key="shop")
    owners = client.table("owners", [{"owner": STREET, "age": 61}, {"owner": "x", "age": 5}], key="owner")
    listed = events.join(owners, on=events.join(client.table("shops"))["owners"], limit=2)
    assert set(
        events.training_set([listed["age"].max().alias("age")], label="y", name="whole")["age"].to_pylist()
    ) == {61}

    report = client.erase({"owner": STREET})

    assert any("whole" in name for _, name in report.erased), report.erased
    assert set(
        events.training_set([listed["age"].max().alias("age")], label="y", name="again")["age"].to_pylist()
    ) == {5}


@pytest.mark.parametrize("function", ["sum", "mean"])
def test_a_statistic_of_the_last_value_alone_is_erased_as_its_copy(cluster: Cluster, function: str) -> None:
    client = cluster.client
    events = stream(client)
    events.training_set([getattr(events.by("shop")["latitude"], function)(1)], label="y", name="whole")

    client.erase({"customer": CUSTOMER}, rewrite_datasets=True)

    assert ids(client, "whole") == [*range(ERASED), *range(ERASED + 2, 20)]


def order(number: int, shop: str, person: Sequence[str] = ("c1", "d1", "High St")) -> dict[str, object]:
    """An order without a label, after those of `orders`."""
    time = pd.Timestamp("2025-01-03") + pd.Timedelta(hours=number)
    customer, device, street = person
    own = {"id": number, "ts": time, "shop": shop, "customer": customer, "device": device, "street": street}
    return {**own, "item": "tea", "latitude": 1.5, "account": 5}


def test_repeated_erasures_leave_no_marker_of_any_expression_object(cluster: Cluster, tmp_path: Path) -> None:
    """The first erasure builds the value index. The others depend on the writes that have updated it."""
    client = cluster.client
    events = stream(client)
    shop = events.by("shop")
    lists = {"streets": shop["street"].last_n(2, "7d"), "regulars": shop["customer"].top_k(3, "7d")}
    counts = [events.by(it).count("7d") for it in ("customer", "device")]
    # A model's files are not erased, so it reads no marker.
    model = events.training_set(counts, label="y", name="inputs").train("naive_bayes")
    # Outputs and logs have no stored lists, so `previous` copies a marker into logs and retry results.
    outputs = {f"{name}_count": window.length() for name, window in lists.items()}
    endpoint = model.deploy(outputs={**outputs, "previous": shop["street"].first("90m", step="1m")})

    def record(event: dict[str, object]) -> covey.Predictions:
        return endpoint.score(event, record=True, request_id=f"request-{event['id']}")

    def logged_ids() -> set[str]:
        return set(client.prediction_log(endpoint.name)["id"].to_pylist())

    unrelated = order(50, "elsewhere")
    record(unrelated)
    kept = wait_for(logged_ids, bool)
    for number, person in enumerate(PEOPLE, start=1):
        customer, _, street = person
        first, place = 100 * number, f"shop-{number}"
        # This order becomes the person's by a correction.
        for stored in (order(first, place), order(first, place, person)):
            client.events("orders", [stored])
        own = order(first + 1, place, person)
        recorded = order(first + 2, place)
        scored = {**recorded, "id": first + 3}
        record(own)
        for result in (record(recorded), endpoint.score(scored)):
            assert result["previous"].to_pylist() == [street]
        wait_for(logged_ids, lambda ids: len(ids) == len(kept) + 3)
        endpoint.label([own["id"], recorded["id"]])
        for name, marker in (("streets", street), ("regulars", customer)):
            events.training_set([*counts, lists[name]], label="y", name=f"{name}_{number}")
            examples = {it["id"]: it for it in pa.table(client.dataset(f"{name}_{number}")).to_pylist()}
            assert marker in str(examples[recorded["id"]])
        assert all(files_with_secrets(tmp_path, [it]) for it in person)

        report = client.erase({"customer": customer}, rewrite_datasets=number != 2)

        wait_for(partial(files_with_secrets, tmp_path, person), lambda found: not found)
        assert logged_ids() == kept
        assert report.erased["receipts", endpoint.name] == 2
        # The other customer's retry would return the street.
        with pytest.raises(covey.StateError, match="erased"):
            record(recorded)
        assert record(unrelated).replayed
    assert files_with_secrets(tmp_path, [it for person in PEOPLE for it in person]) == []


def test_a_set_with_a_copied_number_is_erased_and_one_with_statistics_is_kept(cluster: Cluster) -> None:
    client = cluster.client
    events = stream(client)
    shop = events.by("shop")
    latitude = shop["latitude"]
    copies = {
        "largest": latitude.max("7d"),
        "highest": latitude.quantile(0.999, "7d"),
        "rounded": shop["account"].max("7d"),
    }
    since = orders().ts[ERASED + 1]
    for name, feature in copies.items():
        events.training_set([feature], label="y", name=name, since=since)
    events.training_set([latitude.mean("7d"), latitude.min("7d")], label="y", name="means", since=since)
    client.erase({"customer": CUSTOMER})
    for name in copies:
        with pytest.raises(covey.StateError, match="erased"):
            client.dataset(name)
    assert ids(client, "means") == list(range(ERASED + 1, 20))


def test_other_customers_predictions_with_a_copied_value_are_erased(cluster: Cluster) -> None:
    client = cluster.client
    events = stream(client)
    data = events.training_set([events.by("shop")["latitude"].max("2h")], label="y", name="largest")
    endpoint = data.train("naive_bayes").deploy()
    for name, hour in (("before", ERASED), ("copy", ERASED + 1), ("after", ERASED + 9)):
        client.predict(endpoint.name, {"shop": "s1"}, as_of=orders().ts[hour], ids=[name])
    report = client.erase({"customer": CUSTOMER})
    assert report.erased[("predictions", endpoint.name)] == 1


def test_a_running_build_of_events_loses_their_examples_and_copies(cluster: Cluster, tmp_path: Path) -> None:
    client = cluster.client
    events = stream(client, 1_000)
    features = [events.by("customer").count("7d"), events.by("shop")["street"].last_n(2, "7d")]
    events.training_set(features, label="y", name="streets")
    # Each part is committed separately, so the build takes far longer than the erasure.
    spine = ["--spine-view=orders", "--keep-ties", "--label=y", "--part-rows=2", "--no-wait"]
    spine += ["--from=2025-01-01", "--until=2026-01-01"]
    job = cli(cluster.nodes[0].endpoint, "dataset", "build", "slow", "--service=streets", *spine)["job"]
    wait_until(lambda: finished_rows(cluster, job) > ERASED + 5)
    report = client.erase({"customer": CUSTOMER})
    assert any(job in line for line in report.left)
    client.wait_for_job(job)
    assert ids(client, "slow") == [*range(ERASED), *range(ERASED + 3, 1_000)]
    client.erase({"customer": CUSTOMER})
    wait_until(lambda: not files_with_secrets(tmp_path))
