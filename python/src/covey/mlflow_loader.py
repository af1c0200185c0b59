"""Lets `mlflow.pyfunc.load_model` load Covey's model versions. Nodes name this module in `MLmodel` files."""

from __future__ import annotations

from typing import Any

from . import local
from .values.tables import Rows


class PyfuncModel:
    """A model version with MLflow's pyfunc interface."""

    def __init__(self, model: local.LocalModel) -> None:
        self._model = model

    def predict(self, data: Rows) -> Any:
        """Returns an array, or for several outputs a DataFrame with the columns of `Client.predict`."""
        frame = self._model.predict(data).to_pandas()
        if list(frame.columns) == ["prediction"]:
            # NumPy has no integers with nulls, and floats would round them.
            return frame["prediction"].to_numpy(object if frame["prediction"].dtype == "Int64" else None)
        return frame.set_axis(data.index) if isinstance(data, type(frame)) else frame

    def get_raw_model(self) -> local.LocalModel:
        """Returns the model as `Client.load_model` does."""
        return self._model


def _load_pyfunc(path: str) -> PyfuncModel:
    """The entry point that MLflow calls with the downloaded directory."""
    return PyfuncModel(local.load_directory(path))
