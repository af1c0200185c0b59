"""Compares served embeddings with the sentence-transformers library. Run by `make text-test`."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from sentence_transformers import SentenceTransformer

import covey

MODEL = "sentence-transformers/all-MiniLM-L6-v2"
# Paragraphs of many lengths, some of which are truncated.
ARCHITECTURE = (Path(__file__).parents[3] / "ARCHITECTURE.md").read_text(encoding="utf-8")
TEXTS = [
    *ARCHITECTURE.split("\n\n")[:70],
    "",
    " ",
    "Ça coûte 5 € 🙂 注文",
    "[CLS] a\0b",
    ARCHITECTURE[:20_000],
]


@pytest.fixture(scope="module")
def client(tmp_path_factory: pytest.TempPathFactory) -> Iterator[covey.Client]:
    """A separate node, with a timeout that allows for loading PyTorch."""
    with covey.start(tmp_path_factory.mktemp("text") / "node", timeout=300, python_runtime=True) as client:
        yield client


@pytest.mark.parametrize("source", ["name", "directory", "object", "onnx"])
def test_embeddings_match_the_library(client: covey.Client, source: str, tmp_path: Path) -> None:
    original = SentenceTransformer(MODEL, device="cpu")
    model: Any = MODEL
    if source == "directory":
        original.save(str(tmp_path))
        model = tmp_path
    elif source == "object":
        original.max_seq_length, original.truncate_dim = 32, 128
        model = original
    elif source == "onnx":
        model = covey.OnnxEncoder("Xenova/all-MiniLM-L6-v2", pooling="mean", normalize=True, max_tokens=256)
    client.log_model(model, name=source)
    client.apply(covey.Deployment(name=source, model=source, version=1))
    expected = original.encode(TEXTS)
    for predict in (client.predict, client.predict_all):
        served = predict(source, {"text": TEXTS})["embedding"].to_pylist()
        np.testing.assert_allclose(served, expected, rtol=0, atol=1e-4)
    local = client.load_model(source, 1).predict({"text": TEXTS[:3]})["embedding"].to_pylist()
    np.testing.assert_allclose(local, expected[:3], rtol=0, atol=1e-4)
    client.delete("deployment", source)
