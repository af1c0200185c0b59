"""Feature patterns from public benchmarks, products and competitions equal DuckDB's, online and offline."""

from __future__ import annotations

from datetime import datetime, timedelta, timezone
from random import Random

import numpy as np
import pyarrow as pa
import pytest
from support.orders import BERLIN, SMALL, START, Orders, mode, new_project, window

import covey

pytestmark = pytest.mark.filterwarnings("ignore:.*null", "ignore::covey.LeakWarning")

PATTERN_COUNT = 55
# These need a job outside Covey, or a step of a deployment.
NOT_DIRECT = {
    36: "aggregate of a time-bounded join of two streams",
    41: "window that closes after inactivity",
    51: "Python function",
    52: "label mean of nearest neighbors",
    53: "external service call",
    54: "popularity rank",
    55: "item co-occurrence",
}
ITEMS = ("tea", "jam", "egg", "oil")
SUM = "coalesce(sum(v), 0)::double"


class Shop(Orders):
    """The orders, with tables whose rows change while they arrive, and a second stream."""

    def __init__(self):
        super().__init__()
        random = Random(7)  # noqa: S311 (test data)

        def vector():
            return [random.randint(1, 16) / 4 for _ in range(3)]

        for row in self.first + self.corrections:
            row["referrer"] = random.choice([*"abc", None])
            row["device"] = random.choice(
                [{"screen": {"width": random.randint(3, 9)}}, {"screen": None}, None]
            )
        self.products = [
            {
                "item": item,
                "since": START + timedelta(days=day, hours=position),
                "department": random.choice(["food", "drink", "home"]),
                "cost": random.randint(1, 40) / 4,
                "taste": vector(),
            }
            for position, item in enumerate(ITEMS)
            for day in (0, 3, 7)
        ]
        self.people = [
            {
                "user": user,
                "born": datetime(year, 5, 1, tzinfo=timezone.utc),
                "age": 2026 - year,
                "city": city,
                "likes": vector(),
            }
            for user, year, city in (("a", 1961, "Oslo"), ("b", 1990, "Rome"), ("c", 2003, "Lima"))
        ]
        places = {"Oslo": (59.9, 10.7), "Rome": (41.9, 12.5), "Lima": (-12.0, -77.0)}
        self.cities = [{"city": name, "lat": lat, "lon": lon} for name, (lat, lon) in places.items()]
        self.plans = [
            {"item": item, "day": day, "planned": random.randint(1, 99)}
            for item in ITEMS
            for day in range(1, 32)
        ]
        self.logins = [
            {"id": it, "ts": START + timedelta(minutes=173 * it + 1, seconds=5), "user": random.choice("abc")}
            for it in range(90)
        ]

    def store(self, client):
        client.table("products", self.products, key="item", time="since", types={"taste": "vector(3)"})
        client.table("people", self.people, key="user", types={"likes": "vector(3)"})
        client.table("cities", self.cities, key="city")
        client.table("plans", self.plans, key=["item", "day"])
        client.events("logins", self.logins, id="id", time="ts")
        events = super().store(client, lambda events: [it for it, _ in patterns(events)[::2]])
        # A producer sends some rows twice.
        client.events("orders", self.corrections[:5])
        return events

    def database(self):
        database = super().database()
        for name in ("products", "people", "cities", "plans", "logins"):
            database.from_arrow(pa.Table.from_pylist(getattr(self, name))).create(name)
        columns = ", ".join(f"{product(it, 'e.item')} as {it}" for it in ("department", "cost", "taste"))
        database.sql(f"create or replace table orders as select *, {columns} from orders e")
        return database


def product(column, item, condition="true"):
    """SQL for a product's column as of the order `e`."""
    rows = f"products where item = {item} and since < e.ts and {condition}"
    return f"(select arg_max({column}, since) from {rows})"


def person(column, user="e.user"):
    return f"(select {column} from people where people.user = {user})"


def place(column, user):
    return f"(select radians({column}) from cities where city = {person('city', user)})"


def earlier(value, function, days, offset, **arguments):
    """SQL for a window that ends some days before the order."""
    end = f"@.ts < date_trunc('hour', e.ts - interval {offset} days)" if offset else "true"
    return window(value, function, days=days + offset, where=end, **arguments)


