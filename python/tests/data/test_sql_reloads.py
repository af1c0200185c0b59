"""Tables that are reloaded or emptied while a source follows them."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest
from support import launcher
from support.databases.payments import START, Payments, node_options, wait_for
from support.databases.postgres import Postgres, postgres
from support.launcher import Cluster

import covey

RELOADS = {
    "truncate": "TRUNCATE @_all; INSERT INTO @_all TABLE @_copy",
    "partition": "TRUNCATE @_low; INSERT INTO @_low SELECT * FROM @_copy WHERE id < 30",
    "swap": "CREATE TABLE @_new AS TABLE @_copy; DROP TABLE @_all; ALTER TABLE @_new RENAME TO @_all",
}


@pytest.fixture(scope="module")
def server() -> Iterator[Postgres]:
    with postgres() as server:
        yield server


@pytest.fixture(scope="module")
def cluster(server: Postgres, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    directory = tmp_path_factory.mktemp("reloads")
    with Cluster(directory, *node_options(directory, server), nodes=1) as cluster:
        (directory / "rule.yaml").write_text("{kind: AlertRule, name: sources, watch: source}")
        cluster.cli("apply", "-f", str(directory / "rule.yaml"))
        yield cluster


@pytest.fixture
def table(cluster: Cluster, server: Postgres) -> Iterator[Payments]:
    """It has 100 rows, and so has `@_copy`."""
    table = Payments(cluster, server)
    table.execute(
        f"INSERT INTO @ SELECT i, 'c', 0, '{START}', i, false, 1, now() FROM generate_series(1, 100) i"
    )
    table.execute("CREATE TABLE @_copy AS TABLE @")
    yield table
    table.remove()


def deletion(table: Payments) -> Any:
    found = table.cluster.client.source_status(table.name)["mass_deletion"]
    return found and (found["stage"], found["rows"], found["view_rows"])


def doctor(table: Payments) -> str:
    return launcher.run("doctor", on=table.cluster.nodes[0].endpoint, code=None).stdout


@pytest.mark.parametrize("reload", RELOADS)
def test_a_poll_that_waits_for_a_reload_sees_its_rows(table: Payments, server: Postgres, reload: str) -> None:
    table.execute("""CREATE TABLE @_all (LIKE @) PARTITION BY RANGE (id);
        CREATE TABLE @_low PARTITION OF @_all FOR VALUES FROM (0) TO (30);
        CREATE TABLE @_high PARTITION OF @_all DEFAULT; INSERT INTO @_all TABLE @""")
    table.apply(table=f"{table.name}_all", mode="follow")
    table.converge()
    marked = f"{RELOADS[reload]}; UPDATE @_all SET amount = 0 WHERE id = 100"
    with server.transaction(marked.replace("@", table.name)):
        wait_for(lambda: server.rows("SELECT 1 FROM pg_locks WHERE NOT granted"), bool)
    status = wait_for(table.status, lambda it: it["corrected"])
    assert (status["deleted"], status["rows"], status["warnings"]) == (0, 101, [])


def test_rows_that_return_before_the_second_read_are_not_deleted(table: Payments) -> None:
    table.apply(mode="follow", every="1d")
    table.converge()
    table.execute("DELETE FROM @ WHERE id > 10")
    # A new declaration is read at once.
    table.apply(every="2d")
    assert wait_for(lambda: deletion(table), bool) == ("unconfirmed", 90, 100)
    assert "will delete 90 of the 100 rows" in doctor(table)
    table.execute("INSERT INTO @ SELECT * FROM @_copy WHERE id > 10")
    table.cluster.restart()
    status = wait_for(table.status, lambda it: "a later one had" in str(it["warnings"]))
    assert (status["deleted"], status["mass_deletion"], len(table.stored())) == (0, None, 100)


@pytest.mark.parametrize(
    ("change", "options"),
    [
        ("DELETE FROM @", {"mode": "follow"}),
        ("UPDATE @ SET amount = -1", {"mode": "follow"}),
        ("UPDATE @ SET deleted = true, version = 2", {"cursor": "version"}),
    ],
)
def test_a_confirmed_deletion_is_shown_until_it_is_acknowledged(
    table: Payments, change: str, options: dict[str, str]
) -> None:
    table.apply(**options)
    table.converge()
    table.execute(f"{change} WHERE id > 40")
    table.converge()
    assert deletion(table) == ("applied", 60, 100)
    assert "has deleted 60 of the 100 rows" in doctor(table)
    assert "acknowledged" in table.run("source", "approve", table.name)
    table.execute(f"{change} WHERE id > 20")
    table.converge()
    assert deletion(table) is None


def test_a_limit_holds_a_read_until_it_is_approved(table: Payments) -> None:
    table.apply(mode="follow", delete_percent_max=10)
    table.converge()
    table.execute("DELETE FROM @ WHERE id > 90")
    table.converge()
    before = table.stored()
    table.execute("BEGIN; DELETE FROM @ WHERE id > 80; UPDATE @ SET amount = 0; COMMIT")
    assert "covey source approve" in wait_for(table.status, lambda it: it["state"] == "stopped")["trouble"]
    wait_for(lambda: table.cluster.cli("alert", "list"), lambda it: "would delete 10 of the 90 rows" in it)
    table.cluster.restart()
    assert (deletion(table), table.stored()) == (("held", 10, 90), before)
    assert table.cluster.client.approve_source(table.name)["rows"] == 10
    table.converge()
    table.execute("DELETE FROM @")
    wait_for(lambda: deletion(table), lambda it: it == ("held", 80, 80))
    table.execute("INSERT INTO @ TABLE @_copy")
    table.converge()
    wait_for(table.status, lambda it: it["state"] == "running" and it["mass_deletion"] is None)
    with pytest.raises(covey.StateError, match="without a deletion"):
        table.cluster.client.approve_source(table.name)
