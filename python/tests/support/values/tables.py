"""Writes an Arrow file as a Delta or Iceberg table, in the environment that has their libraries.

Usage: `python tables.py FORMAT ARROW_FILE ADDRESS`.
"""

from __future__ import annotations

import sys

import pyarrow as pa


def write(kind: str, source: str, address: str) -> None:
    table = pa.ipc.open_file(source).read_all()
    if kind == "delta":
        import deltalake

        deltalake.write_deltalake(address, table)
        return
    from pyiceberg.catalog.sql import SqlCatalog

    catalog = SqlCatalog("lake", uri=f"sqlite:///{source}.db")
    catalog.create_namespace("values")
    catalog.create_table("values.rows", table.schema, location=address).append(table)


if __name__ == "__main__":
    write(*sys.argv[1:])
