"""Windows over joined columns: late changes of the table, definitions in YAML, and a cluster of three."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

import pytest
from support.launcher import Cluster, enable_auth
from support.orders import SMALL, START, new_project

import covey

pytestmark = pytest.mark.filterwarnings("ignore:.*null")

HOUR = timedelta(hours=1)
DEFINITIONS = """
kind: Entity
name: product
join_keys: [{name: item, type: string}]
---
kind: Entity
name: sale
join_keys: [{name: id, type: int64}]
---
kind: Entity
name: department
join_keys: [{name: department, type: string}]
---
kind: FeatureView
name: by_department
entity: department
stream: sales
event_key: id
columns:
  - {name: id, type: int64}
  - {name: sku, type: string}
  - {name: cost, type: float64, nullable: true}
joined:
  - {name: department, view: products, keys: {item: sku}}
  - {name: cost, view: products, keys: {item: sku}, tolerance: 90m}
aggregates:
  - {column: cost, function: sum, period: 1d, time_zone: Europe/Berlin, series: 2, name: cost}
  - {column: "*", function: count, window: 7d, per: {column: sku, values: [tea, "it's"]}}
---
kind: FeatureView
name: sales
entity: sale
stream: sales
event_key: id
columns: [{name: sku, type: string}]
---
kind: FeatureView
name: products
entity: product
columns: [{name: department, type: string}, {name: cost, type: float32}]
---
kind: FeatureService
name: departments
views: [{view: by_department, features: [cost_0, cost_1, count_7d_tea, "count_7d_it's"]}]
"""


@pytest.fixture
def scoped(client):
    with new_project(client)[1] as scoped:
        yield scoped


def sale(number, item):
    return {"id": number, "ts": START + number * HOUR, "item": item, "y": number % 2 == 0}


def product(item, department, hours):
    return {"item": item, "department": department, "since": START + (hours - 0.5) * HOUR}


def counts(events, key):
    return events.training_set([events.by(key).count("7d").alias("it")], label="y")["it"].to_pylist()


def test_an_event_keeps_its_value_after_a_late_change_until_its_key_changes(scoped):
    products = scoped.table(
        "products", [product("tea", "food", 0), product("jam", "food", 0)], key="item", time="since"
    )
    events = scoped.events(
        "sales", [sale(it, "jam" if it % 2 else "tea") for it in range(6)], id="id", time="ts"
    )
    department = events.join(products)["department"]
    assert counts(events, department) == [0, 1, 2, 3, 4, 5]

    with pytest.warns(
        UserWarning, match="keep the values that they have joined to the stored events of `sales`"
    ):
        scoped.table("products", [product("tea", "drink", 1)])
    # These are derived again: for a new label, and for a new column of the view.
    scoped.events("sales", [sale(2, "tea") | {"y": False}, sale(6, "tea"), sale(7, "tea")])
    feature = events.by(department)["item"].n_unique("7d")
    endpoint = (
        events.training_set([feature, events.by(department).count("7d").alias("it")], label="y")
        .train(parameters=SMALL)
        .deploy()
    )

    # Examples read the table as it is now, but the first six events still count as food.
    kept = [0, 1, 0, 3, 0, 5, 0, 1]
    assert counts(events, department) == kept
    assert (
        endpoint.score(sorted(events.history(), key=lambda it: it["id"]), features=True)["it"].to_pylist()
        == kept
    )
    assert counts(events, department.alias("again")) == [0, 1, 0, 2, 1, 3, 2, 3]

    scoped.events("sales", [sale(1, "tea")])
    assert counts(events, department) == [0, 0, 1, 2, 1, 4, 1, 2]


def test_an_erasure_says_how_to_remove_values_that_were_joined_under_another_name(scoped):
    people = scoped.table("people", [{"user": it, "name": it.upper()} for it in ("ann", "bo")], key="user")
    rows = [sale(number, "tea") | {"payee": payee} for number, payee in enumerate(["bo", "ann", "bo"])]
    events = scoped.events("sales", rows, id="id", time="ts")
    previous = events.by("item")[events.join(people, on={"user": "payee"})["name"]].lag(1).alias("it")
    assert events.training_set([previous], label="y")["it"].to_pylist() == [None, "BO", "ANN"]

    report = scoped.erase({"user": "ann"})

    values = "the values of view `people` that windows have joined to events of `sales`"
    assert f"{values}: erase those events by `payee`" in report.left
    scoped.apply(covey.Entity("payee", {"payee": "string"}))
    scoped.erase({"payee": "ann"})
    assert events.training_set([previous], label="y")["it"].to_pylist() == [None, "BO"]


def test_a_table_cannot_lose_a_column_that_is_joined(scoped):
    products = scoped.table("products", [product("tea", "food", 0)], key="item", time="since")
    events = scoped.events("sales", [sale(it, "tea") for it in range(4)], id="id", time="ts")
    events.training_set([events.by()[events.join(products)["department"]].n_unique("7d")], label="y")

    with pytest.raises(covey.StateError, match="is used by view/sales_by_all"):
        products.delete()
    with pytest.raises(
        covey.InvalidError, match=r"joins `department` of view `.*products`, which has no such column"
    ):
        scoped.apply(covey.FeatureView("products", "products", {"other": "string"}))

    events.delete()
    products.delete()
    assert not len(scoped.list("view"))


def test_yaml_declares_joined_columns_calendars_series_and_categories(scoped, tmp_path):
    path = tmp_path / "sales.yaml"
    path.write_text(DEFINITIONS)
    scoped.apply(path)
    assert {it.action for it in scoped.plan(path)} == {"unchanged"}
    # Berlin's day begins at 23:00 UTC.
    midnight = START - HOUR
    for item, cost, at in (("tea", 2.5, midnight - HOUR), ("it's", 4, midnight)):
        row = {"item": item, "department": "food", "cost": cost, "event_time": at, "created_time": at}
        scoped.push("products", [row])
    minutes = [(-30, "tea"), (0, "tea"), (45, "tea"), (45, "it's"), (50, "rye")]
    times = [midnight + timedelta(minutes=it) for it, _ in minutes]
    rows = [
        {"id": number, "sku": sku, "event_time": at, "created_time": at}
        for number, ((_, sku), at) in enumerate(zip(minutes, times, strict=True))
    ]
    scoped.push("sales", rows)

    (found,) = scoped.features("departments", {"department": ["food"]}, as_of=START).to_pylist()

    # The third sale of tea is 105 minutes after its row.
    assert [
        found[f"by_department__{it}"] for it in ("cost_0", "cost_1", "count_7d_tea", "count_7d_it's")
    ] == [6.5, 2.5, 3, 1]


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        ("{item: sku}}", "{name: sku}}", "`keys` must map"),
        ("{item: sku}}", "{item: cost}}", "not a column that the view takes from its stream"),
        ("{name: cost, type: float32}", "{name: cost, type: string}", "which is string, not float64"),
        ("department, view: products", "department, view: sales", "belongs to a stored stream"),
        ("tolerance: 90m", "tolerance: 0s", "no row would be joined"),
        ("Europe/Berlin", "Berlin", "`Berlin` is not an IANA time zone"),
        ("period: 1d", "window: 1d", "need a `period`"),
        ("period: 1d", "period: 1y, lag: 30", "reach back more than 20 years"),
    ],
)
def test_an_invalid_definition_is_rejected_with_its_reason(scoped, tmp_path, old, new, message):
    path = tmp_path / "sales.yaml"
    path.write_text(DEFINITIONS.replace(old, new))

    with pytest.raises(covey.Error, match=message):
        scoped.apply(path)
    assert not len(scoped.list("view"))


def test_joining_a_view_needs_the_permission_to_read_it(tmp_path):
    path = tmp_path / "sales.yaml"
    path.write_text(DEFINITIONS)
    with covey.start(tmp_path / "node") as client:
        client.apply(
            covey.Role(
                "author", [covey.Grant(actions=["alter"], kinds=["entity", "view", "service"], names=["*"])]
            )
        )
        tokens = enable_auth(client.node.endpoint, admin="admin", author="author")
        denied = pytest.raises(covey.PermissionDeniedError, match="joins its column `department`")
        with covey.connect(client.node.endpoint, token=tokens["author"]) as author, denied:
            author.apply(path)


def test_concurrent_writers_on_three_nodes_count_each_event_in_one_department(tmp_path):
    with Cluster(tmp_path, nodes=3) as cluster:
        clients = [covey.connect(it.endpoint, timeout=120) for it in cluster.nodes]
        items = [f"item{it}" for it in range(8)]
        rows = [product(item, "first", 0) for item in items]
        products = clients[0].table("products", rows, key="item", time="since")
        events = clients[0].events("sales", [sale(it, items[0]) for it in range(2)], id="id", time="ts")
        recent = events.join(products, tolerance="3h")["department"].alias("recent")
        data = events.training_set(
            [events.by(events.join(products)["department"]).count("30d"), recent], label="y"
        )
        (view,) = (it["name"] for it in clients[0].list("view") if it["name"].startswith("sales_by"))

        def write(position):
            for turn in range(10):
                if position:
                    rows = [
                        sale(it, items[it % 8]) | {"y": position == 1}
                        for it in range(2 + 10 * turn, 12 + 10 * turn)
                    ]
                    clients[position].push("sales", [it | {"event_time": it["ts"]} for it in rows])
                else:
                    at = START + timedelta(seconds=turn + 1)
                    changes = [
                        {"item": it, "department": f"late{turn}", "event_time": at, "created_time": at}
                        for it in items
                    ]
                    clients[0].push("products", changes, partial=True)

        with ThreadPoolExecutor(3) as pool:
            list(pool.map(write, range(3)))

        assert data["recent"].to_pylist() == ["first", "first"]
        assert sorted(clients[1].history(view)["id"].to_pylist()) == list(range(102))
        found = clients[2].events("sales").training_set([recent], label="y", name="recent")["recent"]
        assert found.to_pylist() == ["first", "late9", "late9", "late9", *[None] * 98]
        for client in clients:
            client.close()
