"""Embeds chat messages on a local node, for a classifier, a search and drift monitoring."""

from __future__ import annotations

import argparse
import importlib.resources
import random
import subprocess
import tempfile
from dataclasses import dataclass
from datetime import datetime, timedelta, timezone
from pathlib import Path
from typing import Any

import yaml

import covey
from covey.node import find_binary

MODEL = "sentence-transformers/all-MiniLM-L6-v2"
QUERY = "Can machines have feelings?"
# No message about this topic is in the training set.
NEW_TOPIC = "coding"
HELD_OUT = 100


@dataclass(frozen=True)
class Results:
    """What the example prints."""

    accuracy: float
    similar: list[str]
    # Whether the embeddings drifted, for the held-out messages and for the new topic.
    drifted: list[bool]


def load_messages() -> list[dict[str, Any]]:
    """The distinct opening lines of the English ChatterBot corpus, shuffled."""
    topics: dict[str, str] = {}
    directory = importlib.resources.files("chatterbot_corpus") / "data" / "english"
    for file in sorted(directory.iterdir(), key=lambda each: each.name):
        for conversation in yaml.safe_load(file.read_text(encoding="utf-8"))["conversations"]:
            if isinstance(conversation, list):
                topics.setdefault(str(conversation[0]), file.name.removesuffix(".yml"))
    messages = [
        {"message_id": number, "text": text, "topic": topic, "is_trivia": topic == "trivia"}
        for number, (text, topic) in enumerate(topics.items())
    ]
    random.Random(0).shuffle(messages)  # noqa: S311 (a reproducible split)
    return messages


def onnx_encoder() -> covey.OnnxEncoder:
    """The ONNX export of the model, with the settings of the original."""
    return covey.OnnxEncoder("Xenova/all-MiniLM-L6-v2", pooling="mean", normalize=True, max_tokens=256)


def apply(client: covey.Client, file: str) -> None:
    """Runs `covey apply` on one of the YAML files."""
    if client.node is None:
        raise ValueError("the client has no local node")
    path = str(Path(__file__).parent / file)
    command = [find_binary(), "--endpoint", client.node.endpoint, "apply", "-f", path]
    subprocess.run(command, check=True)  # noqa: S603 (own binary)


def run(client: covey.Client, encoder: object, *, small: bool) -> Results:
    """Runs every stage on an empty node."""
    messages = load_messages()
    unseen = [each for each in messages if each["topic"] == NEW_TOPIC]
    known = [each for each in messages if each["topic"] != NEW_TOPIC]
    held_out, stored = known[:HELD_OUT], known[HELD_OUT:][: 300 if small else None]
    now = datetime.now(timezone.utc)

    apply(client, "features.yaml")
    rows = [{name: each[name] for name in ("message_id", "text", "is_trivia")} for each in stored]
    client.push("messages", [{**row, "event_time": now - timedelta(days=3)} for row in rows])

    client.log_model(encoder, name="minilm", example=rows)
    apply(client, "embedding.yaml")
    client.start_pipeline("embed_messages")
    client.wait_for_pipeline("embed_messages")

    apply(client, "training.yaml")
    apply(client, "serving.yaml")
    ids, labels = [each["message_id"] for each in held_out], [each["is_trivia"] for each in held_out]
    scores = client.predict("router", held_out, ids=ids, as_of=now - timedelta(days=1))["prediction"]
    correct = sum((score > 0.5) == label for score, label in zip(scores.to_pylist(), labels, strict=True))

    query = client.predict("encoder", {"text": QUERY})["embedding"][0].as_py()
    nearest = client.nearest("message_vectors", "embedding", vector=query, count=3)["message_id"]
    texts = {each["message_id"]: each["text"] for each in stored}

    client.predict("router", unseen, as_of=now)
    report = client.drift("router", flush=True).to_pylist()
    drifted = [row["drifted"] for row in report if row["feature"] == "embedding"]
    return Results(correct / len(labels), [texts[each] for each in nearest.to_pylist()], drifted)


def main() -> None:
    """Starts a temporary node, and prints the results."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--small", action="store_true", help="use 300 messages, and imply --onnx")
    parser.add_argument("--onnx", action="store_true", help="use the ONNX export, which needs no PyTorch")
    options = parser.parse_args()
    encoder = onnx_encoder() if options.small or options.onnx else MODEL
    with tempfile.TemporaryDirectory() as directory, covey.start(directory, python_runtime=True) as client:
        results = run(client, encoder, small=options.small)
    lines = [
        f"accuracy on {HELD_OUT} held-out messages: {results.accuracy:.2f}",
        f"nearest to {QUERY!r}: {results.similar}",
        f"embeddings drifted, for the usual topics and for {NEW_TOPIC}: {results.drifted}",
    ]
    print(*lines, sep="\n")  # noqa: T201 (the output of the example)


if __name__ == "__main__":
    main()
