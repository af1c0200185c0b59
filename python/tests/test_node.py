"""A node of one's own lives as long as the process that started it, unless it is to stay."""

from __future__ import annotations

import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

import covey
from covey.node import _is_locked

ENDED_WITHIN = 30.0


def wait_ended(folder: Path) -> None:
    until = time.monotonic() + ENDED_WITHIN
    while _is_locked(folder):
        assert time.monotonic() < until, "the node still runs"
        time.sleep(0.05)


def test_a_directory_keeps_its_data_and_has_one_node_at_a_time(tmp_path: Path) -> None:
    directory = tmp_path / "shop"
    with covey.start(directory) as client:
        client.apply(covey.Entity(name="card", join_keys={"card": "string"}))
        with covey.start(directory) as other:
            assert other.node
            assert client.node
            assert other.node.endpoint == client.node.endpoint
        # The other client did not start it, and so does not end it.
        assert _is_locked(directory)
    assert not _is_locked(directory)
    with covey.start(directory) as client:
        view = covey.FeatureView(name="cards", entity="card", columns=[covey.Column("x", "int64")])
        assert client.apply(view)[0].version == 1


@pytest.mark.parametrize("end", [signal.SIGKILL, signal.SIGTERM, signal.SIGINT])
def test_the_node_ends_with_its_process_however_that_ends(tmp_path: Path, end: signal.Signals) -> None:
    directory = tmp_path / "node"
    script = f"import covey, time; covey.start({str(directory)!r}); print('up', flush=True); time.sleep(600)"
    process = subprocess.Popen(
        [sys.executable, "-c", script], stdout=subprocess.PIPE, stderr=subprocess.DEVNULL
    )
    assert process.stdout
    assert process.stdout.readline() == b"up\n"
    assert _is_locked(directory)
    process.send_signal(end)
    process.wait(ENDED_WITHIN)
    wait_ended(directory)


def test_a_client_that_is_closed_twice_ends_its_own_node_only(tmp_path: Path) -> None:
    directory = tmp_path / "node"
    first = covey.start(directory)
    first.close()
    with covey.start(directory):
        first.close()
        assert _is_locked(directory)


def test_a_node_that_is_to_stay_stays_until_it_is_stopped(tmp_path: Path) -> None:
    directory = tmp_path / "node"
    script = f"import covey; covey.start({str(directory)!r}, stays=True)"
    subprocess.run([sys.executable, "-c", script], check=True)
    assert _is_locked(directory)
    with covey.start(directory) as client:
        assert client.node
    assert _is_locked(directory)
    client.node.stop()
    assert not _is_locked(directory)


def test_startup_errors_are_reported(tmp_path: Path) -> None:
    (tmp_path / "notes.txt").write_text("mine")
    with pytest.raises(covey.InvalidError, match=r"notes\.txt"):
        covey.start(tmp_path)
    with pytest.raises(covey.Error, match="--made-up"):
        covey.start(tmp_path / "node", options=["--made-up"])
