"""Covey's prediction requests, encoded in advance, and the tests of their responses."""

from __future__ import annotations

import itertools
import json
from collections.abc import Sequence
from functools import cache
from pathlib import Path

import polars as pl
from flights import workload
from flights.overhead import encoded
from google.protobuf.message import DecodeError

from covey.v1 import common_pb2 as common
from covey.v1 import serving_pb2 as serving

from .calls import Protocol, Target

# More rows than the prediction cache holds. It is a prime, so each of several nodes receives all of them.
DISTINCT_ROWS = 100_003
VALUE_FIELDS = {str: "string_value", float: "float64_value", int: "int64_value"}


def target(events: Path, endpoints: Sequence[str], deployment: str, protocol: Protocol, rows: int) -> Target:
    """Requests with the keys of recent flights. The nodes look up their window features."""

    def is_valid_json(body: bytes) -> bool:
        try:
            predictions = json.loads(body)["predictions"]
            # A model with several outputs returns an object per row.
            if isinstance(predictions[0], dict):
                predictions = [each["prediction"] for each in predictions]
            return are_probabilities(predictions, rows)
        except (ValueError, LookupError, TypeError):
            return False

    def is_valid_reply(body: bytes) -> bool:
        try:
            reply = serving.PredictReply.FromString(body)
        except DecodeError:
            return False
        return not reply.fallback and are_probabilities(list(reply.predictions), rows)

    bodies = itertools.cycle(_bodies(events, deployment, protocol, rows))
    if protocol == "http":
        return Target(protocol, endpoints, f"/v1/models/{deployment}:predict", bodies, is_valid_json)
    return Target(protocol, endpoints, "/covey.v1.Serving/Predict", bodies, is_valid_reply)


def are_probabilities(values: Sequence[float], rows: int) -> bool:
    """Whether there is one per row. A NaN would make the sum fail its test."""
    return len(values) == rows and min(values) >= 0 and max(values) <= 1 and sum(values) > 0


@cache
def _bodies(events: Path, deployment: str, protocol: Protocol, rows: int) -> list[bytes]:
    flights = pl.read_parquet(events, columns=["tailnum", *workload.REQUEST])
    flights = flights.tail(min(DISTINCT_ROWS, len(flights)) // rows * rows)
    # Flights on one route often have equal features, which would be cache hits.
    flights = flights.with_columns(pl.col("distance") + pl.int_range(pl.len()) / DISTINCT_ROWS)
    if protocol == "http":
        instances = flights.to_dicts()
        batches = (instances[first : first + rows] for first in range(0, len(instances), rows))
        return [json.dumps({"instances": batch}, separators=(",", ":")).encode() for batch in batches]
    tables = map(_single_row, flights.to_dicts()) if rows == 1 else map(encoded, flights.iter_slices(rows))
    return [serving.PredictRequest(deployment=deployment, rows=it).SerializeToString() for it in tables]


def _single_row(row: dict[str, str | float]) -> common.Table:
    """Plain values, because Arrow's schema would be most of the request."""
    table = common.Table()
    for name, value in row.items():
        setattr(table.columns.add(name=name).values.add(), VALUE_FIELDS[type(value)], value)
    return table
