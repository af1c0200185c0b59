"""An entity's `events` declare what a stream's columns mean, with or without the Python client."""

import pandas as pd
import pytest

import covey
from covey.expressions.declaring import Catalog, apply
from covey.wire import definitions_pb2

pytestmark = pytest.mark.filterwarnings("error::UserWarning")

ENTITY = """
kind: Entity
name: NAME
description: Orders of the shop
join_keys: [{name: id, type: int64}]
events:
  time: ts
  known:
    - {column: refund, at: refunded}
    - {column: bad, after: 36h}
"""
STREAM = """
kind: FeatureView
name: NAME
entity: NAME
stream: NAME
event_key: [id]
columns:
  - {name: ts, type: timestamp}
  - {name: shop, type: string}
  - {name: bad, type: bool, nullable: true}
  - {name: refund, type: int64, nullable: true}
  - {name: refunded, type: timestamp, nullable: true}
---
kind: FeatureService
name: NAME
views: [{view: NAME}]
"""
# For each order, the bad orders and the refunds that were known before it.
EXPECTED = [(0, 0), (0, 1), (1, 3), (2, 7)]


def orders():
    """One order at noon of each day. It is refunded six hours later."""
    times = pd.date_range("2026-01-01 12:00", periods=4, tz="UTC")
    refunds = {"refund": [1, 2, 4, 8], "refunded": times + pd.Timedelta("6h")}
    return pd.DataFrame({"id": [1, 2, 3, 4], "ts": times, "shop": "a", "bad": True, **refunds})


def written(tmp_path, name, *documents):
    path = tmp_path / f"{name}.yaml"
    path.write_text("---".join(documents).replace("NAME", name))
    return path


def windows(client, name):
    events = client.events(name)
    shop = events.by("shop")
    bad = shop.where(events["bad"] == True).count("30d")  # noqa: E712
    features = [bad, shop["refund"].sum("30d").fill_null(0)]
    found = events.training_set(features).arrow.select([it.name for it in features])
    return [tuple(row.values()) for row in found.to_pylist()]


def actions(client, *definitions):
    return {it.action for it in client.plan(*definitions)}


def test_a_stream_from_yaml_hides_late_values_and_opens_as_events(client, tmp_path):
    path = written(tmp_path, "declared", ENTITY, STREAM)
    client.apply(path)
    assert actions(client, path) == {"unchanged"}
    client.push("declared", orders(), time="ts")
    assert windows(client, "declared") == EXPECTED
    assert client.events("declared").known == {"bad": pd.Timedelta("36h"), "refund": "refunded"}

    known = [covey.Known("refund", at="refunded"), covey.Known("bad", after="36h")]
    roles = covey.EventRoles(time="ts", known=known)
    entity = covey.Entity("declared", {"id": "int64"}, description="Orders of the shop", events=roles)
    assert actions(client, entity) == {"unchanged"}
    assert actions(client, written(tmp_path, "declared", client.events("declared").to_yaml())) == {
        "unchanged"
    }


def test_a_new_description_keeps_the_roles_of_generated_events(client):
    known = {"bad": "36h", "refund": "refunded"}
    client.events("described", orders()[:1], id="id", time="ts", known=known)
    client.apply(covey.Entity("described", {"id": "int64"}, description="Orders of the shop"))
    client.push("described", orders(), time="ts")
    assert windows(client, "described") == EXPECTED


def test_a_changed_description_is_adopted_as_release_0_4_sends_it(client):
    client.events("adopted", orders()[:1], id="id", time="ts", known={"bad": "1h"})
    entity = Catalog(client).entities["adopted"]
    entity.description = entity.description.replace("3600000000", "7200000000")
    apply(client, [definitions_pb2.Definition(entity=entity)])
    assert [it.after_micros for it in Catalog(client).entities["adopted"].events.known] == [7_200_000_000]

    entity.events.adopted = False
    with pytest.raises(covey.InvalidError, match=r"events.*differs from .* `description`"):
        apply(client, [definitions_pb2.Definition(entity=entity)])


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        ("column: bad", "column: bda", "`bda` is not a column of the stream"),
        ("at: refunded", "at: shop", "`shop` is string, not a timestamp"),
        ("at: refunded", "at: ts", "`refund` cannot become known at `ts`"),
        ("at: refunded", "at: refunded, after: 1h", "`refund` needs either `after` or `at`"),
        ("column: bad", "column: refund", "`refund` is there twice"),
        ("column: bad", "column: ts", "`ts` is the ID, the time or the arrival"),
        ("time: ts", "id: [shop]", "`shop` is not a join key"),
        ("time: ts", "id: [shop, ts]", "one join key of type string"),
    ],
)
def test_invalid_roles_are_rejected_and_change_nothing(client, tmp_path, old, new, message):
    client.apply(written(tmp_path, "checked", ENTITY, STREAM))
    before = Catalog(client).entities["checked"]
    with pytest.raises(covey.InvalidError, match=message):
        client.apply(written(tmp_path, "checked", ENTITY.replace(old, new)))
    assert Catalog(client).entities["checked"] == before


def test_roles_are_rejected_for_a_view_that_would_ignore_them(client, tmp_path):
    with pytest.raises(covey.InvalidError, match="`plain` is not a stored stream"):
        client.apply(written(tmp_path, "plain", ENTITY, STREAM.replace("stream: NAME\n", "")), atomic=True)


def test_a_new_stream_must_have_the_columns_that_its_entity_names(client, tmp_path):
    client.apply(written(tmp_path, "later", ENTITY))
    with pytest.raises(covey.InvalidError, match="`bad` is not a column of the stream"):
        client.apply(written(tmp_path, "later", STREAM.replace("name: bad", "name: good")))


@pytest.mark.parametrize("time", ["event_time", "ts"])
def test_a_push_with_only_an_event_time_sets_the_time_column(client, time):
    name = f"clock_{time}"
    rows = orders().assign(ts=pd.date_range("2026-01-01 03:00", periods=4, freq="25h", tz="UTC"))
    rows = rows[["id", "ts", "bad"]]
    events = client.events(name, rows[:2].rename(columns={"ts": time}), id="id", time=time)
    client.push(name, rows[2:].rename(columns={"ts": "event_time"}))
    examples = events.training_set([events[time].hour().alias("hour")], label="bad")
    assert sorted(it["hour"] for it in examples.to_pylist()) == [3, 4, 5, 6]
