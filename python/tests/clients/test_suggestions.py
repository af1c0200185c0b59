"""`Events.suggest` finds planted features, and nothing in noise or in the future."""

from __future__ import annotations

import re
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import numpy as np
import pandas as pd
import pytest
from sklearn.metrics import roc_auc_score
from support.launcher import enable_auth
from support.manual import ROOT, blocks

import covey
from covey.suggestions import budget, examples, reading

ROWS = 2_000
pytestmark = pytest.mark.filterwarnings("error::covey.LeakWarning")


def payments(size: int = ROWS) -> pd.DataFrame:
    """Fraud is an amount far above what is usual for the card."""
    random = np.random.default_rng(0)
    cards, fraud = random.integers(0, 40, size), random.random(size) < 0.1
    usual = np.geomspace(1, 10_000, 40)[random.permutation(40)][cards]
    return pd.DataFrame(
        {
            "id": np.arange(size),
            "ts": pd.Timestamp("2025-01-01") + pd.to_timedelta(np.arange(size) * 30, "min"),
            "card_id": cards,
            "amount": usual * random.lognormal(1.5 * fraud, 0.3),
            "noise": np.where(random.random(size) < 0.2, np.nan, random.normal(size=size)),
            "fraud": fraud,
        }
    )


def store(client: covey.Client, name: str, rows: pd.DataFrame, **options: Any) -> covey.Events:
    return client.events(name, rows, id="id", time="ts", **options)


def sources(found: covey.Suggestions) -> str:
    return "\n".join(map(repr, found))


@pytest.fixture(scope="module")
def paid(client: covey.Client) -> covey.Events:
    return store(client, "paid", payments())


def test_a_planted_ratio_is_found_and_served_and_the_search_declares_nothing(
    client: covey.Client, paid: covey.Events
) -> None:
    def objects() -> list[Any]:
        return [
            client.list(it).to_pylist() for it in ("entity", "view", "service", "dataset", "job", "model")
        ]

    before, stages = objects(), []
    found = paid.suggest(label="fraud", progress=lambda stage, *_: stages.append(stage))
    assert objects() == before
    assert "paid['amount'] / paid.by('card_id')['amount']" in repr(found[0])
    assert not re.search("noise|fraud", sources(found))
    assert "known=" in found.skipped["fraud"]
    assert (found.task, found.complete, found.training_rows, found.holdout_rows) == (
        "binary",
        True,
        1_500,
        500,
    )
    assert found.to_frame()["gain"].to_pylist() == sorted(found.gains.values(), reverse=True)
    assert [it.split()[0] for it in dict.fromkeys(stages)] == [
        "reading",
        "checking",
        "computing",
        "selecting",
        "testing",
    ]

    later = payments()[-300:]
    endpoint = paid.training_set(found, label="fraud", until=later["ts"].min()).train().deploy()
    scored = endpoint.score(later.drop(columns="fraud"), features=True).to_pandas()
    assert roc_auc_score(later["fraud"], scored["prediction"]) > 0.95
    names, offline = list(found.gains), paid.training_set(found, label="fraud").to_pandas()[-300:]
    np.testing.assert_array_equal(scored[names], offline[names])
    assert paid.suggest(label="fraud").gains == found.gains


@pytest.mark.parametrize(
    ("task", "kind"), [("regression", "float"), ("multiclass", "str"), ("multiclass", "int")]
)
def test_recency_is_found_for_other_labels(client: covey.Client, task: str, kind: str) -> None:
    rows = payments(800).drop(columns="fraud")
    idle = rows.groupby("card_id")["ts"].diff().dt.total_seconds()
    classes = pd.qcut(idle, 3, labels=False).astype("Int64")
    rows["y"] = {"float": np.log(idle), "str": classes.astype("string"), "int": classes}[kind]
    found = store(client, f"idle_{kind}", rows).suggest(
        "y", task="multiclass" if kind == "int" else None, max_features=1
    )
    assert sources(found) == f"idle_{kind}.by('card_id').time_since_last('lifetime')"
    assert (found.task, found.training_rows + found.holdout_rows) == (task, idle.count())


def test_earlier_labels_help_only_once_they_are_known(client: covey.Client) -> None:
    rows = payments(1_200)[["id", "ts"]]
    # A visit's four events share a random label, and take two hours.
    rows["visit_id"] = rows["id"] // 4
    rows["bad"] = np.random.default_rng(0).random(300).repeat(4) < 0.5
    prompt = store(client, "prompt", rows, known={"bad": "1m"}).suggest("bad")
    assert "prompt.by('visit_id')['bad']" in repr(prompt[0])

    rows["reported"] = rows["ts"] + pd.Timedelta(days=1)
    slow = store(client, "slow", rows, known={"bad": "reported"}).suggest("bad")
    assert not slow
    assert slow.training_rows == (rows["reported"] < rows["ts"][900]).sum()
    with pytest.raises(covey.InvalidError, match="0 values of `bad` were known before the holdout"):
        store(client, "never", rows[:200], known={"bad": "90d"}).suggest("bad")


