"""First attempts work, or raise a `covey.Error` that says what to write."""

from __future__ import annotations

import asyncio
import dataclasses
import errno
import inspect
import itertools
import pickle
import warnings
from collections.abc import Callable
from pathlib import Path
from typing import Any, get_args

import numpy as np
import pandas as pd
import polars as pl
import pyarrow as pa
import pytest

import covey
from covey import Aggregate, Column, Deployment, Entity, FeatureService, FeatureView, Selection
from covey.values.durations import duration_micros

CARD = Entity("card", {"card_id": "string"})
VIEW = FeatureView("v", CARD, {"amount": float}, aggregates=[Aggregate("*", "count", "1w")])
SERVICE = FeatureService("s", views=[Selection(VIEW, VIEW.aggregates)], request={"amount": float})
ROWS = pd.DataFrame({"card_id": "c", "amount": [1.0, 4.0, 2.0], "ts": pd.date_range("2026-01-01", periods=3)})
EXAMPLES = ROWS.assign(y=[1.0, 2.0, 4.0])
# Lets a test make the mistakes that a type checker would find.
untyped: Any = covey


@pytest.fixture(scope="module")
def shop(client: covey.Client) -> covey.Client:
    client.apply(CARD, VIEW, SERVICE)
    client.push(VIEW, ROWS, time="ts")
    examples = client.build_dataset("d", EXAMPLES, service=SERVICE, label="y", time="ts")
    client.apply(Deployment("m", client.train(examples, algorithm="linear_regression", model="m")))
    return client


@pytest.mark.parametrize("text", ["7D", "1W", "15min", "1.5h", "1h30m", "2days", "500ms", "1D6h"])
def test_a_duration_means_the_same_as_in_pandas(text: str) -> None:
    assert duration_micros("window", text) == pd.Timedelta(text).value // 1_000


@pytest.mark.parametrize(
    "text", ["1M", "1MS", "1y", "1mo", "7", "", "-1d", "1h,2m", "0.0001ms", "9" * 20 + "d"]
)
def test_an_ambiguous_duration_is_rejected(text: str) -> None:
    with pytest.raises(covey.InvalidError, match=r"^window: "):
        duration_micros("window", text)
    # Months and years have no fixed length, but they are periods of the calendar.
    if months := {"1y": 12, "1mo": 1}.get(text):
        assert covey.Grid(text, [1]).wire("v", 0, 1).calendar.months == months
        return
    with pytest.raises(covey.InvalidError, match=r"^period: "):
        covey.Grid(text, [1]).wire("v", 0, 1)


def test_short_forms_equal_the_long_ones() -> None:
    assert FeatureView("v", CARD, {"amount": float, 0: {"type": str, "pii": True}}) == FeatureView(
        name="v", entity="card", columns=[Column("amount", "float64"), Column("0", "string", pii=True)]
    )
    for views in (["v"], "v", [VIEW], VIEW, {"v": ()}):
        assert FeatureService("s", views=views).views == [Selection("v")]
    last = Aggregate("a", "last_n", "1d", n=3)
    assert last == Aggregate("a", "last_n", "1d", count=3)
    assert dataclasses.replace(last, count=4) == Aggregate("a", "last_n", "1d", k=4)
    assert covey.Spine("v", time="ts") == covey.Spine(view="v", timestamp="ts")


def test_the_types_of_data_frames_are_accepted() -> None:
    frame = pd.DataFrame({"int64": [1], "float32": np.float32(1), "bool": True, "timestamp": ROWS["ts"][0]})
    arrow = {each.name: each.type for each in pa.table(frame).schema}
    for types in (frame.dtypes, pl.from_pandas(frame).schema, arrow):
        assert FeatureView("v", "e", types).columns == [Column(name, name) for name in frame.columns]


def view(*aggregate: Any, **options: Any) -> FeatureView:
    return FeatureView("w", CARD, {"amount": float}, aggregates=[Aggregate(*aggregate, **options)])


