"""Validates the options of a Spark read or write."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from ..errors import InvalidError
from ..values.durations import timestamp_micros

_CONNECTION = ("endpoint", "token", "ca", "cert", "key")


class Options:
    """String options with case-insensitive names."""

    def __init__(self, given: Mapping[str, str], known: Collection[str]) -> None:
        self._values = {name.lower(): value for name, value in given.items()}
        for name in self._values:
            if name in _CONNECTION:
                next_step = "pass it to the client in covey.spark.register, which keeps it out of plans"
                raise InvalidError(f"`{name}` is not an option", next_step)
            if name not in known:
                raise InvalidError(f"option `{name}` is unknown", f"use one of: {', '.join(known)}")

    def string(self, name: str) -> str | None:
        """An option as it was given."""
        return self._values.get(name)

    def boolean(self, name: str) -> bool | None:
        """An option that is `true` or `false`."""
        text = self._values.get(name)
        if text is not None and text.lower() not in ("true", "false"):
            raise InvalidError(f"option `{name}` is `{text}`", "use true or false")
        return None if text is None else text.lower() == "true"

    def count(self, name: str) -> int | None:
        """An option that is a non-negative integer."""
        text = self._values.get(name)
        if text is not None and not text.isdecimal():
            raise InvalidError(f"option `{name}` is `{text}`", "use a non-negative integer")
        return None if text is None else int(text)

    def micros(self, name: str) -> int | None:
        """An option that is a timestamp, in UTC unless it has an offset."""
        text = self._values.get(name)
        return None if text is None else timestamp_micros(name, text)