def test_a_window_by_row_count_and_a_sum_of_products_are_found(client: covey.Client) -> None:
    random = np.random.default_rng(0)
    rows = payments(1_200)[["id", "ts", "card_id"]]
    rows["qty"] = random.integers(1, 9, len(rows))
    rows["price"] = random.uniform(1, 9, len(rows))
    rows["usual"] = rows.groupby("card_id")["price"].transform(lambda it: it.shift().rolling(5, 1).mean())
    spent = (rows["qty"] * rows["price"]).set_axis(rows["ts"]).groupby(rows["card_id"].to_numpy())
    rows["spent"] = spent.transform(lambda it: it.rolling("73h", closed="left").sum()).to_numpy()
    events = store(client, "baskets", rows)

    usual = events.suggest("usual", exclude="spent", max_features=1)
    spent = events.suggest("spent", exclude="usual", max_features=1)

    assert sources(usual) == "baskets.by('card_id')['price'].mean(5)"
    assert sources(spent) == "baskets.by('card_id')[(baskets['qty'] * baskets['price'])].sum('3d')"


@pytest.mark.parametrize("name", ["distance", "d"])
def test_a_measurement_is_not_a_key(client: covey.Client, name: str) -> None:
    flights = pd.read_parquet(ROOT / "examples/flights/data/flights.parquet")[:3_000]
    rows = payments(len(flights))[["id", "ts"]].join(flights[["origin", "dest", "flight"]])
    rows[name] = flights["distance"].astype("int64")
    rows["flight"] = rows["flight"].astype("int64")
    # Each distance has its own level, which a window by distance would estimate best.
    rows["level"] = rows[name] * 7_919 % 101 + np.random.default_rng(0).normal(size=len(rows))

    found = store(client, f"routes_{name}", rows, known={"level": "1m"}).suggest("level", max_features=3)

    assert re.match(r"\w+\.by\('(dest', 'origin|origin', 'dest)'\)\['level'\]", sources(found))
    assert not re.search(rf"by\([^)]*'{name}'", sources(found))


def test_shuffled_labels_yield_no_features(client: covey.Client) -> None:
    rows = payments(400).drop(columns="noise")
    labels = {f"y{seed}": np.random.default_rng(seed).permutation(rows["fraud"]) for seed in range(20)}
    events = store(client, "shuffled", rows.assign(**labels), known=dict.fromkeys(labels, "1h"))
    assert sum(bool(events.suggest(it, exclude=sorted(set(labels) - {it}))) for it in labels) <= 2


def test_an_effect_that_ends_before_the_holdout_is_rejected(client: covey.Client) -> None:
    rows = payments()
    rows["fad"] = rows["noise"] + 1.5 * rows["fraud"] * np.where(rows["id"] < 1_500, 1, -1)
    events = store(client, "fading", rows[["id", "ts", "fad", "fraud"]])
    assert not events.suggest("fraud")
    earlier = events.suggest("fraud", since=rows["ts"][40], until=rows["ts"][1_500])
    assert (earlier[0].name, earlier.training_rows + earlier.holdout_rows) == ("fad", 1_460)


def test_leaks_are_reported_and_the_clear_ones_left_out(client: covey.Client) -> None:
    rows = payments(800)
    fraud = rows["fraud"]
    rows["status"] = np.where(fraud ^ (rows["id"] % 100 == 0), "disputed", "settled")
    rows["refund"], rows["closed"] = rows["amount"].where(fraud), rows["ts"].where(fraud)
    rows["risk"], rows["calls"] = rows["noise"].fillna(0) + 2.5 * fraud, 0
    events = store(client, "leaky", rows)
    events.update(rows.loc[fraud, ["id"]][::3].assign(calls=1))
    with pytest.warns(covey.LeakWarning) as caught:
        found = events.suggest("fraud")
    assert {str(it.message).split("`")[1] for it in caught} == {"status", "refund", "closed", "risk", "calls"}
    assert "changed after the event" in found.leaks["calls"]
    assert set(re.findall("status|refund|closed|calls|risk", sources(found))) == {"risk"}
    assert (
        events.suggest("fraud", trust="status", exclude=["refund", "closed", "risk", "calls"])[0].name
        == "status"
    )


