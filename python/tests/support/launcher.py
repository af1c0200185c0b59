"""Starts, stops and kills the tests' nodes, runs the CLI against them, and waits for conditions.

A test that needs one node and its client calls `covey.start`. `running` is for a node that it cannot
connect to (TLS or authentication) or that restarts, `Cluster` for several nodes, and `start_in` for a test
that is written as shell commands.
"""

from __future__ import annotations

import atexit
import itertools
import json
import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

from google.protobuf.message import Message

import covey
from covey.node import find_binary, watchdog
from covey.node.ports import Reservations
from covey.transport import effects
from covey.v1 import cluster_pb2

if TYPE_CHECKING:
    from support.manual import Shell

T = TypeVar("T")
M = TypeVar("M", bound=Message)
# A client from `covey.start`, or an endpoint.
Target = covey.Client | str
TIMEOUT_SECONDS = 60
NODES, GROUPS = 2, 2
_COMMAND_SECONDS = 180
# Short, because some tests wait for a transient state.
_POLL_SECONDS = 0.002
_RETRY_SECONDS_MIN, _RETRY_SECONDS_MAX = 0.03, 0.25
_RESERVED = Reservations()
atexit.register(_RESERVED.close)


class CheckError(AssertionError):
    """A failure that `eventually` retries."""


def free_address() -> str:
    """An unused local address that no concurrent test gets."""
    return _RESERVED.reserve_any()


def wait_for(
    read: Callable[[], T],
    is_done: Callable[[T], object],
    *,
    timeout: float = TIMEOUT_SECONDS,
    poll: float = _POLL_SECONDS,
) -> T:
    """Polls until `is_done` accepts the value that it reads, and returns that value. Times are in seconds."""
    deadline = time.monotonic() + timeout
    while not is_done(value := read()):
        assert time.monotonic() < deadline, f"still {value!r} after {timeout} seconds"
        time.sleep(poll)
    return value


def wait_until(condition: Callable[[], object]) -> None:
    wait_for(condition, bool)


def eventually(check: Callable[[], T]) -> T:
    """Polls until a check passes. Raises its last failure after the timeout."""
    deadline, delay = time.monotonic() + TIMEOUT_SECONDS, _RETRY_SECONDS_MIN
    while True:
        try:
            return check()
        except (CheckError, covey.UnavailableError):
            if time.monotonic() > deadline:
                raise
        time.sleep(delay)
        delay = min(2 * delay, _RETRY_SECONDS_MAX)


def run(
    *words: object,
    on: Target | None = None,
    code: int | tuple[int, ...] | None = 0,
    stdin: bytes | None = None,
    directory: Path | None = None,
    environment: Mapping[str, str] | None = None,
    binary: str | None = None,
) -> subprocess.CompletedProcess[str]:
    """Runs the CLI, and checks its exit code unless `code` is None."""
    command = [binary or find_binary(), *map(str, words)]
    command += [] if on is None else ["--endpoint", _endpoint(on)]
    raw = subprocess.run(
        command,
        input=stdin,
        stdin=subprocess.DEVNULL if stdin is None else None,
        cwd=directory,
        env={**os.environ, **(environment or {})},
        capture_output=True,
        timeout=_COMMAND_SECONDS,
        check=False,
    )
    result = subprocess.CompletedProcess(command, raw.returncode, raw.stdout.decode(), raw.stderr.decode())
    if code is not None and result.returncode not in (code if isinstance(code, tuple) else (code,)):
        raise CheckError(f"{' '.join(command)} exited with {raw.returncode}: {result.stdout}{result.stderr}")
    return result


def output(*words: object, on: Target | None = None, code: int | None = 0) -> Any:
    """A command's JSON output."""
    return json.loads(run(*words, "--output", "json", on=on, code=code).stdout or "null")


def cli(on: Target, *words: object) -> Any:
    """The JSON output of a command on a node. `doctor` may fail, because it does so if it has findings."""
    return output(*words, on=on, code=None if words[0] == "doctor" else 0)


def enable_auth(on: Target, **roles: str) -> dict[str, str]:
    """Returns a token for each name and role, after one for `root` if none is an admin."""
    roles = roles if "admin" in roles.values() else {"root": "admin", **roles}
    tokens = {name: cli(on, "token", "create", name, "--role", role)["token"] for name, role in roles.items()}
    cli(on, "auth", "enable", "--token", next(tokens[name] for name in roles if roles[name] == "admin"))
    return tokens


