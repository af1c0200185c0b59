"""The views of a stored stream agree on the order of simultaneous events after a restore."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from support.launcher import Cluster, Node, cli, run, wait_until
from support.releases import extract

import covey
from covey import Entity, FeatureService, FeatureView, Selection

CARDS = [f"c{number}" for number in range(8)]
# An integer below 2^23 is its own rank. These IDs share the rank 5, so the largest is the last.
COLLIDING = [16_054_816, 5, -4_263_577]
READ_TIME = "2026-01-04T00:00:00Z"
RELEASE_0_4 = "764dcd1"


def declare(client: covey.Client) -> None:
    columns = {"tied_card": "string"}
    client.apply(
        Entity("tied_payment", {"tied_id": "int64"}),
        Entity("tied_card", {"tied_card": "string"}),
        FeatureView("tied", "tied_payment", columns, stream="tied", event_key="tied_id"),
    )
    add_view(client, "original")


def add_view(client: covey.Client, name: str) -> None:
    client.apply(
        FeatureView(name, "tied_card", {"tied_id": "int64"}, stream="tied", event_key="tied_id"),
        FeatureService(name, views=[Selection(name, ["tied_id"])]),
    )


def push(client: covey.Client, ids: list[int], cards: list[str] = CARDS) -> None:
    client.push("tied", {"tied_id": ids, "tied_card": cards, "event_time": "2026-01-03T10:00:00Z"})


def ids_from(first: int) -> list[int]:
    return list(range(first, first + len(CARDS)))


def last(client: covey.Client, view: str, cards: list[str] = CARDS) -> list[int]:
    return list(client.features(view, {"tied_card": cards}, time=READ_TIME)[f"{view}__tied_id"].to_pylist())


def repair(endpoint: str) -> int:
    return int(cli(endpoint, "feature", "repair-order", "tied")["changed_events"])


@contextmanager
def started(node: Node) -> Iterator[covey.Client]:
    node.start()
    try:
        node.wait_until_ready()
        with node.connect() as client:
            yield client
    finally:
        node.stop()


def test_order_survives_a_restore(tmp_path: Path) -> None:
    with Cluster(tmp_path, nodes=1) as cluster:
        declare(cluster.client)
        push(cluster.client, ids_from(200))
        push(cluster.client, COLLIDING[:1], ["colliding"])
        cluster.back_up_and_restore()
        client = cluster.client
        endpoint = cluster.nodes[0].endpoint
        push(client, ids_from(100))
        assert last(client, "original") == ids_from(200)
        push(client, ids_from(400))
        push(client, ids_from(300))
        for payment in COLLIDING[1:]:
            push(client, [payment], ["colliding"])
        add_view(client, "added")
        for view in ("original", "added"):
            assert last(client, view) == ids_from(400)
            assert last(client, view, ["colliding"]) == [max(COLLIDING)]
        assert repair(endpoint) == 0
        rejected = run("feature", "repair-order", "original", on=endpoint, code=None)
        assert "`original` is not a stored stream" in rejected.stderr


def test_repair_orders_the_events_of_a_cluster_restored_at_version_4(tmp_path: Path) -> None:
    extract(RELEASE_0_4, "data", tmp_path)
    original = Node(tmp_path / "data")
    with started(original) as client:
        declare(client)
        push(client, ids_from(100))
        run("backup", "create", tmp_path / "backup", on=original.endpoint)
    restored = Node(tmp_path / "restored")
    run("restore", tmp_path / "backup", *restored.location)
    endpoint = restored.endpoint
    with started(restored) as client:
        push(client, ids_from(300))
        push(client, ids_from(200))
        # Version 4 gives these rows no rank, so they precede the restored ones.
        assert last(client, "original") == ids_from(100)
        rejected = run("feature", "repair-order", "tied", on=endpoint, code=None)
        assert "covey upgrade finalize" in rejected.stderr
        examples = {"tied_card": CARDS, "event_time": READ_TIME}
        client.build_dataset("before_repair", examples, service="original")

        cli(endpoint, "upgrade", "finalize")
        assert last(client, "original") == ids_from(100)
        assert repair(endpoint) == 2 * len(CARDS)
        assert last(client, "original") == ids_from(300)
        assert repair(endpoint) == 0
        assert cli(endpoint, "dataset", "verify", "before_repair")["identical"]
        wait_until(lambda: "repair event order" in run("audit", "list", on=endpoint).stdout)
