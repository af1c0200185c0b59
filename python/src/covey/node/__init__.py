"""Runs the server binary as a local node in a data directory.

Invariants: the node listens on loopback only. It stops with the process that started it, unless `stays` is
set. A directory has one node at a time; starting it again connects to the running node. `ports`
reserves its addresses, and `watchdog` stops it even if this process is killed.

    node = run(Path("covey-data"), port=None, stays=False, options=[])
    client = covey.connect(node.endpoint)
    node.stop()
"""

from __future__ import annotations

import json
import os
import shutil
import signal
import socket
import subprocess
import sys
import sysconfig
import time
from collections.abc import Sequence
from pathlib import Path

from ..errors import Error, InvalidError, UnavailableError
from . import ports, watchdog

_READY_SECONDS = 60.0
_POLL_SECONDS = 0.05
_LOG_TAIL_CHARS = 2_000
_PORT = 7400
# The files that this module adds to the data directory.
_LOG, _ENDPOINT_FILE = "node.log", "node.endpoint"


class Node:
    """A node that runs on this machine."""

    def __init__(self, folder: Path, endpoint: str, process_id: int, *, is_bound: bool) -> None:
        # The directory that holds its data and log.
        self.folder = folder
        self.endpoint = endpoint
        self.process_id = process_id
        # Whether it stops when the client that started it closes.
        self.is_bound = is_bound
        self._process: subprocess.Popen[bytes] | None = None

    def stop(self) -> None:
        """Stops the node and waits until it has released its data directory."""
        if self._process is not None:
            if self._process.stdin:
                self._process.stdin.close()
            else:
                self._process.terminate()
            self._process.wait()
            self._process = None
        elif self._is_running():
            os.kill(self.process_id, signal.SIGTERM)
        else:
            return
        deadline = time.monotonic() + watchdog.STOP_SECONDS
        while _is_locked(self.folder):
            if time.monotonic() > deadline:
                raise UnavailableError("the node did not stop", f"see {self.folder / _LOG}")
            time.sleep(_POLL_SECONDS)

    def remember(self) -> None:
        """Records the node's endpoint, so that later starts can connect to it while it runs."""
        if self._process is not None:
            record = f"{self.endpoint} {self.process_id} {_incarnation(self.folder)}\n"
            (self.folder / _ENDPOINT_FILE).write_text(record)

    def _is_running(self) -> bool:
        """Whether this node is still running and has not been replaced in its directory."""
        running = _find_running(self.folder)
        return running is not None and running.process_id == self.process_id

    def _check(self) -> None:
        """Raises an error if the node has exited unexpectedly."""
        if self._process is not None and self._process.poll() is not None:
            log = self.folder / _LOG
            log_tail = log.read_text(errors="replace")[-_LOG_TAIL_CHARS:].strip()
            raise Error(f"the node exited: {log_tail}", f"see {log}")

    def __repr__(self) -> str:
        return f"Node({self.endpoint}, {str(self.folder)!r})"


def run(directory: Path, *, port: int | None, stays: bool, options: Sequence[str]) -> Node:
    """Starts a directory's node, initializing a single-node cluster if the directory is new."""
    _require_unix()
    executable = find_binary()
    directory = directory.absolute()
    running = _find_running(directory)
    if running:
        return running
    if not (directory / "identity.json").exists():
        _initialize(executable, directory)
    with ports.Reservations() as reservations:
        api = reservations.reserve(port or _PORT)
        if api is None and port:
            raise InvalidError(f"port {port} is in use", "choose another port, or omit `port`")
        endpoint = api or reservations.reserve_any()
        command = [executable, "start", "--data-dir", str(directory), "--api-listen", endpoint]
        command += ["--peer-listen", reservations.reserve_any(), *options]
        return _spawn(command, directory, endpoint, stays=stays)


def _require_unix() -> None:
    try:
        import fcntl  # noqa: F401 (only its presence matters)
    except ImportError:
        next_step = 'run the node in WSL, in a container or on a server, and use covey.connect("HOST:PORT")'
        raise InvalidError("running a node needs Unix", next_step) from None


