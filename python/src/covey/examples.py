"""Copies the manual's examples and their data to `./examples`. Run it as `python -m covey.examples`."""

from __future__ import annotations

import shutil
import sys
from pathlib import Path

# The files have a further suffix, so that a tool that imports every module does not run the scripts.
_BUNDLED = Path(__file__).with_name("example-files")


def _main() -> None:
    if len(sys.argv) > 1:
        sys.exit(f"error: `{sys.argv[1]}` is not supported; the command has no arguments\n{__doc__}")
    sources = sorted(_BUNDLED.rglob("*.example"))
    if not sources:
        sys.exit("error: this package has no examples; use the directory `examples` of the repository")
    copied = 0
    for source in sources:
        target = Path("examples") / source.relative_to(_BUNDLED).with_suffix("")
        # An existing file may have the user's edits.
        if not target.exists():
            target.parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(source, target)
            copied += 1
    sys.stdout.write(f"copied {copied} files to examples, and kept {len(sources) - copied} existing ones\n")


if __name__ == "__main__":
    _main()
