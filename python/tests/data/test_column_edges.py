"""Free column names and row counts keep the guarantees of other columns and aggregates."""

from __future__ import annotations

from datetime import datetime, timedelta, timezone

import pytest

import covey
from covey import Aggregate, Column, Entity, FeatureService, FeatureView, Selection

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")
NOW = datetime.now(timezone.utc)


def test_erasure_finds_a_non_ascii_join_key_in_another_case(client: covey.Client) -> None:
    name, keys, numbers = "pupils", [f"p{it}" for it in range(40)], [float(it) for it in range(40)]
    client.apply(
        Entity(name=name, join_keys={"élève": "string"}),
        FeatureView(name=name, entity=name, columns=[Column("x", "float64")]),
        FeatureService(name=name, views=[Selection(name)]),
    )
    client.push(name, {"élève": keys, "x": numbers, "event_time": NOW - timedelta(hours=1)})
    client.build_dataset(name, {"élève": keys, "y": numbers, "event_time": NOW}, service=name, label="y")
    client.train(name, algorithm="linear_regression", model=name, alias="live")
    client.apply(covey.Deployment(name=name, model=name, alias="live"))
    client.predict_all(name, {"ÉLÈVE": keys[:2]}, job="grades")
    assert ("batch prediction", "grades") in client.erase({"élève": ["p1"]}).erased


def test_a_partial_push_sends_all_filter_columns_of_a_row_count_or_none(client: covey.Client) -> None:
    name, columns = "filtered", [Column(it, "int64", nullable=True) for it in "abc"]
    count = Aggregate("*", "count", "1d", name="both", where="a > 0 and b > 0")
    client.apply(
        Entity(name=name, join_keys={"id": "int64"}),
        FeatureView(name=name, entity=name, columns=columns, aggregates=[count]),
    )
    client.push(name, [{"id": 1, "a": 1, "b": 1}], event_time=NOW, partial=True)
    client.push(name, [{"id": 1, "c": 1}], event_time=NOW, partial=True)
    with pytest.raises(covey.InvalidError, match="both columns or neither"):
        client.push(name, [{"id": 1, "a": 2}], event_time=NOW, partial=True)


def test_a_column_cannot_be_named_like_a_bare_index(client: covey.Client) -> None:
    """PII masking would take its feature `indexed__[0]` for a component of the vector `indexed__`."""
    name = "indexed"
    client.apply(Entity(name=name, join_keys={"id": "int64"}))
    with pytest.raises(covey.InvalidError, match="component"):
        client.apply(FeatureView(name=name, entity=name, columns=[Column("[0]", "float64", pii=True)]))
