"""Free column names and row counts keep the guarantees of other columns and aggregates."""

from __future__ import annotations

from datetime import datetime, timezone

import pytest

import covey
from covey import Aggregate, Column, Entity, FeatureService, FeatureView, Selection

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")
NOW = datetime.now(timezone.utc)


def test_erasure_finds_a_non_ascii_join_key_in_another_case(node: covey.Client) -> None:
    name, keys, numbers = "pupils", [f"p{it}" for it in range(40)], [float(it) for it in range(40)]
    node.apply(
        Entity(name=name, join_keys={"élève": "string"}),
        FeatureView(name=name, entity=name, columns=[Column("x", "float64")]),
        FeatureService(name=name, views=[Selection(name)]),
    )
    node.push(name, {"élève": keys, "x": numbers, "event_time": NOW})
    node.build_dataset(name, {"élève": keys, "y": numbers, "event_time": NOW}, service=name, label="y")
    node.train(name, algorithm="linear_regression", model=name, alias="live")
    node.apply(covey.Deployment(name=name, model=name, alias="live"))
    node.predict_all(name, {"ÉLÈVE": keys[:2]}, job="grades")
    assert ("batch prediction", "grades") in node.erase({"élève": ["p1"]}).erased