MISTAKES: list[tuple[Callable[[Any], object], type[Exception], str]] = [
    (lambda _: FeatureView("w", SERVICE, []), TypeError, "`entity` is the service `s`"),
    (lambda _: untyped.FeatureView("w", CARD, colums=[]), TypeError, "write `columns=`"),
    (lambda _: untyped.Entity("e"), TypeError, "join_keys"),
    (lambda _: untyped.Selection("v", as_="buyer"), TypeError, "write `role=`"),
    (lambda _: Aggregate("a", "last_n", "1d", n=0), TypeError, "`n` is 0"),
    (lambda _: covey.Limits(in_flight=0), ValueError, "in_flight"),
    (
        lambda c: c.apply(FeatureView("w", CARD, ["amount"])),
        AttributeError,
        r"columns\[0\].*\n.*covey.Column",
    ),
    (lambda c: c.apply(Deployment("w", "m", version=-1)), ValueError, "version` is -1"),
    (lambda c: c.apply(view("amount", "last_n", "7d")), covey.InvalidError, "n=5"),
    (lambda c: c.apply(view("*", "sum", "7d")), covey.InvalidError, "only be counted"),
    (lambda c: c.apply(view("amount", "sum", "90s", step="1m")), covey.InvalidError, r"\.window of"),
    (lambda c: c.apply(view("amount", "sum", "1h", where="x > 1")), covey.InvalidError, r"\.where of"),
    (lambda c: c.build_dataset("x", EXAMPLES, service="s"), covey.InvalidError, "time=.*timestamp="),
    (lambda c: c.features("v", {"card_id": "c"}), covey.NotFoundError, r'views=\["v"\]'),
    (lambda c: c.features("s", ROWS, time="tss"), covey.InvalidError, "^time: .*\n.*amount, ts"),
    (lambda c: c.features("s", ROWS, as_of="tss"), covey.InvalidError, "^as_of: "),
    (lambda c: c.features("s", ROWS, time="ts", as_of="ts"), TypeError, "only one"),
    (lambda c: c.apply([view("card_id", "count", "1h")]), covey.InvalidError, "to count rows"),
    (lambda c: c.apply(FeatureView("w", CARD, {"x": object})), AttributeError, "the type of `x`"),
    (lambda c: c.predict("m", {"amount": 1}), covey.InvalidError, "^rows is invalid"),
    (lambda c: c.features("s", 7), covey.InvalidError, "`entities` is 7"),
    (lambda c: c.push("v", ROWS, timestamp="ts"), TypeError, "write `time=`"),
    (lambda c: c.delete("view", SERVICE), TypeError, "is the service"),
    (lambda c: c.list("view")["nam"], KeyError, "available columns: name"),
    (lambda c: c.download_dataset("d", "missing/d.parquet"), FileNotFoundError, "`path`"),
]


@pytest.mark.parametrize(("attempt", "kind", "advice"), MISTAKES, ids=[each[2] for each in MISTAKES])
def test_a_mistake_is_explained(
    shop: covey.Client, attempt: Callable[[Any], object], kind: type[Exception], advice: str
) -> None:
    with pytest.raises(covey.Error, match=advice) as raised:
        attempt(shop)
    for error in (raised.value, pickle.loads(pickle.dumps(raised.value))):  # noqa: S301
        assert isinstance(error, kind)
    assert getattr(raised.value, "errno", errno.ENOENT) == errno.ENOENT


WRONG = [object(), -1, 2**70, 1.5, None, [object()], {1: object()}, ROWS, "\udc80"]
# Valid arguments that name nothing, so that no call changes anything or waits.
REQUIRED = {
    "kind": "view", "rows": ROWS, "entities": ROWS, "version": 1, "groups": 2, "labels": 1, "window": "1h",
    "join_keys": {"k": int}, "columns": {"x": int}, "spine": covey.Spine(deployment="x"), "grants": [],
}  # fmt: skip


def bare_errors(function: Callable[..., Any], use: Callable[[Any], object] = id) -> list[str]:
    """Passes wrong values for each parameter, and returns the errors that are not Covey's."""
    named = [it for it in inspect.signature(function).parameters.values() if it.kind != it.VAR_POSITIONAL]
    required = {it.name: REQUIRED.get(it.name, "absent") for it in named if it.default is it.empty}
    found = []
    for parameter, value in itertools.product(named, WRONG):
        try:
            use(function(**required | {parameter.name: value}))
        except covey.Error:  # noqa: PERF203
            pass
        except Exception as error:
            found.append(f"{function.__name__}({parameter.name}={value!r:.20}): {error!r:.90}")
    return found


