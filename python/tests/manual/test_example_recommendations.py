"""Runs the recommendations example, and checks its ranking dataset and NDCG against scikit-learn."""

from __future__ import annotations

from collections.abc import Iterator
from types import SimpleNamespace

import pandas as pd
import pytest
from sklearn.metrics import ndcg_score
from support.example_scripts import run_example

import covey

VISITS = 50


@pytest.fixture(scope="module")
def example(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SimpleNamespace]:
    with run_example("recommendations", tmp_path_factory.mktemp("shop")) as script:
        yield script


def mean_ndcg(client: covey.Client, rows: pd.DataFrame, version: int) -> float:
    scores = client.load_model("campaign_clicked", version=version).predict(rows)
    queries = rows.assign(score=scores["prediction"].to_pylist()).groupby("request_id")
    return float(pd.Series([ndcg_score([it.clicked], [it.score], k=10) for _, it in queries]).mean())


def test_the_retrained_ranker_passes_the_gate_and_gets_more_clicks(example: SimpleNamespace) -> None:
    *before, after = example.clicks.values()
    assert example.gate.outcome == "pass"
    assert after > 1.5 * sum(before) / len(before)
    assert len({row["window"] for row in example.home.drift() if row["feature"]}) == 4


def test_impressions_are_grouped_by_request_and_eligible(example: SimpleNamespace) -> None:
    rows = example.client.dataset("home_impressions", version=1).to_pandas()
    positions = rows.groupby("request_id").position.apply(sorted)
    assert positions.tolist() == [list(range(1, 11))] * (5 * VISITS)
    assert (example.stock[rows["item"]] > 0).all()
    assert rows.merge(example.ads[example.ads.clicked], on=["user", "item"]).empty
    assert list(rows.clicked) == list(example.likes[rows.user, rows["item"]])
    assert set(rows.clicked) == {0, 1}


def test_the_gate_and_live_quality_compute_the_ndcg_of_scikit_learn(example: SimpleNamespace) -> None:
    client, ndcg = example.client, [example.gate.champion_metric, example.gate.candidate_metric]
    holdout = client.dataset("home_impressions-holdout").to_pandas()
    assert ndcg == pytest.approx([mean_ndcg(client, holdout, version) for version in (1, 2)])
    live = example.home.performance(metrics="ndcg_at_10")["value"].to_pylist()
    assert len(live) == 6
    assert sum(live[3:5]) / 2 == pytest.approx(ndcg[0])