def create_certificates(directory: Path, *clients: str) -> Path:
    """Creates a CA, and certificates for the node `n1` and these clients. Returns their directory."""
    run("cert", "create-ca", "--cluster=shop", directory=directory)
    run("cert", "create-node", "n1", "--host=127.0.0.1", directory=directory)
    for name in clients:
        run("cert", "create-client", name, directory=directory)
    return directory / "covey-certs"


def tls_options(files: Path) -> list[str]:
    """A node's options for the result of `create_certificates`."""
    return [f"--tls-ca={files}/ca.crt", f"--tls-cert={files}/n1.crt", f"--tls-key={files}/n1.key"]


class Node:
    """A node that keeps its addresses across restarts, and stops if this process dies.

    Its log is alongside its data directory.
    """

    def __init__(self, directory: Path, *options: str, binary: str | None = None) -> None:
        self.directory, self.binary = directory, binary or find_binary()
        self.endpoint, self.peer_address = free_address(), free_address()
        # The options that `covey restore` shares with `covey start`.
        self.location = [
            f"--data-dir={directory}",
            f"--api-listen={self.endpoint}",
            f"--peer-listen={self.peer_address}",
        ]
        self._options, self._log, self._log_offset = options, directory.with_suffix(".log"), 0
        self._process: subprocess.Popen[bytes] | None = None

    def start(self, *options: str) -> None:
        """Does not wait, because the node may need others to become ready."""
        command = [sys.executable, "-I", "-S", watchdog.__file__, self.binary, "start"]
        command += [*self.location, *self._options, *options]
        with self._log.open("ab") as log:
            self._log_offset = log.tell()
            self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=log, stderr=log)

    def wait_until_ready(self) -> None:
        def read_log() -> bytes:
            assert self._process
            assert self._process.poll() is None, f"the node exited: {self.log()}"
            return self._log.read_bytes()[self._log_offset :]

        wait_for(read_log, lambda log: b" ready " in log, poll=_RETRY_SECONDS_MIN)

    def connect(self) -> covey.Client:
        return eventually(lambda: covey.connect(self.endpoint, timeout=TIMEOUT_SECONDS))

    @property
    def is_started(self) -> bool:
        return self._process is not None

    @property
    def pid(self) -> int:
        """The server's process ID. It is the watchdog's only child."""
        assert self._process
        return int(Path(f"/proc/{self._process.pid}/task/{self._process.pid}/children").read_text())

    def log(self) -> str:
        return self._log.read_text()

    def restart(self) -> None:
        self.stop()
        self.start()
        self.wait_until_ready()

    def kill(self) -> None:
        os.kill(self.pid, signal.SIGKILL)
        self.stop()

    def stop(self) -> None:
        if self._process:
            self._process.communicate()
            self._process = None


@contextmanager
def running(directory: Path, *options: str, join: Target | None = None) -> Iterator[Node]:
    """A ready node. In a new directory, it creates a cluster unless it joins one."""
    node = Node(directory, *options)
    if join is None and not directory.exists():
        run("init", f"--data-dir={directory}")
    node.start(*([] if join is None else [f"--join={_endpoint(join)}"]))
    try:
        node.wait_until_ready()
        yield node
    finally:
        node.stop()


