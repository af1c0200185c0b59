"""Exports the suppression list, which keeps the rows of erased entities from returning."""

from __future__ import annotations

import os
import tempfile
from pathlib import Path

from ..transport import api, effects
from ..transport.effects import Plan
from ..wire import features_pb2 as features


def export_suppression_list(path: str | os.PathLike[str]) -> Plan[Path]:
    """Writes the suppression list to a file that only its owner can read, and returns its path.

    The file holds keyed hashes and their key, so keep it secret. Pass it to
    `covey restore --suppression-list` or `covey feature suppression import`.

    Args:
        path: The file, which is replaced if it exists.
    """
    chunks: list[features.SuppressionListChunk] = []
    request = features.ExportSuppressionListRequest()
    yield from effects.watch(api.EXPORT_SUPPRESSION_LIST, request, chunks.append)
    target = Path(path)
    # The file is created with owner-only permissions.
    descriptor, temporary = tempfile.mkstemp(dir=target.parent)
    try:
        with os.fdopen(descriptor, "wb") as file:
            file.writelines(chunk.content.encode() for chunk in chunks)
            file.flush()
            os.fsync(file.fileno())
        Path(temporary).replace(target)
    finally:
        Path(temporary).unlink(missing_ok=True)
    return target
