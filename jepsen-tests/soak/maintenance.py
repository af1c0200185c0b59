"""The workloads of an operator: erasures, table replacements and backups."""

from __future__ import annotations

import random

import covey

from .features import check_online
from .ledger import LATENESS, SHOPS, Ledger, now
from .regions import Regions
from .tally import Tally

TABLE_ROWS = 2_000
# Random, so that rows which are never cleaned up show on disk.
_PAYLOAD_BYTES = 256
_TABLE = "products"
_BACKUPS_KEPT = 2


def erase(regions: Regions, client: covey.Client, ledger: Ledger, tally: Tally, *, defer_purge: bool) -> None:
    """Erases a card, and checks that its windows are empty and that no shop's windows count it."""
    with ledger.erasing() as card:
        report = client.erase({"card_id": [card]}, rewrite_datasets=True, defer_purge=defer_purge)
    tally.count("rows erased", sum(count for (kind, _), count in report.erased.items() if kind == "rows"))
    tally.count("training sets rewritten", len(report.rewritten))
    check_online(client, ledger, tally, [card] * len(SHOPS), ledger.settled_until() - LATENESS)
    # A node that was removed and stopped during its purge is rightly reported: its disk may hold the card.
    pending = {node: it for node, it in report.pending_nodes.items() if node not in regions.removed}
    if pending and not defer_purge:
        tally.fail("backlog", f"the erasure of {card} returned before these purges: {pending}")


class Replacement:
    """Replaces all rows of a table, with half of the keys changed, and reads the old and the new keys.

    No training set reads the table, because a replacement is documented to fail such a build.
    """

    def __init__(self, client: covey.Client, tally: Tally) -> None:
        self._client = client
        self._tally = tally
        self._first = 0
        client.table(_TABLE, [{"product_id": 0, "payload": ""}], key="product_id")

    def __call__(self) -> None:
        """Replaces the rows once."""
        previous = self._first
        self._first += TABLE_ROWS // 2
        end = self._first + TABLE_ROWS
        payloads = {key: random.randbytes(_PAYLOAD_BYTES // 2).hex() for key in range(self._first, end)}
        rows = {"product_id": list(payloads), "payload": list(payloads.values())}
        self._client.push(_TABLE, rows, time=now(), replace=True)
        keys = random.sample(range(previous, end), 100)
        found = self._client.features(_TABLE, {"product_id": keys}).to_pylist()
        for key, row in zip(keys, found, strict=True):
            if (payload := row[f"{_TABLE}__payload"]) != payloads.get(key):
                self._tally.wrong("table", [f"product {key} has {payload}, not {payloads.get(key)}"])
        self._tally.count("table rows checked", len(keys))


def back_up(regions: Regions) -> None:
    """Creates and verifies a backup, and removes the oldest ones."""
    directory = regions.directory / "backups"
    created = regions.cli("backup", "create", directory)
    regions.cli("backup", "verify", directory / created["backup"])
    names = sorted(each["backup"] for each in regions.cli("backup", "list", directory))
    for name in names[:-_BACKUPS_KEPT]:
        regions.cli("backup", "remove", directory / name)
