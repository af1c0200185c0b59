"""The entry point that a node starts in the directory with a model's files.

Usage: python -m covey.runtime ENVIRONMENTS (serve SOCKET | convert[-bound|-untyped] DIRECTORY)
"""

from __future__ import annotations

import os
import sys
import traceback
from pathlib import Path

from ..errors import Error
from . import conversion, environment, stored, worker

# Replaces ENVIRONMENTS once the process runs in the model's environment.
_ENTERED = "-"
# Prefixes the node's variables for pip, which may hold credentials.
_INSTALLER = "COVEY_INSTALLER_"


def main(environments: str, command: str, argument: str) -> None:
    """Switches to an interpreter with the model's requirements, and runs the command."""
    directory = Path.cwd()
    names = [name for name in os.environ if name.startswith(_INSTALLER)]
    installer = {name.removeprefix(_INSTALLER): os.environ.pop(name) for name in names}
    if environments != _ENTERED:
        variables = {**os.environ, **installer}
        if python := environment.interpreter(*stored.requirements(directory), Path(environments), variables):
            os.execv(python, [str(python), "-m", "covey.runtime", _ENTERED, command, argument])  # noqa: S606 (own module)
    os.environ["MLFLOW_DISABLE_TELEMETRY"] = "true"
    if command == "serve":
        worker.serve(stored.load(directory), argument)
    else:
        conversion.convert(
            directory,
            directory / argument,
            is_typed=command != "convert-untyped",
            is_bound=command == "convert-bound",
        )


if __name__ == "__main__":
    # The node reports the last lines of the output.
    try:
        main(*sys.argv[1:])
    except Error as error:
        sys.exit(" ".join(f"{error.reason}; {error.next_step}".split()))
    except MemoryError:
        traceback.print_exc()
        sys.exit("the model has exceeded its `memory`")