def local(unit, time="e.ts"):
    return f"date_trunc('{unit}', {time} at time zone '{BERLIN}')"


def distance(e, people, cities):
    """The great-circle angle between the cities of the user and the referrer."""
    one, other = (e.join(cities, on=e.join(people, on=it)["city"]) for it in ("user", "referrer"))
    lats = [np.radians(it["lat"]) for it in (one, other)]
    across = np.sin(np.radians(one["lon"] - other["lon"]) / 2) ** 2
    feature = 2 * np.arcsin(
        (np.sin((lats[0] - lats[1]) / 2) ** 2 + lats[0].cos() * lats[1].cos() * across).sqrt()
    )
    lat1, lon1, lat2, lon2 = (place(it, user) for user in ("e.user", "e.referrer") for it in ("lat", "lon"))
    haversine = (
        f"pow(sin(({lat1} - {lat2}) / 2), 2) + cos({lat1}) * cos({lat2}) * pow(sin(({lon1} - {lon2}) / 2), 2)"
    )
    return feature, f"2 * asin(sqrt({haversine}))"


def by_number(e):
    """The features of each pattern, with their SQL."""
    client, ts = e.client, e["ts"]
    products, people, cities, plans = map(client.table, ("products", "people", "cities", "plans"))
    user, article, buyer = e.by("user"), e.join(products), e.join(people)
    price, item, total = user["price"], user["item"], e["qty"] * e["price"]
    recent = e.join(products, on=item.last_n(3))
    previous = window("@.item", "arg_min(v, n)")
    listed = [window("@.item", f"max(v) filter (n = {it})") for it in (1, 2, 3)]
    similarities = ", ".join(f"list_dot_product({product('taste', it)}, e.taste)" for it in listed)
    daily = [earlier("@.price", SUM, 1, it) for it in range(4)]
    counts = "histogram(v)"
    most = f"list_max(map_values({counts}))"
    since = "date_trunc('hour', e.ts - interval 1 day)"
    logins = f"(select count(*) from logins l where l.user = e.user and l.ts < e.ts and l.ts >= {since})"
    of_previous = window("@.qty", SUM, keys=(), where="@.item = e.previous")
    taste = [f"avg(v[{it}])::float::double" for it in (1, 2, 3)]
    valid = "case when json_valid(e.details) then e.details end"
    weeks = {"time_zone": BERLIN}
    return {
        1: [
            (user.count("1d"), window("@.id", "count(v)", days=1)),
            (price.sum("2d"), window("@.price", SUM, days=2)),
        ],
        2: [(price.std("7d"), window("@.price", "stddev_samp(v)", days=7))],
        3: [(price.sum("lifetime"), window("@.price", SUM))],
        4: [(item.n_unique("1d"), window("@.item", "count(distinct v)", days=1))],
        5: [(price.quantile(0.5, "7d"), window("@.price", "quantile_disc(v, 0.5)", days=7))],
        6: [(item.last_n(3)[1], listed[1])],
        7: [(user.where(e["qty"] > 1).count("2d"), window("@.id", "count(v)", where="@.qty > 1", days=2))],
        8: [(user["y"].mean("3d", offset="1d"), earlier("@.y", "avg(v::int)", 3, 1))],
        9: [(user["qty"].sum("1d", offset="2d"), earlier("@.qty", SUM, 1, 2))],
        10: [(user.time_since_last(), window("@.id", "min(age)"))],
        11: [(e.by("user", "item").count("7d"), window("@.id", "count(v)", keys=("user", "item"), days=7))],
        12: [(e.by("item").count("lifetime"), window("@.id", "count(v)", keys=["item"]))],
        13: [(e["price"] / price.mean("7d"), f"e.price / {window('@.price', 'avg(v)', days=7)}")],
        14: [(total, "e.qty * e.price")],
        15: [(ts.weekday(BERLIN), f"dayofweek(e.ts at time zone '{BERLIN}')")],
        16: [((ts - buyer["born"]) / 86_400, f"(epoch(e.ts) - epoch({person('born')})) / 86400")],
        17: [distance(e, people, cities)],
        18: [(e["email"].split_part("@", -1).concat(e["item"]), "split_part(e.email, '@', -1) || e.item")],
        19: [(buyer["likes"].dot(article["taste"]), f"list_dot_product({person('likes')}, e.taste)")],
        20: [
            (
                e.join(products, tolerance="2d")["cost"],
                product("cost", "e.item", "since >= e.ts - interval 2 days"),
            )
        ],
        21: [
            (
                buyer["age"] - e.join(people, on="referrer")["age"],
                f"{person('age')} - {person('age', 'e.referrer')}",
            )
        ],
        22: [
            (
                e.join(cities, on=buyer["city"])["lat"] * article["cost"],
                f"degrees({place('lat', 'e.user')}) * e.cost",
            )
        ],
        23: [
            (
                e.join(e.by("item"), on=item.last())["qty"].sum("lifetime"),
                f"case when e.previous is not null then {of_previous} end",
            )
        ],
        24: [
            (
                e.join(plans, on={"day": ts.day()})["planned"],
                "(select planned from plans where item = e.item and plans.day = day(e.ts))",
            )
        ],
        25: [
            (
                e.join(client.events("logins").by("user")).count("1d"),
                f"case when e.user is not null then {logins} end",
            )
        ],
        26: [(article["cost"], "e.cost")],
        27: [(e.by().count("lifetime"), window("@.id", "count(v)", keys=()))],
        28: [(user.count("lifetime"), window("@.id", "count(distinct v)"))],
        29: [(user[total].sum("7d"), window("(@.qty * @.price)", SUM, days=7))],
        30: [
            (
                e.by(e["email"].lower()).count("2d"),
                window("@.id", "count(v)", keys=["lower(@.email)"], days=2),
            )
        ],
        31: [
            (
                user.where(e["item"].is_in(["jam", "egg"]) | (ts.weekday() == 0)).count("7d"),
                window("@.id", "count(v)", where="(@.item in ('jam', 'egg') or dayofweek(@.ts) = 0)", days=7),
            )
        ],
        32: [
            (
                price.mean(covey.Period("1mo", **weeks)),
                window("@.price", "avg(v)", where=f"{local('month', '@.ts')} = {local('month')}"),
            ),
            (price.sum("mtd"), window("@.price", SUM, where="month(@.ts) = month(e.ts)")),
            (
                user.count(covey.Period("1w", **weeks, lag=1)),
                window(
                    "@.id", "count(v)", where=f"{local('week', '@.ts')} = {local('week')} - interval 7 days"
                ),
            ),
            (
                price.std(covey.Period("1d", **weeks, count=2, lag=1)),
                window(
                    "@.price",
                    "stddev_samp(v)",
                    where=f"date_diff('day', {local('day', '@.ts')}, {local('day')}) in (1, 2)",
                ),
            ),
        ],
        33: [
            (price.skew("7d"), window("@.price", "skewness(v)", days=7)),
            (price.kurtosis(20), window("@.price", "kurtosis(v)", last=20)),
        ],
        34: [
            (
                e.by(article["department"]).count("2d"),
                window("@.id", "count(v)", keys=["department"], days=2),
            ),
            (
                e.by("user", article["department"])[total].mean(5),
                window("(@.qty * @.price)", "avg(v)", keys=["user", "department"], last=5),
            ),
        ],
        35: [
            (
                e.by("item")[buyer["age"]].mean("7d"),
                window(person("age", "@.user"), "avg(v)", keys=["item"], days=7),
            ),
            (
                user.where(article["department"] != "home")[e["price"] - article["cost"]].sum("7d"),
                window("(@.price - @.cost)", SUM, where="@.department != 'home'", days=7),
            ),
        ],
        37: [(price.mean(5), window("@.price", "avg(v)", last=5))],
        38: [
            (price.trend(8), window("@.price", "case when count(v) > 1 then regr_slope(v, -n) end", last=8))
        ],
        39: [(price.first_n(3)[2], window("@.price", "list(v order by n desc)[3]"))],
        40: [(item.mode("2d"), window("@.item", mode(counts, most), days=2))],
        42: [(price.sum("1d").series(4).max(), f"greatest({', '.join(daily)})")],
        43: [
            (recent["taste"].dot(article["taste"]).mean(), f"list_avg([{similarities}])"),
            (recent["cost"][0], product("cost", previous)),
        ],
        44: [(price.sum("1d").series(4)[it], daily[it]) for it in (0, 3)],
        45: [(user[e["weights"].sum()].sum("7d"), window("list_sum(@.weights)", SUM, days=7))],
        46: [
            (
                price.sum("7d").per("item", ["tea", None])[0],
                window("@.price", SUM, where="@.item = 'tea'", days=7),
            ),
            (
                price.sum("7d").per("item", ["tea", None])[1],
                window("@.price", SUM, where="@.item is null", days=7),
            ),
            (
                user.count("2d").per(article["department"], ["food"])[0],
                window("@.id", "count(v)", where="@.department = 'food'", days=2),
            ),
        ],
        47: [
            (e["details"].json("tips[0]", "int64"), f"json_extract_string({valid}, '$.tips[0]')::int"),
            (user["device.screen.width"].max(3), window("@.device.screen.width", "max(v)", last=3)),
        ],
        48: [(item.top_share("7d"), window("@.item", f"{most} / count(v)", days=7))],
        49: [
            (
                price.decayed_sum("6h"),
                window("@.price", "coalesce(sum(v * pow(0.5, age / 21600)), 0)", days=8),
            )
        ],
        50: [
            (
                user[article["taste"]].mean(extent).dot(buyer["likes"]),
                " + ".join(
                    f"{window('@.taste', mean, **bound)} * {person('likes')}[{it + 1}]"
                    for it, mean in enumerate(taste)
                ),
            )
            for extent, bound in (("7d", {"days": 7}), (4, {"last": 4}))
        ],
    }


