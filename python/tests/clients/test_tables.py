"""All input formats convert losslessly to the same Arrow table."""

from __future__ import annotations

import datetime as dt
from decimal import Decimal

import numpy as np
import pandas as pd
import polars as pl
import pyarrow as pa
import pytest

from covey import InvalidError
from covey.values.casts import cast_table
from covey.values.columns import TIMESTAMP
from covey.values.tables import PAGE_BYTES, pages, to_table

COLUMNS = {"card": ["c1", "c2"], "amount": [1.5, 2.0]}


@pytest.mark.parametrize(
    "rows",
    [
        COLUMNS,
        pd.DataFrame(COLUMNS),
        pd.DataFrame(COLUMNS).set_index("card"),
        pl.DataFrame(COLUMNS),
        pa.table(COLUMNS),
        [{"card": "c1", "amount": 1.5}, {"card": "c2", "amount": 2.0}],
        {"card": np.array(["c1", "c2"], dtype=object), "amount": pd.Series([1.5, 2.0])},
    ],
    ids=["mapping", "pandas", "index", "polars", "arrow", "records", "series"],
)
def test_all_input_formats_yield_the_same_table(rows: object) -> None:
    assert cast_table(to_table(rows)).select(["card", "amount"]).to_pydict() == COLUMNS


def test_a_single_row_is_accepted() -> None:
    assert to_table({"card": "c1", "amount": 2}).to_pylist() == [{"card": "c1", "amount": 2}]


def test_missing_values_are_null_and_times_are_utc() -> None:
    noon = dt.datetime(2026, 1, 1, 12, tzinfo=dt.timezone.utc)
    rows = pd.DataFrame(
        {
            "number": [np.nan, 1.0],
            "naive": [pd.NaT, pd.Timestamp("2026-01-01 12:00")],
            "zoned": [pd.NaT, pd.Timestamp("2026-01-01 13:00", tz="Europe/Berlin")],
            "group": pd.Categorical([None, "a"]),
            "price": [None, Decimal("1.25")],
            "day": [None, dt.date(2026, 1, 1)],
        }
    )
    table = cast_table(to_table(rows))
    assert table.slice(0, 1).to_pylist() == [dict.fromkeys(rows.columns)]
    expected = {"number": 1.0, "naive": noon, "zoned": noon, "group": "a", "price": 1.25}
    assert table.slice(1).to_pylist() == [expected | {"day": noon.replace(hour=0)}]


def test_casts_to_declared_types_are_lossless() -> None:
    rows = pa.table({"count": [1.0, None], "share": [1, 2], "at": ["2026-01-01T12:00:00Z", "2026-01-02"]})
    types = {"count": pa.int64(), "share": pa.float64(), "at": TIMESTAMP}
    table = cast_table(rows, types)
    assert table.schema.types == [pa.int64(), pa.float64(), TIMESTAMP]
    # Casting would change these values, so they are sent as is and the node rejects them.
    others = pa.table({"count": [1.5], "share": ["1"], "at": ["soon"]})
    assert cast_table(others, types).to_pylist() == others.to_pylist()
    assert cast_table(pa.table({"card": [7]}), {"card": pa.string()}).to_pylist() == [{"card": 7}]


@pytest.mark.parametrize(
    ("rows", "expected"),
    [
        ({"amount": [1, "a"]}, "`amount`"),
        ({"a": [1], "b": [1, 2]}, "length"),
        ({"amount": [{"x": 1}]}, "`amount`"),
        ({"big": np.array([2**64 - 1], dtype=np.uint64)}, "`big`"),
        (["c1"], "'c1'"),
        ("c1", "str"),
        (7, "int"),
        (pd.DataFrame([[1, 2]], columns=["a", "a"]), "a"),
    ],
)
def test_invalid_rows_are_rejected_by_name(rows: object, expected: str) -> None:
    with pytest.raises(InvalidError) as rejected:
        cast_table(to_table(rows))
    assert expected in rejected.value.reason
    assert rejected.value.next_step


def test_pages_hold_all_rows_within_their_bounds() -> None:
    strings = ["x" * 60_000] * 100 + [""] * 9_900
    table = pa.table({"text": strings, "number": range(10_000)})
    parts = list(pages(table, 4_000))
    assert pa.concat_tables(parts).equals(table)
    assert max(part.num_rows for part in parts) <= 4_000
    assert max(part.nbytes for part in parts) <= PAGE_BYTES
