"""Prediction parity of imported models; training, serving and monitoring of native models."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

import numpy as np
import pandas as pd
import pytest
from catboost import CatBoostClassifier
from lightgbm import LGBMClassifier, LGBMRegressor
from sklearn.compose import make_column_transformer
from sklearn.linear_model import LinearRegression, LogisticRegression
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import OneHotEncoder, StandardScaler
from support.manual import Shell
from xgboost import XGBClassifier, XGBRegressor

import covey

RANDOM = np.random.default_rng(1)
ROWS = pd.DataFrame({"amount": RANDOM.gamma(2.0, 20.0, 500), "hour": RANDOM.integers(0, 24, 500)})
ROWS["channel"] = np.where(RANDOM.random(500) < 0.5, "atm", "online")
FRAUD = (ROWS["amount"] + ROWS["hour"] > 70).astype(int)
NUMBERS = ROWS[["amount", "hour"]].astype(float)


def mixed_type_pipeline() -> Any:
    columns = make_column_transformer(
        (StandardScaler(), ["amount", "hour"]), (OneHotEncoder(handle_unknown="ignore"), ["channel"])
    )
    return make_pipeline(columns, LogisticRegression())


@pytest.mark.parametrize(
    ("make", "rows"),
    [
        (lambda: XGBClassifier(n_estimators=10), NUMBERS),
        (lambda: XGBRegressor(n_estimators=10), NUMBERS),
        (lambda: LGBMClassifier(n_estimators=10, verbose=-1), NUMBERS),
        (lambda: LGBMRegressor(n_estimators=10, verbose=-1), NUMBERS),
        (lambda: CatBoostClassifier(iterations=10, verbose=False, allow_writing_files=False), NUMBERS),
        (lambda: make_pipeline(StandardScaler(), LogisticRegression()), NUMBERS),
        (lambda: LinearRegression(), NUMBERS),
        (mixed_type_pipeline, ROWS),
    ],
    ids=[
        "xgboost",
        "xgboost-number",
        "lightgbm",
        "lightgbm-number",
        "catboost",
        "pipeline",
        "linear",
        "columns",
    ],
)
def test_served_predictions_match_the_source_library(
    client: covey.Client, make: Callable[[], Any], rows: pd.DataFrame, request: pytest.FixtureRequest
) -> None:
    name = request.node.callspec.id
    model = make().fit(rows, FRAUD)
    logged = client.log_model(model, name=name, alias="champion", example=rows)
    assert logged.inputs == list(rows.columns)
    client.apply(covey.Deployment(name=name, model=name, alias="champion"))
    predictions = client.predict(name, rows)
    expected = model.predict_proba(rows)[:, 1] if hasattr(model, "predict_proba") else model.predict(rows)
    # scikit-learn sums in another order.
    assert np.allclose(predictions["prediction"].to_numpy(), expected, rtol=1e-5, atol=1e-6)
    assert (predictions.model, predictions.version) == (name, logged.version)


def test_a_pipeline_without_an_example_gets_its_types_from_its_encoders(client: covey.Client) -> None:
    model = mixed_type_pipeline().fit(ROWS, FRAUD)
    client.log_model(model, name="untyped")
    client.apply(covey.Deployment(name="untyped", model="untyped", version=1))
    served = client.predict("untyped", ROWS)["prediction"].to_numpy()
    assert np.allclose(served, model.predict_proba(ROWS)[:, 1], rtol=1e-9)


def test_a_model_trained_on_an_array_accepts_an_array(client: covey.Client) -> None:
    numbers = NUMBERS.to_numpy()
    model = LogisticRegression().fit(numbers, FRAUD)
    assert client.log_model(model, name="array", alias="champion").inputs == ["x0", "x1"]
    client.apply(covey.Deployment(name="array", model="array", alias="champion"))
    predictions = client.predict("array", numbers)
    assert np.allclose(predictions["prediction"].to_numpy(), model.predict_proba(numbers)[:, 1], atol=1e-5)
    assert client.predict("array", numbers[:0])["prediction"].to_pylist() == []
    with pytest.raises(covey.InvalidError, match="x0, x1"):
        client.predict("array", numbers[:, :1])


def test_serialization_errors_have_a_reason(client: covey.Client) -> None:
    for model in (LogisticRegression(), XGBClassifier(), LGBMClassifier(), CatBoostClassifier()):
        with pytest.raises(covey.InvalidError, match=type(model).__name__):
            client.log_model(model, name="untrained")


def test_a_non_model_is_rejected_with_its_type(client: covey.Client) -> None:
    with pytest.raises(covey.InvalidError, match=r"builtins\.dict"):
        client.log_model({}, name="nothing")


@pytest.fixture(scope="module")
def shop(client: covey.Client) -> covey.Client:
    """A shop with payments, a model trained on them, and its deployment."""
    client.apply(
        covey.Entity(name="buyer", join_keys={"buyer": "int64"}),
        covey.FeatureView(
            name="orders",
            entity="buyer",
            columns=[covey.Column("price", "float64"), covey.Column("returned", "bool")],
        ),
        covey.FeatureService(name="returns", request={"price": "float64"}),
    )
    price = RANDOM.random(3_000) * 100
    times = pd.date_range("2026-03-01", periods=3_000, freq="min", tz="UTC")
    orders = {"buyer": range(3_000), "price": price, "returned": price > 60, "event_time": times}
    client.push("orders", orders)
    spine = covey.Spine(view="orders", since="2026-03-01", until="2026-04-01")
    client.apply(covey.Dataset(name="returns", service="returns", spine=spine, label="returned"))
    return client


def test_a_training_set_is_built_once_and_downloads_as_a_frame(shop: covey.Client) -> None:
    examples = shop.dataset("returns")
    assert (examples.version, examples.label, len(examples)) == (1, "returned", 3_000)
    frame = examples.to_pandas()
    assert ((frame["price"] > 60) == frame["returned"]).all()
    spine = covey.Spine(view="orders", since="2026-03-01", until="2026-04-01")
    applied = shop.apply(covey.Dataset(name="returns", service="returns", spine=spine, label="returned"))
    assert applied[0].version == 1
    with pytest.raises(covey.NotFoundError, match="version 7"):
        shop.dataset("returns", 7)


def test_training_reports_progress_and_its_model_is_served(shop: covey.Client) -> None:
    labels: list[str] = []
    trained = shop.train(
        "returns",
        algorithm="logistic_regression",
        model="returns",
        alias="champion",
        progress=lambda label, process, total: labels.append(label),  # noqa: ARG005 (callback signature)
    )
    assert trained.version == 1
    assert trained.metrics["accuracy"] > 0.95
    assert any(trained.job in label for label in labels)
    shop.apply(
        covey.Deployment(name="returns", model="returns", alias="champion", log_predictions=True),
        covey.Monitor(name="returns", deployment="returns", window="1d"),
    )
    rows = pd.DataFrame({"price": [10.0, 95.0] * 200, "order": [f"o{number}" for number in range(400)]})
    predictions = shop.predict("returns", rows, ids="order", features=True, explain=True)
    assert predictions["prediction"].to_pylist()[0] < 0.5 < predictions["prediction"].to_pylist()[1]
    assert predictions["price"].to_pylist() == rows["price"].to_list()
    assert predictions.explanations.columns == ["price", "expected"]
    drift = shop.drift("returns", flush=True).to_pandas()
    assert drift["rows"].max() == 400
    assert "price" in set(drift["feature"])
    labelled = shop.label("returns", rows["order"].to_list(), rows["price"] > 60)
    assert (labelled.joined, labelled.unmatched) == (400, 0)


def test_class_names_appear_in_predictions_labels_and_reports(shop: covey.Client) -> None:
    shop.apply(
        covey.Entity(name="parcel", join_keys={"parcel": "int64"}),
        covey.FeatureView(
            name="parcels",
            entity="parcel",
            columns=[covey.Column("weight", "float64"), covey.Column("size", "string")],
        ),
        covey.FeatureService(name="parcels", request={"weight": "float64"}),
    )
    weight = RANDOM.random(900) * 30
    size = np.select([weight < 10, weight < 20], ["small", "medium"], "large")
    times = pd.date_range("2026-03-01", periods=900, freq="min", tz="UTC")
    shop.push("parcels", {"parcel": range(900), "weight": weight, "size": size, "event_time": times})
    spine = covey.Spine(view="parcels", since="2026-03-01", until="2026-04-01")
    shop.apply(covey.Dataset(name="parcels", service="parcels", spine=spine, label="size"))
    train = partial(shop.train, "parcels", algorithm="gradient_boosting", model="parcels", alias="champion")
    with pytest.raises(covey.InvalidError, match="objective=multiclass"):
        train(parameters={"objective": "multiclass"})
    search = covey.Search("random", trials=2, folds=2, ranges={"num_leaves": "4,8"})
    train(parameters={"n_estimators": 20}, search=search)
    report = shop.report("parcels", alias="champion")
    assert set(report.classes["class"].to_pylist()) == {"small", "medium", "large"}
    assert report.importance["feature"].to_pylist() == ["weight"]
    assert (report.dataset, report.metrics["accuracy"] > 0.9) == ("parcels@1", True)
    shop.apply(covey.Deployment(name="parcels", model="parcels", alias="champion", log_predictions=True))
    predictions = shop.predict("parcels", {"weight": [1.0, 15.0, 29.0]}, ids=["a", "b", "c"])
    assert predictions["label"].to_pylist() == ["small", "medium", "large"]
    # The prediction log is buffered, so flush it.
    shop.drift("parcels", flush=True)
    assert shop.label("parcels", ["a", "b"], ["small", "large"]).joined == 2
    with pytest.raises(covey.InvalidError, match="`huge`"):
        shop.label("parcels", ["c"], ["huge"])


def test_batch_predictions_match_online_predictions(shop: covey.Client) -> None:
    rows = pd.DataFrame({"price": RANDOM.random(20_000) * 100, "order": range(20_000)})
    scored = shop.predict_all("returns", rows)
    assert scored["order"].to_pylist() == rows["order"].to_list()
    assert scored["prediction"].to_pylist() == shop.predict("returns", rows)["prediction"].to_pylist()
    assert len(shop.predict_all("returns", dataset="returns@1")) == 3_000
    with pytest.raises(covey.InvalidError, match="`dataset`"):
        shop.predict_all("returns")


def test_threads_share_a_client_and_asyncio_has_the_same_methods(shop: covey.Client) -> None:
    prices = [float(price) for price in range(100)]
    expected = shop.predict("returns", {"price": prices})["prediction"].to_pylist()

    def score(price: float) -> float | None:
        result: float | None = shop.predict("returns", {"price": price})["prediction"][0].as_py()
        return result

    with ThreadPoolExecutor(8) as threads:
        assert list(threads.map(score, prices)) == expected

    async def trained(endpoint: str) -> tuple[int, int, list[float]]:
        async with await covey.connect_async(endpoint) as client:
            model = LGBMClassifier(n_estimators=5, verbose=-1).fit(NUMBERS, FRAUD)
            logged = await client.log_model(model, name="awaited", example=NUMBERS)
            process = await client.train("returns", algorithm="decision_tree", model="awaited_tree")
            examples = await client.dataset("returns")
            scored = await client.predict_all("returns", {"price": prices})
            return logged.version, process.version + len(examples), scored["prediction"].to_pylist()

    assert shop.node
    assert asyncio.run(trained(shop.node.endpoint)) == (1, 1 + 3_000, expected)


def test_each_row_names_its_model_where_they_differ(shop: covey.Client) -> None:
    shop.train("returns", algorithm="decision_tree", model="seven", progress=False)
    seven = covey.Case(7.0, covey.Member("seven", version=1))
    switch = covey.Switch("price", [seven])
    shop.apply(covey.Deployment(name="switched", model="returns", version=1, switch=switch))
    predictions = shop.predict("switched", {"price": [7.0, 8.0]})
    assert predictions["answered_by"].to_pylist() == ["seven/1", "returns/1"]
    assert not predictions.fallback


def test_a_training_that_fails_reports_why(shop: covey.Client) -> None:
    with pytest.raises(covey.Error, match="`depth`"):
        shop.train("returns", algorithm="decision_tree", model="returns", parameters={"depth": 3})
    with pytest.raises(covey.NotFoundError, match="`sales`"):
        shop.train("sales", algorithm="decision_tree", model="returns")


def test_a_row_that_cannot_be_scored_is_rejected_or_gets_its_reason(shop: covey.Client) -> None:
    rows = pd.DataFrame({"price": ["1 or 2", "a"]})
    with pytest.raises(covey.InvalidError, match="price"):
        shop.predict("returns", rows)
    predictions = shop.predict("returns", rows, row_by_row=True)
    assert predictions["prediction"].null_count == 2
    assert all("price" in reason for reason in predictions["reason"].to_pylist())


def test_a_reference_file_is_the_drift_baseline_and_scores_go_into_a_view(
    client: covey.Client, shell: Shell
) -> None:
    assert client.node
    shell.environment["COVEY_ENDPOINT"] = f"http://{client.node.endpoint}"
    random = np.random.default_rng(2)
    baseline = pd.DataFrame(random.normal(size=(2000, 2)), columns=["steady", "moved"])
    baseline.to_parquet(shell.directory / "usual.parquet")
    LGBMRegressor(verbose=-1).fit(baseline, baseline["steady"]).booster_.save_model(shell.directory / "m.txt")
    shell.run("covey model import referred --file m.txt --reference usual.parquet --alias champion")
    client.apply(
        covey.Deployment(name="referred", model="referred", alias="champion"),
        covey.Monitor(name="referred", deployment="referred", window="1d"),
        covey.Entity(name="row", join_keys={"number": "int64"}),
        covey.FeatureView(name="scores", entity="row", columns=[covey.Column("prediction", "float64")]),
        covey.FeatureService(name="scores", views=[covey.Selection("scores")]),
    )
    shifted = baseline.assign(moved=baseline["moved"] + 2)
    online = client.predict("referred", shifted)["prediction"]
    drift = client.drift("referred", flush=True).to_pandas()
    assert set(drift["feature"][drift["drifted"]]) == {"moved"}

    shifted.assign(number=shifted.index, paid_at=pd.Timestamp("2026-04-01", tz="UTC")).to_parquet(
        shell.directory / "in.parquet"
    )
    shell.run("covey predict referred --raw --file in.parquet --to scores.parquet")
    push = "covey feature push scores --file scores.parquet --rename paid_at=event_time"
    assert [shell.json(push)["accepted"] for _ in range(2)] == [2000, 0]
    stored = client.features("scores", {"number": list(range(2000))}, consistency="linearizable")
    assert stored["scores__prediction"].to_pylist() == online.to_pylist()
