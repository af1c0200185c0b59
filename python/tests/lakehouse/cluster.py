"""A three-node cluster whose nodes can be killed."""

from __future__ import annotations

from pathlib import Path

from manual import Shell

import covey

NODES = 3


class Cluster:
    """Its shell and client use only running nodes. At most one node is down at a time."""

    client: covey.Client

    def __init__(self, directory: Path) -> None:
        self.shell, self.lake = Shell(directory), directory / "lake"
        self.lake.mkdir()
        # The numbers of the nodes in the order in which their processes were started.
        self._started: list[int] = []
        self._down: int | None = None

    def start(self) -> None:
        self.shell.run("covey init --data-dir n0 --groups 4")
        self._start(0)
        for number in range(1, NODES):
            self._start(number, "--join 127.0.0.1:7400")
            self.shell.run(f"covey node wait n{number + 1}")
        self.client = covey.connect(self._endpoint(0))

    def close(self) -> None:
        self.shell.stop()
        if hasattr(self, "client"):
            self.client.close()

    def kill(self, number: int) -> None:
        self.restart()
        self.client.close()
        self.shell.environment["COVEY_ENDPOINT"] = self._endpoint((number + 1) % NODES)
        self.client = covey.connect(self.shell.environment["COVEY_ENDPOINT"])
        self.shell.kill(max(index for index, each in enumerate(self._started) if each == number))
        self._down = number

    def restart(self) -> None:
        """Starts the node that is down, if any."""
        if self._down is not None:
            self._start(self._down)
            self._down = None

    def _endpoint(self, number: int) -> str:
        return self.shell.localize(f"http://127.0.0.1:74{number}0")

    def _start(self, number: int, options: str = "") -> None:
        listen = f"--api-listen 127.0.0.1:74{number}0 --peer-listen 127.0.0.1:74{number}1"
        self._started.append(number)
        self.shell.run(f"covey start --data-dir n{number} {listen} --allow-source {self.lake} {options} &")
