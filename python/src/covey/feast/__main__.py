"""Turns a Feast repository into definitions that `covey apply` takes.

python -m covey.feast import REPO > definitions.yaml
covey apply -f definitions.yaml
"""

from __future__ import annotations

import argparse
import sys
from pathlib import Path
from typing import Any

import yaml

from ..errors import Error
from ..presentation.display import printable
from .repository import read
from .translation import Translation, translate_repository


def main() -> int:
    """Reads the command line and writes the definitions."""
    parser = argparse.ArgumentParser(
        prog="python -m covey.feast",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    subcommands = parser.add_subparsers(dest="verb", required=True)
    subcommand = subcommands.add_parser("import", help="write the definitions of a repository as YAML")
    subcommand.add_argument("repository", type=Path, help="the directory containing feature_store.yaml")
    subcommand.add_argument(
        "--to", type=Path, help="the file to write; by default the definitions are printed"
    )
    args = parser.parse_args()
    try:
        translation = translate_repository(*read(args.repository))
    except Error as error:
        sys.stderr.write(f"error: {error}\n")
        return 1
    output = to_yaml(translation)
    if args.to:
        args.to.write_text(output)
    else:
        sys.stdout.write(output)
    for omission in translation.omissions:
        sys.stderr.write(f"not translated: {printable(str(omission))}\n")
    for note in translation.notes:
        sys.stderr.write(f"note: {printable(note)}\n")
    return 0


def to_yaml(translation: Translation) -> str:
    """The definitions as YAML, one document each."""
    # Write the innermost lists and mappings on one line.
    style: dict[str, Any] = {
        "default_flow_style": None,
        "sort_keys": False,
        "allow_unicode": True,
        "width": 110,
    }
    documents = (yaml.safe_dump(each, **style) for each in translation.documents)
    return "---\n".join(documents)


if __name__ == "__main__":
    sys.exit(main())
