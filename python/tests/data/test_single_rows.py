"""The shortcuts for small requests and responses give the same results as Arrow's own code."""

from __future__ import annotations

import enum
import itertools
import math
import pickle
from typing import Any

import client_overhead
import grpc
import numpy as np
import pyarrow as pa
import pytest

import covey
from covey.deployments.serving import prediction_table
from covey.frame import Frame
from covey.values import columns, plain_rows
from covey.values.encoded_rows import EncodedRows
from covey.wire import common_pb2 as common
from covey.wire import serving_pb2 as serving

EDGES: dict[pa.DataType, list[Any]] = {
    pa.bool_(): [False, True],
    pa.int64(): [0, -1, 2**53 + 1, 2**63 - 1, -(2**63)],
    pa.float64(): [0.0, -0.0, 0.1, 5e-324, 1.7976931348623157e308],
    pa.string(): ["", "\0", "NaN", "007", "é", "ab", "😀😀", "123456789", "x" * 65, "x" * 4_096],
}
TYPED = [(kind, value) for kind, values in EDGES.items() for value in values]


class Level(enum.IntEnum):
    LOW = 1


def stream_of(schema: pa.Schema, batches: list[pa.RecordBatch]) -> bytes:
    out = pa.BufferOutputStream()
    with pa.ipc.new_stream(out, schema) as writer:
        for batch in batches:
            writer.write_batch(batch)
    return bytes(out.getvalue())


def test_a_plain_row_has_the_bytes_that_arrow_writes() -> None:
    for (first_type, first), (second_type, second) in itertools.product(TYPED, repeat=2):
        row, types = {"b": first, "ä": second}, {"b": first_type, "ä": second_type}
        batch = pa.RecordBatch.from_pylist([row], pa.schema(types))
        for form in (row, [row], {"b": [first], "ä": second}):
            assert plain_rows.for_types(plain_rows.parse(form), types).arrow == stream_of(
                batch.schema, [batch]
            )


def test_other_rows_are_not_plain() -> None:
    numbers = [2**63, -(2**63) - 1, math.nan, math.inf, np.float64(1), Level.LOW]
    others: list[Any] = [None, "\ud800", "x" * 4_097, b"a", [], [1, 2], [[1]]]
    shapes: list[Any] = [{}, [], [7], {1: 1}, {"\ud800": 1}, [{"a": [1]}], [{"a": 1}, {"a": 1}]]
    for rows in [*({"id": 1, "a": value} for value in [*numbers, *others]), *shapes]:
        assert plain_rows.parse(rows) is None


def test_a_value_without_its_declared_type_is_left_to_conversion() -> None:
    for (kind, value), declared in itertools.product(TYPED, [*EDGES, pa.int32(), pa.float32(), None]):
        if declared != kind:
            table = plain_rows.for_types(plain_rows.parse({"a": value}), {"a": declared} if declared else {})
            assert table == pa.table({"a": pa.array([value], kind)})


@pytest.mark.parametrize("batches", [0, 1, 2])
@pytest.mark.parametrize("rows", [0, 1, 2])
def test_every_batch_of_a_response_is_read(batches: int, rows: int) -> None:
    cases: list[tuple[pa.DataType, Any]] = [
        *TYPED,
        (pa.null(), None),
        (pa.list_(pa.float32(), 2), [0.5, 1.0]),
        (pa.dictionary(pa.int32(), pa.string()), "a"),
    ]
    for kind, value in cases:
        schema, expected = pa.schema({"a": kind}, {"key": "value"}), [{"a": value}, {"a": None}][:rows]
        response = common.Table(
            arrow=stream_of(schema, [pa.RecordBatch.from_pylist(expected, schema)] * batches)
        )
        for _ in range(5):
            assert Frame(EncodedRows(response.arrow)).to_pylist() == expected * batches
        frame = Frame(columns.read(response))
        assert repr(frame.to_pylist()) == repr(expected * batches)
        assert isinstance(frame.arrow, pa.Table)
        assert frame.arrow.schema.equals(schema, check_metadata=True)
        assert frame.arrow.to_pylist() == columns.decode(response).to_pylist() == expected * batches


