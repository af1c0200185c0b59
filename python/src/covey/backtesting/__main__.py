"""Runs a backtest for `covey dataset backtest`.

The only argument is a JSON object with the arguments of `Client.backtest`. The metrics are printed as JSON.
"""

from __future__ import annotations

import json
import sys
from datetime import datetime

from .. import connect
from ..errors import Error


def main() -> int:
    """Connects with the settings in the environment, and prints the metrics."""
    try:
        with connect() as client:
            result = client.backtest(**json.loads(sys.argv[1]))
    except Error as error:
        sys.stderr.write(f"error: {error}\n")
        return 1
    report = {"columns": result.columns, "rows": [list(row.values()) for row in result]}
    json.dump(report, sys.stdout, default=_timestamp)
    return 0


def _timestamp(at: datetime) -> str:
    return at.isoformat().replace("+00:00", "Z")


if __name__ == "__main__":
    sys.exit(main())
