"""Runs the bundled binary as the client, for tasks that need its SQL parser or its model writers."""

from __future__ import annotations

import os
import subprocess
import tempfile
from collections.abc import Sequence
from pathlib import Path

from ..errors import InvalidError, UnavailableError, warn
from ..transport import effects
from ..transport.access import Access
from ..transport.effects import Plan
from . import find_binary

_UNAVAILABLE = 3
_WARNING = "WARNING: "


def run(arguments: Sequence[str]) -> Plan[str]:
    """Returns a subcommand's JSON output. Its warnings and errors become those of Python."""
    access = yield from effects.access()
    result = yield from effects.block(lambda: _run(access, arguments))
    if result.returncode:
        reason, _, next_step = result.stderr.partition("\nnext:")
        kind = UnavailableError if result.returncode == _UNAVAILABLE else InvalidError
        raise kind(
            reason.removeprefix("error: ").strip() or f"the binary exited with code {result.returncode}",
            next_step.strip() or "check that the `covey` binary is from the same release as this package",
        )
    for line in result.stderr.splitlines():
        if line.startswith(_WARNING):
            warn(line.removeprefix(_WARNING))
    return result.stdout


def _run(access: Access, arguments: Sequence[str]) -> subprocess.CompletedProcess[str]:
    """Tries each endpoint until one is available."""
    certificate, key = access.certificate or (None, None)
    with tempfile.TemporaryDirectory(prefix="covey-") as empty:
        settings = {
            # A saved login must not replace the client's identity.
            "CONTEXTS": Path(empty, "contexts.json"),
            "TOKEN": access.bearer(),
            "CA": access.ca,
            "CERT": certificate,
            "KEY": key,
            "AWS_PROFILE": os.environ.get("COVEY_AWS_PROFILE"),
            "USER": access.user,
            "PROJECT": access.project,
            "TIMEOUT": f"{max(round(access.timeout * 1_000), 1)}ms",
        }
        environment = {name: it for name, it in os.environ.items() if not name.startswith("COVEY_")}
        environment |= {f"COVEY_{name}": str(it) for name, it in settings.items() if it is not None}
        for endpoint in access.endpoints:
            command = [str(find_binary()), *arguments, "--output=json", f"--endpoint={endpoint}"]
            result = subprocess.run(  # noqa: S603
                command, capture_output=True, encoding="utf-8", env=environment, check=False
            )
            if result.returncode != _UNAVAILABLE:
                break
    return result
