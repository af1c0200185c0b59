"""A local node stops with its parent process unless `stays` is set."""

from __future__ import annotations

import signal
import subprocess
import sys
import time
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import pytest
from support.launcher import enable_auth

import covey
from covey.node import _is_locked

STOP_TIMEOUT = 30.0
# Python handles a SIGINT that arrives just before a sleep only after that sleep, so the sleeps are short.
# If the process hangs, its stacks appear in the test's output.
PARENT = f"""
import covey, faulthandler, sys, time
covey.start(sys.argv[1])
faulthandler.dump_traceback_later({STOP_TIMEOUT - 5})
print("up", flush=True)
while True:
    time.sleep(0.1)
"""


def wait_stopped(directory: Path) -> None:
    deadline = time.monotonic() + STOP_TIMEOUT
    while _is_locked(directory):
        assert time.monotonic() < deadline, "the node still runs"
        time.sleep(0.05)


def test_a_directory_with_authentication_starts_with_a_token(tmp_path: Path) -> None:
    with covey.start(tmp_path / "shop") as client:
        client.table("cards", [{"card": "a", "limit": 5}], key="card")
        token = enable_auth(client)["root"]

    with pytest.raises(covey.UnauthenticatedError, match=r"pass `token` to covey\.connect or covey\.start"):
        covey.start(tmp_path / "shop")
    with covey.start(tmp_path / "shop", token=token) as client:
        assert client.table("cards").keys == ["card"]


def test_a_directory_keeps_its_data_and_has_one_node_at_a_time(tmp_path: Path) -> None:
    directory = tmp_path / "shop"
    with covey.start(directory) as client:
        client.apply(covey.Entity(name="card", join_keys={"card": "string"}))
        with covey.start(directory) as other:
            assert other.node
            assert client.node
            assert other.node.endpoint == client.node.endpoint
        # Only the client that started the node stops it.
        assert _is_locked(directory)
    assert not _is_locked(directory)
    with covey.start(directory) as client:
        view = covey.FeatureView(name="cards", entity="card", columns=[covey.Column("x", "int64")])
        assert client.apply(view)[0].version == 1


def test_a_restarted_node_knows_its_whole_catalog_at_the_first_request(tmp_path: Path) -> None:
    for _ in range(3):
        with covey.start(tmp_path / "node") as client:
            assert client.node
            url = f"http://{client.node.endpoint}/covey.v1.Features/Push"
            body = b'{"view": "missing", "rows": {}}'
            request = urllib.request.Request(url, body, {"Content-Type": "application/json"})
            with pytest.raises(urllib.error.HTTPError, match="404"):
                urllib.request.urlopen(request, timeout=30)  # noqa: S310 (our node)


def test_nodes_that_start_at_the_same_time_get_their_own_ports(tmp_path: Path) -> None:
    names = ["first", "second", "third"]
    with ThreadPoolExecutor(len(names)) as threads, ExitStack() as stack:
        started = threads.map(lambda name: covey.start(tmp_path / name, timeout=60), names)
        clients = [stack.enter_context(each) for each in started]
        for client, name in zip(clients, names, strict=True):
            client.apply(covey.Entity(name=name, join_keys={"id": "string"}))
        assert [each.list("entity")["name"].to_pylist() for each in clients] == [[name] for name in names]


@pytest.mark.parametrize("stop_signal", [signal.SIGKILL, signal.SIGTERM, signal.SIGINT])
def test_the_node_stops_when_its_parent_is_killed(tmp_path: Path, stop_signal: signal.Signals) -> None:
    directory = tmp_path / "node"
    with subprocess.Popen([sys.executable, "-c", PARENT, directory], stdout=subprocess.PIPE) as process:
        try:
            assert process.stdout
            assert process.stdout.readline() == b"up\n"
            assert _is_locked(directory)
            process.send_signal(stop_signal)
            process.wait(STOP_TIMEOUT)
        finally:
            process.kill()
    wait_stopped(directory)


def test_closing_twice_does_not_stop_a_newer_node(tmp_path: Path) -> None:
    directory = tmp_path / "node"
    first = covey.start(directory)
    first.close()
    with covey.start(directory):
        first.close()
        assert _is_locked(directory)


def test_a_detached_node_runs_until_stopped(tmp_path: Path) -> None:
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
