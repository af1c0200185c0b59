"""Columns as pandas, Polars, DuckDB, Spark and pyarrow produce them, with extreme and random values."""

from __future__ import annotations

import sys
import uuid
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from datetime import date, datetime
from decimal import Decimal
from functools import partial
from random import Random
from typing import Any

import duckdb
import numpy as np
import pandas as pd
import polars as pl
import pyarrow as pa

from .expected import Time

Build = Callable[[list[Any]], pa.Array]
NAN, INFINITY = float("nan"), float("inf")
_NANOSECONDS = {"s": 10**9, "ms": 10**6, "us": 10**3, "ns": 1}
_TEXTS = ["", "7", "-12.5", "007", "true", "NA?", "Zürich 🙂", " padded ", "aGk=", "9223372036854775808"]
_TEXTS += ["2026-03-01", "2026-03-01T08:30:00.000001+01:00", "a string of more than twelve bytes"]


@dataclass(frozen=True)
class Column:
    """Values, and the producer that makes an Arrow array of them."""

    name: str
    values: list[Any]
    build: Build

    @property
    def is_list(self) -> bool:
        return isinstance(self.values[0], list)


def columns(random: Random) -> list[Column]:
    """A column of each type."""
    return [*_integers(random), *_fractions(random), *_times(random), *_strings(random), *_lists(random)]


def _arrow(kind: pa.DataType) -> Build:
    return partial(pa.array, type=kind)


def _pandas(dtype: Any) -> Build:
    return lambda values: _one(pa.Table.from_pandas(pd.DataFrame({"x": pd.array(values, dtype)})))


def _polars(dtype: Any) -> Build:
    return lambda values: _one(pa.table(pl.DataFrame([pl.Series("x", values, dtype)])))


def _duckdb(kind: str, *, is_lossless: bool = False) -> Build:
    def build(values: list[Any]) -> pa.Array:
        with duckdb.connect(config={"arrow_lossless_conversion": is_lossless}) as database:
            texts = [None if value is None else str(value) for value in values]
            return _one(pa.table(database.sql(f"select unnest($1::varchar[])::{kind}", params=[texts])))

    return build


def _one(table: pa.Table) -> pa.Array:
    return table.column(0).combine_chunks()


def _integers(random: Random) -> Iterator[Column]:
    def values(low: int, high: int) -> list[int]:
        usual = (0, 1, 86_400_000, 2**24 + 1, 2**53 + 1, 2**63 - 1, 2**63)
        return [low, high, random.randint(low, high), *(it for it in usual if it < high)]

    for name in ("int8", "int16", "int32", "int64", "uint8", "uint16", "uint32", "uint64"):
        bounds = np.iinfo(np.dtype(name))
        yield Column(name, values(int(bounds.min), int(bounds.max)), _arrow(pa.type_for_alias(name)))
    yield Column("pandas_nullable", values(-(2**63), 2**63 - 1), _pandas("Int64"))
    yield Column(
        "pandas_integer_category", [3, 7, 3], lambda it: pa.array(pd.Categorical(pd.array(it, "Int64")))
    )
    yield Column("duckdb_hugeint", values(-(10**38) + 1, 10**38 - 1), _duckdb("hugeint"))
    yield Column("warehouse_key", values(-(10**38) + 1, 10**38 - 1), _arrow(pa.decimal128(38, 0)))
    yield Column("decimal256_key", values(-(10**76) + 1, 10**76 - 1), _arrow(pa.decimal256(76, 0)))
    yield Column("boolean", [True, False], _arrow(pa.bool_()))
    yield Column("duckdb_bool8", [True, False], _duckdb("boolean", is_lossless=True))
    yield Column("nothing", [None], _arrow(pa.null()))


