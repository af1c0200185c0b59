"""Flight commands: parallel reads of one snapshot, joins and scoring, and their permissions."""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc
import pytest
from pyarrow import flight
from support.card_payments import declare, deploy, fetch, hour, multiset, payments, read
from support.flight_calls import exchanged
from support.launcher import enable_auth

import covey
from covey.spark.cluster import Cluster
from covey.spark.exchange import Exchange


@pytest.fixture(scope="module")
def bank(tmp_path_factory: pytest.TempPathFactory) -> Iterator[covey.Client]:
    with covey.start(tmp_path_factory.mktemp("flight") / "node", timeout=60) as client:
        yield client


def micros(number: int) -> int:
    return int(hour(number).timestamp()) * 1_000_000


def test_the_endpoints_of_a_view_divide_one_snapshot(bank: covey.Client) -> None:
    assert bank.node
    declare(bank, "shards")
    bank.push("shards", payments(200))
    with flight.connect(f"grpc://{bank.node.endpoint}") as node:
        info = node.get_flight_info(flight.FlightDescriptor.for_command(json.dumps({"view": "shards"})))
        bank.push("shards", payments(50, first=200))
        parts = [node.do_get(each.ticket).read_all() for each in info.endpoints]
        assert multiset(*parts) == multiset(payments(200))
        assert sum(part.num_rows > 0 for part in parts) > 1
        assert all(part.schema == info.schema for part in parts)
        assert {it.uri.decode() for each in info.endpoints for it in each.locations} == {
            f"grpc+tcp://{bank.node.endpoint}"
        }
        bank.push("shards", payments(1), replace=True)
        with pytest.raises(pa.ArrowInvalid, match="replaced"):
            node.do_get(info.endpoints[0].ticket).read_all()


def test_a_view_is_read_with_selected_columns_and_times(bank: covey.Client) -> None:
    declare(bank, "narrow")
    rows = payments(60).append_column("created_time", payments(60, first=5)["event_time"])
    bank.push("narrow", rows)
    assert multiset(read(bank, view="narrow", created_time="true")) == multiset(rows)
    times = {"from": hour(10).isoformat(), "until": hour(20).isoformat()}
    selected = read(bank, view="narrow", columns="created_time, card", **times)
    assert multiset(selected) == multiset(rows.slice(10, 10).select(["created_time", "card"]))
    assert multiset(read(bank, view="narrow", history="false")) == multiset(payments(13, first=47))


@pytest.mark.parametrize(
    ("command", "message"),
    [
        ({}, "exactly one"),
        ({"view": "wrong", "dataset": "wrong"}, "exactly one"),
        ({"view": "wrong", "colums": ["card"]}, "unknown field `colums`"),
        ({"view": "wrong", "columns": ["cost"]}, "`cost` does not exist"),
        ({"view": "wrong", "columns": ["card", "card"]}, "`card` is listed twice"),
        ({"view": "wrong", "version": 1}, "version is invalid"),
        ({"join": "wrong"}, "as_of is invalid"),
    ],
)
def test_an_invalid_command_names_its_field(
    bank: covey.Client, command: dict[str, Any], message: str
) -> None:
    declare(bank, "wrong")
    with pytest.raises(covey.InvalidError, match=message):
        Cluster.of(bank).plan(command)


def test_a_dataset_is_read_by_row_groups_at_its_planned_version(bank: covey.Client) -> None:
    declare(bank, "sets")
    bank.push("sets", payments(100))
    examples = payments(16_400).drop_columns("amount")
    expected = pa.table(bank.build_dataset("sets", examples, service="sets", progress=False))
    cluster = Cluster.of(bank)
    planned = cluster.plan({"dataset": "sets", "endpoint_rows": 1})
    times = {"from_micros": micros(10), "until_micros": micros(20)}
    narrow = cluster.plan(
        {"dataset": "sets", "endpoint_rows": 1, "columns": ["sets__amount", "card"], **times}
    )
    bank.build_dataset("sets", examples.slice(0, 3), service="sets", progress=False)
    assert (len(planned.endpoints), len(narrow.endpoints)) == (2, 1)
    assert fetch(bank, planned).to_pydict() == expected.to_pydict()
    assert (
        fetch(bank, narrow).to_pylist() == expected.slice(10, 10).select(["sets__amount", "card"]).to_pylist()
    )
    assert read(bank, dataset="sets").num_rows == 3
    assert read(bank, dataset="sets", until="2020-01-01").num_rows == 0


