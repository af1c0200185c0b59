"""Replaces the recording of change events. Run it as a module, in the environment of `make debezium-test`."""

from __future__ import annotations

import json
import os

from support.capture.engine import Debezium, Event
from support.capture.orders import MARKER, Orders
from support.capture.tables import RECORDING, TABLES
from support.databases.postgres import postgres


def _message(event: Event) -> dict[str, object]:
    key, value = (None if part is None else json.loads(part) for part in event.encoded["json"])
    headers = {name.decode(): text.decode() for name, text in event.headers if text and name.endswith(b"key")}
    return {"key": key, "value": value, "headers": headers}


def main() -> None:
    with postgres() as server:
        orders = Orders(server.port, seed=1, large_share=0.04)
        orders.change(3)
        debezium = Debezium(server.port)
        events = debezium.snapshot(MARKER)
        for name in ("partial", "keyed"):
            orders.leave_large_values_unchanged(name)
        orders.change(24)
        events += debezium.until(MARKER)
        lines: list[dict[str, object]] = []
        for name, table in TABLES.items():
            lines.append({"table": name, "columns": table.columns, "is_exact": table.is_exact})
            lines += [_message(event) for event in events if event.table == name]
            lines += [{"row": row} for row in orders.rows(name)]
        debezium.close()
    RECORDING.write_text("".join(json.dumps(line, separators=(",", ":")) + "\n" for line in lines))


if __name__ == "__main__":
    main()
    # The engine's Java threads would keep the process running.
    os._exit(0)
