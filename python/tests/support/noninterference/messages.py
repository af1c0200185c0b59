"""Builds the parts of requests that the setup and the workload share."""

from __future__ import annotations

import io
import json

import pyarrow as pa
import pyarrow.parquet as pq

from support.markers.wire import Fields, encoded

from .data import DAY, Rows, micros, requests

FLOAT, INTEGER, STRING = "DATA_TYPE_FLOAT64", "DATA_TYPE_INT64", "DATA_TYPE_STRING"
BOOSTING: Fields = {"algorithm": "gradient_boosting", "parameters": {"n_estimators": 2}}
PAGES = [{"name": "pages", "data_type": FLOAT}]
SERVED = micros(20)


def stream(rows: Rows) -> bytes:
    content, sink = pa.Table.from_pylist(rows), io.BytesIO()
    with pa.ipc.new_stream(sink, content.schema) as writer:
        writer.write_table(content)
    return sink.getvalue()


def table(rows: Rows) -> Fields:
    return {"arrow": encoded(stream(rows))}


def parquet(rows: Rows) -> bytes:
    sink = io.BytesIO()
    pq.write_table(pa.Table.from_pylist(rows), sink)
    return sink.getvalue()


def tenth(feature: str) -> bytes:
    """A model file that predicts a tenth of its input."""
    model = {
        "inputs": [{"name": feature, "kind": "number"}],
        "steps": [{"constant": 10}, {"binary": ["divide", 0, 1]}],
        "outputs": [{"name": "prediction", "column": 2}],
        "meaning": "number",
    }
    return f"covey-pipeline 1\n{json.dumps(model)}\n".encode()


def view_spine(view: str, **options: object) -> Fields:
    return {"view": {"view": view, "from_micros": micros(0), "until_micros": micros(12), **options}}


def grid_spine(view: str, function: str = "sum") -> Fields:
    periods = {"every_micros": DAY, "period_micros": DAY, "horizons": [1], "function": function}
    return {"grid": {"view": view, "from_micros": micros(1), "until_micros": micros(8), **periods}}


def prediction(deployment: str, **options: object) -> Fields:
    rows = {"rows": table(requests()), "as_of_micros": [SERVED], "return_features": True}
    return {"deployment": deployment, **rows, **options}


def monitor(deployment: str, *segments: str) -> Fields:
    limits = {"rows_min": 5, "psi_threshold": 0.25, "js_threshold": 0.2, "drift_share": 0.5}
    return {
        "name": deployment,
        "deployment": deployment,
        "window_micros": DAY,
        "segments": segments,
        **limits,
    }


def retraining(model: str, dataset: str) -> Fields:
    gate = {"holdout_micros": 4 * DAY, "gate_metric": "rmse"}
    return {"model": model, "alias": "champion", "dataset": dataset, "algorithm": "linear_regression", **gate}
