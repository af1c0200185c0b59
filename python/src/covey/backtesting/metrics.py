"""The forecast errors of a backtest, by origin and horizon."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from ..frame import Frame

_METRICS = ("mae", "rmse", "wape", "pinball", "coverage", "naive_mae", "naive_rmse", "naive_wape")


class Backtest(Frame):
    """A backtest's metrics by `origin` and `horizon`. A null in either column stands for all its values."""

    def __init__(self, predictions: pa.Table, quantiles: Sequence[float]) -> None:
        super().__init__(_summarize(predictions, quantiles))
        # Every forecast: the join keys, `origin`, `horizon`, `target_time`, `actual`, `prediction`, `naive`
        # and a column such as `p90` for each quantile.
        self.predictions = Frame(predictions)
        # The metrics over all folds and horizons.
        self.overall: dict[str, Any] = self.arrow.drop_columns(["origin", "horizon"]).to_pylist()[0]


def quantile_name(quantile: float) -> str:
    """Returns the column name of a quantile, such as `p90` or `p97_5`."""
    return f"p{quantile * 100:.10g}".replace(".", "_")


def _summarize(predictions: pa.Table, quantiles: Sequence[float]) -> pa.Table:
    names = ["actual", "prediction", "naive", *map(quantile_name, quantiles)]
    columns = {name: predictions[name].to_numpy() for name in names}
    origins, horizons = predictions["origin"].cast("int64").to_numpy(), predictions["horizon"].to_numpy()
    everything, rows = np.ones(len(origins), dtype=bool), []
    for origin in [None, *np.unique(origins).tolist()]:
        in_fold = everything if origin is None else origins == origin
        fold = {name: values[in_fold] for name, values in columns.items()}
        fold_horizons = horizons[in_fold]
        for horizon in [None, *np.unique(fold_horizons).tolist()]:
            kept = slice(None) if horizon is None else fold_horizons == horizon
            metrics = _measure({name: values[kept] for name, values in fold.items()}, quantiles)
            rows.append({"origin": origin, "horizon": horizon, **metrics})
    keys = [("origin", predictions["origin"].type), ("horizon", pa.int64()), ("rows", pa.int64())]
    return pa.Table.from_pylist(rows, pa.schema([*keys, *((name, pa.float64()) for name in _METRICS)]))


def _measure(columns: Mapping[str, npt.NDArray[np.float64]], quantiles: Sequence[float]) -> dict[str, float]:
    """Returns the metrics that are defined for these rows."""
    actual, has_naive = columns["actual"], ~np.isnan(columns["naive"])
    metrics = {"rows": len(actual), **_errors(actual, columns["prediction"])}
    if has_naive.any():
        naive = _errors(actual[has_naive], columns["naive"][has_naive])
        metrics |= {f"naive_{name}": value for name, value in naive.items()}
    if quantiles:
        errors = {quantile: actual - columns[quantile_name(quantile)] for quantile in quantiles}
        losses = [np.maximum(quantile * each, (quantile - 1) * each) for quantile, each in errors.items()]
        metrics["pinball"] = float(np.mean(losses))
        if len(quantiles) > 1:
            metrics["coverage"] = float(
                np.mean((errors[min(quantiles)] >= 0) & (errors[max(quantiles)] <= 0))
            )
    return metrics


def _errors(actual: npt.NDArray[np.float64], predicted: npt.NDArray[np.float64]) -> dict[str, float]:
    errors, total = np.abs(actual - predicted), np.abs(actual).sum()
    metrics = {"mae": float(errors.mean()), "rmse": float(np.sqrt(np.square(errors).mean()))}
    return {**metrics, "wape": float(errors.sum() / total)} if total else metrics
