"""Seeded random partial pushes to a real node, compared with a model that replays a list of writes."""

from __future__ import annotations

import random
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import datetime, timedelta, timezone
from typing import Any

import pyarrow as pa
import pytest
from support.launcher import cli, connect_in, start_in
from support.manual import Shell

import covey
from covey import Aggregate, Column
from covey.features.store import Pushed

COLUMNS = ("a", "b", "c")
USERS = range(4)
# Every row is older than this many minutes, and within the windows.
END = 2_000
START = datetime.now(timezone.utc).replace(second=0, microsecond=0) - timedelta(minutes=END)
TTL_MINUTES = 90
USER = covey.Entity(name="user", join_keys={"id": "int64"})

Values = dict[str, int | None]


def at(minute: int) -> datetime:
    return START + timedelta(minutes=minute)


@dataclass(frozen=True)
class Write:
    """A pushed row. Times are in minutes."""

    user: int
    event: int
    created: int
    order: int
    values: Values
    is_deletion: bool


@dataclass(frozen=True)
class Model:
    """The writes to a view, each of which has its own timestamps."""

    name: str
    has_event_key: bool
    ttl: int | None
    writes: list[Write]

    def rows(self, user: int, minute: int, *, ttl: int | None = None) -> list[tuple[int, Values]]:
        """The user's rows that are known at a minute, oldest first. Kept values expire after `ttl`."""
        known = [it for it in self.writes if it.user == user and it.created < minute]
        if self.has_event_key:
            orders: dict[int, tuple[int, Values]] = {}
            for it in sorted(known, key=lambda it: it.created):
                previous = orders.pop(it.order, (0, dict.fromkeys(COLUMNS)))[1]
                if not it.is_deletion:
                    orders[it.order] = (it.event, previous | it.values)
            return sorted(orders.values(), key=lambda row: row[0])
        return [
            (it.event, newest(known, it.event, it.event, ttl))
            for it in sorted(known, key=lambda it: it.event)
        ]

    def features(self, user: int, minute: int) -> list[int | None]:
        """The columns, and the sum and count of `a`."""
        known = [it for it in self.writes if it.user == user and it.created < minute]
        if self.has_event_key:
            rows = self.rows(user, minute)
            is_fresh = rows and (self.ttl is None or minute - rows[-1][0] <= self.ttl)
            values = rows[-1][1] if is_fresh else dict.fromkeys(COLUMNS)
            amounts = [row["a"] for _, row in rows]
        else:
            values = newest(known, minute, minute, self.ttl)
            amounts = [it.values.get("a") for it in known]
        counted = [amount for amount in amounts if amount is not None]
        return [*values.values(), sum(counted), len(counted)]


def newest(writes: list[Write], until: int, now: int, ttl: int | None) -> Values:
    """Each column's last value up to an event time, unless it has expired."""
    values: Values = dict.fromkeys(COLUMNS)
    for it in sorted((it for it in writes if it.event <= until), key=lambda it: it.event):
        values |= it.values if ttl is None or now - it.event <= ttl else dict.fromkeys(it.values)
    return values


def random_pushes(seed: int, *, has_event_key: bool) -> list[list[Write]]:
    """Pushes in random order. Some are large enough for blocks and tiles, and some rows are created late."""
    rng = random.Random(seed)  # noqa: S311 (a reproducible history)
    events, late = rng.sample(range(0, 1_600, 2), 800), set(range(1, END - 1, 2))
    pushes = []
    for size in rng.choices([1, 3, 10, 70], weights=[4, 4, 2, 1], k=24):
        sent, push = rng.sample(COLUMNS, rng.choice([1, 1, 2, 3])), []
        for _ in range(min(size, len(events))):
            event = created = events.pop()
            if has_event_key or rng.random() < 0.3:
                created = rng.choice(sorted(it for it in late if it > event)[:100])
                late.remove(created)
            values = {name: None if rng.random() < 0.15 else rng.randrange(1, 1_000) for name in sent}
            is_deletion = has_event_key and rng.random() < 0.08
            push.append(Write(rng.choice(USERS), event, created, rng.randrange(4), values, is_deletion))
        pushes.append(push)
    return [push for push in pushes if push]


def declare(client: covey.Client, model: Model) -> None:
    columns = [Column(name, "int64", nullable=True) for name in COLUMNS]
    client.apply(
        USER,
        covey.FeatureView(
            name=model.name,
            entity="user",
            columns=[*columns, Column("order_id", "int64")] if model.has_event_key else columns,
            event_key=["order_id"] if model.has_event_key else [],
            ttl=f"{model.ttl}m" if model.ttl else None,
            aggregates=[Aggregate("a", "sum", "7d"), Aggregate("a", "count", "7d")],
        ),
        covey.FeatureService(
            name=model.name, views=[covey.Selection(model.name, [*COLUMNS, "a_sum_7d", "a_count_7d"])]
        ),
        covey.FeatureService(name=f"{model.name}_columns", views=[covey.Selection(model.name, COLUMNS)]),
    )


