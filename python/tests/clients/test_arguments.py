"""Scalars, strings and NumPy values as arguments, and the data frame functions that need no node."""

from __future__ import annotations

import datetime as dt
from typing import Any

import numpy as np
import pandas as pd
import polars as pl
import pyarrow as pa
import pytest

import covey
from covey.features.store import Pushed
from covey.frame import Frame
from covey.presentation.records import Record
from covey.values.casts import cast_table
from covey.values.tables import to_table

CARD = covey.Entity(name="card", join_keys={"card_id": "string"})
DAY = dt.datetime(2026, 1, 1, tzinfo=dt.timezone.utc)


@pytest.mark.parametrize("rows", [0, 1, 2, 3])
@pytest.mark.parametrize(
    ("scalar", "expected"),
    [
        ("c1", "c1"),
        (b"c1", b"c1"),
        (np.str_("c1"), "c1"),
        (np.array(7), 7),
        (pa.scalar(7), 7),
        (None, None),
        (pd.NA, None),
        (pd.NaT, None),
        (np.nan, None),
        (np.datetime64("2026-01-01", "ns"), DAY),
        (pd.Timestamp(DAY), DAY),
    ],
)
def test_a_scalar_is_repeated_for_every_row(scalar: object, expected: object, rows: int) -> None:
    table = cast_table(to_table({"key": scalar, "amount": np.arange(rows)}))
    assert table.to_pydict() == {"key": [expected] * rows, "amount": list(range(rows))}


def test_arrays_are_accepted_as_rows_and_vector_columns() -> None:
    rows = [{"a": 1, "b": "x"}, {"a": 2, "b": "y"}]
    assert to_table(np.array(rows)).to_pylist() == rows
    assert to_table(pd.DataFrame(rows).to_records(index=False)).to_pylist() == rows
    assert to_table({"vector": np.eye(2)}).to_pydict() == {"vector": [[1, 0], [0, 1]]}
    assert cast_table(to_table({"at": np.array(["2026-01-01T00:00"], "M8[m]")})).to_pydict() == {"at": [DAY]}


def test_the_keys_of_a_mapping_are_not_taken_for_a_column() -> None:
    with pytest.raises(covey.InvalidError, match="`amount` is a mapping"):
        to_table(pd.DataFrame({"amount": [5.0, 6.0]}).to_dict())


@pytest.mark.parametrize("value", ["ab*", np.array(["ab*"]), pd.Index(["ab*"]), pl.Series(["ab*"])])
def test_list_fields_accept_a_string_or_an_array(value: Any) -> None:
    def definitions(names: Any) -> list[object]:
        return [
            covey.Entity(name="e", join_keys={}, tags=names).wire(),
            covey.FeatureView(name="v", entity="e", columns=[], tags=names, event_key=names).wire(),
            covey.Column("c", "string", one_of=names).wire(),
            covey.Selection("v", names).wire(),
            covey.Training(id="t", dataset="d", algorithm="a", model="m", exclude=names).wire(),
            covey.Model(name="m", file="f", inputs=names),
            covey.Rollout([], by=names).wire(),
            covey.Monitor(name="m", deployment="d", window="1d", watch=names).wire(),
            covey.Role(name="r", grants=[covey.Grant(names, names, names)]).wire(),
            covey.RoleBinding(name="b", role="r", subjects=names).wire(),
        ]

    assert definitions(value) == definitions(["ab*"])


def test_definitions_accept_numpy_numbers() -> None:
    two: Any = np.int64(2)
    assert covey.Column("c", "int64", one_of=[two]).wire() == covey.Column("c", "int64", one_of=[2]).wire()
    assert covey.Deployment(name="d", model="m", version=two, replicas=two).wire().replicas == 2


def test_notebook_output_is_escaped_and_bounded() -> None:
    tag = "<i>"
    frame = Frame(pa.table({tag: [tag] * 10_000, "list": [[tag]] * 10_000}))
    record = Record({tag: {tag: tag}, "nested": [{tag: tag}]})
    for html in (frame._repr_html_(), record._repr_html_(), Pushed(refused={0: tag})._repr_html_()):
        assert tag not in html
        assert "&lt;i&gt;" in html
        assert len(html) < 2_000


def test_a_split_keeps_row_order_and_equal_timestamps_together() -> None:
    rows = {"id": range(5), "event_time": [f"2026-01-0{day}" for day in (3, 1, 2, 3, 1)]}
    for parts in (covey.split_by_time(rows, "2026-01-03"), covey.split_by_time(rows, test_fraction=0.2)):
        assert [part["id"].to_pylist() for part in parts] == [[1, 2, 4], [0, 3]]


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({}, "either"),
        ({"test_fraction": 20}, "test_fraction 20"),
        ({"test_fraction": 0.5}, "two distinct"),
        ({"at": "2027-01-01"}, "at or after 2027"),
        ({"at": DAY, "timestamp": "id"}, "`id` has rows without a timestamp"),
        ({"at": DAY, "timestamp": "paid"}, "no column `paid`"),
    ],
)
def test_an_invalid_split_is_rejected(options: dict[str, Any], expected: str) -> None:
    with pytest.raises(covey.InvalidError, match=expected):
        covey.split_by_time({"id": [1, 2], "event_time": DAY}, **options)


def test_a_view_is_inferred_from_column_types() -> None:
    values = {
        "int64": np.int8(1),
        "float64": 0.5,
        "bool": True,
        "string": pd.Categorical(["a"]),
        "bytes": b"x",
        "date": DAY.date(),
        "timestamp": DAY,
        "list(string)": [["a"]],
    }
    rows = pd.DataFrame({"card_id": "c1", "paid": DAY, **values, "empty": None})
    with pytest.raises(covey.InvalidError, match="`empty`"):
        covey.infer_view(rows, name="v", entity=CARD)
    given = covey.Column("empty", "string", nullable=True, pii=True)
    view = covey.infer_view(rows, name="v", entity=CARD, event_time="paid", columns=given, event_key="int64")
    assert view.columns == [*(covey.Column(kind, kind, nullable=kind != "int64") for kind in values), given]
    with pytest.raises(covey.InvalidError, match="`card_id`"):
        covey.infer_view({"amount": 1}, name="v", entity=CARD)
