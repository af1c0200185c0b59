"""Every view that is derived from a stored stream follows its events, which DuckDB recounts."""

from __future__ import annotations

import random
import re
from collections.abc import Iterator
from dataclasses import replace
from datetime import datetime, timedelta, timezone
from pathlib import Path
from typing import Any

import duckdb
import pyarrow as pa
import pytest
from support.launcher import Cluster, cli, enable_auth, wait_until

import covey
from covey import Aggregate, Column, FeatureService, FeatureView, Selection

START = datetime.now(timezone.utc).replace(hour=0, minute=0, second=0, microsecond=0) - timedelta(days=40)
KINDS = ("card", "shop")
KEYS = [f"k{number}" for number in range(5)]
ENTITIES = [
    covey.Entity(name="payment", join_keys={"payment": "int64"}),
    *(covey.Entity(name=kind, join_keys={kind: "string"}) for kind in KINDS),
]
Event = dict[str, Any]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Cluster(tmp_path_factory.mktemp("stored-streams")) as cluster:
        cluster.client.apply(*ENTITIES)
        yield cluster


def day(number: float) -> datetime:
    return START + timedelta(days=number)


def stream(name: str) -> FeatureView:
    columns = [
        *(Column(kind, "string", nullable=True) for kind in KINDS),
        Column("amount", "float64"),
        Column("fee", "int64"),
    ]
    return FeatureView(name=name, entity="payment", stream=name, event_key="payment", columns=columns)


def derived(name: str, kind: str) -> FeatureView:
    return FeatureView(
        name=f"{name}_{kind}",
        entity=kind,
        stream=name,
        event_key="payment",
        columns=[Column("payment", "int64"), Column("amount", "float64")],
        aggregates=[Aggregate("amount", "sum", "lifetime", name="total")],
    )


def declare(client: covey.Client, name: str, *kinds: str) -> None:
    services = [
        FeatureService(name=f"{name}_{it}", views=[Selection(f"{name}_{it}", ["total"])]) for it in kinds
    ]
    client.apply(*(derived(name, kind) for kind in kinds), stream(name), *services)


def event(payment: int, card: str | None, shop: str | None, amount: float, created: float = 1) -> Event:
    times = {"event_time": day(1), "created_time": day(created)}
    return {
        "payment": payment,
        "card": card,
        "shop": shop,
        "amount": amount,
        "fee": payment,
        "deleted": False,
        **times,
    }


def random_versions(seed: int) -> list[Event]:
    """Five versions each of 40 payments, in any order. They change keys, times and amounts, or delete."""
    chance, versions = random.Random(seed), []  # noqa: S311
    for payment in range(40):
        for created in chance.sample(range(10, 30), 5):
            card, shop = (chance.choice([*KEYS, None]) for _ in KINDS)
            version = event(payment, card, shop, float(chance.randrange(1, 1000)), created)
            versions.append(
                {**version, "event_time": day(chance.randrange(9)), "deleted": chance.random() < 0.2}
            )
    chance.shuffle(versions)
    return versions


def recount(versions: list[Event], kind: str, at: datetime) -> list[float]:
    database = duckdb.connect()
    database.register("versions", pa.Table.from_pylist(versions))
    query = f"""
        select {kind}, sum(amount) from (
            select * from versions where created_time <= $at
            qualify row_number() over (partition by payment order by created_time desc) = 1
        ) where not deleted and event_time < $at group by 1"""
    sums = dict(database.execute(query, {"at": at}).fetchall())
    return [sums.get(key, 0.0) for key in KEYS]


def totals(client: covey.Client, name: str, kind: str, at: datetime | None = None) -> list[float]:
    table = client.features(f"{name}_{kind}", {kind: KEYS}, as_of=at)
    return list(table[f"{name}_{kind}__total"].to_pylist())


def check(client: covey.Client, name: str, versions: list[Event]) -> None:
    for kind in KINDS:
        for at in (day(12.5), day(17.5), day(24.5), day(39)):
            assert totals(client, name, kind, at) == recount(versions, kind, at), (kind, at)


def sql(cluster: Cluster, query: str) -> list[dict[str, Any]]:
    return list(cli(cluster.nodes[0].endpoint, "sql", query))


