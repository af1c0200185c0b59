"""Commits the rows of a Parquet file to a Delta or Iceberg table, with the official libraries.

Runs in a separate virtual environment: `python lake_rows.py delta|iceberg DIRECTORY append|overwrite FILE`.
"""

from __future__ import annotations

import sys

import pyarrow as pa
import pyarrow.parquet as pq


def delta(directory: str, mode: str, rows: pa.Table) -> None:
    import deltalake

    deltalake.write_deltalake(directory, rows, mode=mode)


def iceberg(directory: str, mode: str, rows: pa.Table) -> None:
    from pyiceberg.catalog.sql import SqlCatalog

    catalog = SqlCatalog("lake", uri=f"sqlite:///{directory}.db")
    catalog.create_namespace_if_not_exists("lake")
    if catalog.table_exists("lake.rows"):
        getattr(catalog.load_table("lake.rows"), mode)(rows)
    else:
        catalog.create_table("lake.rows", rows.schema, location=directory).append(rows)


if __name__ == "__main__":
    globals()[sys.argv[1]](sys.argv[2], sys.argv[3], pq.read_table(sys.argv[4]))