class Cluster:
    """Runs inside `with`. By default it has two nodes and one replica, so requests must cross nodes."""

    client: covey.Client

    def __init__(
        self,
        directory: Path,
        *options: str,
        nodes: int = NODES,
        replication_factor: int = 1,
        groups: int = GROUPS,
        binary: str | None = None,
    ) -> None:
        # The nodes may read sources there.
        self.files = directory / "files"
        self.files.mkdir()
        self.nodes: list[Node] = []
        self._directory, self._binary, self._size = directory, binary, nodes
        self._init_options = (f"--groups={groups}", f"--replication-factor={replication_factor}")
        self._options = (*options, f"--allow-source={self.files}")
        self._numbers = itertools.count(1)
        self._clients = ExitStack()

    def __enter__(self) -> Cluster:
        with ExitStack() as on_failure:
            on_failure.callback(self.close)
            node = self._new_node()
            self.cli("init", f"--data-dir={node.directory}", *self._init_options)
            self._grow_from(node)
            on_failure.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Stops the nodes and deletes their data."""
        self._clients.close()
        while self.nodes:
            self._discard(self.nodes[-1])

    def cli(self, *words: str) -> str:
        """The standard output of a command on the first node."""
        return run(*words, on=f"http://{self.nodes[0].endpoint}", binary=self._binary).stdout

    def run(self, plan: effects.Plan[T]) -> T:
        return self.client._connection.run(plan)  # noqa: SLF001 (for RPCs without a client method)

    def call(self, method: str, request: Message, reply: type[M]) -> M:
        return self.run(effects.call(effects.method(method, reply), request))

    def restart(self) -> None:
        self._clients.close()
        for node in self.nodes:
            node.stop()
        for node in self.nodes:
            node.start()
        self._connect()

    def start_stopped_nodes(self) -> None:
        for node in self.nodes:
            if not node.is_started:
                node.start()
                node.connect().close()

    def connect_to(self, node: Node) -> None:
        """Makes `client` use this node, so that the others can be stopped."""
        self._clients.close()
        self.client = self._clients.enter_context(node.connect())

    def upgrade(self, binary: str) -> None:
        """Restarts one node at a time with another binary."""
        self._binary = binary
        for node in self.nodes:
            node.stop()
            node.binary = binary
            node.start()
            node.connect().close()
        self._connect()

    def wait_until_replicated(self) -> None:
        for node in self.nodes:
            self.cli("node", "wait", self.name(node))

    def replace_node(self) -> None:
        oldest = self.nodes[0]
        name = self.name(oldest)
        self._join()
        self.nodes.append(self.nodes.pop(0))
        self._connect()
        self.cli("node", "decommission", name)
        eventually(lambda: self.cli("node", "remove", name))
        self._discard(oldest)

    def back_up_and_restore(self) -> None:
        backup = self._directory / "backup"
        self.cli("backup", "create", str(backup))
        self.close()
        node = self._new_node()
        self.cli("restore", str(backup), *node.location)
        shutil.rmtree(backup)
        self._grow_from(node)

    def _grow_from(self, first: Node) -> None:
        first.start()
        self._connect()
        while len(self.nodes) < self._size:
            self._join()

    def _new_node(self) -> Node:
        directory = self._directory / f"node{next(self._numbers)}"
        self.nodes.append(Node(directory, *self._options, binary=self._binary))
        return self.nodes[-1]

    def _join(self) -> None:
        node = self._new_node()
        node.start(f"--join={self.nodes[0].endpoint}")
        self.cli("node", "wait", eventually(lambda: self.name(node)))

    def name(self, node: Node) -> str:
        status = self.call("Cluster/GetStatus", cluster_pb2.GetStatusRequest(), cluster_pb2.ClusterStatus)
        names = [each.id for each in status.nodes if each.api_addr == node.endpoint]
        if not names:
            raise CheckError(f"{node.directory} has not joined")
        return names[0]

    def _connect(self) -> None:
        self._clients.close()
        self.client, *_ = [self._clients.enter_context(node.connect()) for node in self.nodes]

    def _discard(self, node: Node) -> None:
        node.stop()
        self.nodes.remove(node)
        shutil.rmtree(node.directory, ignore_errors=True)


def shell_options(number: int, directory: str = "") -> str:
    """The data directory and the documented addresses of a shell's node `n{number}`, counted from 1."""
    api, peer = (f"127.0.0.1:74{number - 1}{port}" for port in (0, 1))
    return f"--data-dir {directory or f'n{number}'} --api-listen {api} --peer-listen {peer}"


def start_in(shell: Shell, number: int, flags: str = "", *, directory: str = "", wait: bool = True) -> None:
    """Starts a node as the shell's next background command, with its environment and working directory."""
    # The shell waits only for a command that begins with `covey start`.
    shell.run(f"{'' if wait else 'env '}covey start {shell_options(number, directory)} {flags} &")


def start_cluster_in(shell: Shell, nodes: int, init_flags: str, flags: str = "") -> None:
    """Creates a cluster, and waits for each of its nodes."""
    shell.run(f"covey init --data-dir n1 {init_flags}")
    for number in range(1, nodes + 1):
        start_in(shell, number, f"{flags} --join 127.0.0.1:7400" if number > 1 else flags)
        shell.run(f"covey node wait n{number}")


def endpoint_in(shell: Shell, number: int) -> str:
    return shell.localize(f"127.0.0.1:74{number - 1}0")


def connect_in(shell: Shell, number: int = 1) -> covey.Client:
    return covey.connect(endpoint_in(shell, number), timeout=TIMEOUT_SECONDS)


def _endpoint(target: Target) -> str:
    if isinstance(target, str):
        return target
    assert target.node, "the client is not from `covey.start`"
    return target.node.endpoint
