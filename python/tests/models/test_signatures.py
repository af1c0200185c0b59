"""Typed inputs and outputs, and the meaning of a model's score."""

from __future__ import annotations

import urllib.error
import urllib.request
import warnings
from datetime import date
from decimal import Decimal
from typing import Any

import numpy as np
import pandas as pd
import polars as pl
import pytest
from sklearn.linear_model import LogisticRegression
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import FunctionTransformer, OneHotEncoder, StandardScaler
from support.inference_calls import post
from support.launcher import cli, wait_until

import covey

ROWS = pd.DataFrame({"amount": [1.0, 2.0, 30.0, 40.0]})
CLASSIFIER = LogisticRegression().fit(ROWS, ["clean", "clean", "fraud", "fraud"])
FIRST_ITEM = 2**62 + 1


def deploy(client: covey.Client, name: str, model: Any, example: Any = ROWS, **options: Any) -> None:
    client.log_model(model, name=name, alias="live", example=example, **options)
    client.apply(covey.Deployment(name=name, model=name, alias="live", log_predictions=True))


@pytest.fixture(scope="module")
def offers(client: covey.Client) -> str:
    """A deployment whose model returns a table."""

    def offer(rows: Any) -> Any:
        whole = rows["amount"].fillna(0).astype("int64")
        codes = [{1: "01067", 2: "", 30: None}.get(each, "NA") for each in whole]
        return pd.DataFrame({"postcode": codes, "item": whole + (2**62 + 1), "risk": whole / 100})

    deploy(client, "offers", offer)
    return "offers"


OFFERS = {
    "postcode": ["01067", "", None, "NA"],
    "item": [FIRST_ITEM + each for each in (1, 2, 30, 40)],
    "risk": [0.01, 0.02, 0.3, 0.4],
}


def test_a_table_keeps_its_types_online_in_batches_and_in_the_log(client: covey.Client, offers: str) -> None:
    served = client.predict(offers, ROWS, ids=list("abcd")).arrow
    assert served.to_pydict() == {"prediction": OFFERS["risk"], **OFFERS}
    assert client.predict_all(offers, ROWS).arrow.select(list(OFFERS)).to_pydict() == OFFERS
    logged = client.prediction_log(offers, flush=True).arrow.sort_by("amount")
    assert {name: logged[f"prediction_{name}"].to_pylist()[:4] for name in OFFERS} == OFFERS


def test_a_table_keeps_its_types_in_the_cli_and_over_kserve(client: covey.Client, offers: str) -> None:
    (row,) = cli(client, "predict", offers, "--raw", "--row", "amount=1")
    assert (row["postcode"], row["item"]) == ("01067", FIRST_ITEM + 1)
    tensor = {"name": "amount", "datatype": "FP64", "shape": [1], "data": [1.0]}
    reply = post(client, f"/v2/models/{offers}/infer", {"inputs": [tensor], "parameters": {"top": 3}})
    outputs = {each["name"]: (each["datatype"], each["data"]) for each in reply["outputs"]}
    assert (outputs["postcode"], outputs["item"]) == (("BYTES", ["01067"]), ("INT64", [FIRST_ITEM + 1]))
    assert reply["parameters"]["ignored_parameters"] == "top"


def test_a_deployments_outputs_read_typed_columns(client: covey.Client, offers: str) -> None:
    outputs = [covey.Output("local", "prediction_postcode = '01067'")]
    client.apply(covey.Deployment(name="local-offers", model=offers, alias="live", outputs=outputs))
    assert client.predict("local-offers", ROWS)["local"].to_pylist() == [True, False, None, False]


