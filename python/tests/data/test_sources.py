"""Ingestion from Delta Lake, Iceberg and S3, with data written by the official libraries."""

from __future__ import annotations

import re
import urllib.request

import pytest
from support.lake_tables import VIEW, lake
from support.lake_tables import bucket as bucket
from support.launcher import start_in
from support.manual import Shell

import covey


def declare(shell: Shell, address: str | None) -> None:
    source = f"---\nkind: Source\nname: lake\nview: payments\nfrom: {address}\nevery: 1s\n" if address else ""
    shell.write("all.yaml", VIEW + source)
    shell.run("covey apply -f all.yaml")


def assert_ingested(shell: Shell, numbers: range) -> None:
    """Waits for the last payment, and asserts that each is stored once with its shop and day."""
    shell.wait_for(
        "covey sql 'select count(*) as n from history.payments' --output json", f'"n": {len(numbers)}\n'
    )
    rows = shell.json("covey sql 'select amount, shop, day from history.payments order by 1'")
    shops = ["a b", "x/y=%", None]
    assert rows == [{"amount": n, "shop": shops[n % 3], "day": f"2026-01-0{1 + n % 2}"} for n in numbers]
    assert total(shell) == len(numbers)


def total(shell: Shell) -> int:
    """Counts all payments through window aggregates, which include duplicates."""
    with covey.connect(shell.environment["COVEY_ENDPOINT"]) as client:
        cards = {"card_id": [f"c{card}" for card in range(50)]}
        result = client.features("counts", cards, as_of="2026-01-01T12:00:00Z", consistency="linearizable")
    return sum(result["payments__amount_count_1d"].to_pylist())


def test_delta_ingestion_from_s3_handles_deletes_and_compaction(shell: Shell, bucket: str) -> None:
    table = f"{bucket}/payments"
    lake(shell, f"delta {table} append 0 100")
    lake(shell, f"delta {table} delete 10")
    start_in(shell, 1, f"--init lake --allow-source {bucket}")
    declare(shell, table)
    assert_ingested(shell, range(10, 100))
    lake(shell, f"delta {table} append 100 200")
    lake(shell, f"delta {table} compact")
    lake(shell, f"delta {table} append 200 300")
    assert_ingested(shell, range(10, 300))
    pushed = shell.json(f"covey feature push payments --file {table}")
    assert pushed["accepted"] == 0, pushed
    assert "has no data files" in shell.run(f"covey feature push payments --file {bucket}/none", code=1)

    url = f"{shell.environment['AWS_ENDPOINT_URL']}/lake/one%20more.csv"
    one = urllib.request.Request(url, b"card_id,event_time,amount\nc1,2026-01-01,0\n", method="PUT")  # noqa: S310
    one.add_header("Content-Type", "text/csv")
    urllib.request.urlopen(one, timeout=30).close()  # noqa: S310
    assert shell.json(f"covey feature push payments --file '{bucket}/one more.csv'")["accepted"] == 1

    for key, card in [("a.csv", "c2"), ("b//c.csv", "c3"), ("d.csv", "c4")]:
        url = f"{shell.environment['AWS_ENDPOINT_URL']}/lake/plain/{key}"
        content = f"card_id,event_time,amount\n{card},2026-01-01,0\n".encode()
        put = urllib.request.Request(url, content, {"Content-Type": "text/csv"}, method="PUT")  # noqa: S310
        urllib.request.urlopen(put, timeout=30).close()  # noqa: S310
    pushed = shell.json("covey feature push payments --file s3a://lake/plain 2>notices")
    assert pushed["accepted"] == 2
    assert "b//c.csv" in shell.run("cat notices") + str(pushed)

    # A poll of an unchanged table only checks for the next commit and for the last one.
    known = len(shell.run("cat node-0.log"))
    polls = f"tail -c +{known + 1} node-0.log"
    shell.wait_for(f"test $({polls} | grep -c _delta_log) -ge 4 && echo polled || true", "polled")
    assert set(re.findall(r"(GET|HEAD) /lake\S*payments", shell.run(polls))) == {"HEAD"}


def test_iceberg_ingestion_follows_snapshots_and_renamed_columns(shell: Shell) -> None:
    table = shell.directory / "payments"
    for step in ("append 0 100", "delete 10", "partition", "append 100 200"):
        lake(shell, f"iceberg file://{table} {step}")
    start_in(shell, 1, f"--init lake --allow-source {table}")
    declare(shell, None)
    assert shell.json("covey feature push payments --file payments")["accepted"] == 190
    declare(shell, str(table))
    lake(shell, f"iceberg file://{table} append 200 300")
    assert_ingested(shell, range(10, 300))
    lake(shell, f"iceberg file://{table} rename")
    assert shell.json("covey feature push payments --file payments --rename price=amount")["accepted"] == 0
    assert_ingested(shell, range(10, 300))


@pytest.mark.parametrize("kind", ["delta", "iceberg"])
def test_an_empty_table_is_zero_rows_and_a_missing_rename_is_reported(shell: Shell, kind: str) -> None:
    table = shell.directory / "payments"
    address, push = f"{kind} file://{table}", "covey feature push payments --file payments"
    lake(shell, f"{address} create")
    start_in(shell, 1, f"--init lake --allow-source {table}")
    declare(shell, None)
    assert shell.json(f"{push} --strict")["accepted"] == 0
    source = (
        f"{{kind: Source, name: lake, view: payments, from: {table}, every: 1s, rename: {{store: shop}}}}"
    )
    shell.write("source.yaml", source)
    shell.run("covey apply -f source.yaml")
    shell.wait_for("covey source show lake --output json", '"polled_at": "')
    assert shell.json("covey source show lake")["state"] == "running"

    lake(shell, f"{address} append 0 10")
    assert_ingested(shell, range(10))
    shell.wait_for("covey source show lake 2>&1", "column `store` is missing")
    assert "column `store` is missing" in shell.run(f"{push} --rename store=shop 2>&1")
    lake(shell, f"{address} delete 10")
    assert shell.json(f"{push} --strict")["accepted"] == 0
    shell.run("covey source remove lake")
    assert "there are no rows" in shell.run(f"{push} --replace", code=1)
    assert total(shell) == 10