def send(client: covey.Client, model: Model, writes: list[Write]) -> Pushed:
    table: dict[str, Any] = {
        "id": [it.user for it in writes],
        "event_time": [at(it.event) for it in writes],
        "created_time": [at(it.created) for it in writes],
    }
    table |= {name: pa.array([it.values[name] for it in writes], pa.int64()) for name in writes[0].values}
    if model.has_event_key:
        table |= {"order_id": [it.order for it in writes], "deleted": [it.is_deletion for it in writes]}
    return client.push(model.name, pa.table(table), partial=len(writes[0].values) < len(COLUMNS), strict=True)


def vectors(frame: Any, view: str) -> list[list[int | None]]:
    """The features of a view by row, with 0 for an empty sum."""
    table = pa.table(frame)
    names = [name for name in table.column_names if name.startswith(f"{view}__")]
    return [[row[name] or 0 if "sum" in name else row[name] for name in names] for row in table.to_pylist()]


def check_reads(client: covey.Client, model: Model) -> None:
    """Compares online reads, and point-in-time reads of many times at once and of single ones."""
    edges = [(it.user, minute) for it in model.writes for minute in (it.created, it.created + 1)]
    for service, width in ((model.name, 5), (f"{model.name}_columns", 3)):
        online = vectors(client.features(service, {"id": list(USERS)}), model.name)
        assert online == [model.features(user, END)[:width] for user in USERS]
        for reads in (edges, *([edge] for edge in edges[::15])):
            users, times = [user for user, _ in reads], [at(minute) for _, minute in reads]
            found = vectors(client.features(service, {"id": users}, as_of=times), model.name)
            assert found == [model.features(user, minute)[:width] for user, minute in reads]


def check_sql(client: covey.Client, model: Model) -> None:
    def query(table: str) -> list[Values]:
        rows = cli(client, "sql", f"select a, b, c from {table} order by id, event_time")
        return [{name: row[name] for name in COLUMNS} for row in rows]

    assert query(model.name) == [rows[-1][1] for user in USERS if (rows := model.rows(user, END))]
    history = [values for user in USERS for _, values in model.rows(user, END, ttl=model.ttl)]
    assert query(f"history.{model.name}") == history


def build_training_set(client: covey.Client, model: Model) -> None:
    """Builds and compares a training set with an example for each user every seven minutes."""
    examples, name = [(user, minute) for minute in range(0, END, 7) for user in USERS], f"{model.name}_set"
    spine = covey.Spine(view=name, since=at(0), until=at(END))
    client.apply(covey.FeatureView(name=name, entity="user", columns=[Column("label", "bool")]))
    client.push(name, [{"id": user, "event_time": at(minute), "label": True} for user, minute in examples])
    client.apply(covey.Dataset(name=name, service=model.name, label="label", spine=spine))
    assert vectors(client.dataset(name), model.name) == [model.features(*example) for example in examples]


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[covey.Client]:
    with covey.start(tmp_path_factory.mktemp("partial") / "node", timeout=60) as client:
        yield client


@pytest.mark.parametrize("has_event_key", [False, True])
@pytest.mark.parametrize(("seed", "ttl"), [(1, None), (2, TTL_MINUTES), (3, None)])
def test_every_read_equals_the_model(
    node: covey.Client, seed: int, ttl: int | None, *, has_event_key: bool
) -> None:
    model = Model(f"v{seed}_{int(has_event_key)}", has_event_key, ttl, [])
    pushes = random_pushes(seed, has_event_key=has_event_key)
    declare(node, model)
    for half in (pushes[::2], pushes[1::2]):
        with ThreadPoolExecutor(4) as pool:
            results = list(pool.map(lambda writes: send(node, model, writes), half))
        assert [it.accepted for it in results] == [len(writes) for writes in half]
        model.writes.extend(it for writes in half for it in writes)
        check_reads(node, model)
        if len(model.writes) < sum(map(len, pushes)):
            build_training_set(node, model)
    assert [send(node, model, writes).present for writes in pushes] == [len(writes) for writes in pushes]
    check_reads(node, model)
    check_sql(node, model)
    # The later pushes have not changed the earlier training set.
    cli(node, "dataset", "verify", f"{model.name}_set")


def test_the_history_survives_a_split_a_backup_and_a_restore(shell: Shell) -> None:
    models = [
        Model("plain", has_event_key=False, ttl=None, writes=[]),
        Model("keyed", has_event_key=True, ttl=None, writes=[]),
    ]

    def push_third(client: covey.Client, third: int) -> None:
        for model in models:
            for writes in random_pushes(4, has_event_key=model.has_event_key)[third::3]:
                send(client, model, writes)
                model.writes.extend(writes)
            check_reads(client, model)

    shell.run("covey init --data-dir n1 --groups 1")
    start_in(shell, 1)
    with connect_in(shell, 1) as client:
        for model in models:
            declare(client, model)
        push_third(client, 0)
        client.split_namespace("default", 2)
        push_third(client, 1)
    shell.run("covey backup create backups")
    shell.run("covey restore backups --data-dir n2")
    start_in(shell, 2)
    with connect_in(shell, 2) as client:
        push_third(client, 2)
