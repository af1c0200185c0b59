"""A DuckDB file, and the ADBC driver in DuckDB's Python package."""

from __future__ import annotations

import sysconfig
from importlib.util import find_spec
from pathlib import Path
from typing import Any

import duckdb

from support.launcher import wait_for

# The driver is an extension module, so a node must preload this library.
LIBPYTHON = Path(sysconfig.get_config_var("LIBDIR"), sysconfig.get_config_var("INSTSONAME"))


def library() -> str:
    spec = find_spec("_duckdb")
    assert spec
    return str(spec.origin)


class Duck:
    address = "adbc+duckdb://shop"

    def __init__(self, path: Path) -> None:
        self.path = path

    def execute(self, sql: str) -> None:
        self.rows(sql)

    def rows(self, query: str) -> list[dict[str, Any]]:
        """Waits while a node has the file open."""

        def connect() -> duckdb.DuckDBPyConnection | None:
            try:
                return duckdb.connect(self.path, config={"autoinstall_known_extensions": False})
            except duckdb.IOException:
                return None

        connection = wait_for(connect, bool, poll=0.05)
        assert connection
        with connection:
            result = connection.execute(query)
            names = [it[0] for it in result.description or []]
            return [dict(zip(names, row, strict=True)) for row in result.fetchall()]
