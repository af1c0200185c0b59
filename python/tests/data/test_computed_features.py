"""Windows over expressions, by computed keys, by row count and with decay equal DuckDB's, on every path."""

from __future__ import annotations

import re
from datetime import timedelta

import pyarrow as pa
import pytest
from support.launcher import run, wait_until
from support.manual import read
from support.orders import BERLIN, SMALL, START, Orders, mode, new_project, window

import covey
from covey.expressions.elements import each

pytestmark = pytest.mark.filterwarnings("ignore:.*null")


def features(e):
    """Each feature with its SQL."""
    user, ts = e.by("user"), e["ts"]
    total, price, item = e["qty"] * e["price"], user["price"], user["item"]
    both = "(@.qty * @.price)"
    sum_ = "coalesce(sum(v), 0)::double"
    month = f"date_trunc('month', @.ts at time zone '{BERLIN}')"
    valid = "case when json_valid(@.details) then @.details end"
    weight = "pow(0.5, age / 21600)"
    counts = "histogram(v)"
    most = f"list_max(map_values({counts}))"
    return [
        (user[total].sum("7d"), window(both, sum_, days=7)),
        (user[e["price"] / e["qty"]].mean("2d"), window("(@.price / nullif(@.qty, 0))", "avg(v)", days=2)),
        (user[total > 50].mean("lifetime"), window(f"({both} > 50)", "avg(v::int)")),
        (user[e["email"].lower()].n_unique("3d"), window("lower(@.email)", "count(distinct v)", days=3)),
        (user[e["price"] ** 3].mean("7d"), window("pow(@.price, 3)", "avg(v)", days=7)),
        (
            user[covey.when(e["qty"] > 1, e["price"], None)].mean("7d"),
            window("(case when @.qty > 1 then @.price end)", "avg(v)", days=7),
        ),
        (user[e["weights"].sum()].sum("7d"), window("list_sum(@.weights)", sum_, days=7)),
        (user[e["weights"][-1]].max("7d"), window("@.weights[-1]", "max(v)", days=7)),
        (
            user[e["details"].json("tips[0]", "int64")].sum("7d"),
            window(f"json_extract_string({valid}, '$.tips[0]')::int", sum_, days=7),
        ),
        (
            e["details"].json("device.os"),
            f"json_extract_string({valid}, '$.device.os')".replace("@", "e"),
        ),
        (
            user.where((e["qty"] > 2) | e["item"].is_in(["jam", "egg"])).count("7d"),
            window("@.id", "count(v)", where="(@.qty > 2 or @.item in ('jam', 'egg'))", days=7),
        ),
        (
            user.where(e["item"].is_null() & (e["price"] > e["qty"]) & (e["qty"] > 0.5)).count("7d"),
            window("@.id", "count(v)", where="@.item is null and @.price > @.qty and @.qty > 0.5", days=7),
        ),
        (
            user.where((ts.hour(BERLIN) < 9) & (e["user"] != "b"))[total].max("7d"),
            window(both, "max(v)", where=f"hour(@.ts at time zone '{BERLIN}') < 9 and @.user != 'b'", days=7),
        ),
        (e.by().count("1d"), window("@.id", "count(v)", keys=(), days=1)),
        (e.by()["item"].top_k(2, "2d")[0], window("@.item", mode(counts, most), keys=(), days=2)),
        (e.by(ts.weekday()).count("lifetime"), window("@.id", "count(v)", keys=["dayofweek(@.ts)"])),
        (
            e.by(e["email"].lower())["price"].mean("7d"),
            window("@.price", "avg(v)", keys=["lower(@.email)"], days=7),
        ),
        (
            e.by("user", ts.truncate("month", BERLIN))[total].sum("lifetime"),
            window(both, sum_, keys=["user", month]),
        ),
        (
            e.by(e["price"] // 25, e["qty"] > 1).count("7d"),
            window("@.id", "count(v)", keys=["floor(@.price / 25)", "(@.qty > 1)"], days=7),
        ),
        (price.mean(5), window("@.price", "avg(v)", last=5)),
        (price.std("2d", last=10), window("@.price", "stddev_samp(v)", days=2, last=10)),
        (price.quantile(0.5, 7), window("@.price", "quantile_disc(v, 0.5)", last=7)),
        (user.count("1d", last=3), window("@.id", "count(v)", days=1, last=3)),
        (item.n_unique(6), window("@.item", "count(distinct v)", last=6)),
        (user[total].max(100), window(both, "max(v)", last=100)),
        (price.trend(8), window("@.price", "case when count(v) > 1 then regr_slope(v, -n) end", last=8)),
        (price.lag(1), window("@.price", "arg_min(v, n)")),
        (item.lag(3), window("@.item", "max(v) filter (n = 3)")),
        (item.last("1d"), window("@.item", "arg_min(v, n)", days=1)),
        (item.first(), window("@.item", "arg_max(v, n)")),
        (item.first_n(3)[2], window("@.item", "list(v order by n desc)[3]")),
        (
            item.last_n_unique(3)[-1],
            window(
                "@.item",
                "list_filter(list(v order by n), lambda x, i: list_position(list(v order by n), x) = i)"
                "[:3][-1]",
            ),
        ),
        (price.last_n(4, "7d").mean(), window("@.price", "avg(v)", days=7, last=4)),
        (item.last_n(4).min(), window("@.item", "min(v)", last=4)),
        (item.mode("7d"), window("@.item", mode(counts, most), days=7)),
        (item.top_share("7d"), window("@.item", f"{most} / count(v)", days=7)),
        (price.decayed_sum("6h"), window("@.price", f"coalesce(sum(v * {weight}), 0)", days=8)),
        (
            user[total].decayed_mean("6h", "3d"),
            window(both, f"sum(v * {weight}) / sum({weight})", days=3),
        ),
    ]


@pytest.fixture
def scoped(client):
    with new_project(client)[1] as scoped:
        yield scoped


def assert_matches(orders, events, examples, served, database=None):
    database = database or orders.database()
    for feature, sql in features(events):
        found = database.sql(f"select id, {sql} from orders e where replaced is null").fetchall()
        assert len({it for _, it in found}) > 2, feature
        expected = {key: pytest.approx(it, rel=1e-9) if isinstance(it, float) else it for key, it in found}
        values = {row["id"]: row[feature.name] for row in examples}
        assert values == expected, feature
        assert {row["id"]: row[feature.name] for row in served} == values, feature


@pytest.mark.filterwarnings("ignore::covey.LeakWarning")
def test_features_match_duckdb_online_in_training_sets_and_after_a_restore(client, shell, tmp_path):
    orders = Orders()
    project, scoped = new_project(client)
    with scoped:
        events = orders.store(scoped, lambda events: [it for it, _ in features(events)[::2]])
        data = events.training_set([it for it, _ in features(events)], label="y")
        endpoint = data.train(parameters=SMALL).deploy()
        served = endpoint.score(events.history(), features=True).to_pylist()
        assert_matches(orders, events, data, served)

        (tmp_path / "all.yaml").write_text(endpoint.to_yaml())
        assert [it.kind for it in scoped.plan(tmp_path / "all.yaml") if it.action != "unchanged"] == [
            "Training"
        ]
    shell.environment["COVEY_ENDPOINT"] = client.node.endpoint
    shell.run(f"covey backup create backups && covey restore backups --only project/{project} --as restored")
    with covey.connect(client.node.endpoint, project="restored", timeout=120) as restored:
        copy = restored.events("orders")
        assert_matches(orders, copy, copy.training_set([it for it, _ in features(copy)], label="y"), served)


def simple(client, name="orders"):
    times = [START + timedelta(hours=12 * it) for it in range(8)]
    columns = {"user": "aabbaabb", "qty": range(8), "email": ["A@x.org", "a@X.org"] * 4}
    rows = pa.table({"id": range(8), "ts": times, **{name: list(it) for name, it in columns.items()}})
    return client.events(name, rows.append_column("y", [[True, False] * 4]), id="id", time="ts")


def column(events, feature, **arguments):
    return events.training_set([feature.alias("it")], label="y", **arguments)["it"].to_pylist()


def test_an_event_whose_time_is_corrected_leaves_its_former_key(scoped):
    events = simple(scoped)
    daily = events.by(events["ts"].truncate("day")).count("lifetime")
    assert column(events, daily) == [0, 1] * 4

    rows = events.history().to_pylist()
    rows[0]["ts"] += timedelta(days=1, hours=1)
    scoped.events("orders", rows, replace=True)

    assert column(events, daily) == [0, 0, 1, 2, 0, 1, 0, 1]


def test_a_key_survives_more_corrections_than_an_event_keeps(scoped):
    events = simple(scoped)
    same_hour = events.by(events["ts"].hour()).count("lifetime")
    column(events, same_hour)
    later = START + timedelta(days=30, hours=5)
    scoped.push(
        "orders", [{"id": 0, "event_time": later + timedelta(days=it), "y": None} for it in range(200)]
    )

    scoped.push("orders", [{"id": 8, "event_time": START + timedelta(days=240), "y": True}])

    # The events 2, 4 and 6 are still at midnight. The group's leader delivers a dropped version later.
    wait_until(lambda: column(events, same_hour)[-1] == 3)


def test_tables_and_other_streams_are_joined_by_an_expression(scoped):
    events, logins = simple(scoped), simple(scoped, "logins")
    people = scoped.table("people", [{"email": "a@x.org", "age": 41}], key="email")

    assert column(events, events.join(people, on=events["email"].lower())["age"]) == [41] * 8
    assert column(events, events.join(logins.by(logins["email"].lower())).count("7d")) == list(range(8))
    assert column(events, events.join(logins.by()).count("1d")) == [0, 1, 2, 2, 2, 2, 2, 2]


def test_rules_and_logged_predictions_use_computed_keys(client):
    events = simple(client)
    same_email = events.by(events["email"].lower())
    model = events.training_set([events["qty"], events["email"]], label="y").train(parameters=SMALL)
    endpoint = model.deploy(rules={"BUSY": same_email.count("7d") > 8})

    for number, expected in ((8, []), (9, ["BUSY"])):
        event = {"id": number, "ts": START + timedelta(days=4, hours=number), "qty": 1, "email": "A@X.ORG"}
        assert endpoint.score(event, record=True)["reasons"].to_pylist() == [expected]

    events.training_set([same_email["qty"].sum(3).alias("it")], label="y", name="later")
    client.prediction_log(endpoint.name, flush=True)
    flags = ["--service", "later", "--spine-deployment", endpoint.name, "--recompute"]
    run("dataset", "build", "logged", *flags, on=client)
    assert client.dataset("logged")["it"].to_pylist() == [5 + 6 + 7, 6 + 7 + 1]


def test_a_value_that_overflows_is_null_and_its_event_still_counts(scoped):
    events = simple(scoped)
    user = events.by("user")
    huge = (events["qty"] * 100).exp()
    data = events.training_set([user[huge].count("7d"), user[huge].std("7d"), user.count("7d")], label="y")

    assert data[user[huge].count("7d").name].to_pylist() == [0, 1, 0, 1, 2, 2, 2, 2]
    assert data[user.count("7d").name].to_pylist() == [0, 1, 0, 1, 2, 3, 2, 3]


@pytest.mark.parametrize("seconds", [1, 2, 9, 10, 119, 120, 3_600, 86_400 * 200])
def test_every_half_life_has_a_default_window(scoped, seconds):
    rows = [{"id": it, "ts": START + timedelta(seconds=it), "qty": 8, "y": it > 0} for it in range(2)]
    events = scoped.events("orders", rows, id="id", time="ts")

    values = column(events, events.by()["qty"].decayed_sum(f"{seconds}s"))

    assert values == [0, pytest.approx(8 * 0.5 ** (1 / seconds))]


VIEW = """
kind: Entity
name: domain
join_keys: [{{name: domain, type: string}}]
---
kind: FeatureView
name: by_domain
entity: domain
stream: orders
event_key: id
columns:
  - {{name: id, type: int64}}
  - {{name: email, type: string, nullable: true}}
  - {{name: qty, type: int64, nullable: true}}
  - {{name: twice, type: {kind}, nullable: true}}
computed:
  - {{name: domain, expression: "lower(split_part(email, '@', 2))"}}
  - {{name: twice, expression: "{twice}"}}
aggregates:
  - {{column: twice, function: sum, window: lifetime, last: 3}}
  - {{column: qty, function: decayed_sum, half_life: 12h, window: 30d}}
---
kind: FeatureService
name: domains
views: [{{view: by_domain, features: [twice_sum_last3_lifetime, qty_decayed_sum_12h_30d]}}]
request: [{{name: email, type: string}}]
transformations:
  - {{name: domain, expression: "{key}"}}
"""


def apply(client, path, kind="int64", twice="2 * qty", key="lower(split_part(email, '@', 2))"):
    path.write_text(VIEW.format(kind=kind, twice=twice, key=key))
    client.apply(path)


def test_yaml_declares_the_same_and_keeps_stored_expressions(scoped, tmp_path):
    simple(scoped)
    path = tmp_path / "view.yaml"
    apply(scoped, path)
    at = START + timedelta(days=4)

    [row] = scoped.features("domains", [{"email": "new@X.Org", "domain": "other"}], time=at).to_pylist()

    assert row["by_domain__twice_sum_last3_lifetime"] == 2 * (5 + 6 + 7)
    assert row["by_domain__qty_decayed_sum_12h_30d"] == pytest.approx(
        sum(it / 2 ** (8 - it) for it in range(8))
    )
    for change, reason in [
        ({"twice": "3 * qty"}, "the stored values of `twice` come from `2 * qty`, which cannot change"),
        ({"kind": "float64"}, "`2 * qty` is int64, but `twice` is declared as float64"),
        ({"twice": "2 * price"}, "`price` is not a column of the view"),
        ({"twice": "length(domain)"}, "`domain` is computed itself"),
        ({"key": "length(email)"}, "it is int64, but the join key `domain` is string"),
        ({"key": "cast(by_domain__qty_decayed_sum_12h_30d > 1 as string)"}, "can read only request features"),
    ]:
        with pytest.raises(covey.InvalidError) as error:
            apply(scoped, path, **change)
        assert reason in str(error.value)
    with pytest.raises(covey.InvalidError, match="view `by_domain` computes the join keys `domain`"):
        scoped.erase({"domain": "x.org"})


def test_every_expression_of_the_cookbook_has_values(scoped):
    rows = [it | {"fraud": it["y"], "device": {"os": it["email"]}} for it in Orders().first]
    catalog = [
        {"item": item, "since": START - timedelta(days=n), "cost": n / 2, "embedding": [1.0, float(n)]}
        | {"department": "food" if n % 2 else "other"}
        for n, item in enumerate(["tea", "jam", "egg", "oil", "rye"], start=1)
    ]
    products = scoped.table("products", catalog, key="item", time="since", types={"embedding": "vector(2)"})
    orders = scoped.events("orders", rows, id="id", time="ts")
    people = scoped.table("people", [{"email": "ann@x.org", "age": 41}], key="email")
    names = {"orders": orders, "user": orders.by("user"), "ts": orders["ts"], "people": people}
    names |= {"covey": covey, "products": products, "product": orders.join(products)}
    names["total"] = orders["qty"] * orders["price"]
    page = read("docs/guides/feature-cookbook.md").replace("\\|", "|")
    cells = [it for line in page.splitlines() if line.startswith("|") for it in re.findall("`(.*?)`", line)]
    codes = [f'user["price"]{it}' if it.startswith(".") else it for it in cells if "(" in it or "[" in it]
    assert len(codes) > 30

    expressions = [eval(it, names) for it in codes]  # noqa: S307 (the manual's own text)
    data = orders.training_set(expressions, label="y")

    for code, expression in zip(codes, expressions, strict=True):
        values = {str(value) for it in each(expression) for value in data[it.name].to_pylist()}
        assert len(values) > 1, code


def test_only_a_derived_view_computes_columns(scoped):
    columns = [covey.Column("qty", "int64"), covey.Column("twice", "int64", nullable=True)]
    view = covey.FeatureView("plain", "user", columns, computed={"twice": "2 * qty"})
    with pytest.raises(covey.InvalidError, match="plain` is not derived from a stored stream"):
        scoped.apply([covey.Entity("user", {"user": "string"}), view])


@pytest.mark.parametrize(
    ("build", "reason"),
    [
        (lambda e: e.by("user")[e.by("user").count("1d")], "a window cannot aggregate"),
        (lambda e: e.by(e["qty"] / 2), "is of type float64, but a key is a string or an integer"),
        (lambda e: e.by("user")["qty"].mean(101), "`window` is 101"),
        (lambda e: e.by("user")["qty"].mean(3, last=2), "`window` is 3 and `last` 2"),
        (lambda e: e.by("user")["qty"].trend("7d"), "`trend` has no number of events"),
        (lambda e: e.by("user")["email"].last_n(3).sum(), "pass a list of numbers"),
        (lambda e: column(e, e.by("user")[e["y"] & (e["qty"] > 1)].mean("7d")), "reads the labels"),
        (lambda e: column(e, e.by(e["y"]).count("7d")), "label"),
        (lambda e: column(e, e["email"].json("a..b")), "is not a JSON path"),
        (lambda e: column(e, e.by("user")["qty"].decayed_sum("1h", "90d")), "longer than 256 half-lives"),
    ],
)
def test_a_mistake_is_rejected_with_its_reason(scoped, build, reason):
    with pytest.raises(covey.Error, match=reason):
        build(simple(scoped))
