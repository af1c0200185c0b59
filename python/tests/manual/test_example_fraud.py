"""Runs the fraud example, and compares the features that it served with those of a training set."""

from __future__ import annotations

from pathlib import Path

import pandas as pd
from support.example_scripts import run_example


def test_decisions_are_logged_with_the_features_of_a_training_set(tmp_path: Path) -> None:
    with run_example("fraud", tmp_path) as script:
        data = script.payments.training_set(script.features, since="2025-03-01")
    live = script.live.merge(pd.read_parquet(script.DATA / "cards.parquet"))
    live = live.merge(pd.read_parquet(script.DATA / "accounts.parquet"))
    served = script.logged.set_index("id").loc[live.payment_id]
    examples = data.to_pandas().set_index("payment_id").loc[live.payment_id]

    assert len(script.logged) == len(script.live)
    assert set(served.decision) == {"approve", "review", "decline"}
    assert next(row["value"] for row in script.quality if row["metric"] == "auc") > 0.85
    assert len(data.features) == 8
    for name in data.features:
        pd.testing.assert_series_equal(
            served[name], examples[name], check_exact=True, check_dtype=False, check_index=False
        )
    assert list(served.local_hour) == list(live.ts.dt.tz_convert("America/New_York").dt.hour)
    assert set(served.decision[live.frozen.to_numpy()]) == {"decline"}
    assert ["ACCOUNT_FROZEN" in it for it in served.reasons] == list(live.frozen)
    assert ["OVER_LIMIT" in it for it in served.reasons] == list(live.amount > live.payment_limit)
    stricter = served[(served.decision == "approve") & (served.card_id_count_1h >= 1)]
    assert sorted(script.replayed.changes["id"].to_pylist()) == sorted(stricter.index) != []
