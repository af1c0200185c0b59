"""A purge rewrites only what an erasure has touched, and many erasures can share one."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest
from support.launcher import run, wait_until

import covey

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")

# They share no substrings, which compression would replace.
USER, EMAIL = "Kq7ZxW93mVb2", "Hy5TnR81pLc4"


@contextmanager
def started(directory: Path, *options: str) -> Iterator[covey.Client]:
    with covey.start(directory / "node", timeout=60, options=list(options)) as client:
        client.apply(
            covey.Entity("user", {"user_id": "string"}),
            covey.FeatureView("users", "user", {"email": "string", "age": "int64"}),
        )
        yield client


def push(client: covey.Client, user: str, email: str = "", *, replace: bool = False) -> None:
    rows = {"user_id": [user], "email": [email], "age": [30]}
    client.push("users", rows, event_time="2026-01-01", replace=replace)


def is_stored(directory: Path, text: str) -> bool:
    for path in directory.rglob("*"):
        with suppress(FileNotFoundError, IsADirectoryError):
            if text.encode() in path.read_bytes():
                return True
    return False


def purges(directory: Path) -> int:
    return (directory / "node" / "node.log").read_text().count("purged erased entities from files")


def test_an_unknown_key_is_written_to_no_file_and_purges_nothing(tmp_path: Path) -> None:
    with started(tmp_path) as client:
        push(client, "other")
        report = client.erase({"user_id": USER})
        assert (report.erased, report.pending_nodes) == ({}, {})
        assert purges(tmp_path) == 0
        assert not is_stored(tmp_path, USER)


def test_a_replaced_row_is_purged_although_no_view_has_it(tmp_path: Path) -> None:
    with started(tmp_path) as client:
        push(client, USER, EMAIL)
        # The log keeps its entries for the next backup.
        run("backup", "create", tmp_path / "backups", on=client)
        push(client, "other", replace=True)
        wait_until(lambda: "deleted replaced rows" in (tmp_path / "node" / "node.log").read_text())
        assert is_stored(tmp_path / "node", EMAIL)
        client.erase({"user_id": USER})
        wait_until(lambda: not is_stored(tmp_path / "node", EMAIL))


def test_a_deferred_purge_hides_rows_at_once_and_leaves_the_files(tmp_path: Path) -> None:
    with started(tmp_path, "--purge-every=1d") as client:
        push(client, USER, EMAIL)
        report = client.erase({"user_id": USER}, defer_purge=True)
        assert report.erased == {("rows", "users"): 1}
        assert "deferred" in report.pending_nodes["n1"]
        assert len(client.history("users")) == 0
        assert is_stored(tmp_path, EMAIL)
        # Any other erasure also purges those before it.
        client.erase({"user_id": "unknown"})
        wait_until(lambda: not is_stored(tmp_path, EMAIL))


def test_a_node_purges_deferred_erasures_by_its_schedule(tmp_path: Path) -> None:
    with started(tmp_path, "--purge-every=1s") as client:
        push(client, USER, EMAIL)
        done = run("feature", "erase", "--entity", f"user_id={USER}", "--defer-purge", on=client)
        assert "files on n1 may still contain the data" in done.stderr
        wait_until(lambda: not is_stored(tmp_path, EMAIL))