def test_a_sample_keeps_the_rare_class(paid: covey.Events, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(examples, "EXAMPLES_MAX", 600)
    found = paid.suggest("fraud", max_window="1w")
    assert 550 < found.training_rows + found.holdout_rows < 650
    assert "paid['amount'] / paid.by('card_id')['amount']" in repr(found[0])
    assert "lifetime" not in sources(found)


@pytest.mark.parametrize(("stage", "count"), [("reading", 0), ("computing", 0), ("selecting", 1)])
def test_a_search_out_of_time_returns_what_it_has(
    paid: covey.Events, monkeypatch: pytest.MonkeyPatch, stage: str, count: int
) -> None:
    stages: list[str] = []
    monkeypatch.setattr(budget, "time", SimpleNamespace(monotonic=lambda: 11 * (stage in stages)))
    with pytest.warns(UserWarning, match="time_budget: `10s` ended the search early"):
        found = paid.suggest("fraud", time_budget="10s", progress=lambda it, *_: stages.append(it.split()[0]))
    assert (len(found), found.complete) == (count, False)
    assert stages.count("testing") == count


def test_any_column_names_and_types_are_accepted(client: covey.Client) -> None:
    rows = payments(800).rename(
        columns={"card_id": 7, "amount": '<b>"€"</b>', "fraud": "deleted", "noise": "created_time"}
    )
    rows = rows.assign(
        tags=pd.Series([[1]] * 800),
        day=rows["ts"].dt.date,
        same="x",
        huge=1e300,
        empty=None,
        small=np.float32(0.1),
    )
    events = store(client, "odd", rows, types={"empty": "string"})
    found = events.suggest("deleted")
    assert set(found.skipped) == {"tags", "day", "empty", "deleted"}
    assert "<b>" in repr(found[0])
    assert "<b>" not in found._repr_html_()
    assert (
        roc_auc_score(
            rows["deleted"][400:],
            events.training_set(found, label="deleted").to_pandas()[found[0].name][400:].fillna(1),
        )
        > 0.9
    )


def test_masked_columns_are_skipped_and_pii_is_never_a_key(tmp_path: Path) -> None:
    with covey.start(tmp_path / "node", timeout=60) as owner:
        assert owner.node
        rows = payments(800)
        events = store(
            owner, "private", rows.assign(email=rows["card_id"].astype(str)), pii=["amount", "email"]
        )
        assert "amount" in sources(events.suggest("fraud"))
        assert ".by(" not in sources(events.suggest("fraud", exclude="card_id"))
        with pytest.raises(covey.InvalidError, match="keys: `email` is PII"):
            events.suggest("fraud", keys="email")
        with covey.connect(owner.node.endpoint, token=enable_auth(owner, ann="scientist")["ann"]) as ann:
            found = ann.events("private").suggest("fraud")
            assert not found
            assert "masked" in found.skipped["amount"]
            with pytest.raises(covey.InvalidError, match="0 events have a value in `amount`"):
                ann.events("private").suggest("amount")


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"label": "frud"}, "label: there is no column `frud`"),
        ({"exclude": ["x"]}, "exclude: there is no column `x`"),
        ({"keys": "amount"}, "keys: `amount` has the type float64"),
        ({"keys": [("card_id", "card_id")]}, "keys: .* is not valid"),
        ({"label": "card_id", "keys": "card_id"}, "keys: `card_id` is not known"),
        ({"task": "ranking"}, "task.*ranking"),
        ({"label": "amount", "task": "multiclass"}, "`amount` has 2000 values"),
        ({"max_features": 0}, "max_features: `0`"),
        ({"max_window": "1m"}, "max_window: `1m`"),
        ({"time_budget": -1}, "time_budget: `-1`"),
        ({"until": "2020-01-01"}, "0 events have a value in `fraud`"),
        ({"since": "2025-02-01", "until": "2025-01-01"}, "since: "),
        ({"budget": 5}, "time_budget"),
    ],
)
def test_a_wrong_argument_is_named(paid: covey.Events, options: dict[str, Any], message: str) -> None:
    with pytest.raises(covey.Error, match=message):
        paid.suggest(**{"label": "fraud", **options})


def test_a_stream_over_the_size_limit_is_searched_in_part(
    paid: covey.Events, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(reading, "BYTES_MAX", 70_000)
    with pytest.raises(covey.InvalidError, match="pass `since` with a `max_window`"):
        paid.suggest("fraud")
    assert paid.suggest("fraud", since="2025-01-28", max_window="7d")


def test_the_guide_runs_as_written(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    page = "docs/guides/expressions.md#finding-features"
    (tmp_path / "examples").symlink_to(ROOT / "examples")
    monkeypatch.chdir(tmp_path)
    scope: dict[str, Any] = {}
    try:
        exec("".join(text for _, text in blocks(page, "python")), scope)  # noqa: S102 (our own page)
    finally:
        scope["client"].close()
    # The gains depend on NumPy's random numbers, which may change between its releases.
    documented, printed = blocks(page, "text")[0][1], capsys.readouterr().out
    assert re.findall("%  (.*)", documented)[0] in printed
    assert documented.rpartition(" candidates")[2] in printed