def test_an_encoded_row_has_its_own_values_when_its_layout_is_reused() -> None:
    kinds: dict[pa.DataType, list[Any]] = {
        **EDGES,
        pa.float32(): [0.5, -math.inf],
        pa.int32(): [-(2**31), 7],
        pa.list_(pa.float32(), 2): [[0.5, 1.0]],
        pa.null(): [],
    }
    cases = [(kind, value) for kind, values in kinds.items() for value in [*values, None]]
    for (first_type, first), (second_type, second) in itertools.product(cases, repeat=2):
        rows = [{"b": first, "ä": second, "a": 0.25}]
        schema = pa.schema({"b": first_type, "ä": second_type, "a": pa.float64()})
        encoded = EncodedRows(stream_of(schema, [pa.RecordBatch.from_pylist(rows, schema)]))
        assert {repr(Frame(encoded).to_pylist()) for _ in range(5)} == {repr(rows)}
        assert encoded.to_dicts() == rows
        assert Frame(encoded).arrow == pa.Table.from_pylist(rows, schema)


@pytest.mark.parametrize("count", [0, 2, 3])
@pytest.mark.parametrize(("key", "shown"), [("id", "id"), ("score", "given_score")])
def test_encoded_rows_keep_their_order_nulls_and_added_columns(count: int, key: str, shown: str) -> None:
    schema, scores = pa.schema({key: pa.int64(), "a": pa.float32(), "b": pa.string()}), [0.5, -0.0, 9.0]
    choices = [(2**63 - 1, 1.5, "x"), (-3, -2.0, "y"), (None, 0.25, None), (4, None, "")]
    for values in itertools.product(choices, repeat=count):
        batch = pa.RecordBatch.from_pylist([{key: it, "a": a, "b": b} for it, a, b in values], schema)
        encoded = EncodedRows(stream_of(schema, [batch]), {"score": scores[:count]})
        rows = [{shown: it, "a": a, "b": b, "score": scores[at]} for at, (it, a, b) in enumerate(values)]
        assert {repr(Frame(encoded).to_pylist()) for _ in range(5)} == {repr(rows)}
        assert encoded.to_dicts() == (rows if key == shown else None)
        assert pickle.loads(pickle.dumps(Frame(encoded), 0)).arrow.to_pylist() == rows  # noqa: S301


def test_a_frame_has_one_table_that_can_be_replaced() -> None:
    frame = Frame({"id": pa.array([], pa.string()), "score": []})
    assert frame.arrow is frame.arrow
    assert frame.arrow.schema == pa.schema({"id": pa.string(), "score": pa.float64()})
    frame.arrow = pa.table({"a": [1, 2]}).select([])
    assert frame.to_pylist() == [{}, {}]


def test_a_frame_that_an_earlier_release_pickled_is_readable() -> None:
    released = Frame.__new__(Frame)
    vars(released)["arrow"] = pa.table({"a": [1]})
    assert pickle.loads(pickle.dumps(released)).to_pylist() == [{"a": 1}]  # noqa: S301


@pytest.mark.parametrize("copies", [1, 100])
def test_only_nan_is_a_missing_prediction(copies: int) -> None:
    for given, expected in (([math.nan, 1.0], [None, 1.0]), ([math.inf, -0.0], [math.inf, -0.0])):
        column = prediction_table(serving.PredictReply(predictions=given * copies), None)["prediction"]
        assert (column.type, repr(column.to_pylist())) == (pa.float64(), repr(expected * copies))


def test_the_benchmark_reads_correct_values_and_statuses_survive_pickling(client: covey.Client) -> None:
    assert client.node
    client_overhead.load(client)
    target = client.node.endpoint.removeprefix("http://")
    with grpc.insecure_channel(target, [("grpc.enable_http_proxy", 0)]) as channel:
        client_overhead.cases(client, channel)
    for key, values in enumerate(client_overhead.VALUES[:10].tolist()):
        assert list(client.features("read_50", {"item_id": key}).to_pylist()[0].values()) == values
    for key, status in ((7, "present"), (-1, "not found")):
        copy = pickle.loads(pickle.dumps(client.features("read_10", {"item_id": key})))  # noqa: S301
        assert copy.statuses.to_pylist() == [{f"items__f{index}": status for index in range(10)}]
