"""What a column stores for a value, from the standard library alone. Numeric times are milliseconds."""

from __future__ import annotations

import base64
import json
import math
import struct
import uuid
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from datetime import date, datetime, timedelta, timezone
from decimal import Decimal
from fractions import Fraction
from typing import Any

EPOCH = datetime(1970, 1, 1, tzinfo=timezone.utc)
MICROSECOND, DAY_MICROS = timedelta(microseconds=1), 86_400_000_000
REJECTED = "(rejected)"
NUMBERS = (int, float, Decimal)


class RejectedError(Exception):
    """The value does not fit the column."""


@dataclass(frozen=True)
class Time:
    """A timestamp or date, in nanoseconds since 1970."""

    nanoseconds: int

    @classmethod
    def of(cls, value: date, nanoseconds: int = 0) -> Time:
        at = value if isinstance(value, datetime) else datetime(value.year, value.month, value.day)
        return cls((at.replace(tzinfo=at.tzinfo or timezone.utc) - EPOCH) // MICROSECOND * 1000 + nanoseconds)

    @property
    def micros(self) -> int:
        return self.nanoseconds // 1000

    def __str__(self) -> str:
        text = (EPOCH + self.micros * MICROSECOND).replace(tzinfo=None).isoformat()
        return (text.rstrip("0") if "." in text else text) + "Z"


def stored(value: object, target: str) -> object:
    """The stored value, with times as microseconds and dates as days, or `REJECTED`."""
    try:
        return _convert(value, target)
    except RejectedError:
        return REJECTED


def _convert(value: Any, target: str) -> Any:
    if value is None or (isinstance(value, float) and math.isnan(value)):
        return None
    _require(not (isinstance(value, float) and math.isinf(value)))
    if target.endswith(")"):
        return _items(value, target)
    if isinstance(value, bytes) and target != "bytes":
        try:
            value = value.decode()
        except UnicodeDecodeError:
            raise RejectedError from None
    if isinstance(value, str) and target != "string" and not value:
        return None
    return _SCALARS[target](value)


def _require(condition: object) -> None:
    if not condition:
        raise RejectedError


def _items(value: object, target: str) -> list[Any] | None:
    if value in ("", b""):
        return None
    if not isinstance(value, list):
        raise RejectedError
    kind, argument = target[:-1].split("(")
    items = [_convert(item, "float32" if kind == "vector" else argument) for item in value]
    _require(None not in items and (kind == "list" or len(items) == int(argument)))
    return items


def _number(value: object) -> Fraction:
    if isinstance(value, str):
        with suppress(ArithmeticError):
            return Fraction(Decimal(value))
    if isinstance(value, bool) or not isinstance(value, NUMBERS):
        raise RejectedError
    return Fraction(value)


def _integer(bits: int) -> Callable[[object], int]:
    def convert(value: object) -> int:
        number = _number(value)
        _require(number.denominator == 1 and -(2 ** (bits - 1)) <= number < 2 ** (bits - 1))
        _require(not isinstance(value, float) or abs(number) <= 2**53)
        return int(number)

    return convert


def _float64(value: object) -> float:
    if isinstance(value, Time):
        return float(value.micros)
    return float(value if isinstance(value, bool) else _number(value))


def _float32(value: object) -> float:
    if isinstance(value, Time):
        value = value.micros
    number = Fraction(value) if isinstance(value, bool) else _number(value)
    _require(abs(number) < 2**128 - 2**103)
    # Rounding through a 64-bit float would round twice.
    exponent = max(math.frexp(number)[1], -125) - 24
    nearest = round(number / Fraction(2) ** exponent) * Fraction(2) ** exponent
    return float(struct.unpack("f", struct.pack("f", nearest))[0])


def _bool(value: object) -> bool:
    if isinstance(value, bool) or value in ("true", "false"):
        return value in (True, "true")
    _require((number := _number(value)) in (0, 1))
    return number == 1


def _string(value: object) -> str:
    if isinstance(value, float):
        _require(not value.is_integer() or abs(value) <= 2**53)
        return repr(value) if 0 < abs(value) < 1e-15 else f"{Decimal(repr(value)).normalize():f}"
    if isinstance(value, Decimal):
        return f"{value:f}"
    return json.dumps(value) if isinstance(value, bool) else str(value)


def _bytes(value: object) -> bytes:
    if isinstance(value, str):
        with suppress(ValueError):
            return base64.b64decode(value, validate=True)
    if isinstance(value, uuid.UUID):
        return value.bytes
    if not isinstance(value, bytes):
        raise RejectedError
    return value


def _timestamp(value: object) -> int:
    if isinstance(value, str) and value[4:5] == "-":
        value = Time.of(datetime.fromisoformat(value.replace("Z", "+00:00")))
    if isinstance(value, Time):
        return value.micros
    micros = math.floor(_number(Decimal(repr(value)) if isinstance(value, float) else value) * 1000)
    _require(Time.of(date.min).micros <= micros < Time.of(date.max).micros + DAY_MICROS)
    return micros


def _date(value: object) -> int:
    days, rest = divmod(_timestamp(value), DAY_MICROS)
    _require(rest == 0)
    return days


_SCALARS: dict[str, Callable[[object], object]] = {
    "bool": _bool,
    "int32": _integer(32),
    "int64": _integer(64),
    "float32": _float32,
    "float64": _float64,
    "string": _string,
    "bytes": _bytes,
    "timestamp": _timestamp,
    "date": _date,
}
