"""Builds random expressions together with their SQL, and compares Covey's values with DuckDB's.

`COVEY_EXPRESSION_SEEDS` sets the number of seeds.
"""

from __future__ import annotations

import operator
import os
from datetime import timedelta
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

import duckdb
import numpy as np
import pyarrow as pa
import pytest
from support.launcher import run
from support.orders import new_project

import covey

START, MINUTE, HOUR, DAY = 1_767_225_600, 60, 3_600, 86_400
EVENTS, STORED, FEATURES = 120, 80, 40
# Each window's length and documented step, in seconds.
WINDOWS = {
    "7min": (420, 30),
    "1h": (HOUR, 300),
    "6h": (6 * HOUR, 300),
    "1D": (DAY, HOUR),
    "2w": (14 * DAY, DAY),
}
FUNCTIONS = {
    "count": "count(v)",
    "sum": "coalesce(sum(v), 0)::double",
    "mean": "sum(v)::double / nullif(count(v), 0)",
    "min": "min(v)::double",
    "max": "max(v)::double",
    "n_unique": "count(distinct v)",
    "first": "arg_min(v, s)",
    "last": "arg_max(v, s)::double",
    "time_since_last": "min(age)::double",
    "time_since_first": "max(age)::double",
}
# Their last digits differ between systems, so they are not operands of comparisons.
ROUNDED = {
    "std": "stddev_samp(v)",
    "var": "var_samp(v)",
    "skew": "case when min(v) < max(v) then skewness(v) end",
    "kurtosis": "case when min(v) < max(v) then kurtosis(v) end",
}
# The start of the period with the time `@`, as a local time, for each length and anchor.
PERIODS = {
    ("6h", None): ("time_bucket(interval 6 hours, @)", "6 hours"),
    ("1d", "2026-01-01 05:00"): ("(date_trunc('day', @ - interval 5 hours) + interval 5 hours)", "1 day"),
    ("1w", None): ("date_trunc('week', @)", "7 days"),
    ("1mo", "2020-01-03"): ("(date_trunc('month', @ - interval 2 days) + interval 2 days)", "1 month"),
}
# The functions that can be limited to the latest values.
COUNTED = ("count", "sum", "mean", "min", "max", "n_unique", "std", "var", "skew", "kurtosis")
WEIGHT = "pow(0.5, age / 7200)"
DECAYED = {
    "decayed_sum": f"coalesce(sum(v * {WEIGHT}), 0)",
    "decayed_mean": f"sum(v * {WEIGHT}) / sum({WEIGHT})",
}
ARITHMETIC = {
    "+": operator.add,
    "-": operator.sub,
    "*": operator.mul,
    "/": operator.truediv,
    "%": operator.mod,
}
COMPARISONS: dict[str, Any] = {
    "<": operator.lt,
    "<=": operator.le,
    ">": operator.gt,
    ">=": operator.ge,
    "=": operator.eq,
    "!=": operator.ne,
}


class Pair(NamedTuple):
    """An expression or a constant, and its SQL for the event `e`."""

    value: Any
    sql: str


def random_events(random: Random) -> pa.Table:
    """Events with nulls, and with times that tie and fall on window boundaries."""
    rows: list[dict[str, Any]] = []
    second = START
    for number in range(EVENTS):
        gap = random.choice([0, 30, MINUTE, 5 * MINUTE, HOUR, 5 * HOUR]) if rows else MINUTE
        second += gap
        if gap:
            # Simultaneous events have no order, so they share the values that `first` and `last` return.
            amount = random.choice([None, *(random.randint(-40, 400) / 4 for _ in range(5))])
            numbers = {
                "Amount": amount,
                "units": random.choice([None, 0, 1, 2, -3]),
                "loss": random.randrange(4),
                "shop": random.randrange(3),
            }
        keys = {"card": random.choice([*"aaabbc", None])}
        times = {"ts": second, "settled": second + random.choice([0, MINUTE, HOUR, DAY])}
        rows.append(
            {"id": number, "channel": random.choice(["web", "it's", None]), **keys, **times, **numbers}
        )
    table = pa.Table.from_pylist(rows)
    return table.cast(
        pa.schema(it.with_type(pa.timestamp("s")) if it.name in times else it for it in table.schema)
    )


def rate(column: str, event: str, shop: str = "") -> str:
    """SQL for a column of the table `rates`, as of an event."""
    rows = f"rates where store = {shop or event + '.shop'} and since < {event}.ts"
    return f"(select arg_max({column}, since) from {rows})"


