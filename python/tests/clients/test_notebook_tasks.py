"""Row counts, chosen steps, kept columns, and the tasks that a notebook does without the CLI."""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path

import lightgbm
import numpy as np
import pandas as pd
import pytest

import covey
from covey import Aggregate, Entity, FeatureService, FeatureView, Selection

START = pd.Timestamp("2026-01-01", tz="UTC")
RANDOM = np.random.default_rng(3)
ROWS = pd.DataFrame(
    {
        "card_id": RANDOM.choice(["a", "b"], 400),
        "event_time": START + pd.to_timedelta(np.sort(RANDOM.choice(1_200, 400, replace=False)), unit="s"),
        "id": range(400),
        "note": pd.Series(RANDOM.choice(["x", "y", ""], 400)).replace("", None),
        "fraud": RANDOM.random(400) < 0.3,
    }
)
CARD = Entity("card", {"card_id": "string"})
COUNTS = [
    Aggregate("*", "count", "1m"),
    Aggregate("note", "count", "7m"),
    Aggregate("*", "count", "1w", where="note = 'x'"),
]
COLUMNS = {"id": int, "note": {"type": str, "nullable": True}, "fraud": bool}
VIEW = FeatureView("v", CARD, COLUMNS, aggregates=COUNTS, event_key="id", tags=["Risk"])


@pytest.fixture(scope="module")
def shop(client: covey.Client) -> covey.Client:
    client.apply(CARD, VIEW, FeatureService("s", views=[Selection(VIEW, COUNTS)]))
    client.push(VIEW, ROWS)
    return client


def counts(events: pd.DataFrame, window: str, step: str) -> list[int]:
    """The events of each row's card in its window."""
    times, cards = events["event_time"], events["card_id"]
    return [
        int(
            (
                times.between((at - pd.Timedelta(window)).floor(step), at, inclusive="left") & (cards == card)
            ).sum()
        )
        for card, at in zip(ROWS["card_id"], ROWS["event_time"], strict=True)
    ]


def test_rows_and_strings_are_counted_in_short_windows(shop: covey.Client) -> None:
    expected = {
        "v__count_1m": counts(ROWS, "1min", "5s"),
        "v__note_count_7m": counts(ROWS.dropna(), "7min", "30s"),
        "v__count_7d": counts(ROWS[ROWS["note"] == "x"], "7D", "1h"),
    }
    for found in (shop.features("s", ROWS, time="event_time"), shop.build_dataset("n", ROWS, service="s")):
        assert found.arrow.select(list(expected)).to_pydict() == expected


def test_a_row_count_is_backfilled_and_follows_corrections(shop: covey.Client) -> None:
    view = replace(VIEW, name="later", aggregates=[], tags=[])
    shop.apply(view)
    assert shop.history(view).columns == list(ROWS)
    shop.push(view, ROWS)
    shop.push(view, ROWS[:50].assign(deleted=True))
    shop.apply(
        replace(view, aggregates=[Aggregate("*", "count", "1d")]),
        FeatureService("later", views={"later": "count_1d"}),
    )
    shop.push(view, ROWS[50:150].assign(deleted=[True, False] * 50, note="changed"))
    remaining = pd.concat([ROWS[51:150:2], ROWS[150:]])
    found = shop.features("later", {"card_id": ["a", "b"]}, time="2026-01-01T12:00")["later__count_1d"]
    assert found.to_pylist() == remaining.groupby("card_id").size().tolist()
    assert ("revision/later@1", "view/later") in shop.lineage(
        shop.build_dataset("later", ROWS, service="later")
    )


