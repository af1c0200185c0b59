"""Stores events and tables, and builds training sets from expressions."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from operator import attrgetter
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
import polars as pl
import pyarrow as pa
import pytest

import covey

pytestmark = pytest.mark.filterwarnings("error::UserWarning")


def sales() -> pd.DataFrame:
    """One sale at noon of each day."""
    times = pd.date_range("2026-01-01 12:00", periods=4, tz="UTC")
    columns = {"shop": ["07", "07", "7", "07"], "amount": [1.5, 2.0, 4.0, 8.0], "bad": [True, False] * 2}
    return pd.DataFrame({"id": [1, 2, 3, 4], "ts": times, **columns})


def values(events: covey.Events, feature: covey.Expression, label: str | None = None) -> list[Any]:
    return list(events.training_set([feature], label=label)[feature.name].to_pylist())


def test_every_kind_of_input_yields_the_same_events(client: covey.Client, tmp_path: Path) -> None:
    frame = sales()
    frame.to_csv(tmp_path / "sales.csv", index=False)
    frame.iloc[[2, 0, 1, 3]].to_parquet(tmp_path / "sales.parquet")
    inputs = [
        frame,
        pl.from_pandas(frame).lazy(),
        pa.table(frame),
        frame.set_index("id"),
        frame.astype({"ts": str, "shop": "category"}),
    ]
    for number, rows in enumerate([*inputs, str(tmp_path / "sales.csv"), tmp_path / "sales.parquet"]):
        events = client.events(f"input{number}", rows, id="id", time="ts")
        assert events.history().to_pylist() == frame.to_dict("records")


def test_numpy_functions_and_scalars_build_expressions(client: covey.Client) -> None:
    def features(amount: Any) -> list[Any]:
        two = np.float64(2)
        unary = [np.log, np.log1p, np.log2, np.log10, np.exp, np.sqrt, np.sin, np.cos, np.floor, np.ceil]
        pairs = [np.maximum(amount, 3), np.minimum(two, amount), two // amount, -amount // 3, two < amount]
        bounded = [amount.clip(2, 5), amount.clip(lower=3), amount.clip(upper=3), round(amount / 3, 2)]
        return [*(it(amount) for it in unary), np.abs(two - amount), *pairs, *bounded]

    events = client.events("numpy", sales(), id="id", time="ts")
    data = events.training_set(built := features(events["amount"]))
    for feature, expected in zip(built, features(sales().amount), strict=True):
        assert data[feature.name].to_pylist() == pytest.approx(list(expected))
    with pytest.raises(covey.Error, match=r"numpy\.tanh"):
        np.tanh(built[0])
    with pytest.raises(covey.Error, match="`lower` is 5, but `upper` is 2"):
        built[0].clip(5, 2)


def test_string_functions_take_any_text(client: covey.Client) -> None:
    names = pd.Series(["Ärger {0}", "it's 5%", "{0}", None], dtype="string")
    name = (events := client.events("texts", sales().assign(name=names), id="id", time="ts"))["name"]
    built = [name.lower(), name.upper(), name.starts_with("it's"), name.ends_with("{0}")]
    expected = [names.str.lower(), names.str.upper(), names.str.startswith("it's"), names.str.endswith("{0}")]
    data = events.training_set(built)
    for feature, column in zip(built, expected, strict=True):
        assert data[feature.name].to_pylist() == pa.array(column).to_pylist()


def test_a_table_without_a_time_holds_before_1970(client: covey.Client) -> None:
    times = pd.to_datetime(["1700-08-24", "1969-12-31", "1970-01-01", "2001-05-19"])
    events = client.events("early", sales().assign(ts=times, shop="07"), id="id", time="ts")
    client.table("stadiums", {"shop": ["07"], "seats": [420]}, key="shop")
    joined = events.join(client.table("stadiums", {"shop": ["07"], "seats": [420], "gates": [4]}))
    assert values(events, joined["seats"] + joined["gates"]) == [424] * 4


def test_a_date_column_is_a_time_at_midnight(client: covey.Client) -> None:
    events = client.events("dated", sales().assign(opened=sales().ts[0].date()), id="id", time="ts")
    assert values(events, (events["ts"] - events["opened"]) / 3_600) == [12, 36, 60, 84]


def test_storing_again_corrects_and_reverts_but_keeps_later_labels(client: covey.Client) -> None:
    events = client.events("again", sales(), id="id", time="ts")
    total = events.by("shop")["amount"].sum("7D")
    events.update({"id": 2, "bad": True})
    for factor in (1, 100, 1, 100):
        client.events("again", sales().assign(amount=sales().amount * factor), id="id", time="ts")
        assert values(events, total) == [0, 1.5 * factor, 0, 3.5 * factor]
    wider = client.events("again", sales()[["id", "ts"]].assign(units=[1, 2, 3, 4]))
    assert values(wider, wider.by("shop")["units"].sum("1w") + total) == [0, 151, 0, 353]
    with pytest.warns(UserWarning, match="4 events.*another `ts`"):
        client.events("again", sales().assign(ts=sales().ts + pd.Timedelta("1h")))
    assert events.history()["bad"].to_pylist() == [True, True, True, False]
    assert events.history()["ts"].to_pylist() == list(sales().ts)


def test_windows_see_a_label_only_once_it_was_known(client: covey.Client) -> None:
    frame = sales().assign(reported=sales().ts + pd.to_timedelta([2, 0, 0, 0], unit="D"))
    for name, known in (("timed", "reported"), ("delayed", "2d")):
        events = client.events(name, frame, id="id", time="ts", known={"bad": known})
        client.events(name, frame, id="id", time="ts", known={"bad": known})
        events.update({"id": 2, "bad": True})
        assert values(events, events.by("shop")["bad"].sum("lifetime"), "bad") == [0, 0, 0, 1]
    timed = client.events("timed", frame)
    assert timed.history()["bad"].to_pylist() == [True, True, True, False]
    with pytest.raises(covey.InvalidError, match="leak"):
        timed.training_set([timed["reported"].is_null()], label="bad")


def test_an_input_that_was_set_later_is_reported(client: covey.Client) -> None:
    events = client.events("refunded", sales(), id="id", time="ts")
    total = events.by("shop")["amount"].sum("7d")
    events.update({"id": 1, "amount": 0.0}, time="2026-01-03")
    assert values(events, total) == [0, 1.5, 0, 2]
    with pytest.warns(covey.LeakWarning, match="`amount` of 1 events, such as `id` 1, was changed"):
        values(events, events["amount"] ** 2)
    client.events("refunded", events.history().arrow.select(["id", "ts", "amount"]))
    assert values(events, events["amount"] ** 2) == [0, 4, 16, 64]
    events.update({"id": 2, "shop": "closed"})
    closed = client.table("closed", {"name": ["closed"], "flag": True}, key="name")
    for feature in (total, events.join(closed, on="shop")["flag"]):
        with pytest.warns(covey.LeakWarning, match="`shop` of 1 events"):
            values(events, feature)


def test_late_events_train_on_the_values_that_were_served(client: covey.Client) -> None:
    frame = sales().assign(got=sales().ts + pd.to_timedelta([2, 0, 0, 0], unit="D"))
    for _ in range(2):
        events = client.events("tardy", frame, id="id", time="ts", arrived="got", known={"bad": "1h"})
    total = events.by("shop")["amount"].sum("7d")
    assert values(events, events.by("shop")["bad"].sum("7d")) == [0, 0, 0, 1]
    endpoint = events.training_set([total], label="bad").train("naive_bayes", holdout_fraction=0).deploy()
    served = []
    for day in (6, 5, 6):
        sale = {"id": day, "ts": f"2026-01-0{day}", "shop": "07", "amount": 16.0}
        served += endpoint.score(sale, record=True, features=True)[total.name].to_pylist()
    assert served == [11.5] * 3
    endpoint.label([5], time="2026-01-05T01:00:00Z")
    assert values(events, total) == [0, 0, 0, 3.5, 11.5, 11.5]
    client.events("tardy", frame[:1].assign(amount=101.5, got="2026-01-05T12:00:00Z"))
    assert values(events, total) == [0, 0, 0, 3.5, 11.5, 111.5]
    assert events.history()["bad"].to_pylist() == [*frame.bad, True, None]
    with pytest.warns(covey.LeakWarning, match="was changed after"):
        values(events, events["amount"])


def test_joins_read_other_rows_as_of_each_event(client: covey.Client) -> None:
    events = client.events("joined", sales(), id="id", time="ts")
    shops = client.table("shops", {"code": ["07"], "city": ["Rome"]}, key="code")
    rates = {"city": "Rome", "from": ["2026-01-02", "2026-01-04"], "tax": [0.1, 0.2]}
    for _ in range(2):
        taxes = client.table("taxes", rates, key="city", time="from")
    shop = events.join(shops, on="shop")
    assert values(events, events.join(taxes, on=shop["city"])["tax"]) == [None, 0.1, None, 0.2]

    with pytest.warns(UserWarning, match="1 rows of `shops` change from now"):
        shops = client.table("shops", {"code": ["07"], "city": ["Oslo"], "size": [3]})
    assert values(events, shop["city"]) == ["Rome", "Rome", None, "Rome"]
    assert values(events, events.join(shops, on="shop")["size"]) == [3, 3, None, 3]
    assert client.features("shops", {"code": "07"}).to_pylist() == [{"shops__city": "Oslo", "shops__size": 3}]

    visits = client.events("visits", {"store": "07", "day": rates["from"]}, id=["store", "day"], time="day")
    assert values(events, events.join(visits.by("store"), on="shop").count("30d")) == [0, 1, 0, 2]


def test_any_column_name_is_stored_served_and_exported(client: covey.Client, tmp_path: Path) -> None:
    names: list[Any] = [
        "Amount (€)",
        "amount (€)",
        "a\"b'c",
        "x[0]",
        "a__b",
        "",
        "*",
        "deleted",
        "event_time",
    ]
    names += [
        "created_time",
        "{}",
        "a.b",
        "line\nbreak",
        "~",
        "long" * 80,
        7,
        ("a", 1),
        "_x",
        "select",
        "label",
    ]
    frame = sales().rename(columns={"id": "Order #", "ts": "When?", "shop": "shop__Key", "bad": "Is bad"})
    for number, name in enumerate(names):
        frame[name] = frame.amount + number
    client.events("named", frame, id="Order #", time="When?")
    events = client.events("named")
    shop = events.by("shop__Key")
    windows = [shop.where(events[it] > 0)[it].sum("7d") for it in names]
    data = events.training_set([*(events[it] for it in names), *windows], label="Is bad")
    assert data.columns == ["Order #", "When?", *map(str, names), *(it.name for it in windows), "Is bad"]
    expected = [8.0 + it for it in range(len(names))] + [3.5 + 2 * it for it in range(len(names))]
    assert list(data.X.iloc[3]) == expected

    endpoint = data.train("naive_bayes", holdout_fraction=0).deploy(rules={"ANY": events["x[0]"] > 0})
    served = endpoint.score(frame[3:].assign(**{"Order #": 5}), record=True, features=True).to_pylist()[0]
    assert [served[it] for it in data.features] == expected
    assert (served["Order #"], served["reasons"]) == (5, ["ANY"])
    (tmp_path / "named.yaml").write_text(data.to_yaml())
    assert {it.action for it in client.plan(tmp_path / "named.yaml")} == {"unchanged"}


def test_concurrent_clients_keep_each_others_windows(client: covey.Client) -> None:
    frame = sales().assign(a=1, b=2, c=3)
    client.events("shared", frame, id="id", time="ts")

    def last_sum(column: str) -> object:
        events = client.events("shared")
        return events.training_set([events.by("shop")[column].sum("7d")], name=column).X.iloc[3, 0]

    with ThreadPoolExecutor(3) as pool:
        assert list(pool.map(last_sum, "abc")) == [2, 4, 6]
    assert len(client.get("view", "shared_by_shop")["aggregates"]) == 3


MISTAKES: dict[str, Callable[[covey.Events], object]] = {
    "did you mean `amount`": lambda it: it["amont"],
    "`mean` does not accept": lambda it: it.by("shop")["ts"].mean("1d"),
    r"write `.quantile\(0.5": lambda it: attrgetter("median")(it.by("shop")["amount"]),
    r"write `\['amount'\]`": attrgetter("amount"),
    "types={'amount': 'string'}.*delete": lambda it: it.join(it.by("shop"), on="amount"),
    "`arrived` is 'ts', but": lambda it: it.client.events("mistaken", sales(), arrived="ts"),
    "cannot combine": lambda it: it["shop"] > 1,
    "is not true or false": lambda it: 1 < it["amount"] < 2,
    "`where` cannot select events by": lambda it: it.by("shop").where(it.by("shop").count("1d") > 1),
    "a key is a string or an integer": lambda it: it.by("amount"),
    "would leak the label": lambda it: it.training_set([~it["bad"]], label="bad"),
    "not known yet": lambda it: it.training_set([it.by("shop").where(it["bad"]).count("1d")], label="bad"),
    "two features are named": lambda it: it.training_set([it["shop"].alias("x"), it["amount"].alias("x")]),
    "only in forecasts": lambda it: it.training_set([covey.horizon]),
    "has another purpose": lambda it: it.training_set([it.by("shop").count("1d")], name="mistaken"),
    "has no events": lambda it: it.training_set([it.by("shop").count("1d")], until="2020-01-01"),
    "was created with": lambda it: it.client.events("mistaken", sales(), id="shop"),
    "became known at other times": lambda it: it.client.events("mistaken", sales(), known={"bad": "1d"}),
    "3 rows have `shop` 07": lambda it: it.client.events("other", sales(), id="shop", time="ts"),
    "column `shop` of row 0": lambda it: it.client.events(
        "other", sales().assign(shop="x"), id="id", time="shop"
    ),
    "`time` is missing": lambda it: it.client.events("other", sales(), id="id"),
    "cannot be read": lambda it: it.client.events("other", "missing.csv", id="id", time="ts"),
}


@pytest.mark.parametrize("message", MISTAKES)
def test_a_mistake_is_explained_and_declares_nothing(client: covey.Client, message: str) -> None:
    events = client.events("mistaken", sales(), id="id", time="ts")
    before = client.lineage()
    with pytest.raises(covey.Error, match=message):
        MISTAKES[message](events)
    assert client.lineage() == before
