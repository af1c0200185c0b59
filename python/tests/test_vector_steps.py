"""Models with a vector output: alone, in batch predictions, and as a step before a classifier."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import numpy as np
import pandas as pd
import pytest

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
