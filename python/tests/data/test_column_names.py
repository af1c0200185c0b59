"""A data frame's column names survive every step, and no result overwrites one."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
import pytest
from support.launcher import enable_auth

import covey
from covey import Aggregate, Column, Deployment, Entity, FeatureService, FeatureView, Selection

LABELS: list[Any] = [
    "Amount", "amount", "Amount (EUR)", "Item #1", "a.b", ".a", "a, b: c", 'say "hi"', "it's", "金额", "_id",
    "a__b", " padded ", "two\nlines", "%", "x=1", "select", "row", 0, ("sum", 1),
]  # fmt: skip
NAMES = [str(each) for each in LABELS]
CARD = Entity("card", {"Card ID": "string"})
TIMES = pd.date_range("2026-01-01", periods=30, freq="h", tz="UTC")
KEYS: dict[str, Any] = {"Card ID": "c", "event_time": TIMES}


def quoted(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'


def numbers(labels: list[Any]) -> pd.DataFrame:
    values = np.random.default_rng(0).integers(1, 99, (len(TIMES), len(labels))).astype(float)
    return pd.DataFrame(values, columns=labels)


def test_any_name_works_from_the_push_to_the_prediction_log(client: covey.Client) -> None:
    values = numbers(LABELS)
    rows = values.assign(**KEYS).rename(columns={"event_time": "Paid At"})
    sums = [Aggregate(label, "sum", "1w", where=f"{quoted(str(label))} > 50") for label in LABELS]
    view = covey.infer_view(rows, name="v", entity=CARD, time="Paid At", aggregates=sums)
    twice = {f"2 * {name}": f"2 * {quoted(name)}" for name in NAMES}
    service = FeatureService(
        "s", views=[Selection(view, sums)], request=dict.fromkeys(LABELS, "float64"), transformations=twice
    )
    client.apply(CARD, view, service)
    assert {each.action for each in client.plan(CARD, view, service)} == {"unchanged"}
    client.push(view, rows, time="Paid At")
    assert client.push(view, rows.to_dict("records"), time="Paid At").present == len(rows)

    examples = client.build_dataset(
        "d", rows.assign(**{"Is Fraud?": values[0]}), service=service, label="Is Fraud?", time="Paid At"
    )
    trained = client.train(examples, algorithm="linear_regression", model="m")
    client.apply(Deployment("m", trained, log_predictions=True))
    scored = client.predict("m", rows, time="Paid At", features=True, ids=range(len(rows)))
    assert client.predict_all("m", rows, time="Paid At")["prediction"] == scored["prediction"]
    log = client.prediction_log("m", flush=True).to_pandas().sort_values("event_time")
    earlier = values.where(values > 50, 0).cumsum().shift(fill_value=0)
    for found in (examples.to_pandas(), scored.to_pandas(), log):
        np.testing.assert_array_equal(found[[f"v__{name}_sum_7d" for name in NAMES]], earlier)
        np.testing.assert_array_equal(found[list(twice)], 2 * values)
    assert ("column/v.a%2Eb", "view/v") in client.lineage(trained)


def test_a_dropped_column_of_any_name_returns_with_its_values(client: covey.Client) -> None:
    view = FeatureView("changing", CARD, dict.fromkeys(LABELS, float))
    client.apply(CARD, view)
    client.push(view, numbers(LABELS).assign(**KEYS))
    client.apply(replace(view, columns=view.columns[:1]))
    assert client.history(view).columns == ["Card ID", "event_time", "Amount"]
    client.apply(view)
    np.testing.assert_array_equal(client.history(view).to_pandas()[NAMES], numbers(LABELS))


@pytest.mark.parametrize("name", ["", "x" * 256, "*", "x[0]", "x#0", "covey.x", "x#rules", "\x1f"])
def test_a_name_with_another_meaning_is_rejected(client: covey.Client, name: str) -> None:
    with pytest.raises(covey.InvalidError, match="rename the column"):
        client.apply(CARD, FeatureView("reserved", CARD, {name: float}))


def test_pii_is_masked_under_any_name(tmp_path: Path) -> None:
    with covey.start(tmp_path / "node", timeout=60) as client:
        assert client.node
        view = FeatureView("v", CARD, [Column(name, "float64", pii=True) for name in NAMES])
        client.apply(CARD, view, FeatureService("s", views=[view], request={"open": "float64"}))
        rows = numbers(["open", "y"]).assign(**KEYS)
        client.push(view, numbers(NAMES).assign(**KEYS))
        examples = client.build_dataset("d", rows, service="s", label="y")
        outputs = [covey.Output(f"o{at}", quoted(f"v__{name}")) for at, name in enumerate(NAMES)]
        trained = client.train(examples, algorithm="linear_regression", model="m")
        client.apply(
            Deployment("m", trained, log_predictions=True, outputs=outputs),
            FeatureService("plain", views=[view]),
        )
        client.predict("m", rows, ids=range(len(rows)))
        derived = [*(each.name for each in outputs), *(f"v__{name}" for name in NAMES)]
        assert client.prediction_log("m", flush=True).to_pandas()[derived].notna().any().all()

        tokens = enable_auth(client, ada="scientist")
        with covey.connect(client.node.endpoint, token=tokens["ada"]) as masked:
            spine = covey.Spine(view, since="2026-01-01", until="2026-02-01")
            with pytest.warns(UserWarning, match="null"):
                masked.apply(covey.Dataset("kept", "plain", spine, keep=NAMES))
            for found, names in (
                (masked.history(view), NAMES),
                (masked.dataset("kept"), NAMES),
                (masked.prediction_log("m"), derived),
            ):
                assert [found[name].null_count for name in names] == [len(rows)] * len(names)
            assert len(masked.usage(view)) == len(NAMES)


def test_predictions_keep_inputs_with_the_names_of_their_own_columns(client: covey.Client) -> None:
    names = ["prediction", "given_prediction", "reason", "expected"]
    rows = numbers([*names, "y"]).assign(event_time=TIMES)
    client.apply(FeatureService("clash", request=dict.fromkeys(names, "float64")))
    examples = client.build_dataset("clash", rows, service="clash", label="y")
    client.apply(Deployment("clash", client.train(examples, algorithm="linear_regression", model="clash")))
    renamed = ["given_given_prediction", "given_prediction", "given_reason", "expected"]
    np.testing.assert_array_equal(client.predict_all("clash", rows).to_pandas()[renamed], rows[names])

    explained = client.predict("clash", rows, explain=True)
    np.testing.assert_allclose(explained.explanations.to_pandas().sum(axis=1), explained["prediction"])
    rows.loc[0, "event_time"] = pd.NaT
    scored = client.predict("clash", rows, features=True, row_by_row=True).to_pandas()
    np.testing.assert_array_equal(scored[renamed][1:], rows[names][1:])
    assert scored["reason"].notna().sum() == 1


def test_searches_and_backtests_keep_keys_with_the_names_of_their_own_columns(client: covey.Client) -> None:
    route = Entity("route", {"origin": "string", "similarity": "int64"})
    view = FeatureView("routes", route, {"seats": float, "place": "vector(2)"})
    client.apply(route, view, FeatureService("routes", views={"routes": ["seats"]}))
    client.push(
        view,
        numbers(["seats"]).assign(
            origin="JFK", similarity=7, event_time=TIMES, place=pd.Series([[1, 0]] * len(TIMES))
        ),
    )
    found = client.nearest(view, "place", vector=[1, 0]).to_pylist()
    assert found == [{"origin": "JFK", "given_similarity": 7, "similarity": 1.0}]
    spine = covey.Spine(view, since=TIMES[1], until=TIMES[-1], grid=covey.Grid("1h", [1]))
    client.apply(covey.Dataset("routes", "routes", spine, label="seats"))
    (forecast,) = client.backtest("routes", folds=1, algorithm="linear_regression").predictions
    assert (forecast["given_origin"], forecast["origin"]) == ("JFK", TIMES[-2])
