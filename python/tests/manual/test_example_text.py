"""Runs the text example with the ONNX export of its model, and checks the encoder that it deploys."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import numpy as np
import pytest
from support.example_scripts import run_example

import covey

Example = tuple[covey.Client, Any]
TEXTS = ["This is an example sentence", "", "word " * 300, "word " * 400]


@pytest.fixture(scope="module")
def example(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Example]:
    try:
        with run_example("text", tmp_path_factory.mktemp("text")) as script:
            yield script.client, script
    except covey.InvalidError as error:
        if "LocalEntryNotFoundError" in str(error):
            pytest.skip("the model is not cached, and Hugging Face is unreachable")
        raise


def test_messages_are_classified_searched_and_monitored(example: Example) -> None:
    client, results = example
    assert results.accuracy >= 0.85
    assert any("feel" in text.lower() or "emotion" in text.lower() for text in results.similar)
    drift = client.drift("router", flush=True)
    assert [row["drifted"] for row in drift if row["feature"] == "embedding"] == [False, True]


def test_vectors_match_the_library_in_any_batch(example: Example) -> None:
    client, _ = example
    vectors = np.array(client.predict("encoder", {"text": TEXTS})["embedding"].to_pylist())
    # The first components from sentence-transformers 6.3.0. `make text-test` compares all of them.
    expected = [
        [0.067657, 0.063496, 0.048713],
        [-0.118838, 0.048299, -0.002548],
        [-0.008124, -0.095586, -0.038673],
    ]
    np.testing.assert_allclose(vectors[:, :3], [*expected, expected[-1]], atol=1e-4)
    alone = client.predict("encoder", {"text": TEXTS[0]})["embedding"].to_pylist()
    np.testing.assert_allclose(alone, vectors[:1], atol=1e-6)


def test_missing_and_oversized_texts_fail_only_their_rows(example: Example) -> None:
    client, _ = example
    result = client.predict("encoder", {"text": [None, "x" * 70_000, "hello"]}, row_by_row=True)
    assert result["embedding"].is_null().to_pylist() == [True, True, False]
    missing, oversized, _ = result["reason"].to_pylist()
    assert "without `text`" in missing
    assert "65536" in oversized


def test_an_earlier_encoder_is_rejected_for_vectors_of_a_later_one(example: Example) -> None:
    client, _ = example

    def lengths(rows: Any) -> Any:
        return np.outer(rows["text"].astype("str").str.len(), np.ones(384))

    client.log_model(lengths, name="lengths", example=[{"text": each} for each in TEXTS], vector=True)
    retrained = client.train(
        "router", algorithm="logistic_regression", parameters={"iterations_max": 1}, model="late"
    )
    steps = [covey.Step("embedding", covey.Member("lengths", version=1))]
    with pytest.raises(covey.InvalidError, match="trained on the vectors of minilm/1, not lengths/1"):
        client.apply(covey.Deployment(name="late", model="late", version=retrained.version, steps=steps))


def test_embedding_again_does_not_duplicate_training_rows(example: Example) -> None:
    client, _ = example
    client.start_pipeline("embed")
    client.wait_for_pipeline("embed")
    client.rebuild_dataset("router")
    ids = client.dataset("router").to_pandas()["message_id"]
    assert (len(ids), ids.nunique()) == (300, 300)