def payments(cluster: Cluster, view: str) -> list[int]:
    return [row["payment"] for row in sql(cluster, f"select payment from history.{view} order by 1")]


def test_corrections_and_deletions_reach_every_view_as_of_any_time(cluster: Cluster) -> None:
    client, versions = cluster.client, random_versions(1)
    declare(client, "mixed", *KINDS)
    for start in range(0, len(versions), 25):
        client.push("mixed", versions[start : start + 25], strict=True)
        check(client, "mixed", versions[: start + 25])
    assert client.push("mixed", versions, strict=True).accepted == 0
    check(client, "mixed", versions)


def test_a_later_view_and_a_later_column_are_backfilled(cluster: Cluster) -> None:
    client, versions = cluster.client, random_versions(2)
    declare(client, "late", "card")
    client.push("late", versions, strict=True)
    declare(client, "late", "shop")
    check(client, "late", versions)
    cards = derived("late", "card")
    client.apply(replace(cards, columns=[*cards.columns, Column("fee", "int64")]))
    rows = sql(cluster, "select payment, fee from history.late_card")
    assert rows
    assert all(row["fee"] == row["payment"] for row in rows)
    check(client, "late", versions)


def test_a_column_that_is_declared_again_has_the_events_in_between(cluster: Cluster) -> None:
    client, without = cluster.client, derived("again", "card")
    with_fee = replace(without, columns=[*without.columns, Column("fee", "int64")])
    for number, view in enumerate([with_fee, without, with_fee]):
        client.apply(stream("again"), view)
        client.push("again", [event(number, "k0", "k1", 10)])
    assert [row["fee"] for row in sql(cluster, "select fee from history.again_card order by payment")] == [
        0,
        1,
        2,
    ]


def test_a_deletion_needs_only_the_id(cluster: Cluster) -> None:
    client = cluster.client
    declare(client, "short", *KINDS)
    client.push("short", [event(1, "k0", "k1", 10), event(2, "k0", "k1", 5)])
    client.push("short", [{"payment": 1, "event_time": day(1), "deleted": True}], strict=True)
    assert [totals(client, "short", kind) for kind in KINDS] == [[5, 0, 0, 0, 0], [0, 5, 0, 0, 0]]


def test_a_recreated_event_survives_a_repeated_push(cluster: Cluster) -> None:
    client, first = cluster.client, event(1, "k0", "k1", 10)
    declare(client, "recreated", *KINDS)
    rows = pa.Table.from_pylist([first, first | {"deleted": True}, first | {"amount": 7}])
    rows = rows.drop_columns("created_time")
    for pushed, accepted, total in [(rows, 3, 7), (rows, 0, 7), (rows[1:2], 1, 0)]:
        assert client.push("recreated", pushed).accepted == accepted
        assert totals(client, "recreated", "card") == [total, 0, 0, 0, 0]


def test_a_partial_push_moves_an_event_with_its_other_values(cluster: Cluster) -> None:
    client = cluster.client
    declare(client, "part", *KINDS)
    client.push("part", [event(1, "k0", "k1", 10)])
    client.push("part", [{"payment": 1, "event_time": day(1), "shop": "k2"}], partial=True, strict=True)
    assert [totals(client, "part", kind) for kind in KINDS] == [[10, 0, 0, 0, 0], [0, 0, 10, 0, 0]]


def test_an_event_from_a_file_and_a_push_counts_once(cluster: Cluster) -> None:
    client = cluster.client
    declare(client, "twice", *KINDS)
    client.push("twice", [event(1, "k0", "k1", 10)])
    lines = [f"{number},k0,k1,10,{number},{day(1).isoformat()}" for number in (1, 2)]
    file = cluster.files / "twice.csv"
    file.write_text("\n".join(["payment,card,shop,amount,fee,event_time", *lines, ""]))
    client.apply(covey.Source(name="twice", view="twice", address=str(file)))
    wait_until(lambda: 2 in payments(cluster, "twice_shop") and 2 in payments(cluster, "twice_card"))
    assert totals(client, "twice", "shop") == [0, 20, 0, 0, 0]
    assert payments(cluster, "twice_card") == [1, 2]