def patterns(events):
    """Each feature, named after its pattern, with its SQL."""
    numbered = ((number, *each) for number, listed in by_number(events).items() for each in enumerate(listed))
    return [(feature.alias(f"p{number}_{position}"), sql) for number, position, (feature, sql) in numbered]


def assert_matches(database, events, *results):
    examples = (
        f"(select *, {window('@.item', 'arg_min(v, n)')} as previous from orders e where replaced is null)"
    )
    for feature, sql in patterns(events):
        found = database.sql(f"select id, {sql} from {examples} e").fetchall()
        assert len({it for _, it in found}) > 2, feature
        # A dot product is computed in float32.
        error = 1e-6 if feature.name.startswith("p50") else 1e-9
        expected = {
            key: pytest.approx(it, rel=error, abs=1e-9) if isinstance(it, float) else it for key, it in found
        }
        for rows in results:
            assert {row["id"]: row[feature.name] for row in rows} == expected, feature


def test_at_least_46_patterns_match_duckdb_online_in_a_training_set_and_after_a_restore(
    client, shell, tmp_path
):
    shop = Shop()
    database = shop.database()
    project, scoped = new_project(client)
    with scoped:
        events = shop.store(scoped)
        direct = by_number(events).keys()
        assert sorted([*direct, *NOT_DIRECT]) == list(range(1, PATTERN_COUNT + 1))
        assert len(direct) >= 46

        data = events.training_set([it for it, _ in patterns(events)], label="y")
        endpoint = data.train(parameters=SMALL).deploy()
        served = endpoint.score(events.history(), features=True).to_pylist()
        assert_matches(database, events, data.to_pylist(), served)

        (tmp_path / "all.yaml").write_text(endpoint.to_yaml())
        assert [it.kind for it in scoped.plan(tmp_path / "all.yaml") if it.action != "unchanged"] == [
            "Training"
        ]
    shell.environment["COVEY_ENDPOINT"] = client.node.endpoint
    output = shell.run(
        f"covey backup create backups && covey restore backups --only project/{project} --as restored 2>&1"
    )
    assert "not restored: view" not in output
    with covey.connect(client.node.endpoint, project="restored", timeout=120) as restored:
        with covey.connect(client.node.endpoint, project=project) as original:
            assert restored.list("view")["name"] == original.list("view")["name"]
        copy = restored.events("orders")
        assert_matches(
            database, copy, copy.training_set([it for it, _ in patterns(copy)], label="y").to_pylist()
        )