def test_yaml_and_python_choose_the_same_steps_and_names(shop: covey.Client, tmp_path: Path) -> None:
    windows = ("1s", "7s", "90s", "1h", "61m", "750m", "1w", "301h", "7000m", "lifetime")
    spans = [(window, offset) for window in windows for offset in ("0s", "1m", "1D")]
    aggregates = [Aggregate("*", "count", window, offset=offset) for window, offset in spans]
    view = FeatureView("steps", CARD, {"x": float}, aggregates=aggregates)
    shop.apply(view, FeatureService("steps", views=[Selection(view, aggregates)]))
    fields = [
        {"column": "*", "function": "count", "window": window, "offset": offset} for window, offset in spans
    ]
    head = "kind: FeatureView\nname: steps\nentity: card\ncolumns: [{name: x, type: float64}]\n"
    (tmp_path / "view.yaml").write_text(f"{head}aggregates: {json.dumps(fields)}")
    assert [each.action for each in shop.plan(tmp_path)] == ["unchanged"]


def test_kept_columns_stay_with_their_examples_and_are_not_inputs(shop: covey.Client) -> None:
    sampling = covey.NegativeSampling(0.5)
    sampled = shop.build_dataset(
        "file", ROWS, service="s", label="fraud", keep=True, negative_sampling=sampling
    )
    spine = covey.Spine(VIEW, since=START, until="2026-01-02")
    shop.apply(covey.Dataset("view", "s", spine, label="fraud", keep=["id", "note"]))
    for examples in (sampled, shop.dataset("view")):
        found = examples.to_pandas()[list(ROWS)]
        pd.testing.assert_frame_equal(found, ROWS.iloc[found["id"]].reset_index(drop=True), check_dtype=False)
        assert shop.verify_dataset(examples)["identical"]
    trained = shop.train(sampled, algorithm="logistic_regression", model="m")
    assert shop.load_model(trained).inputs == ["v__count_1m", "v__note_count_7m", "v__count_7d"]
    for name in ("absent", "v__count_1m"):
        with pytest.raises(covey.InvalidError, match="keep"):
            shop.build_dataset("file", ROWS.assign(v__count_1m=1), service="s", keep=name)


def test_history_and_profile_show_the_pushed_rows(shop: covey.Client) -> None:
    times = ROWS["event_time"]
    pd.testing.assert_frame_equal(shop.history(VIEW).to_pandas(), ROWS, check_dtype=False)
    assert shop.history(VIEW, since=times[3], until=times[5])["id"].to_pylist() == [3, 4]
    assert shop.history(VIEW, latest=True)["id"].to_pylist() == ROWS.groupby("card_id").tail(1)["id"].tolist()
    profile = shop.profile(VIEW)
    assert (profile["entities"], profile["newest"]) == (2, times.max())


def test_a_model_is_exported_and_found_by_its_features(shop: covey.Client, tmp_path: Path) -> None:
    examples = shop.build_dataset("trees", ROWS, service="s", label="fraud")
    trained = shop.train(
        examples, algorithm="gradient_boosting", model="trees", parameters={"n_estimators": 3}
    )
    booster = lightgbm.Booster(model_file=shop.export_model(trained, tmp_path / "model.txt"))
    expected = booster.predict(examples.to_pandas()[booster.feature_name()])
    np.testing.assert_allclose(shop.load_model(trained).predict(examples)["prediction"], np.asarray(expected))
    with pytest.raises(covey.InvalidError, match="absent"):
        shop.export_model(trained, tmp_path / "absent" / "model.onnx")

    assert shop.search("risk NOTE")["name"].to_pylist() == ["v__note", "v__note_count_7m"]
    assert "trees" in next(row["models"] for row in shop.usage(VIEW) if row["feature"] == "count_1m")
    assert shop.usage(VIEW, unused=True)["feature"].to_pylist() == sorted(COLUMNS)


def test_the_doctor_reports_dead_letters(shop: covey.Client) -> None:
    shop.apply(FeatureView("strict", CARD, {"x": {"type": float, "min": 0}}))
    with pytest.raises(covey.InvalidError):
        shop.push("strict", {"card_id": "a", "x": -1}, time=START)
    assert any("strict" in row["subject"] and "dead letter" in row["what"] for row in shop.doctor())
