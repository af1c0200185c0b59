"""Versions without a created time apply in the order of their input, on every route and across requests."""

from __future__ import annotations

import itertools
from collections.abc import Iterator
from datetime import datetime, timedelta, timezone
from pathlib import Path

import grpc
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from pyarrow import flight
from support.launcher import Node, cli, running, wait_until

import covey
from covey import Column, Entity, FeatureView
from covey.features import store
from covey.values.columns import encode
from covey.wire import features_pb2 as features

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")

START = datetime.now(timezone.utc).replace(microsecond=0) - timedelta(days=1)
# Each event's amounts, in which 0 is a deletion.
VERSIONS = dict(enumerate(it for it in itertools.product((0, 1, 2), repeat=4) if any(it)))


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    options = ("--allow-source", str(tmp_path_factory.getbasetemp()))
    with running(tmp_path_factory.mktemp("nodes") / "node", *options) as node:
        yield node


@pytest.fixture
def client(node: Node) -> Iterator[covey.Client]:
    with node.connect() as client:
        yield client


def table(rows: list[tuple[int, int]]) -> pa.Table:
    fixed = {"till": "t", "event_time": START}
    return pa.Table.from_pylist([{"id": key, "amount": it, "deleted": not it, **fixed} for key, it in rows])


def declare(client: covey.Client, name: str, *, is_stream: bool) -> str:
    """Returns the view by till."""
    amount, view = Column("amount", "int64"), f"{name}_tills" if is_stream else name
    columns = [Column("id", "int64"), amount]
    client.apply(Entity("till", {"till": "string"}))
    if is_stream:
        fields = [Column("till", "string"), amount]
        client.apply(
            Entity(name, {"id": "int64"}),
            FeatureView(name=name, entity=name, stream=name, event_key="id", columns=fields),
            FeatureView(name=view, entity="till", stream=name, event_key="id", columns=columns),
        )
    else:
        client.apply(FeatureView(name=view, entity="till", event_key="id", columns=columns))
    return view


def amounts(client: covey.Client, view: str) -> dict[int, int]:
    rows = client.history(view)
    return dict(zip(rows["id"].to_pylist(), rows["amount"].to_pylist(), strict=True))


def send(
    node: Node, client: covey.Client, name: str, route: str, steps: list[pa.Table], directory: Path
) -> None:
    rows = pa.concat_tables(steps)
    if route == "table":
        client.push(name, rows)
    elif route == "batches":
        client.push(name, rows.to_reader())
    elif route == "files":
        for number, step in enumerate(steps):
            pq.write_table(step, directory / f"{number}.parquet")
        cli(node.endpoint, "feature", "push", name, "--file", directory, "--batch-size", len(VERSIONS))
    else:
        with flight.connect(f"grpc://{node.endpoint}") as connection:
            writer, results = connection.do_put(flight.FlightDescriptor.for_path(name), rows.schema)
            writer.write_table(rows)
            writer.done_writing()
            results.read()
            writer.close()


@pytest.mark.parametrize("is_stream", [False, True])
@pytest.mark.parametrize("route", ["table", "batches", "files", "flight"])
def test_the_last_row_wins_and_a_repeat_changes_nothing(
    node: Node,
    client: covey.Client,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    route: str,
    is_stream: bool,
) -> None:
    monkeypatch.setattr(store, "_ROWS_MAX", len(VERSIONS))
    name = f"uploads_{route}_{is_stream:d}"
    view = declare(client, name, is_stream=is_stream)
    steps = [table([(key, it[step]) for key, it in VERSIONS.items()]) for step in range(4)]
    for _ in range(2):
        send(node, client, name, route, steps, tmp_path)
        assert amounts(client, view) == {key: it[-1] for key, it in VERSIONS.items() if it[-1]}
    client.push(name, table([(key, 9 * (key % 2)) for key in VERSIONS]))
    send(node, client, name, route, steps, tmp_path)
    assert amounts(client, view) == {key: 9 for key in VERSIONS if key % 2}


def test_a_repeated_input_with_whole_histories_stores_no_row(client: covey.Client) -> None:
    view = declare(client, "uploads_whole", is_stream=False)
    rows = table([(key, amount) for amount in (1, 2, 1, 0, 1) for key in range(600)])
    assert [client.push(view, rows).accepted for _ in range(2)] == [3_000, 0]
    assert amounts(client, view) == dict.fromkeys(range(600), 1)


