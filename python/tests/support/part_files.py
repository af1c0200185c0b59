"""Reads the part files of an exported training set."""

from __future__ import annotations

import hashlib
import json
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq


def read_parts(directory: Path) -> pa.Table:
    """Reads the parts that a manifest lists, and checks them against it."""
    tables = []
    for part in json.loads((directory / "_manifest.json").read_text())["parts"]:
        data = (directory / part["path"]).read_bytes()
        tables.append(pq.read_table(pa.BufferReader(data)))
        found = (len(data), hashlib.sha256(data).hexdigest(), len(tables[-1]))
        assert found == (part["bytes"], part["sha256"], part["rows"])
    return pa.concat_tables(tables)
