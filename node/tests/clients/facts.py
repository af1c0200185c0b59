"""Node settings passed in by the test that runs these scripts."""

import json
import sys
from dataclasses import dataclass
from pathlib import Path

import numpy as np
import numpy.typing as npt


@dataclass(frozen=True)
class Facts:
    """A node with two models.

    `live` is a deployment whose feature service reads the wind and the origin of a trip by its id. `shapes` is a
    registered model that is not deployed yet: it tells three classes apart by width and height, and has no feature
    service.
    """

    address: str
    trips: list[str]
    wind: list[float]
    origin: list[str]
    # Predictions from Covey's native API for these trips.
    predictions: list[float]

    @staticmethod
    def read() -> "Facts":
        """Reads the file that is named on the command line."""
        return Facts(**json.loads(Path(sys.argv[1]).read_text()))

    @property
    def ids(self) -> npt.NDArray[np.object_]:
        """The ids of the trips as a column."""
        return column(self.trips)


def column(texts: list[str]) -> npt.NDArray[np.object_]:
    """Texts as a tensor with one column."""
    return np.array(texts, dtype=np.object_).reshape(-1, 1)


# The width and the height of one shape of each class.
SHAPES = np.array([[1.0, 1.0], [8.0, 1.0], [8.0, 8.0]])
CLASSES = [b"0", b"1", b"2"]


def check_shapes(
    prediction: npt.NDArray[np.float64], probabilities: npt.NDArray[np.float64], label: npt.NDArray[np.object_]
) -> None:
    """The predictions for `SHAPES`."""
    assert prediction.tolist() == [0.0, 1.0, 2.0], prediction
    assert probabilities.shape == (3, 3) and np.allclose(probabilities.sum(axis=1), 1.0), probabilities
    assert probabilities.argmax(axis=1).tolist() == [0, 1, 2], probabilities
    assert [bytes(text) if isinstance(text, bytes) else text.encode() for text in label] == CLASSES, label