def _spawn(command: Sequence[str], directory: Path, endpoint: str, *, stays: bool) -> Node:
    """Starts a node and waits until it listens."""
    with (directory / _LOG).open("ab") as log:
        process = subprocess.Popen(  # noqa: S603 (own binary)
            command if stays else [sys.executable, "-I", "-S", watchdog.__file__, *command],
            stdin=subprocess.DEVNULL if stays else subprocess.PIPE,
            stdout=log,
            stderr=log,
            # Keep notebook and terminal interrupts from reaching the node.
            start_new_session=True,
        )
    node = Node(directory, endpoint, process.pid, is_bound=not stays)
    node._process = process  # noqa: SLF001 (factory function)
    _wait_ready(node)
    return node


def find_binary() -> str:
    """Finds the `covey` binary through `COVEY_BINARY`, this package's environment or PATH."""
    configured = os.environ.get("COVEY_BINARY")
    if configured:
        if not os.access(configured, os.X_OK):
            raise InvalidError(
                f"COVEY_BINARY is set to `{configured}`, which is not an executable", "correct the variable"
            )
        return str(Path(configured).absolute())
    directories = [
        sysconfig.get_path("scripts"),
        str(Path(sys.executable).parent),
        *(str(prefix / "bin") for prefix in Path(__file__).parents[5:6]),
    ]
    path = shutil.which("covey", path=os.pathsep.join(directories)) or shutil.which("covey")
    if not path:
        next_step = "install the wheel for your platform, or set COVEY_BINARY to the binary's path"
        raise InvalidError("the `covey` binary is not installed", next_step)
    return path


def _initialize(executable: str, directory: Path) -> None:
    others = {path.name for path in directory.iterdir()} - {"lock", _LOG} if directory.is_dir() else set()
    if others:
        reason = f"`{directory}` has other files, such as `{min(others)}`, and no node"
        raise InvalidError(reason, "use a new directory")
    command = [executable, "init", "--data-dir", str(directory)]
    result = subprocess.run(command, capture_output=True, text=True, check=False)  # noqa: S603 (own binary)
    if result.returncode:
        raise Error(f"`{directory}` cannot be initialized: {result.stderr.strip()}", "use another directory")


def _wait_ready(node: Node) -> None:
    """Waits until the node accepts connections."""
    host, _, port = node.endpoint.rpartition(":")
    deadline = time.monotonic() + _READY_SECONDS
    while True:
        node._check()  # noqa: SLF001 (internal)
        try:
            socket.create_connection((host, int(port)), timeout=1).close()
        except OSError:
            if time.monotonic() > deadline:
                node.stop()
                raise UnavailableError("the node is not responding", f"see {node.folder / _LOG}") from None
            time.sleep(_POLL_SECONDS)
        else:
            return


def _find_running(directory: Path) -> Node | None:
    """Returns the node already running in this directory, if any."""
    if not _is_locked(directory):
        return None
    try:
        endpoint, process_id, incarnation = (directory / _ENDPOINT_FILE).read_text().split()
        if int(incarnation) != _incarnation(directory):
            raise ValueError("the metadata belongs to an earlier node")
    except (OSError, ValueError):
        next_step = 'connect to it with covey.connect("HOST:PORT"), or stop it first'
        raise InvalidError(
            f"a node is running in `{directory}` that was not started from Python", next_step
        ) from None
    return Node(directory, endpoint, int(process_id), is_bound=False)


def _incarnation(directory: Path) -> int:
    """Returns how many times this directory's node has started."""
    return int(json.loads((directory / "identity.json").read_text())["incarnation"])


def _is_locked(directory: Path) -> bool:
    """Whether a node is running in this directory. A node holds a lock for its lifetime."""
    # The rest of the client works without Unix modules.
    import fcntl

    try:
        with (directory / "lock").open("rb") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except FileNotFoundError:
        return False
    except BlockingIOError:
        return True
    return False
