"""Recorded events, predictions and labels on both sides of a shard split."""

from __future__ import annotations

from pathlib import Path

from support.launcher import cli
from support.scenarios.decisions import counts, deploy, event
from support.scenarios.prediction_log import logged, logging_deployment, predict

import covey


def test_events_predictions_and_labels_count_once_across_a_split(tmp_path: Path) -> None:
    cards, ids = range(100, 108), [f"p{number}" for number in range(300)]
    with covey.start(tmp_path / "node", timeout=60) as client:
        deploy(client)
        client.apply(logging_deployment("log"))
        for card in cards:
            assert not client.predict("risk", event(card), record="paid", request_id=f"a{card}").replayed
        predict(client, "log", range(100))
        assert len(logged(client, "log")) == 100
        result = client.label("log", ids[50:150], 1)
        assert (result.joined, result.waiting) == (50, 50)

        client.split_namespace("default", 2 * cli(client, "status")["groups"])

        for card in cards:
            assert client.predict("risk", event(card), record="paid", request_id=f"a{card}").replayed
            assert not client.predict("risk", event(card, 1), record="paid", request_id=f"b{card}").replayed
            assert counts(client, card) == [2, 2]
        assert len(logged(client, "risk")) == 2 * len(cards)

        # The parents hold the first 100 predictions and 50 early labels.
        predict(client, "log", range(300))
        assert [row["id"] for row in logged(client, "log")] == ids
        result = client.label("log", ids[:200], 0)
        assert (result.joined, result.repeated, result.unmatched) == (100, 100, 0)
        client.label("log", ids[:10] + ids[190:200], 1, correct=True)
        labels = [1] * 10 + [0] * 40 + [1] * 100 + [0] * 40 + [1] * 10 + [None] * 100
        assert [row["label"] for row in logged(client, "log")] == labels
        quality = client.performance("log").to_pylist()[0]
        assert (quality["predictions"], quality["labels"]) == (300, 200)

        cli(client, "feature", "erase", "--entity", "card=1003")
        assert [row["id"] for row in logged(client, "log")] == [it for it in ids if not it.endswith("3")]
        assert client.performance("log").to_pylist()[0]["labels"] == 180
