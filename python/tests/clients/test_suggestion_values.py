"""A search ranks the values that DuckDB computes, and that a node returns for the expressions."""

from __future__ import annotations

from collections.abc import Iterable

import duckdb
import numpy as np
import pandas as pd
import pytest

import covey
from covey.expressions.declaring import run
from covey.suggestions.budget import Budget
from covey.suggestions.candidates import Calendar, Candidate, Contrast, Evaluator, Own, Window, to_expression
from covey.suggestions.history import History
from covey.suggestions.options import Options, Stream
from covey.suggestions.reading import read_history
from covey.suggestions.roles import assign_roles
from covey.suggestions.space import WINDOWS, Space
from covey.suggestions.windows import NotReproducibleError
from covey.transport import api, effects
from covey.wire import features_pb2 as features

EVENTS = 300
START = pd.Timestamp("2025-01-01")
TYPES = {
    "card": "string",
    "shop": "int64",
    "amount": "float64",
    "channel": "string",
    "fee": "float64",
    "fraud": "bool",
}
CARD = ("card",)
FUNCTIONS = {
    "count": "count({})",
    "sum": "coalesce(sum({}::decimal(38, 2)), 0)",
    "mean": "avg({}::decimal(38, 2))",
    "min": "min({})",
    "max": "max({})",
    "n_unique": "count(distinct {})",
    "last": "arg_max({}, (b.ts, b.created_time))",
    "time_since_last": "epoch(a.ts) - epoch(max(b.ts))",
    "time_since_first": "epoch(a.ts) - epoch(min(b.ts))",
}
AGGREGATES = [
    *((it, "amount") for it in ("count", "sum", "mean", "min", "max")),
    *(("mean", "fraud"), ("last", "fee"), ("n_unique", "channel"), ("count", "channel")),
    *(("time_since_last", None), ("time_since_first", None)),
]
CANDIDATES: list[Candidate] = [
    *(Window(CARD, "count", it) for it in WINDOWS),
    *(
        Window(keys, function, window, column)
        for keys, window in ((CARD, "1h"), (CARD, "lifetime"), (("shop", "card"), "14d"))
        for function, column in AGGREGATES
    ),
    Window(CARD, "count", "3d", "channel", "it's web"),
    Window(CARD, "count", "3d", "shop", 0),
    Window(CARD, "sum", "3d", "fee", factor="shop"),
    Window(CARD, "mean", "lifetime", "fee", last=3),
    Window(("shop", "card"), "mean", "lifetime", "fee", last=20),
    Contrast(Own("amount"), "/", Window(CARD, "sum", "1h", "amount")),
    Contrast(Window(CARD, "count", "1h"), "/", Window(CARD, "count", "1d")),
    Contrast(Window(CARD, "count", "1d"), "-", Window(CARD, "count", "1d", "fraud")),
    Contrast(Own("amount"), "-", Own("shop")),
    Calendar("hour"),
    Calendar("weekday"),
]


@pytest.fixture(scope="module")
def versions() -> pd.DataFrame:
    """Events with ties, nulls and outliers, that arrive late, change keys and times, and are deleted."""
    random, size = np.random.default_rng(1), 2 * EVENTS
    days = random.choice([0, 1, 3, 4, 14, 15, 31], size)
    times = START + pd.to_timedelta(days * 86_400 + random.integers(0, 60, size) * 150, "s")
    is_later = np.arange(size) >= EVENTS
    rows = pd.DataFrame(
        {
            "id": np.where(is_later, random.integers(0, EVENTS, size), np.arange(size)),
            "ts": times,
            "card": random.choice(["a", "b", ""], size),
            "shop": pd.array(random.integers(0, 3, size)),
            "amount": np.where(random.random(size) < 0.01, 1e18, random.normal(20, 30, size).round(2)),
            "channel": random.choice(["it's web", "atm", "till"], size),
            "fraud": pd.array(random.random(size) < 0.3),
            "created_time": times
            + pd.to_timedelta(random.choice([150, 300, 3_600, 86_400], size) * is_later, "s"),
            "deleted": is_later & (random.random(size) < 0.2),
        }
    )
    rows["fee"] = rows.groupby(["ts", "created_time"]).ngroup() * 37.0 % 101
    for column in TYPES:
        rows[column] = rows[column].mask(random.random(size) < 0.1)
    return rows.drop_duplicates(["id", "created_time"])


@pytest.fixture(scope="module")
def events(client: covey.Client, versions: pd.DataFrame) -> covey.Events:
    stream = client.events("messy", versions[:EVENTS][["id", "ts", *TYPES]], id="id", time="ts")
    client.push("messy", versions[EVENTS:].assign(event_time=versions["ts"]), strict=True)
    return stream


def read(events: covey.Events, options: Options) -> History:
    history = run(events.client, read_history(events.name, options, Budget(3_600, lambda *_: None)))
    assert history is not None
    return history


def evaluator(events: covey.Events, options: Options) -> Evaluator:
    """Evaluates the current events from `since` on, by ID."""
    history = read(events, options)
    return Evaluator(
        history, np.flatnonzero(history.is_current & history.exists & (history.time >= (options.since or 0)))
    )