@pytest.mark.filterwarnings("ignore")
def test_no_wrong_argument_raises_a_bare_error(
    shop: covey.Client, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    # A string would make `log_model` download a model.
    names = [
        name for name, it in vars(covey.Client).items() if hasattr(it, "__wrapped__") and name != "log_model"
    ]
    found = [error for name in names for error in bare_errors(getattr(shop, name))]
    found += [error for kind in get_args(covey.Definition) for error in bare_errors(kind, shop.plan)]
    assert not found, "\n".join(found)


def test_an_error_of_the_callers_own_code_is_unchanged(shop: covey.Client) -> None:
    with pytest.raises(ZeroDivisionError) as raised:
        shop.label("m", (1 // each for each in [0]), 1)
    assert not isinstance(raised.value, covey.Error)


def test_the_asyncio_client_forgives_and_explains(shop: covey.Client) -> None:
    async def attempt() -> None:
        assert shop.node
        async with await covey.connect_async(shop.node.endpoint) as client:
            assert (await client.usage(VIEW))["feature"].to_pylist() == ["amount", "count_7d"]
            await client.history(7)

    with pytest.raises(covey.Error, match="`view` is 7"):
        asyncio.run(attempt())


def test_a_result_stands_for_its_own_version(shop: covey.Client) -> None:
    first, second = (shop.train("d@1", algorithm="linear_regression", model="two") for _ in range(2))
    assert shop.load_model(first).version == Deployment("x", first).version == 1
    assert Deployment("x", first, alias="champion").version is None
    with pytest.raises(covey.InvalidError, match="`version` is 2, but `model` is version 1"):
        shop.report(first, 2)
    assert shop.load_model(shop.get("model", "two", 1)).version == 1
    shop.delete("model", second)
    assert shop.list("model", first)["version"].to_pylist() == [1]


@pytest.mark.filterwarnings("error")
def test_time_names_the_time_column_everywhere(shop: covey.Client) -> None:
    for result in (shop.features("s", ROWS, time="ts"), shop.predict("m", ROWS, time="ts", features=True)):
        assert result["v__count_7d"].to_pylist() == [0, 1, 2]
    assert shop.predict_all("m", ROWS, time="ts")["prediction"] == result["prediction"]
    assert shop.features("s", ROWS, time="now")["v__count_7d"].to_pylist() == [0, 0, 0]
    assert [len(each) for each in covey.split_by_time(ROWS, "2026-01-02", time="ts")] == [1, 2]
    inferred = covey.infer_view(ROWS, name="x", entity="card", keys="card_id", time="ts")
    assert inferred.columns == [Column("amount", "float64", nullable=True)]
    recorded = shop.predict("m", ROWS.assign(card_id="new"), time="ts", record=VIEW, features=True)
    assert recorded["v__count_7d"].to_pylist() == [0, 1, 2]


def test_likely_mistakes_succeed_with_a_warning(shop: covey.Client) -> None:
    for rows, column in ((ROWS.astype({"ts": str}), "ts"), (ROWS.rename(columns={"ts": "at"}), "at")):
        with pytest.warns(UserWarning, match=f'time="{column}"'):
            shop.predict("m", rows)
    with pytest.warns(UserWarning, match="log_predictions"):
        shop.label("m", "p1", 1)
    with pytest.warns(UserWarning, match="`mm` does not exist"):
        shop.label("mm", "p1", 1)
    shop.push("v", ROWS.assign(card_id="late"), time="ts")
    with pytest.warns(UserWarning, match="rebuild_dataset"):
        shop.train("d", algorithm="linear_regression", model="stale")


def test_a_missing_alias_is_reported_until_it_is_set(shop: covey.Client) -> None:
    with pytest.warns(UserWarning, match="version 9 of model `m` does not exist"):
        shop.apply(Deployment("ninth", "m", version=9))
    with pytest.warns(UserWarning, match="`m@best` does not exist"):
        shop.apply(Deployment("early", "m", alias="best"))
    assert shop.node
    with (
        covey.connect(shop.node.endpoint, timeout=2) as hasty,
        pytest.warns(UserWarning, match="waiting up to 2 s"),
        pytest.raises(covey.UnavailableError, match="set_alias"),
    ):
        hasty.predict("early", ROWS, time="ts")
    with warnings.catch_warnings():
        warnings.simplefilter("always", UserWarning)

        def set_while_waiting(*_: object, **__: object) -> None:
            shop.set_alias("m", "best", 1)

        warnings.showwarning = set_while_waiting
        assert len(shop.predict("early", ROWS, time="ts")) == 3


@pytest.mark.filterwarnings("error")
def test_a_retry_warns_if_it_returns_the_result_of_a_deleted_model(shop: covey.Client) -> None:
    def score() -> str:
        return shop.predict("again", ROWS.assign(card_id="r"), time="ts", record="v", request_id="r").model

    shop.apply(Deployment("again", shop.train("d@1", algorithm="linear_regression", model="gone")))
    assert score() == score() == "gone"
    shop.delete("deployment", "again")
    shop.delete("model", "gone")
    shop.apply(Deployment("again", "m", version=1))
    with pytest.warns(UserWarning, match="first result, by `gone@1`"):
        assert score() == "gone"


def test_a_rebuild_after_renaming_the_label_works_or_mentions_the_rename(shop: covey.Client) -> None:
    def trips(label: Column) -> FeatureView:
        return FeatureView("trips", CARD, [Column("amount", "float64"), label])

    shop.apply(trips(Column("y", "float64")))
    shop.push("trips", EXAMPLES, time="ts")
    shop.apply(covey.Dataset("trips", "s", covey.Spine("trips", since="2026-01-01", until="now"), label="y"))
    shop.apply(trips(Column("miles", "float64", renamed_from="y")))
    assert shop.rebuild_dataset("trips") == 2
    shop.apply(trips(Column("miles", "float64")))
    with pytest.raises(covey.InvalidError, match="renamed, apply the dataset with the new name"):
        shop.rebuild_dataset("trips")