@pytest.mark.parametrize("is_stream", [False, True])
@pytest.mark.parametrize("route", ["table", "files", "flight"])
def test_a_leading_deletion_applies_unless_the_next_row_is_a_repeat(
    node: Node,
    client: covey.Client,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    route: str,
    is_stream: bool,
) -> None:
    monkeypatch.setattr(store, "_ROWS_MAX", 3)
    name = f"leading_{route}_{is_stream:d}"
    view = declare(client, name, is_stream=is_stream)
    client.push(name, table([(key, it) for it in (1, 0, 2, 3) for key in (1, 2, 3)]))
    send(node, client, name, route, [table([(1, 0), (2, 0), (3, 0)]), table([(1, 2), (2, 5)])], tmp_path)
    assert amounts(client, view) == {1: 3, 2: 5}
    deleted = client.push(name, table([(1, 0)]))
    assert (deleted.accepted, deleted.present, amounts(client, view)) == (1, 0, {2: 5})


@pytest.mark.parametrize("is_stream", [False, True])
def test_a_recreated_event_stays_visible_during_a_repeat(
    node: Node, client: covey.Client, is_stream: bool
) -> None:
    name = f"visible_{is_stream:d}"
    view = declare(client, name, is_stream=is_stream)
    client.push(name, table([(1, it) for it in (1, 0, 2, 3)]))
    first = table([(1, 0), (2, 7)])
    with flight.connect(f"grpc://{node.endpoint}") as connection:
        writer, results = connection.do_put(flight.FlightDescriptor.for_path(name), first.schema)
        writer.write_table(first)
        wait_until(lambda: 2 in amounts(client, view))
        during = amounts(client, view)
        writer.write_table(table([(1, 2)]))
        writer.done_writing()
        results.read()
        writer.close()
    assert during == amounts(client, view) == {1: 3, 2: 7}


def test_a_request_without_an_upload_id_is_a_whole_input(node: Node, client: covey.Client) -> None:
    view = declare(client, "uploads_single", is_stream=False)
    client.push(view, table([(key, it) for it in (1, 0, 2, 3) for key in (1, 2)]))
    # The rows of event 0 fill a log entry.
    rows = encode(table([(1, 0), (2, 0), *[(0, 1)] * 1_000, (1, 2)]))
    request = features.PushRequest(view=view, rows=rows, request_id=bytes(range(16))).SerializeToString()
    with grpc.insecure_channel(node.endpoint) as channel:
        push: grpc.UnaryUnaryMultiCallable[bytes, bytes] = channel.unary_unary("/covey.v1.Features/Push")
        for _ in range(2):
            reply = features.PushReply.FromString(push(request))
            assert (reply.accepted, reply.present, reply.HasField("deferred")) == (2, 1_001, False)
    assert amounts(client, view) == {0: 1, 1: 3}


def test_a_source_deletes_a_recreated_event(client: covey.Client, tmp_path: Path) -> None:
    view = declare(client, "uploads_late", is_stream=True)
    client.push("uploads_late", table([(key, it) for it in (1, 0, 2) for key in (1, 2)]))
    pq.write_table(table([(1, 0)]), tmp_path / "rows.parquet")
    client.apply(covey.Source(name=view, view="uploads_late", address=str(tmp_path)))
    wait_until(lambda: amounts(client, view) == {2: 2})


def test_a_source_applies_only_the_new_rows_of_a_grown_file(client: covey.Client, tmp_path: Path) -> None:
    view = declare(client, "uploads_source", is_stream=False)
    # The rows of event 0 separate the versions of the others by more than a batch.
    rows = [
        (1, 1),
        (1, 0),
        (2, 0),
        (3, 1),
        (3, 2),
        (4, 0),
        *[(0, 1)] * 11_000,
        *((it, 1) for it in (1, 2, 3, 4)),
    ]
    client.apply(covey.Source(name=view, view=view, address=str(tmp_path), every="1s"))

    def append(*added: tuple[int, int]) -> None:
        rows.extend(added)
        pq.write_table(table(rows), tmp_path / ".next")
        (tmp_path / ".next").replace(tmp_path / "rows.parquet")
        wait_until(lambda: added[-1][0] in amounts(client, view))

    append((5, 1))
    assert amounts(client, view) == dict.fromkeys(range(6), 1)
    client.push(view, table([(2, 9)]))
    append((4, 0), (6, 1))
    assert amounts(client, view) == {0: 1, 1: 1, 2: 9, 3: 1, 5: 1, 6: 1}


def test_a_large_input_fits_a_small_node_with_many_views(tmp_path: Path) -> None:
    with running(tmp_path / "node", "--memory=512MiB") as node, node.connect() as client:
        declare(client, "large", is_stream=True)
        columns = [Column("id", "int64"), Column("amount", "int64")]
        views = [
            FeatureView(name=it, entity="till", stream="large", event_key="id", columns=columns)
            for it in "abc"
        ]
        client.apply(*views)
        pushed = client.push("large", table([(it // 60, 1 + it // 30) for it in range(81_000)]))
        assert (pushed.accepted, pushed.present) == (2_700, 78_300)
        assert amounts(client, "c") == {it: 2 * it + 2 for it in range(1_350)}