def _fractions(random: Random) -> Iterator[Column]:
    usual = [0.0, 1.0, -2.5, 0.1, NAN, INFINITY, -INFINITY, random.uniform(-1e4, 1e4)]
    wide = [sys.float_info.max, 5e-324, 2.0**53, 2.0**53 + 2, 1 + 2**-24 + 2**-52, 1_772_323_200_000.0]
    yield Column("float64", usual + wide, _arrow(pa.float64()))
    for kind in (np.float16, np.float32):
        limits = np.finfo(kind.__name__)
        narrow = np.array([*usual, limits.max, limits.smallest_subnormal], kind).tolist()
        yield Column(kind.__name__, narrow, _arrow(pa.from_numpy_dtype(kind)))
    cents = [Decimal(it).scaleb(-2) for it in (35, 1999, -1, 700, 10**9 - 1, random.randrange(10**9))]
    yield Column("decimal32", cents, _arrow(pa.decimal32(9, 2)))
    yield Column("decimal64", cents, _arrow(pa.decimal64(18, 2)))
    yield Column("polars_decimal", cents, _polars(pl.Decimal(12, 2)))
    digits = ["1.000000059604644776", "0.000000000000000001", f"{random.randrange(10**20)}.{'9' * 18}"]
    yield Column("spark_decimal", [Decimal(it) for it in digits], _arrow(pa.decimal128(38, 18)))


def _times(random: Random) -> Iterator[Column]:
    def counted(kind: pa.DataType, nanoseconds: int, storage: pa.DataType) -> Build:
        return lambda values: pa.array([it and it.nanoseconds // nanoseconds for it in values], storage).cast(
            kind
        )

    days = [Time.of(it) for it in (date.min, date.max, date(1969, 12, 31), date(1970, 1, 27))]
    days.append(Time.of(date.fromordinal(random.randint(1, date.max.toordinal()))))
    yield Column("date32", days, counted(pa.date32(), 86_400 * 10**9, pa.int32()))
    yield Column("date64", days, counted(pa.date64(), 10**6, pa.int64()))
    for unit, size in _NANOSECONDS.items():
        ends = [Time(-(2**63) + 1), Time(2**63 - 1)] if unit == "ns" else [*days, Time.of(datetime.max)]
        times = [*ends, Time(-1), Time(0), Time(random.randrange(-(2**62), 2**62))]
        times = [Time(it.nanoseconds // size * size) for it in times]
        for name, zone in (("naive", None), ("zoned", "Asia/Kathmandu")):
            yield Column(f"{name}_{unit}", times, counted(pa.timestamp(unit, zone), size, pa.int64()))


def _strings(random: Random) -> Iterator[Column]:
    yield Column("string", _TEXTS, _arrow(pa.string()))
    yield Column("pandas_string", _TEXTS, _pandas("string"))
    yield Column("pandas_category", _TEXTS, _pandas("category"))
    yield Column("polars_string", _TEXTS, _polars(pl.String))
    yield Column("polars_category", _TEXTS, _polars(pl.Categorical))
    yield Column("duckdb_enum", ["7", "x y"], _duckdb("enum('x y', '7')"))
    binaries = [b"", b"7", b"\xff\x00", "Zürich".encode(), b"\xfe" + random.randbytes(20)]
    yield Column("binary", binaries, _arrow(pa.binary()))
    yield Column("large_binary", binaries, _arrow(pa.large_binary()))
    yield Column("polars_binary", binaries, _polars(pl.Binary))
    identifiers = [uuid.UUID(int=it) for it in (0, 2**128 - 1, random.getrandbits(128))]
    yield Column("duckdb_uuid", identifiers, _duckdb("uuid", is_lossless=True))


def _lists(random: Random) -> Iterator[Column]:
    integers = [[1, -2], [], [2**63 - 1, random.getrandbits(31)], [1, None], [1, 2, 3]]
    yield Column("integers", integers, _arrow(pa.list_(pa.int64())))
    yield Column("polars_integers", integers, _polars(pl.List(pl.Int64)))
    floats = [[0.1, -2.0], [1.0, NAN], [INFINITY, 1.0], [1e300, random.random()], [3.0, 4.0]]
    yield Column("floats", floats, _arrow(pa.list_(pa.float64())))
    yield Column("polars_array", floats, _polars(pl.Array(pl.Float64, 2)))
    yield Column("embedding", [[0.5, -2.0], [NAN, 1.0]], _arrow(pa.list_(pa.float32(), 2)))
    texts = [["a", "a string of more than twelve bytes"], ["7", "8"], ["b", None], []]
    yield Column("strings", texts, _arrow(pa.list_(pa.string())))
    yield Column("polars_strings", texts, _polars(pl.List(pl.String)))
    amounts = [[Decimal("0.35"), Decimal("19.99")], [Decimal("7.00"), Decimal("8.00")]]
    yield Column("amounts", amounts, _arrow(pa.list_(pa.decimal128(12, 2))))