def test_the_stream_is_a_spine(cluster: Cluster) -> None:
    client = cluster.client
    declare(client, "spine", *KINDS)
    events = [
        {**event(n, "k0", f"k{n % 2}", 10.0**n), "event_time": day(n), "created_time": day(n)}
        for n in range(4)
    ]
    client.push("spine", events)
    selections = [Selection(f"spine_{kind}", ["total"]) for kind in KINDS]
    client.apply(FeatureService(name="spine", views=selections))
    client.apply(
        covey.Dataset(
            name="spine",
            service="spine",
            spine=covey.Spine(view="spine", since=day(0), until=day(9)),
            label="fee",
        )
    )
    rows = client.dataset("spine").arrow.sort_by("payment").to_pydict()
    assert (rows["spine_card__total"], rows["spine_shop__total"]) == ([0, 1, 11, 111], [0, 0, 1, 10])


@pytest.mark.filterwarnings("ignore::UserWarning")
def test_a_view_of_pairs_excludes_every_item_that_was_seen(cluster: Cluster) -> None:
    client, shops = cluster.client, [f"s{number}" for number in range(300)]
    client.apply(stream("visits"))
    client.push("visits", [event(number, "k0", shop, 1) for number, shop in enumerate(shops[2:])])
    times = Aggregate("payment", "count", "lifetime", name="times")
    client.apply(
        covey.Entity(name="pair", join_keys=dict.fromkeys(KINDS, "string")),
        replace(derived("visits", "pair"), name="seen", aggregates=[times]),
        FeatureService(name="seen", views=[Selection("seen", ["times"])]),
    )
    examples = {"card": "k0", "shop": shops[:4], "y": [1.0, 1.0, 2.0, 2.0], "event_time": day(2)}
    client.build_dataset("seen", examples, service="seen", label="y")
    client.train("seen", algorithm="linear_regression", model="seen", alias="live")
    retrieval = covey.Retrieval(item="shop", filter="seen__times = 0")
    client.apply(covey.Deployment(name="seen", model="seen", alias="live", retrieval=retrieval))
    assert client.recommend("seen", {"card": "k0"}, candidates=shops).items == ["s0", "s1"]


def test_erasing_a_card_erases_its_events_in_every_view(cluster: Cluster) -> None:
    client = cluster.client
    declare(client, "gone", *KINDS)
    moved_away = [event(2, "erased", "k1", 20), event(2, "k0", "k2", 21, created=2)]
    client.push("gone", [event(1, "erased", "k1", 10), *moved_away, event(3, "k0", "k1", 300)])
    planned = client.erase({"card": ["erased"]}, dry_run=True)
    assert payments(cluster, "gone_shop") == [1, 2, 3]
    report = client.erase({"card": ["erased"]}, suppress_pushes=True)
    assert report.erased == planned.erased
    assert not [line for line in report.left if "view `" in line]
    with pytest.warns(UserWarning, match="suppressed"):
        client.push("gone", [event(1, "erased", "k1", 10)])
    assert [payments(cluster, view) for view in ("gone", "gone_card", "gone_shop")] == [[2, 3]] * 3
    assert totals(client, "gone", "shop") == [0, 300, 21, 0, 0]
    assert totals(client, "gone", "shop", day(1.5)) == [0, 300, 0, 0, 0]


@pytest.mark.parametrize("removal", ["erased", "deleted"])
def test_an_event_counts_where_all_events_of_a_tile_were_removed(cluster: Cluster, removal: str) -> None:
    client, name, first = cluster.client, f"tile_{removal}", 1_000 * len(removal)
    declare(client, name, *KINDS)
    burst = [event(first + number, name, "k0", 1.0) for number in range(100)]
    client.push(name, burst)
    assert totals(client, name, "shop")[0] == 100
    if removal == "erased":
        client.erase({"card": name})
    else:
        client.push(name, [{**each, "deleted": True, "created_time": day(2)} for each in burst])
    client.push(name, [event(first + 100, None, "k0", 7.0)])
    assert totals(client, name, "shop")[0] == 7


