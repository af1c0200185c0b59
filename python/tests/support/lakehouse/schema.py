"""The columns that the test tables start with."""

from __future__ import annotations

import pyarrow as pa

PAYMENTS = pa.schema(
    [
        ("card_id", pa.string()),
        ("payment_id", pa.int64()),
        ("event_time", pa.timestamp("us", "UTC")),
        ("amount", pa.float64()),
        ("shop", pa.string()),
        ("items", pa.int32()),
    ]
)
