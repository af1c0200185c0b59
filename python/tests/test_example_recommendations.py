"""Runs the recommendations example, and checks its ranking dataset and NDCG against scikit-learn."""

from __future__ import annotations

import runpy
from collections.abc import Iterator
from typing import Any

import pandas as pd
import pytest
from manual import ROOT
from sklearn.metrics import ndcg_score

import covey

Example = tuple[covey.Client, Any, Any]
VISITS = 50


@pytest.fixture(scope="module")
def example(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Example]:
    script = runpy.run_path(str(ROOT / "examples" / "recommendations" / "run.py"))
    shop = script["Shop"](100, 300)
    with covey.start(tmp_path_factory.mktemp("shop") / "node", timeout=60) as client:
        yield client, shop, script["run"](client, shop, VISITS)


def mean_ndcg(client: covey.Client, rows: pd.DataFrame, version: int) -> float:
    scores = client.load_model("ranker", version=version).predict(rows)
    queries = rows.assign(score=scores["prediction"].to_pylist()).groupby("request_id")
    return float(pd.Series([ndcg_score([it.clicked], [it.score], k=10) for _, it in queries]).mean())


def test_the_retrained_ranker_passes_the_gate_and_gets_more_clicks(example: Example) -> None:
    _, _, results = example
    assert results.outcome == "pass"
    assert results.clicks[1] > 1.5 * results.clicks[0]
    assert (len(results.live_ndcg), results.drift_windows) == (6, 4)


def test_impressions_are_grouped_by_request_and_eligible(example: Example) -> None:
    client, shop, _ = example
    rows = client.dataset("impressions", version=1).to_pandas()
    positions = rows.groupby("request_id").position.apply(sorted)
    assert positions.tolist() == [list(range(1, 11))] * (5 * VISITS)
    assert (shop.stock[rows.item_id] > 0).all()
    assert not (shop.purchases[rows.user_id] == rows.item_id.to_numpy()[:, None]).any()
    assert set(rows.clicked) == {0, 1}


def test_the_gate_and_live_quality_compute_the_ndcg_of_scikit_learn(example: Example) -> None:
    client, _, results = example
    holdout = client.dataset("impressions-holdout").to_pandas()
    assert results.ndcg == pytest.approx([mean_ndcg(client, holdout, version) for version in (1, 2)])
    assert sum(results.live_ndcg[3:5]) / 2 == pytest.approx(results.ndcg[0])
