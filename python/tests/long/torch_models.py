"""A trained PyTorch network is served as it predicts. `make text-test` runs this file."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
from sklearn.datasets import load_digits
from support.zoo.routes import log_flavor, tracking

import covey

DIGITS = load_digits()
IMAGES = torch.tensor(DIGITS.images[:, None] / 16, dtype=torch.float32)
TRAINING, HELD_OUT = IMAGES[:1_500], IMAGES[1_500:]


@pytest.fixture(scope="module")
def network() -> Any:
    torch.manual_seed(0)
    layers = torch.nn.Conv2d(1, 8, 3), torch.nn.BatchNorm2d(8), torch.nn.ReLU(), torch.nn.Flatten()
    model = torch.nn.Sequential(*layers, torch.nn.Dropout(0.1), torch.nn.Linear(8 * 36, 10))
    optimizer = torch.optim.Adam(model.parameters(), 0.01)
    for _ in range(60):
        optimizer.zero_grad()
        torch.nn.functional.cross_entropy(model(TRAINING), torch.tensor(DIGITS.target[:1_500])).backward()
        optimizer.step()
    assert (model.eval()(HELD_OUT).argmax(1).numpy() == DIGITS.target[1_500:]).mean() > 0.85
    return model


@pytest.fixture
def client(tmp_path: Path) -> Iterator[covey.Client]:
    with covey.start(tmp_path / "node", timeout=120, python_runtime=True) as client:
        yield client


def served_logits(client: covey.Client, name: str) -> Any:
    client.apply(covey.Deployment(name=name, model=name, version=1))
    served = client.predict(name, HELD_OUT.numpy())
    return np.column_stack([served[str(digit)].to_numpy() for digit in range(10)])


def test_a_module_is_served_through_log_model(client: covey.Client, network: Any) -> None:
    with pytest.warns(UserWarning, match="choose the score"):
        client.log_model(network, name="digits", example=TRAINING[:5], memory="8GiB")
    np.testing.assert_allclose(served_logits(client, "digits"), network(HELD_OUT).detach(), atol=1e-4)


def test_a_module_is_served_through_mlflow(client: covey.Client, network: Any) -> None:
    options = {"input_example": TRAINING[:5].numpy(), "metadata": {"covey.memory": "8GiB"}}
    with tracking(client) as mlflow:
        uri = log_flavor("pytorch", "digits", pytorch_model=network, serialization_format="pickle", **options)
        assert not mlflow.register_model(uri, "digits").status_message
        expected = mlflow.pyfunc.load_model(uri).predict(HELD_OUT.numpy())
    np.testing.assert_allclose(served_logits(client, "digits"), expected, atol=1e-4)