def test_a_model_without_a_score_is_logged_and_monitored(client: covey.Client) -> None:
    deploy(client, "sizes", lambda rows: np.where(rows["amount"] > 10, "large", "007"))
    client.apply(covey.Monitor(name="sizes", deployment="sizes", window="1d"))
    expected = ["007", "007", "large", "large"]
    assert client.predict("sizes", ROWS, ids=list("abcd"))["prediction"].to_pylist() == expected
    assert client.predict_all("sizes", ROWS)["prediction"].to_pylist() == expected
    assert "amount" in client.drift("sizes", flush=True)["feature"].to_pylist()
    logged = client.prediction_log("sizes")
    assert (sorted(logged["prediction_value"].to_pylist()), logged["prediction"].null_count) == (expected, 4)
    assert client.label("sizes", ["a"], [1.0]).joined == 1


def test_tensors_keep_their_names_and_shapes(client: covey.Client) -> None:
    def pool(tensors: Any) -> Any:
        assert (tensors["image"].dtype, tensors["scale"].dtype) == ("float32", "int16")
        return {"grid": tensors["image"].transpose(0, 2, 1) * tensors["scale"][:, None, None]}

    def tensors(rows: int) -> dict[str, Any]:
        image = np.arange(rows * 6, dtype="float32").reshape(rows, 2, 3)
        return {"image": image, "scale": np.arange(rows, dtype="int16")}

    deploy(client, "pooled", pool, tensors(3), typed_outputs=True)
    expected = pool(tensors(5))["grid"].tolist()
    assert client.predict("pooled", tensors(5))["grid"].to_pylist() == expected
    assert client.predict_all("pooled", tensors(5))["grid"].to_pylist() == expected
    lists = {name: values.tolist() for name, values in tensors(5).items()}
    assert client.predict("pooled", lists)["grid"].to_pylist() == expected
    for score in (client.predict, client.predict_all):
        with pytest.raises(covey.InvalidError, match=r"image.*3, ?2\]"):
            score("pooled", {**tensors(1), "image": np.zeros((1, 3, 2))})
    image = {"name": "image", "datatype": "FP32", "shape": [1, 2, 3], "data": [0, 1, 2, 3, 4, 5]}
    scale = {"name": "scale", "datatype": "INT16", "shape": [1], "data": [2]}
    reply = post(client, "/v2/models/pooled/infer", {"inputs": [image, scale]})
    (grid,) = (each for each in reply["outputs"] if each["name"] == "grid")
    assert (grid["shape"], grid["data"]) == ([1, 3, 2], [0, 6, 2, 8, 4, 10])
    with pytest.raises(urllib.error.HTTPError, match="400"):
        post(client, "/v2/models/pooled/infer", {"inputs": [image | {"shape": [1, 3, 2]}, scale]})


def test_inputs_arrive_with_the_examples_dtypes(client: covey.Client) -> None:
    def frame(number: int, kind: str) -> pd.DataFrame:
        columns = {
            "small": np.array([number], "int8"),
            "large": [2**60 + number],
            "day": [date(1969, 12, number)],
            "at": pd.to_datetime([f"2024-03-31 0{number}:00Z"]).tz_convert("Europe/Berlin").as_unit("s"),
            "kind": pd.Categorical([kind]),
        }
        return pd.DataFrame(columns)

    def describe(rows: Any) -> Any:
        dtypes = " ".join(map(str, rows.dtypes))
        return [f"{dtypes}: {' '.join(map(str, row))}" for row in rows.itertuples(index=False)]

    deploy(client, "described", describe, frame(1, "web"))
    assert client.predict("described", frame(3, "shop"))["prediction"].to_pylist() == [
        "int8 int64 object datetime64[s, Europe/Berlin] category: "
        "3 1152921504606846979 1969-12-03 2024-03-31 05:00:00+02:00 shop"
    ]


def test_a_polars_frame_keeps_its_types_beside_nulls(client: covey.Client) -> None:
    schema: dict[str, Any] = {
        "price": pl.Decimal(10, 2),
        "name": pl.String,
        "day": pl.Date,
        "flag": pl.Boolean,
        "count": pl.Int16,
        "kind": pl.Enum(["b", "a"]),
    }

    def describe(rows: Any) -> Any:
        return [f"{rows.schema} {row}" for row in rows.rows()]

    example = pl.DataFrame([(Decimal("1.50"), "a", date(2024, 1, 1), True, 1, "a")], schema, orient="row")
    deploy(client, "polars", describe, example)
    for row in ((Decimal("19.99"), "007", date(1969, 12, 31), False, -3, "b"), (None,) * 6):
        rows = pl.DataFrame([row], schema, orient="row")
        assert client.predict("polars", rows)["prediction"].to_pylist() == describe(rows)