def test_an_erased_version_does_not_revive_the_one_before_it(cluster: Cluster) -> None:
    client = cluster.client
    declare(client, "middle", *KINDS)
    cards = {10: "k0", 20: "passing", 30: "k2"}
    client.push("middle", [event(1, card, "k1", created, created) for created, card in cards.items()])
    client.erase({"card": ["passing"]})
    assert [totals(client, "middle", "shop", day(at))[1] for at in (15, 25, 35)] == [10, 0, 30]


@pytest.mark.filterwarnings("ignore::UserWarning")
def test_an_erasure_finds_the_training_sets_with_the_events(cluster: Cluster) -> None:
    client = cluster.client
    declare(client, "sets", *KINDS)
    client.push("sets", [event(1, "trained", "k1", 10), event(2, "k0", "k1", 5)])
    for view in ("sets", "sets_shop"):
        spine = covey.Spine(view=view, since=day(0), until=day(9))
        client.apply(covey.Dataset(name=view, service="sets_shop", spine=spine, label="amount"))
    report = client.erase({"card": ["trained"]}, rewrite_datasets=True)
    assert client.dataset("sets")["payment"].to_pylist() == [2]
    assert any("`sets_shop version 1`" in line for line in report.left)


def test_a_stream_cannot_change_what_its_views_have_taken(cluster: Cluster) -> None:
    client, store, cards = cluster.client, stream("fixed"), derived("fixed", "card")
    card, shop, amount, fee = store.columns
    client.apply(store, replace(cards, columns=[*cards.columns, fee]))
    client.apply(cards)
    renamed = replace(amount, name="price", renamed_from="amount")
    for columns, message in [
        ([replace(card, pii=True), shop, amount, fee], "`card` is PII .* join key of view `fixed_card`"),
        ([card, shop, amount, replace(fee, pii=True)], "`fee` is PII .* dropped column"),
    ]:
        with pytest.raises(covey.InvalidError, match=message):
            client.apply(replace(store, columns=columns))
    client.apply(replace(store, columns=[card, shop, renamed, fee]))
    with pytest.raises(covey.InvalidError, match="`amount` of view `fixed_card` would take another column"):
        client.apply(replace(store, columns=[card, shop, replace(renamed, renamed_from=None), fee, amount]))


def test_erasing_an_event_erases_it_in_every_view(cluster: Cluster) -> None:
    client = cluster.client
    declare(client, "single", *KINDS)
    client.push("single", [event(901, "k0", "k1", 10), event(902, "k0", "k1", 5)])
    client.erase({"payment": [901]})
    assert [payments(cluster, view) for view in ("single", "single_card", "single_shop")] == [[902]] * 3


@pytest.mark.parametrize(
    ("change", "message"),
    [
        (
            {"columns": [Column("payment", "int64"), Column("tip", "float64")], "aggregates": []},
            "`tip`.*not a column",
        ),
        (
            {"columns": [Column("payment", "int64"), Column("amount", "int64")]},
            "`amount`.*is int64, but float64",
        ),
        (
            {"columns": [Column("payment", "int64"), Column("amount", "float64", max=5)]},
            "`amount`.*has rules",
        ),
        ({"event_key": ()}, "event_key"),
    ],
)
def test_a_view_that_differs_from_its_stream_is_rejected_with_the_stream(
    cluster: Cluster, change: dict[str, Any], message: str
) -> None:
    definitions = (stream("wrong"), replace(derived("wrong", "card"), **change))
    assert all(re.search(message, it.rejection) for it in cluster.client.plan(*definitions))
    with pytest.raises(covey.InvalidError, match=message):
        cluster.client.apply(*definitions)
    assert "wrong" not in cluster.cli("feature", "list")


def test_only_the_stream_takes_rows_and_it_outlives_its_views(cluster: Cluster) -> None:
    client = cluster.client
    client.apply(stream("closed"), derived("closed", "card"))
    with pytest.raises(covey.InvalidError, match="write to `closed` instead"):
        client.push("closed_card", [{"card": "k0", "payment": 1, "amount": 1.0, "event_time": day(1)}])
    with pytest.raises(covey.Error, match="closed_card"):
        client.delete("view", "closed")
    client.push("closed", [event(1, "k0", "k1", 10)])
    client.delete("view", "closed_card")
    client.delete("view", "closed")
    client.apply(stream("closed"), derived("closed", "card"))
    assert payments(cluster, "closed_card") == []


