"""Reserves loopback ports for servers that are about to start.

Two processes that both find a TCP port free would connect to the same node. A reservation therefore holds the
UDP port with the same number, which excludes other reservations but not the server.
"""

from __future__ import annotations

import socket
from contextlib import ExitStack

from ..errors import UnavailableError

_HOST = "127.0.0.1"
_ATTEMPTS = 100


class Reservations(ExitStack):
    """Ports that stay reserved until this is closed."""

    def reserve(self, port: int) -> str | None:
        """Returns the port's address, or None if it is in use or reserved."""
        lock = socket.socket(type=socket.SOCK_DGRAM)
        try:
            lock.bind((_HOST, port))
            _probe(port)
        except OSError:
            lock.close()
            return None
        self.enter_context(lock)
        return f"{_HOST}:{port}"

    def reserve_any(self) -> str:
        """Returns the address of an unused port."""
        for _ in range(_ATTEMPTS):
            if address := self.reserve(_probe(0)):
                return address
        raise UnavailableError("no loopback port is free", "stop other servers")


def _probe(port: int) -> int:
    with socket.socket() as probe:
        # Bind as a server would, so that a port with connections still closing counts as free.
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, int(port != 0))
        probe.bind((_HOST, port))
        return int(probe.getsockname()[1])