def test_a_decimal_is_not_rounded_to_the_places_of_the_example(client: covey.Client) -> None:
    deploy(
        client, "decimals", lambda rows: rows["price"].map(repr), pd.DataFrame({"price": [Decimal("1.50")]})
    )
    served = client.predict("decimals", {"price": [Decimal("1.005"), Decimal("2.5")]})
    assert served["prediction"].to_pylist() == ["Decimal('1.005')", "Decimal('2.50')"]


def test_a_model_that_reads_codes_rejects_a_category_that_it_cannot_number(client: covey.Client) -> None:
    example = pd.DataFrame({"kind": pd.Categorical(["b", "a"])})
    with pytest.warns(UserWarning, match="reads the category codes of `kind`"):
        deploy(client, "coded", lambda rows: rows["kind"].cat.codes, example)
    assert client.predict("coded", {"kind": ["b", "a", None]})["prediction"].to_pylist() == [1, 0, -1]
    with pytest.raises(covey.InvalidError, match="`kind` has a category that the example lacks"):
        client.predict("coded", {"kind": "c"})


@pytest.mark.parametrize("runtime", ["auto", "python"])
@pytest.mark.parametrize("missing", [None, np.nan])
def test_missing_strings_have_the_style_of_the_fitted_encoder(
    client: covey.Client, missing: Any, runtime: Any
) -> None:
    rows = pd.DataFrame({"device": pd.Series(["web", "app", missing] * 20, dtype=object)})
    model = make_pipeline(OneHotEncoder(handle_unknown="ignore"), LogisticRegression()).fit(
        rows, [0, 0, 1] * 20
    )
    name = f"devices-{missing}-{runtime}".lower()
    deploy(client, name, model, rows[:2], runtime=runtime)
    served = client.predict(name, {"device": ["web", None]})["prediction"].to_pylist()
    assert served == pytest.approx(model.predict_proba(rows.iloc[[0, 2]])[:, 1])


def test_an_unknown_style_of_missing_strings_is_reported(client: covey.Client) -> None:
    def is_none(rows: Any) -> Any:
        return [float(value is None) for value in rows["note"]]

    example = pd.DataFrame({"note": pd.Series(["a"], dtype=object)})
    with pytest.warns(UserWarning, match="`note`.* set `missing_strings`"):
        client.log_model(is_none, name="unsettled", example=example)
    deploy(client, "settled", is_none, example, missing_strings="none")
    assert client.predict("settled", {"note": ["a", None]})["prediction"].to_pylist() == [0, 1]


def test_own_code_without_an_example_is_reported(client: covey.Client) -> None:
    rows, labels = pd.DataFrame({"count": np.array([1, 50, 60, 2], "int8")}), [0, 1, 1, 0]
    tripled = make_pipeline(FunctionTransformer(lambda it: it * 3), LogisticRegression()).fit(rows, labels)
    with pytest.warns(UserWarning, match="own code receives floats"):
        client.log_model(tripled, name="tripled", inputs=["count"])
    scaled = make_pipeline(StandardScaler(), LogisticRegression()).fit(rows, labels)
    with warnings.catch_warnings():
        warnings.simplefilter("error")
        client.log_model(tripled, name="tripled", example=rows)
        client.log_model(scaled, name="scaled")