def test_a_stream_and_its_views_change_together(cluster: Cluster) -> None:
    client = cluster.client
    declare(client, "both", "card")
    store, cards, tip = stream("both"), derived("both", "card"), Column("tip", "float64")
    changed = [replace(it, columns=[*it.columns, tip]) for it in (cards, store)]
    assert [it.action for it in client.plan(*changed)] == ["update", "update"]
    client.apply(*changed)
    client.push("both", [{**event(1, "k0", "k1", 10), "tip": 2.0}])
    assert sql(cluster, "select tip from history.both_card") == [{"tip": 2.0}]


def test_views_follow_the_stream_after_a_restore(tmp_path: Path) -> None:
    versions = random_versions(3)
    with Cluster(tmp_path) as cluster:
        cluster.client.apply(*ENTITIES)
        declare(cluster.client, "kept", *KINDS)
        cluster.client.push("kept", versions[:100])
        cluster.back_up_and_restore()
        cluster.client.push("kept", versions[100:])
        check(cluster.client, "kept", versions)


@pytest.mark.filterwarnings("ignore::UserWarning")
def test_events_expire_with_the_retention_of_their_stream(tmp_path: Path) -> None:
    with Cluster(tmp_path, nodes=1) as cluster:
        cluster.client.apply(*ENTITIES, stream("brief"))
        recent = {**event(2, "k0", "k1", 5, created=38), "event_time": day(38)}
        cluster.client.push("brief", [event(1, "k0", "k1", 10), recent])
        assert len(sql(cluster, "select payment from brief")) == 2
        cluster.client.apply(replace(stream("brief"), ttl="10d", retention="10d"))
        # A leader looks for expired events when it starts.
        cluster.restart()
        wait_until(lambda: sql(cluster, "select payment from brief") == [{"payment": 2}])
        cluster.client.apply(replace(derived("brief", "card"), aggregates=[], ttl="10d", retention="10d"))
        assert payments(cluster, "brief_card") == [2]


def test_a_partial_restore_derives_the_views_without_erased_events(tmp_path: Path) -> None:
    with Cluster(tmp_path, nodes=1) as cluster:
        client, backup = cluster.client, str(tmp_path / "backup")
        client.apply(*ENTITIES)
        declare(client, "kept", *KINDS)
        client.push("kept", [event(1, "erased", "k1", 10), event(2, "erased", "k1", 4, created=0.5)])
        client.push("kept", [event(2, "k0", "k1", 5)])
        cluster.cli("backup", "create", backup)
        client.erase({"card": ["erased"]})
        cluster.cli("restore", backup, "--only", "view/kept_shop", "--as", "alone")
        assert payments(cluster, "alone") == [2]
        cluster.cli("restore", backup, "--only", "project/default", "--as", "copy")
        with covey.connect(cluster.nodes[0].endpoint, project="copy") as copy:
            copy.push("kept", [event(2, "k0", "k3", 5, created=2)])
            assert totals(copy, "kept", "shop") == [0, 0, 0, 5, 0]


def test_a_new_view_needs_permission_to_read_what_it_takes(tmp_path: Path) -> None:
    secret = replace(
        stream("secret"), columns=[Column("card", "string"), Column("amount", "float64", pii=True)]
    )
    plain = replace(derived("secret", "card"), columns=[Column("payment", "int64")], aggregates=[])
    taking = replace(plain, columns=[*plain.columns, Column("amount", "float64", pii=True)])
    with covey.start(tmp_path / "node", timeout=60) as client:
        client.apply(*ENTITIES, replace(secret, stream=None))
        tokens = enable_auth(client, engineer="engineer")
        assert client.node
        with covey.connect(client.node.endpoint, token=tokens["engineer"]) as engineer:
            with pytest.raises(covey.PermissionDeniedError, match="column/secret__amount"):
                engineer.apply(secret, taking)
            engineer.apply(secret, plain)
            with pytest.raises(covey.PermissionDeniedError, match="column/secret__amount"):
                engineer.apply(taking)
            renamed = Column("price", "float64", pii=True, renamed_from="amount")
            with pytest.raises(covey.PermissionDeniedError, match="column/secret__amount"):
                engineer.apply(replace(secret, columns=[secret.columns[0], renamed]))
