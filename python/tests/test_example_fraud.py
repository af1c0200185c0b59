"""Runs the fraud example, and compares the features that it served with those of a training set."""

from __future__ import annotations

import runpy
from pathlib import Path

import pandas as pd
from manual import ROOT

import covey


def test_decisions_are_logged_with_the_features_of_a_training_set(tmp_path: Path) -> None:
    script = runpy.run_path(str(ROOT / "examples" / "fraud" / "run.py"))
    payments = script["generate_payments"](120)
    live = payments[payments.event_time >= script["LIVE"]]
    with covey.start(tmp_path / "node", timeout=60) as client:
        results = script["run"](client, small=True)
        served = client.prediction_log("fraud").to_pandas().set_index("id").loc[live.payment_id]
        client.push("outcomes", live)
        spine = covey.Spine(view="outcomes", since="2025-03-01", until="2025-04-01")
        client.apply(covey.Dataset(name="live", service="fraud", label="fraud", spine=spine))
        examples = client.dataset("live").to_pandas().set_index("payment_id").loc[live.payment_id]

    assert results.decisions.total() == len(live)
    assert set(results.decisions) == {"approve", "review", "decline"}
    assert results.auc > 0.85
    features = [name for name in examples if "__" in name or name in ("amount_ratio", "local_hour")]
    assert len(features) == 10
    for name in features:
        pd.testing.assert_series_equal(
            served[name], examples[name], check_exact=True, check_dtype=False, check_index=False
        )
    assert list(served.local_hour) == list(live.event_time.dt.tz_convert("America/New_York").dt.hour)
    frozen = served[served.accounts__frozen]
    assert set(frozen.decision) == {"decline"}
    assert len(frozen) == results.reasons["ACCOUNT_FROZEN"]