def sql(candidate: Candidate) -> str:
    if isinstance(candidate, Own):
        return f"a.{candidate.column}::double"
    if isinstance(candidate, Calendar):
        return f"{candidate.field}(a.ts)"
    if isinstance(candidate, Contrast):
        left, right = sql(candidate.left), sql(candidate.right)
        return f"{left} / nullif({right}, 0)" if candidate.operator == "/" else f"{left} - {right}"
    tests = [f"a.{key} = b.{key}" for key in candidate.keys]
    if candidate.window != "lifetime":
        length = pd.Timedelta(candidate.window.replace("d", "D")).total_seconds()
        step = 300 if length < 12 * 3_600 else 3_600 if length < 12 * 86_400 else 86_400
        tests.append(f"epoch(b.ts) >= floor((epoch(a.ts) - {length}) / {step}) * {step}")
    if candidate.equals is not None:
        tests.append(f"b.{candidate.column} = $${candidate.equals}$$")
    value = f"(b.{candidate.column} * b.{candidate.factor})" if candidate.factor else None
    aggregate = FUNCTIONS[candidate.function].format(value or f"b.{candidate.column or 'id'}")
    if candidate.last:
        tests.append(f"b.{candidate.column} is not null")
        latest = f"list(b.{candidate.column} order by b.ts desc, b.created_time desc)"
        aggregate = f"list_avg({latest}[:{candidate.last}])"
    has_keys = " and ".join(f"a.{key} is not null" for key in candidate.keys)
    query = f"select {aggregate} from seen b where b.reader = a.id and {' and '.join(tests)}"
    return f"if({has_keys}, ({query}), null)::double"


def recount(versions: pd.DataFrame, candidates: Iterable[Candidate]) -> pd.DataFrame:
    """The time of each current event, and a column for each candidate."""
    with duckdb.connect(config={"threads": 1}) as database:
        database.register("versions", versions)
        database.execute("""
            create table examples as from versions
            qualify created_time = max(created_time) over (partition by id) and not deleted;
            create table seen as select a.id as reader, b.* from examples a, versions b
            where b.created_time < a.ts
            qualify b.created_time = max(b.created_time) over (partition by a.id, b.id)
            and not b.deleted and b.ts < a.ts
        """)
        columns = {"ts": "ts"} | {str(it): sql(it) for it in candidates}
        return pd.DataFrame(
            {
                name: database.sql(f"select {it} as x from examples a order by id").df()["x"]
                for name, it in columns.items()
            }
        )


def test_candidates_have_the_values_of_duckdb_and_of_a_training_set(
    events: covey.Events, versions: pd.DataFrame
) -> None:
    expected, local = recount(versions, CANDIDATES), evaluator(events, Options(Stream(TYPES, {}), "fraud"))
    expressions = [to_expression(it, events) for it in CANDIDATES]
    with pytest.warns(covey.LeakWarning, match="changed after the event"):
        served = events.training_set(expressions).to_pandas().sort_values("id")
    for candidate, expression in zip(CANDIDATES, expressions, strict=True):
        values = expected[str(candidate)].astype(float)
        assert values.nunique() > 1, expression
        np.testing.assert_allclose(local.values(candidate), values, 1e-11, err_msg=f"local: {expression}")
        np.testing.assert_allclose(
            served[expression.name].astype(float), values, 1e-11, err_msg=f"node: {expression}"
        )


def test_a_search_from_a_time_reads_all_that_its_windows_need(
    events: covey.Events, versions: pd.DataFrame
) -> None:
    since, window = START + pd.Timedelta("15 days 1 hour"), Window(CARD, "count", "14d")
    local = evaluator(
        events, Options(Stream(TYPES, {}), "fraud", since=since.value // 1_000, max_window="14d")
    )
    expected = recount(versions, [window])
    np.testing.assert_array_equal(local.values(window), expected.loc[expected["ts"] >= since, str(window)])


def test_every_proposed_candidate_is_an_expression_with_its_own_name(events: covey.Events) -> None:
    history = read(events, Options(Stream(TYPES, {}), "fraud"))
    roles = assign_roles(history, list(TYPES), [CARD, ("shop",), ("card", "shop")], {"fee": "paid_at"}, ())
    space = Space(roles, ["1h", "1d", "lifetime"], Evaluator(history, np.flatnonzero(history.exists)))
    candidates = set(space.seeds())
    for _ in range(2):
        candidates |= {variant for it in candidates for variant in space.variants(it)}
    assert Own("fee") not in candidates
    assert len({to_expression(it, events).name for it in candidates}) == len(candidates) > 300


@pytest.mark.parametrize(
    "window", [Window(CARD, "last", "1d", "amount"), Window(CARD, "mean", "lifetime", "amount", last=3)]
)
def test_the_last_of_simultaneous_values_is_not_a_candidate(events: covey.Events, window: Window) -> None:
    with pytest.raises(NotReproducibleError):
        evaluator(events, Options(Stream(TYPES, {}), "fraud")).values(window)


def test_a_scan_rejects_unknown_columns_and_versions_of_other_views(events: covey.Events) -> None:
    events.client.table("cards", {"card": ["a"], "tier": [1]}, key="card")
    for request, message in (
        (features.ReadRowsRequest(view="cards", versions=True), "`cards` is not a stored stream"),
        (features.ReadRowsRequest(view="messy", columns=["tier"]), "no column `tier`"),
    ):
        with pytest.raises(covey.InvalidError, match=message):
            run(events.client, effects.watch(api.READ_ROWS, request, lambda _: None))
