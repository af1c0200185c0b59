"""Models with a vector output: alone, in batch predictions, and as a step before a classifier."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import numpy as np
import pandas as pd
import pytest
from support.launcher import cli

import covey

TEXTS = pd.DataFrame({"text": [("a" if row % 2 else "b") * (1 + row % 7) for row in range(100)]})


def register(client: covey.Client, name: str, letters: str) -> None:
    def count_letters(rows: Any) -> Any:
        if (rows["text"] == "fail").any():
            raise ValueError("unreadable text")
        return np.column_stack([rows["text"].astype("str").str.count(each).astype(float) for each in letters])

    client.log_model(count_letters, name=name, alias="live", example=TEXTS, vector=True)


def router(encoder: covey.Member) -> covey.Deployment:
    steps = [covey.Step("embedding", encoder)]
    return covey.Deployment(name="router", model="router", version=1, steps=steps, log_predictions=True)


@pytest.fixture(scope="module")
def client(tmp_path_factory: pytest.TempPathFactory) -> Iterator[covey.Client]:
    """A node with an encoder, and a classifier that was trained on its batch predictions."""
    with covey.start(tmp_path_factory.mktemp("steps") / "node", timeout=60, python_runtime=True) as client:
        register(client, "letters", "ab")
        client.apply(
            covey.Deployment(name="letters", model="letters", version=1),
            covey.FeatureService(name="router", request={"embedding": "vector(2)"}),
        )
        rows = {
            "embedding": client.predict_all("letters", TEXTS)["embedding"],
            "has_a": TEXTS["text"].str.contains("a").tolist(),
            "event_time": [pd.Timestamp("2026-01-01", tz="UTC")] * len(TEXTS),
        }
        examples = client.build_dataset("router", rows, service="router", label="has_a")
        client.train(examples, algorithm="logistic_regression", model="router")
        client.apply(router(covey.Member("letters", version=1)))
        yield client


def test_online_and_batch_predictions_have_one_vector_column(client: covey.Client) -> None:
    expected = [[text.count("a"), text.count("b")] for text in TEXTS["text"]]
    assert client.predict("letters", TEXTS)["embedding"].to_pylist() == expected
    assert client.predict_all("letters", TEXTS)["embedding"].to_pylist() == expected


def test_the_classifier_reads_the_vector_of_each_row(client: covey.Client) -> None:
    result = client.predict("router", {"text": ["aaa", "aaa", "bb", "aaa", None]}, features=True)
    assert result["embedding"].to_pylist() == [[3, 0], [3, 0], [0, 2], [3, 0], None]
    assert [score > 0.5 for score in result["prediction"].to_pylist()[:4]] == [True, True, False, True]


def test_naming_the_classifier_again_keeps_its_encoder(client: covey.Client) -> None:
    cli(client, "deploy", "router", "--model", "router", "--version", "1")
    assert client.predict("router", {"text": "aab"}, features=True)["embedding"].to_pylist() == [[2, 1]]


def test_a_failed_step_is_not_scored_as_a_missing_vector(client: covey.Client) -> None:
    rows = {"text": ["a", "fail", "fail", "b"]}
    with pytest.raises(covey.InvalidError, match=r"step `embedding` failed: .*unreadable text"):
        client.predict("router", rows)
    result = client.predict("router", rows, row_by_row=True)
    assert result["prediction"].is_null().to_pylist() == [False, True, True, False]


def test_a_step_with_other_vectors_is_rejected(client: covey.Client) -> None:
    register(client, "letters", "ba")
    register(client, "longer", "abc")
    for encoder, message in [
        (covey.Member("letters", version=2), "router/1 was trained before letters/2"),
        (
            covey.Member("longer", version=1),
            r"returns vector\(3\), but router/1 reads `embedding` as vector\(2\)",
        ),
    ]:
        with pytest.raises(covey.InvalidError, match=message):
            client.apply(router(encoder))
    client.set_alias("letters", "live", 1)
    with pytest.raises(covey.InvalidError, match="use `version: 1`"):
        client.apply(router(covey.Member("letters", alias="live")))


def test_an_encoder_without_a_classifier_is_monitored(client: covey.Client) -> None:
    client.apply(
        covey.Deployment(name="alone", model="letters", version=1),
        covey.Monitor(name="alone", deployment="alone", window="1d", rows_min=50),
    )
    client.predict("alone", TEXTS, as_of="2026-02-01")
    client.predict("alone", {"text": ["a" * 30] * 100}, as_of="2026-02-02")
    drift = client.drift("alone", flush=True).to_pandas().sort_values("window")
    assert list(drift[drift["feature"] == "embedding"]["drifted"]) == [False, True]


def test_the_vector_of_a_pii_text_is_neither_returned_nor_logged(client: covey.Client) -> None:
    client.apply(
        covey.Entity(name="note", join_keys={"note_id": "int64"}),
        covey.FeatureView(name="notes", entity="note", columns=[covey.Column("text", "string", pii=True)]),
        covey.FeatureService(name="notes", views=[covey.Selection("notes")]),
    )
    client.push("notes", {"note_id": [1, 2], "text": ["aaa", "bbb"]}, event_time="2026-01-01")

    def count(rows: Any) -> Any:
        texts = rows["notes__text"].astype("str")
        return np.column_stack([texts.str.count(each).astype(float) for each in "ab"])

    example = TEXTS.rename(columns={"text": "notes__text"})
    client.log_model(count, name="notes", service="notes", example=example, vector=True)
    client.train("router", algorithm="logistic_regression", model="private")
    steps = [covey.Step("embedding", covey.Member("notes", version=1))]
    client.apply(
        covey.Deployment(name="private", model="private", version=1, steps=steps, log_predictions=True)
    )
    result = client.predict("private", {"note_id": [1, 2]}, ids=[1, 2], features=True)
    assert [score > 0.5 for score in result["prediction"].to_pylist()] == [True, False]
    assert result["embedding"].to_pylist() == [None, None]
    assert client.prediction_log("private", flush=True)["embedding"].to_pylist() == [None, None]
