"""Updates the reference pages that come from source files. With `--check`, fails if one is stale."""

from __future__ import annotations

import sys

from . import pages

if sys.argv[1:] not in ([], ["--check"]):
    sys.exit(__doc__)
try:
    stale = {path: text for path, text in pages().items() if text != path.read_text()}
except ValueError as error:
    sys.exit(f"cannot generate docs/reference: {error}")
if stale and sys.argv[1:]:
    sys.exit(f"run `make reference-sources` to update {', '.join(path.name for path in stale)}")
for path, text in stale.items():
    path.write_text(text)
