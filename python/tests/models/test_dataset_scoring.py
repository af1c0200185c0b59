"""Batch predictions for a training set whose spine view has another entity than its features."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pandas as pd
import pytest
from support.launcher import enable_auth

import covey

PAYMENTS = pd.DataFrame(
    {
        "payment_id": range(200),
        "card_id": [f"c{row % 20}" for row in range(200)],
        "fraud": [row % 20 > 12 for row in range(200)],
        "event_time": pd.date_range("2026-01-02", periods=200, freq="s", tz="UTC"),
    }
)


def service(expression: str) -> covey.FeatureService:
    views = [covey.Selection("cards")]
    return covey.FeatureService(name="fraud", views=views, transformations={"scaled": expression})


@pytest.fixture
def deployed(tmp_path: Path) -> Iterator[covey.Client]:
    """A node with the training set `fraud@1`, and a deployment of a model that was trained on it."""
    outcome = [covey.Column("card_id", "string"), covey.Column("fraud", "bool")]
    profile = [covey.Column("age", "int64"), covey.Column("income", "float64", pii=True)]
    with covey.start(tmp_path / "node") as client:
        client.apply(
            covey.Entity(name="card", join_keys={"card_id": "string"}),
            covey.Entity(name="payment", join_keys={"payment_id": "int64"}),
            covey.FeatureView(name="cards", entity="card", columns=profile),
            covey.FeatureView(name="outcomes", entity="payment", columns=outcome),
            service("cards__age * 2"),
        )
        cards = [{"card_id": f"c{card}", "age": card, "income": card % 3 + 0.5} for card in range(20)]
        client.push("cards", cards, event_time="2026-01-01")
        client.push("outcomes", PAYMENTS)
        spine = covey.Spine(view="outcomes", since="2026-01-01", until="2026-02-01")
        client.apply(covey.Dataset(name="fraud", service="fraud", spine=spine, label="fraud"))
        client.train("fraud", algorithm="logistic_regression", model="fraud", alias="live")
        client.apply(covey.Deployment(name="fraud", model="fraud", alias="live"))
        yield client


def test_a_set_without_join_keys_is_scored_only_with_the_models_features(deployed: covey.Client) -> None:
    online = deployed.predict("fraud", PAYMENTS[["card_id"]]).to_pandas()
    for _ in range(2):
        scores = deployed.predict_all("fraud", dataset="fraud@1", job="scores").to_pandas()
        assert "card_id" not in scores
        assert scores.sort_values("payment_id")["prediction"].tolist() == online["prediction"].tolist()

    with pytest.raises(covey.InvalidError, match=r"lacks the join key `card_id`.*omit `as_of`"):
        deployed.predict_all("fraud", dataset="fraud@1", as_of="2026-01-01")
    deployed.apply(service("cards__age * 3"))
    version = deployed.rebuild_dataset("fraud")
    with pytest.raises(covey.InvalidError, match="`scaled` as the model defines"):
        deployed.predict_all("fraud", dataset=f"fraud@{version}")


@pytest.mark.filterwarnings("ignore:.*null in every example")
def test_pii_columns_are_neither_revealed_nor_scored_as_nulls(deployed: covey.Client) -> None:
    job = deployed.submit_predictions("fraud", dataset="fraud@1")
    deployed.wait_for_job(job)
    assert deployed.node
    tokens = enable_auth(deployed, ada="scientist")
    with covey.connect(deployed.node.endpoint, token=tokens["ada"]) as scientist:
        with pytest.raises(covey.PermissionDeniedError, match="PII columns"):
            scientist.scan_predictions(job)
        masked = scientist.rebuild_dataset("fraud")
    with (
        covey.connect(deployed.node.endpoint, token=tokens["root"]) as admin,
        pytest.raises(covey.InvalidError, match="masks `cards__income`"),
    ):
        admin.predict_all("fraud", dataset=f"fraud@{masked}")
