"""An erasure removes the events that have outlived a retention, but that compactions have yet to drop."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import pandas as pd
import pytest
from support.launcher import Cluster, cli, wait_for

import covey

# They share no substrings, which compression would replace.
PLANE, OLD_MARK, IDLE_MARK = "Kq7ZxW93mVb2", "Hy5TnR81pLc4", "Jd6GsF02wQe8"


def flights():
    """So frequent that blocks hold both expired and retained rows. Only the oldest goes to ATL."""
    now = pd.Timestamp.now("UTC").floor("s")
    rows = pd.DataFrame({"id": range(96), "event_time": pd.date_range(end=now, periods=96, freq="3h")})
    rows = rows.assign(tail="N2", dest="ORD", mark="plain")
    rows.loc[rows["id"] % 3 == 0, ["tail", "mark"]] = [PLANE, OLD_MARK]
    rows.loc[0, ["dest", "mark"]] = ["ATL", IDLE_MARK]
    return rows


def declare(client, retention=None, view_retention=None):
    def view(name, entity, columns, kept):
        return covey.FeatureView(
            name, entity, columns, stream="flights", event_key="id", ttl="1d", retention=kept
        )

    copied = {"id": "int64", "mark": "string"}
    client.apply(
        covey.Entity("flight", {"id": "int64"}),
        covey.Entity("plane", {"tail": "string"}),
        covey.Entity("airport", {"dest": "string"}),
        view("flights", "flight", {"tail": "string", "dest": "string", "mark": "string"}, retention),
        view("planes", "plane", copied, view_retention),
        view("airports", "airport", copied, view_retention),
    )


def stored_secrets(directory):
    found = set()
    for path in directory.rglob("*"):
        with suppress(FileNotFoundError, IsADirectoryError):
            if not path.name.startswith(("MANIFEST", "LOG")):
                found |= {it for it in (PLANE, OLD_MARK, IDLE_MARK) if it.encode() in path.read_bytes()}
    return found


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    with Cluster(tmp_path, nodes=1) as cluster:
        declare(cluster.client)
        yield cluster


@pytest.mark.parametrize("retention", ["5d", None], ids=["stream", "views"])
def test_no_expired_copy_outlasts_an_erasure(cluster: Cluster, tmp_path: Path, retention):
    client, rows = cluster.client, flights()
    client.push("flights", rows)
    declare(client, retention, "5d")
    if retention:
        query = "select id from flights where id = 0"
        wait_for(lambda: cli(cluster.nodes[0].endpoint, "sql", query), lambda it: not it, poll=0.5)

    report = client.erase({"tail": PLANE})
    assert any("expired events" in it for it in report.unsearched) == bool(retention)
    assert not stored_secrets(tmp_path)
    is_retained = rows["event_time"] > pd.Timestamp.now("UTC") - pd.Timedelta(days=5)
    for name in ("flights", "planes", "airports"):
        ids = set(client.history(name)["id"].to_pylist())
        assert ids >= set(rows[is_retained & (rows["tail"] != PLANE)]["id"]), name
        assert ids.isdisjoint(rows[rows["tail"] == PLANE]["id"]), name


def test_an_idle_entity_keeps_no_value_of_an_expired_event(cluster: Cluster):
    client = cluster.client
    client.push("flights", flights())
    query = "select dest from airports where mark is null"
    assert not cli(cluster.nodes[0].endpoint, "sql", query)
    declare(client, "5d", "5d")
    cleared = wait_for(lambda: cli(cluster.nodes[0].endpoint, "sql", query), bool, poll=0.5)
    assert cleared == [{"dest": "ATL"}]


def test_a_key_is_erased_from_views_and_training_sets_after_its_events_have_left_the_stream(
    cluster: Cluster, tmp_path: Path
):
    def apply(retention):
        columns = {"id": "int64", "tail": "string"}
        window = covey.Aggregate("tail", "last_n", "12h", count=3, name="tails")
        arrivals = covey.FeatureView(
            "arrivals", "airport", columns, stream="flights", event_key="id", ttl="1d", retention=retention
        )
        cluster.client.apply(replace(arrivals, aggregates=[window]))
        declare(cluster.client, retention, retention)

    def tails(view):
        return set(cluster.client.history(view)["tail"].to_pylist())

    def listed():
        return set(cluster.client.dataset("recent").to_pandas()["arrivals__tails"].explode().dropna())

    # A block has ten days. That of the plane's only flight also has retained rows.
    today = pd.Timestamp.now("UTC").floor("D")
    days = next(it for it in range(80, 83) if (today.timestamp() // 86_400 - it - 2) % 10 <= 7)
    times = pd.date_range(today - pd.Timedelta(days=days + 2), periods=200, freq="3h")
    rows = pd.DataFrame({"id": range(200), "event_time": times})
    rows = rows.assign(tail="N2", dest="ORD", mark="plain")
    rows.loc[0, "tail"] = PLANE
    rows.loc[rows["id"] % 2 == 1, ["tail", "dest"]] = ["N3", "SFO"]
    apply("87d")
    cluster.client.apply(covey.FeatureService("recent", views=[covey.Selection("arrivals", ["tails"])]))
    cluster.client.push("flights", rows)
    cluster.client.build_dataset("recent", rows[["dest", "event_time"]][2:20:2], service="recent")
    apply(f"{days}d")
    query = "select id from flights where id = 0"
    wait_for(lambda: cli(cluster.nodes[0].endpoint, "sql", query), lambda it: not it, poll=0.5)
    # A start tells the compactions what has expired, and the purge of another plane runs them.
    cluster.restart()
    cluster.client.erase({"tail": "N3"})
    assert PLANE not in tails("flights")
    assert PLANE in tails("arrivals")
    assert PLANE in listed()

    cluster.client.erase({"tail": PLANE}, rewrite_datasets=True)
    assert tails("arrivals") == {"N2"}
    assert listed() == {"N2"}
    assert not stored_secrets(tmp_path)


def test_a_set_without_the_key_is_reported_only_if_its_spine_has_expired(cluster: Cluster):
    client, rows = cluster.client, flights()
    client.push("flights", rows)
    client.apply(covey.FeatureService("marks", views=[covey.Selection("planes", ["mark"])]))
    times = rows["event_time"]
    for name, since, keep in (("old", times[0], []), ("kept", times[0], ["tail"]), ("new", times[80], [])):
        spine = covey.Spine(view="flights", since=since, until=times[95])
        client.apply(covey.Dataset(name, service="marks", spine=spine, keep=keep))
    declare(client, "5d", "5d")

    report = client.erase({"tail": PLANE}, rewrite_datasets=True)
    assert [it.split("`")[1] for it in report.left if "limited retention" in it] == ["old version 2"]
    for name in ("kept", "new"):
        assert OLD_MARK not in client.dataset(name)["planes__mark"].to_pylist()