def test_a_join_equals_a_training_set_and_ignores_later_rows(bank: covey.Client) -> None:
    declare(bank, "joined")
    bank.push("joined", payments(300))
    examples = payments(320).drop_columns("amount")
    expected = pa.table(bank.build_dataset("joined", examples, service="joined", progress=False))
    exchange = Exchange.join(Cluster.of(bank), "joined", examples.slice(0, 0), "event_time")
    bank.push("joined", payments(300), count_again=True)
    assert exchanged(exchange, examples).to_pydict() == expected.to_pydict()
    with pytest.raises(covey.InvalidError, match="must be a timestamp and is null"):
        exchanged(exchange, pa.table({"card": ["c1"], "event_time": pa.nulls(1, pa.timestamp("us"))}))
    with pytest.raises(covey.InvalidError, match="no column `card`"):
        Exchange.join(Cluster.of(bank), "joined", examples.slice(0, 0).drop_columns("card"), "event_time")
    bank.push("joined", payments(1), replace=True)
    with pytest.raises(covey.StateError, match="replaced"):
        exchanged(exchange, examples)


def test_scoring_keeps_its_version_and_is_not_logged(bank: covey.Client) -> None:
    declare(bank, "scored")
    bank.push("scored", payments(100))
    first = deploy(bank, "scored", 2.0)
    rows = payments(150, first=13).drop_columns("amount")
    batch = pa.table(bank.predict_all("scored", rows, job="scored", progress=False))
    assert read(bank, job="scored").to_pydict() == batch.to_pydict()
    exchange = Exchange.score(Cluster.of(bank), "scored", rows.slice(0, 0))
    assert deploy(bank, "scored", 3.0) != first
    assert exchanged(exchange, rows).to_pydict() == batch.to_pydict()

    logged = rows.slice(0, 60).append_column("id", pa.array(map(str, range(60))))
    served = bank.predict("scored", logged, ids="id")["prediction"].to_pylist()
    bank.drift("scored", flush=True)
    planned = Cluster.of(bank).plan({"predictions": "scored", "endpoint_rows": 1})
    log = fetch(bank, planned).sort_by("event_time")
    assert len(planned.endpoints) == 4
    assert log["id"].to_pylist() == logged["id"].to_pylist()
    assert log["prediction"].to_pylist() == served
    early = read(bank, predictions="scored", columns="id", until=hour(15).isoformat())
    assert sorted(early["id"].to_pylist()) == ["0", "1"]


def test_a_ticket_grants_no_access(tmp_path: Path) -> None:
    with covey.start(tmp_path / "node", timeout=60) as owner:
        assert owner.node
        columns = [covey.Column("amount", "float64", pii=True)]
        owner.apply(
            covey.Entity(name="card", join_keys={"card": "string"}),
            covey.FeatureView(name="secret", entity="card", columns=columns),
            covey.FeatureService(name="secret", views=[covey.Selection("secret")]),
        )
        owner.push("secret", payments(20))
        rows = payments(5, first=20).drop_columns("amount")
        owner.build_dataset("secret", rows, service="secret", progress=False)
        deploy(owner, "secret", 1.0)
        cluster = Cluster.of(owner)
        old = Exchange.score(cluster, "secret", rows.slice(0, 0))
        deploy(owner, "secret", 2.0)
        owner.predict("secret", rows, ids=list("abcde"))
        owner.drift("secret", flush=True)
        view, dataset, log = (cluster.plan({kind: "secret"}) for kind in ("view", "dataset", "predictions"))
        join = Exchange.join(cluster, "secret", rows.slice(0, 0), "event_time")
        score = Exchange.score(cluster, "secret", rows.slice(0, 0))
        roles = {"ann": "scientist", "shop": "service", "eve": "viewer"}
        tokens = enable_auth(owner, **roles)
        root, ann, shop, eve = (covey.connect(owner.node.endpoint, token=each) for each in tokens.values())

        def run(client: covey.Client, exchange: Exchange) -> pa.Table:
            return exchanged(replace(exchange, cluster=Cluster.of(client)), rows)

        for client, is_masked in [(root, False), (ann, True)]:
            values = [fetch(client, view)["amount"], fetch(client, log)["secret__amount"]]
            values.append(run(client, join)["secret__amount"])
            assert [pc.count(each).as_py() for each in values] == ([0, 0, 0] if is_masked else [20, 5, 5])
        assert fetch(root, dataset).num_rows == 5
        for client, planned in [(eve, view), (eve, log), (eve, dataset), (ann, dataset)]:
            with pytest.raises(covey.PermissionDeniedError):
                fetch(client, planned)
        assert run(shop, score).num_rows == run(ann, old).num_rows == 5
        for client, exchange in [(eve, join), (eve, score), (shop, old)]:
            with pytest.raises(covey.PermissionDeniedError):
                run(client, exchange)
        with pytest.raises(covey.UnauthenticatedError):
            fetch(owner, view)
        for client in (root, ann, shop, eve):
            client.close()