def test_a_wrapper_of_predict_proba_serves_the_positive_class(client: covey.Client) -> None:
    model = CLASSIFIER
    client.log_model(model, name="wrapped", alias="live", example=ROWS)
    client.apply(covey.Deployment(name="wrapped", model="wrapped", alias="live"))
    with warnings.catch_warnings():
        warnings.simplefilter("error")
        client.log_model(lambda rows: model.predict_proba(rows), name="wrapped", alias="live", example=ROWS)
    wait_until(lambda: client.predict("wrapped", ROWS).version == 2)
    served = client.predict("wrapped", ROWS)
    assert served["prediction"].to_pylist() == pytest.approx(model.predict_proba(ROWS)[:, 1])
    assert served["label"].to_pylist() == ["clean", "clean", "fraud", "fraud"]


def test_an_ambiguous_score_warns_and_another_meaning_needs_force(client: covey.Client) -> None:
    def bounds(rows: Any) -> Any:
        return pd.DataFrame({"low": rows["amount"] - 0.5, "high": rows["amount"] + 0.5})

    with pytest.warns(UserWarning, match="`low`, `high`.* choose the score with `score`"):
        deploy(client, "bounds", bounds)
    assert client.predict("bounds", {"amount": 2.0})["prediction"].to_pylist() == [1.5]
    with pytest.raises(covey.StateError, match="instead of the first of several outputs"):
        client.log_model(bounds, name="bounds", alias="live", example=ROWS, score="high")
    with pytest.warns(UserWarning, match="compared with version 1"):
        assert client.log_model(bounds, name="bounds", example=ROWS, score="high").version == 2
    with pytest.raises(covey.StateError, match="deployment `bounds` at version 1"):
        client.set_alias("bounds", "live", 2)
    client.set_alias("bounds", "live", 2, force=True)
    assert client.predict("bounds", {"amount": 2.0})["prediction"].to_pylist() == [2.5]
    client.rollback("bounds")
    client.set_alias("bounds", "live", 1)
    assert client.predict("bounds", {"amount": 2.0})["prediction"].to_pylist() == [1.5]


def test_pandas_keeps_large_integers_beside_a_null(client: covey.Client) -> None:
    def item(rows: Any) -> Any:
        return pd.array([2**62 + 1 if amount > 1 else None for amount in rows["amount"]], dtype="Int64")

    deploy(client, "items", item)
    for result in (client.predict("items", [1.0, 2.0]), client.load_model("items", 1).predict([1.0, 2.0])):
        assert result.to_pandas()["prediction"].tolist() == [pd.NA, FIRST_ITEM]


def test_an_error_names_the_column_that_was_passed_as_floats(client: covey.Client) -> None:
    deploy(client, "negated", lambda rows: ~rows["flag"], pd.DataFrame({"flag": [True, False]}))
    with pytest.raises(covey.InvalidError, match="`flag` was passed as floats"):
        client.predict("negated", {"flag": [True, None]})


def test_numbers_keep_their_released_response_type_unless_asked(client: covey.Client) -> None:
    def count(rows: Any) -> Any:
        return rows["amount"].fillna(0).astype("int64")

    deploy(client, "counted", count)
    deploy(client, "counted-typed", count, typed_outputs=True)
    types = [str(client.predict(name, ROWS)["prediction"].type) for name in ("counted", "counted-typed")]
    assert types == ["double", "int64"]


@pytest.mark.parametrize(
    ("options", "reason"),
    [
        ({"score": "margin"}, "score: `margin` is not a numeric output"),
        ({"score_meaning": "odds"}, "score_meaning: 'odds' is unknown"),
        ({"score_meaning": "probability"}, "outside of 0 to 1"),
        ({"missing_strings": "NA"}, "missing_strings: 'NA' is unknown"),
        ({"workers": 0}, "workers: `0` is out of range"),
        ({"timeout": "2h"}, "timeout: `2h` is out of range"),
    ],
)
def test_invalid_options_are_rejected(client: covey.Client, options: dict[str, Any], reason: str) -> None:
    with pytest.raises(covey.InvalidError, match=reason):
        client.log_model(lambda rows: rows["amount"], name="misdeclared", example=ROWS, **options)
