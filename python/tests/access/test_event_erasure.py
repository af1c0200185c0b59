"""An erasure follows the events of a stored stream, and spares unrelated streams and projects."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime, timedelta, timezone
from pathlib import Path
from typing import Any

import pytest
from support.launcher import Cluster, cli, run, running

import covey
from covey import Aggregate, Column, Entity, FeatureService, FeatureView, Selection

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")

START = datetime.now(timezone.utc).replace(microsecond=0) - timedelta(days=1)
AMOUNT = Column("amount", "float64", nullable=True)
COLUMNS = [Column("card", "string", nullable=True), Column("shop", "string", nullable=True), AMOUNT]


def stream(name: str, key: str = "id", columns: list[Column] = COLUMNS) -> tuple[Entity, FeatureView]:
    view = FeatureView(name=name, entity=name, stream=name, event_key=key, columns=columns)
    return Entity(name, {key: "int64"}), view


def declare(client: covey.Client) -> None:
    shops = FeatureView(
        name="shops",
        entity="shop",
        stream="payments",
        event_key="id",
        columns=[Column("id", "int64"), AMOUNT],
        aggregates=[Aggregate("amount", "sum", "lifetime", name="total")],
    )
    service = FeatureService(name="shops", views=[Selection("shops", ["total"])])
    client.apply(
        *(Entity(it, {it: "string"}) for it in ("card", "shop")), *stream("payments"), shops, service
    )
    client.push("payments", [event(1, "gone"), event(2, "kept")])


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    with Cluster(tmp_path, nodes=1) as cluster:
        declare(cluster.client)
        yield cluster


def minute(number: int) -> datetime:
    return START + timedelta(minutes=number)


def event(number: int, card: str | None) -> dict[str, Any]:
    return {"id": number, "card": card, "shop": "s", "amount": 10.0 * number, "event_time": minute(number)}


def examples(count: int) -> list[dict[str, Any]]:
    return [{"shop": "s", "y": float(it), "event_time": minute(it)} for it in range(count)]


def ids(client: covey.Client, view: str) -> list[int]:
    return sorted(set(client.history(view)["id"].to_pylist()))


def test_an_erasure_right_after_a_correction_leaves_no_key_in_a_table_file(
    cluster: Cluster, tmp_path: Path
) -> None:
    client, secret = cluster.client, "Zq7Xw9Kv3"
    client.push("payments", [{**event(it, "c"), "shop": secret} for it in (3, 4)])
    # The erasure finds this push in the outbox, and derives it again.
    client.push("payments", [event(3, "c")])
    client.erase({"shop": [secret]})
    assert ids(client, "shops") == [1, 2, 3]
    files = list(tmp_path.rglob("*.sst"))
    assert files
    assert [it for it in files if secret[1:].encode() in it.read_bytes()] == []


def test_an_ambiguous_id_needs_its_entity(cluster: Cluster) -> None:
    client, views = cluster.client, ("payments", "shops", "clicks", "visits", "users")
    client.apply(*stream("clicks"), *stream("visits", "visit", [Column("id", "int64"), *COLUMNS]))
    client.apply(Entity("user", {"id": "int64"}), FeatureView(name="users", entity="user", columns=COLUMNS))

    def push_all() -> None:
        for view in ("payments", "clicks", "users"):
            client.push(view, [event(it, "c") for it in (1, 2, 3)])
        client.push("visits", [{**event(it, "c"), "visit": it + 10} for it in (1, 2, 3)])

    push_all()
    for flags in ([], ["--dry-run"], ["--suppress-pushes"]):
        error = run(
            "feature", "erase", "--entity", "id=1", *flags, on=cluster.nodes[0].endpoint, code=1
        ).stderr
        assert "entity `payments`, entity `user`, stream `visits`" in error
    with pytest.raises(covey.InvalidError, match="no entity `card` has the join keys `id`"):
        client.erase({"card.id": [1]})
    assert [ids(client, it) for it in views] == [[1, 2, 3]] * 5
    for key in ("payments.id=1", "user.id=2", "*.id=3"):
        cluster.cli("feature", "erase", "--entity", key, "--suppress-pushes")
    expected = [[2], [2], [1, 2], [1, 2], [1]]
    assert [ids(client, it) for it in views] == expected
    push_all()
    assert [ids(client, it) for it in views] == expected
    for key in ("payments.id=1", "*.id=3"):
        assert (
            cli(cluster.nodes[0].endpoint, "feature", "suppression", "remove", "--entity", key)["removed"]
            == 1
        )
    push_all()
    assert [ids(client, it) for it in views] == [*[[1, 2, 3]] * 4, [1, 3]]


def test_the_report_of_a_prefixed_id_omits_the_views_of_other_streams(cluster: Cluster) -> None:
    columns, options = [Column("id", "int64")], {"stream": "clicks", "event_key": "id"}
    cluster.client.apply(*stream("clicks"), FeatureView("shop_clicks", "shop", columns, **options))
    cluster.client.push("clicks", [event(1, "c")])
    assert [it for it in cluster.client.erase({"payments.id": [1]}).left if "click" in it] == []
    assert ids(cluster.client, "shop_clicks") == [1]


def test_imports_and_restores_spare_other_streams(cluster: Cluster, tmp_path: Path) -> None:
    with covey.start(tmp_path / "other", timeout=60) as other:
        declare(other)
        for client in (cluster.client, other):
            client.apply(*stream("clicks"))
            client.push("clicks", [event(1, "c")])
        cluster.cli("backup", "create", str(tmp_path / "backup"))
        cluster.client.erase({"payments.id": [1]})
        exported = cluster.client.export_suppression_list(tmp_path / "list")
        run("feature", "suppression", "import", exported, on=other)
        cluster.cli("restore", str(tmp_path / "backup"), "--only", "project/default", "--as", "copy")
        with covey.connect(cluster.nodes[0].endpoint, project="copy") as copy:
            for client in (other, copy):
                assert [ids(client, it) for it in ("payments", "shops", "clicks")] == [[2], [2], [1]]


@pytest.mark.parametrize("key", [{"card": ["gone"]}, {"id": [1]}])
def test_exports_and_partial_restores_carry_erased_events(
    cluster: Cluster, tmp_path: Path, key: dict[str, Any]
) -> None:
    def check(client: covey.Client, view: str = "payments") -> None:
        client.push(
            view, [{"id": it, "amount": 7.0, "event_time": minute(it)} for it in (1, 2, 3)], partial=True
        )
        assert ids(client, view) == [2, 3]

    def restore(on: str, backup: str) -> None:
        run("restore", tmp_path / backup, "--only", "project/default", "--as", backup, on=on)
        again = tmp_path / f"{backup}-{on.rpartition(':')[2]}"
        run("backup", "create", again, on=on)
        run("restore", again, "--project", backup, "--only", "view/payments", "--as", "renamed", on=on)
        with covey.connect(on, project=backup) as copy:
            check(copy)
            check(copy, "renamed")

    endpoint = cluster.nodes[0].endpoint
    cluster.cli("backup", "create", str(tmp_path / "before"))
    cluster.client.erase(key)
    cluster.cli("backup", "create", str(tmp_path / "after"))
    exported = cli(endpoint, "feature", "suppression", "export", tmp_path / "list")
    assert (exported["entries"], exported["erased_events"]) == (1, 1)
    for backup in ("before", "after"):
        restore(endpoint, backup)
        cluster.cli("restore", str(tmp_path / backup), "--only", "view/payments", "--as", backup)
        check(cluster.client, backup)
    with running(tmp_path / "other") as node, node.connect() as other:
        restore(node.endpoint, "after")
        run("feature", "suppression", "import", tmp_path / "list", on=node.endpoint)
        other.apply(Entity("card", {"card": "string"}), *stream("clicks"), *stream("payments"))
        check(other)


def test_a_restore_keeps_an_event_that_had_left_the_erased_entity(cluster: Cluster, tmp_path: Path) -> None:
    cluster.client.push("payments", [{**event(1, None), "created_time": minute(8)}])
    cluster.client.erase({"card": ["gone"]}, suppress_pushes=True)
    cluster.cli("backup", "create", str(tmp_path / "backup"))
    cluster.cli("restore", str(tmp_path / "backup"), "--only", "view/payments", "--as", "copy")
    assert ids(cluster.client, "copy") == ids(cluster.client, "payments") == [1, 2]


def test_a_rebuild_keeps_exactly_the_events_that_survived(cluster: Cluster, tmp_path: Path) -> None:
    cards: dict[int, list[str | None]] = {
        3: ["gone", "other"],
        4: ["other", "gone", "other"],
        5: ["gone", None],
        6: ["other", "gone"],
        7: ["gone", "other", "gone"],
        8: ["other", "gone"],
    }
    rows = [{**event(it, card), "deleted": False} for it, versions in cards.items() for card in versions]
    rows.append({**event(8, None), "deleted": True})
    late = [{"id": it, "amount": 7.0, "event_time": minute(it)} for it in range(1, 9)]
    endpoint = cluster.nodes[0].endpoint
    cluster.client.push("payments", rows)
    cluster.cli("backup", "create", str(tmp_path / "backup"))
    cluster.client.erase({"card": ["gone"]}, suppress_pushes=True)
    exported = cluster.client.export_suppression_list(tmp_path / "list")
    with running(tmp_path / "other") as node, node.connect() as other:
        imported = cli(node.endpoint, "feature", "suppression", "import", exported)
        assert (imported["new_entries"], imported["erased_events_in_file"]) == (1, 4)
        declare(other)
        for client in (cluster.client, other):
            client.push("payments", rows)
            client.push("payments", late, partial=True)
            history = client.history("payments")
            stored = {it["id"]: it["card"] for it in history.arrow.to_pylist()}
            assert stored == {2: "kept", 3: "other", 4: "other", 5: None}
            assert ids(client, "shops") == [2, 3, 4, 5]
    report = cli(endpoint, "restore", tmp_path / "backup", "--only", "view/payments", "--as", "copy")
    assert [report["restored"][0][it] for it in ("erased_entities", "erased_events")] == [None, 7]


def test_a_key_with_a_dot_is_not_a_prefix(cluster: Cluster) -> None:
    client = cluster.client
    client.apply(*stream("dotted", "payments.id", [AMOUNT]))
    client.push("dotted", {"payments.id": [1], "amount": [1.0]}, event_time=START)
    assert client.erase({"payments.id": [1]}).erased == {("rows", "dotted"): 1}
    assert ids(client, "payments") == [1, 2]


@pytest.mark.parametrize("key", [{"card": ["gone"]}, {"id": [1]}])
def test_a_partial_row_does_not_store_an_erased_event(cluster: Cluster, key: dict[str, Any]) -> None:
    client = cluster.client
    late = [
        {"id": it, "amount": 7.0, "event_time": minute(it), "created_time": minute(9)} for it in (1, 2, 3)
    ]
    client.erase(key)
    with pytest.warns(UserWarning, match="suppressed"):
        client.push("payments", late, partial=True)
    assert ids(client, "payments") == [2, 3]
    client.push("payments", [event(1, "gone")])
    client.push("payments", late, partial=True)
    assert client.features("shops", {"shop": ["s"]})["shops__total"].to_pylist() == [14]


def test_other_versions_of_an_erased_event_follow_its_entity(cluster: Cluster) -> None:
    client = cluster.client
    client.apply(*stream("clicks"))
    client.erase({"card": ["gone"]}, suppress_pushes=True)
    later = [{**event(1, card), "created_time": minute(at)} for at, card in ((8, None), (9, "other"))]
    for view in ("payments", "clicks"):
        client.push(view, later)
    assert [ids(client, it) for it in ("payments", "shops", "clicks")] == [[2], [2], [1]]
    cluster.cli("feature", "suppression", "remove", "--entity", "card=gone")
    client.push("payments", [{**event(1, "gone"), "created_time": minute(7)}, *later])
    assert cli(cluster.nodes[0].endpoint, "sql", "select card from payments where id = 1") == [
        {"card": "other"}
    ]


def test_predictions_without_the_key_are_found_through_their_events(cluster: Cluster) -> None:
    client = cluster.client
    client.build_dataset("train", examples(9), service="shops", label="y")
    client.train("train", algorithm="linear_regression", model="m", alias="live")
    client.apply(covey.Deployment(name="m", model="m", alias="live", log_predictions=True))
    client.push("payments", [event(5, "gone")])
    for number, card in ((3, "gone"), (4, "kept")):
        client.predict("m", [event(number, card)], record="payments", request_id=card)
    for number, at in ((1, 1), (2, 2), (5, 6)):
        client.predict("m", {"shop": ["s"]}, ids=[str(number)], as_of=minute(at))
    client.label("m", ["gone", "kept"], [1.0, 2.0])
    spine = covey.Spine(deployment="m", since=START, until=minute(9))
    client.apply(covey.Dataset(name="logged", service="shops", spine=spine))

    planned = client.erase({"card": ["gone"]}, dry_run=True)
    report = client.erase({"card": ["gone"]})
    assert report.erased == planned.erased
    assert [report.erased[it, "m"] for it in ("predictions", "labels", "receipts")] == [2, 1, 1]
    assert any("`m` (1), which have the ID of an erased event" in it for it in report.left)
    assert any("`logged version 1`" in it for it in report.left)
    log = client.prediction_log("m")
    assert sorted(log["id"].to_pylist()) == ["2", "5", "kept"]
    assert not [it for it in log.arrow.column_names if it.startswith("covey")]
    with pytest.raises(covey.Error, match="erased"):
        client.predict("m", [event(3, "gone")], record="payments", request_id="gone")
    assert client.erase({"id": [4]}).erased["predictions", "m"] == 1


def test_builds_without_examples_of_the_entity_continue_in_every_project(cluster: Cluster) -> None:
    client = cluster.client
    client.apply(covey.Project(name="other"))
    with covey.connect(cluster.nodes[0].endpoint, project="other") as other:
        declare(other)
        # Each part is committed separately, so the builds outlast the erasure.
        own, foreign = (
            it.submit_dataset("slow", examples(1_000), service="shops", part_rows=1) for it in (client, other)
        )
        client.erase({"card": ["gone"]})
        for project, job in ((client, own), (other, foreign)):
            project.wait_for_job(job)
            assert len(project.dataset("slow", 1)) == 1_000


def test_commands_name_an_erasure_as_the_cause(cluster: Cluster) -> None:
    client = cluster.client
    client.build_dataset("totals", examples(9), service="shops")
    client.erase({"card": ["gone"]})
    assert (
        "erased since the build"
        in run("dataset", "verify", "totals", on=cluster.nodes[0].endpoint, code=1).stderr
    )
    client.erase({"shop": ["s"]})
    for command in (["dataset", "verify", "totals"], ["sql", "select * from datasets.totals"]):
        assert "held an entity that was erased" in run(*command, on=cluster.nodes[0].endpoint, code=1).stderr
