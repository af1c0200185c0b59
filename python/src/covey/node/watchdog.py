"""Runs a node for the lifetime of the parent process.

    python watchdog.py PROGRAM ARGUMENT...

Standard input is a pipe whose other end only the parent holds. When the parent exits for any reason, the pipe
closes and the node is signaled to stop. This script is standalone, so it needs no packages and little memory.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import threading

# How long a node may take to stop.
STOP_SECONDS = 15


def main() -> int:
    """Runs the command and returns its exit code."""
    node = subprocess.Popen(sys.argv[1:], stdin=subprocess.DEVNULL)  # noqa: S603 (own binary)

    def stop_on_parent_exit() -> None:
        while os.read(0, 1024):
            pass
        node.terminate()
        try:
            node.wait(STOP_SECONDS)
        except subprocess.TimeoutExpired:
            node.kill()

    signal.signal(signal.SIGTERM, lambda *_: node.terminate())
    threading.Thread(target=stop_on_parent_exit, daemon=True).start()
    return node.wait()


if __name__ == "__main__":
    sys.exit(main())
