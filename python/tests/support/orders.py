"""Orders with late, corrected and deleted events, and DuckDB queries for their windows."""

from __future__ import annotations

import json
import uuid
from datetime import datetime, timedelta, timezone
from random import Random

import duckdb
import pyarrow as pa

import covey

# The orders span the end of a month, and the start of summer time in Berlin.
START = datetime(2026, 3, 24, tzinfo=timezone.utc)
BERLIN = "Europe/Berlin"
SMALL = {"n_estimators": 1}


def order(random, number, time):
    details = {"device": {"os": random.choice(["ios", "web", None])}, "tips": [random.randrange(5)]}
    return {
        "id": number,
        "ts": time,
        "received": time + timedelta(hours=random.choice([0, 0, 0, 30])),
        "user": random.choice([*"aaabbc", None]),
        "email": random.choice(["Ann@x.org", "ann@X.org", "bo@y.org", None]),
        "item": random.choice(["tea", "tea", "jam", "egg", "oil", "rye", None]),
        "qty": random.choice([1, 1, 2, 3, 0, None]),
        "price": random.choice([None, *(random.randint(1, 400) / 4 for _ in range(6))]),
        "weights": [random.randint(1, 9) / 2 for _ in range(random.randrange(4))],
        "details": random.choice([json.dumps(details), json.dumps(details), "{broken", None]),
        "y": random.random() < 0.5,
    }


class Orders:
    """Orders of which some are late. Some are then corrected, with another key or time, and some deleted."""

    def __init__(self):
        random = Random(5)  # noqa: S311 (test data)
        # One burst gives the busy user and the totals tiles.
        gaps = [random.choice([7, 50, 300]) if not 60 < it < 150 else 1 for it in range(220)]
        times = [START + timedelta(minutes=sum(gaps[: it + 1])) for it in range(len(gaps))]
        self.first = [order(random, number, time) for number, time in enumerate(times)]
        self.corrections = []
        for old in self.first[5::9]:
            new = order(random, old["id"], old["ts"])
            self.corrections.append(new | {"received": old["received"] + timedelta(hours=40)})
        self.deleted = list(range(3, 220, 23))

    def store(self, client, early):
        events = client.events("orders", self.first, id="id", time="ts", arrived="received")
        # These views exist before the changes, and the others are filled afterwards.
        events.training_set(early(events), label="y", name="early")
        client.events("orders", self.corrections)
        events.remove(self.deleted)
        return events

    def database(self):
        database = duckdb.connect(config={"threads": 1})
        database.sql("set timezone = 'UTC'")
        rows = [it for it in self.first + self.corrections if it["id"] not in self.deleted]
        database.from_arrow(pa.Table.from_pylist(rows)).create("versions")
        replaced = "lead(received) over (partition by id order by received)"
        database.sql(f"create table orders as select *, {replaced} replaced from versions")
        return database


def window(value, function, *, keys=("user",), where="true", days=None, last=None):
    """SQL for a function of `v`, `age` and `n`, over the versions that the order `e` knew. `@` is a row."""
    tests = [
        "p.ts < e.ts and p.received < e.ts and not coalesce(p.replaced < e.ts, false)",
        where.replace("@", "p"),
        f"{value} is not null".replace("@", "p"),
    ]
    keys = [it if "@" in it else f'@."{it}"' for it in keys]
    tests += [f"{it.replace('@', 'p')} = {it.replace('@', 'e')}" for it in keys]
    tests += [f"p.ts >= date_trunc('hour', e.ts - interval {days} days)"] if days else []
    rank = "row_number() over (order by p.ts desc)"
    columns = f"{value.replace('@', 'p')} v, epoch(e.ts) - epoch(p.ts) age, {rank} n"
    rows = f"select {columns} from orders p where {' and '.join(tests)}"
    has_keys = " and ".join([*(f"{it.replace('@', 'e')} is not null" for it in keys), "true"])
    return f"(case when {has_keys} then (select {function} from ({rows}) where n <= {last or 9_999}) end)"


def mode(counts, most):
    return f"list_min([it.key for it in map_entries({counts}) if it.value = {most}])"


def new_project(client):
    name = f"p{uuid.uuid4().hex[:8]}"
    client.apply(covey.Project(name=name))
    return name, covey.connect(client.node.endpoint, project=name, timeout=120)