class Generator:
    def __init__(self, random: Random, events: covey.Events, rates: covey.Table) -> None:
        self.random, self.events, self.rates = random, events, rates
        self.joined = events.join(rates, on="shop")

    def keys(self) -> list[Pair]:
        """Keys, with `@` for their event in SQL."""
        events = self.events
        card, shop = Pair("card", "@.card"), Pair("shop", "@.shop")
        weekday = Pair(events["ts"].weekday(), "dayofweek(@.ts)")
        is_web = Pair(events["channel"] == "web", "(@.channel = 'web')")
        tier = Pair(self.joined["tier"], rate("tier", "@"))
        return self.random.choice([[card], [shop], [shop, card], [], [shop, weekday], [is_web], [tier]])

    def filter(self) -> Pair:
        """A condition on the earlier event `p`."""
        events, choice = self.events, self.random.choice
        name, value, sql = choice(
            [
                ("channel", "it's", "'it''s'"),
                ("Amount", 40.5, "40.5"),
                ("units", -3, "-3"),
                ("Amount", events["units"], "p.units"),
            ]
        )
        symbol = choice(list(COMPARISONS))
        test = Pair(COMPARISONS[symbol](events[name], value), f"(p.{name} {symbol} {sql})")
        either = Pair(test.value | events["units"].is_null(), f"({test.sql} or p.units is null)")
        joined = Pair(self.joined["rate"] * 20 < events["Amount"], f"({rate('rate', 'p')} * 20 < p.Amount)")
        return choice([test, test, either, joined, Pair(~test.value, f"(not {test.sql})")])

    def period(self) -> Pair:
        """A window on a calendar, with its condition on the earlier event `p`."""
        choice = self.random.choice
        (length, anchor), (start, interval) = choice(list(PERIODS.items()))
        zone, count, lag = (
            choice(["Asia/Kolkata", "America/New_York"]),
            choice([1, 1, 2]),
            choice([0, 0, 1, 2]),
        )
        own, current = (start.replace("@", f"timezone('{zone}', timezone('UTC', {it}.ts))") for it in "pe")
        first, last = (f"{current} - {it} * interval '{interval}'" for it in (lag + count - 1, lag))
        period = covey.Period(length, time_zone=zone, anchor=anchor, count=count, lag=lag)
        return Pair(period, f"{own} between {first} and {last}")

    def window(self, functions: dict[str, str]) -> Pair:
        events, choice = self.events, self.random.choice
        keys = self.keys()
        group = events.by(*(it.value for it in keys))
        tests = ["p.ts < e.ts", *(f"{it.sql.replace('@', 'p')} = {it.sql.replace('@', 'e')}" for it in keys)]
        for _ in range(choice([0, 0, 1, 2])):
            condition = self.filter()
            group = group.where(condition.value)
            tests.append(condition.sql)
        method = choice(list(functions))
        window, offset = choice([*WINDOWS, "1D" if method in DECAYED else "lifetime"]), 0
        if method not in DECAYED and self.random.random() < 0.25:
            window, within = self.period()
            tests.append(within)
        elif window != "lifetime":
            (length, step), offset = WINDOWS[window], choice([0, 0, HOUR if window != "2w" else DAY])
            tests.append(f"epoch(p.ts) >= floor((epoch(e.ts) - {length + offset}) / {step}) * {step}")
            tests += [f"epoch(p.ts) < floor((epoch(e.ts) - {offset}) / {step}) * {step}"] if offset else []
        columns = [Pair(it, f"p.{it}") for it in ("Amount", "units", "loss")]
        columns.append(Pair(events["Amount"] * events["units"], "(p.Amount * p.units)"))
        columns.append(Pair(events["units"].fill_null(9), "coalesce(p.units, 9)"))
        columns.append(Pair(self.joined["rate"], rate("rate", "p")))
        column = choice(columns)
        column = choice([column, Pair("id", "p.id")]) if hasattr(group, method) else column
        tests += [f"{column.sql} is not null", "p.settled < e.ts" if column.sql == "p.loss" else "true"]
        options: dict[str, Any] = {"window": window, "offset": timedelta(seconds=offset)}
        options |= {"half_life": "2h"} if method in DECAYED else {}
        options |= {"last": choice([None, 1, 3, 20])} if method in COUNTED else {}
        where = f"{' and '.join(tests)} order by p.ts desc limit {options.get('last') or EVENTS}"
        rows = f"select {column.sql} v, p.ts s, epoch(e.ts) - epoch(p.ts) age from events p where {where}"
        has_keys = " and ".join(["true", *(f"{it.sql.replace('@', 'e')} is not null" for it in keys)])
        function = getattr(group if column.sql == "p.id" else group[column.value], method)
        sql = f"(case when {has_keys} then (select {functions[method]} from ({rows})) end)"
        return Pair(function(**options), sql)

    def leaf(self) -> Pair:
        events = self.events
        of_card = "from events p where p.card = e.card and p.ts < e.ts"
        card = events.by("card")
        first_shop = f"(select p.shop {of_card} order by p.ts limit 1)"
        hours = [f"count(*) filter (date_diff('hour', p.ts, e.ts) = {it})" for it in range(3)]
        channels = [f"count(*) filter (p.channel = {it})" for it in ("'web'", "'it''s'")]
        others = [
            Pair(events["Amount"], "e.Amount"),
            Pair(events["units"], "e.units"),
            Pair(events["ts"].hour(), "hour(e.ts)"),
            Pair(events["ts"].weekday(), "dayofweek(e.ts)"),
            Pair(self.joined["rate"], rate("rate", "e")),
            Pair(
                events.join(self.rates, on=card["shop"].first_n(2))["rate"][0], rate("rate", "e", first_shop)
            ),
            Pair(
                card.count(covey.Period("1h")).series(3).max(),
                f"(select greatest({', '.join(hours)}) {of_card} having e.card is not null)",
            ),
            Pair(
                card.count("lifetime").per("channel", ["web", "it's"]).min(),
                f"(select least({', '.join(channels)}) {of_card} having e.card is not null)",
            ),
        ]
        return self.window(FUNCTIONS) if self.random.random() < 0.7 else self.random.choice(others)

    def operands(self, depth: int) -> list[Pair]:
        constants = [Pair(2, "2"), Pair(-1, "(-1)"), Pair(0.25, "0.25::double")]
        other = self.random.choice(constants) if self.random.random() < 0.3 else self.number(depth)
        return self.random.sample([self.number(depth), other], 2)

    def number(self, depth: int) -> Pair:
        kind = self.random.choice([*ARITHMETIC, "unary", "bounded", "when", "leaf"]) if depth else "leaf"
        if kind == "leaf":
            return self.leaf()
        if kind == "unary":
            value, sql = self.number(depth - 1)
            filled = Pair(value.fill_null(7), f"coalesce({sql}, 7)")
            signed = [Pair(-value, f"(- {sql})"), Pair(abs(value), f"abs({sql})")]
            whole = [Pair(getattr(value, it)(), f"{it}({sql})") for it in ("floor", "ceil", "round")]
            return self.random.choice([*signed, *whole, filled])
        left, right = self.operands(depth - 1)
        if kind == "bounded":
            return self.bounded(left, right)
        if kind == "when":
            test = self.condition(depth - 1)
            sql = f"(case when {test.sql} then {left.sql} else {right.sql} end)"
            return Pair(covey.when(test.value, left.value, right.value), sql)
        second = f"nullif({right.sql}, 0)" if kind in "/%" else right.sql
        return Pair(ARITHMETIC[kind](left.value, right.value), f"({left.sql} {kind} {second})")

    def bounded(self, left: Pair, right: Pair) -> Pair:
        both = f"{left.sql}, {right.sql}"
        # Is null if either is.
        zero = f"0 * {left.sql} * {right.sql}"
        options = [
            Pair(np.maximum(left.value, right.value), f"(greatest({both}) + {zero})"),
            Pair(np.minimum(left.value, right.value), f"(least({both}) + {zero})"),
            Pair(left.value // right.value, f"floor({left.sql} / nullif({right.sql}, 0))"),
        ]
        if isinstance(left.value, covey.Expression):
            options.append(Pair(left.value.clip(upper=right.value), f"(least({both}) + 0 * {left.sql})"))
        return self.random.choice(options)

    def condition(self, depth: int) -> Pair:
        if depth:
            left, right = self.condition(depth - 1), self.condition(depth - 1)
            both = Pair(left.value & ~right.value, f"({left.sql} and not {right.sql})")
            return self.random.choice([both, Pair(left.value | right.value, f"({left.sql} or {right.sql})")])
        symbol = self.random.choice([*COMPARISONS, "is null", "in (0, 2)"])
        if symbol not in COMPARISONS:
            value, sql = self.leaf()
            return Pair(value.is_null() if symbol == "is null" else value.is_in([0, 2]), f"({sql} {symbol})")
        left, right = self.operands(0)
        return Pair(COMPARISONS[symbol](left.value, right.value), f"({left.sql} {symbol} {right.sql})")

    def feature(self) -> Pair:
        kind = self.random.randrange(8)
        if kind == 0:
            value, sql = self.leaf()
            return Pair(value.log(), f"ln(nullif(greatest({sql}, 0), 0))")
        if kind == 1:
            return self.window(ROUNDED | DECAYED)
        return self.condition(kind - 2) if kind < 4 else self.number(self.random.randrange(3))


@pytest.mark.filterwarnings("ignore:.*null")
@pytest.mark.parametrize("seed", range(int(os.environ.get("COVEY_EXPRESSION_SEEDS", "2"))))
def test_random_expressions_match_duckdb_online_and_offline(
    client: covey.Client, seed: int, tmp_path: Path
) -> None:
    project, scoped = new_project(client)
    with scoped:
        check_expressions(scoped, client.node.endpoint, project, seed, tmp_path)


def check_expressions(client: covey.Client, address: str, project: str, seed: int, directory: Path) -> None:
    """Checks served values and training sets, also after a restore and an erasure."""
    random = Random(seed)  # noqa: S311 (test data)
    rows = random_events(random)
    changes = pa.array([START, START + DAY, START + 2 * DAY], pa.timestamp("s"))
    rates = pa.table({"store": [0, 1, 0], "since": changes, "rate": [0.5, 2.0, 4.0], "tier": [*"xxy"]})
    events = client.events(f"events{seed}", rows[:STORED], id="id", time="ts", known={"loss": "settled"})
    generator = Generator(random, events, client.table("rates", rates, key="store", time="since"))
    state = random.getstate()
    pairs = [generator.feature() for _ in range(FEATURES)]
    # This makes cards an entity that can be erased.
    events.training_set([events.by("card").count("1h")], name="cards")
    features, rule = [it.value for it in pairs], generator.condition(1)

    model = events.training_set(features, label="loss").train(parameters={"n_estimators": 1})
    endpoint = model.deploy(rules={"RULE": rule.value})
    online = endpoint.score(rows[:STORED], features=True).to_pylist()
    for start in range(STORED, EVENTS, 5):
        event = rows.slice(start, 1)
        online += endpoint.score(event.drop_columns(["loss", "settled"]), record=True, features=True)
        endpoint.label(event)
        online += endpoint.score(rows.slice(start + 1, 4), record=True, features=True)
    offline = sorted(events.training_set(features, label="loss"), key=lambda it: it["id"])

    run("backup", "create", str(directory), on=address)
    run("restore", str(directory), "--only", f"project/{project}", "--as", f"copy{seed}", on=address)
    with covey.connect(address, project=f"copy{seed}", timeout=120) as copy:
        recreated = Generator(Random(), copy.events(events.name), copy.table("rates"))  # noqa: S311 (test data)
        recreated.random.setstate(state)
        same = [recreated.feature().value for _ in range(FEATURES)]
        restored = sorted(recreated.events.training_set(same, label="loss"), key=lambda it: it["id"])
    client.erase({"card": ["b"]})
    remaining = sorted(events.training_set(features, label="loss"), key=lambda it: it["id"])

    with duckdb.connect(config={"threads": 1}) as database:
        database.from_arrow(rows).create("events")
        database.from_arrow(rates).create("rates")

        def expected(pair: Pair) -> list[Any]:
            found = database.sql(f"select {pair.sql} from events e order by id").fetchall()
            return [pytest.approx(it, rel=1e-9, abs=1e-9) if isinstance(it, float) else it for (it,) in found]

        for pair in pairs:
            served = [row[pair.value.name] for row in online]
            assert served == expected(pair), pair
            assert served == [row[pair.value.name] for row in offline], pair
            assert served == [row[pair.value.name] for row in restored], pair
        assert [row["reasons"] for row in online] == [["RULE"] if it else [] for it in expected(rule)]

        database.sql("delete from events where card = 'b'")
        for pair in pairs:
            assert [row[pair.value.name] for row in remaining] == expected(pair), pair
