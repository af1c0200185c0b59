"""Checks for partial pushes, in which an omitted column keeps its value and a null overwrites it."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import numpy as np
import pyarrow as pa

from ..catalog.declared import CREATED_TIME, DELETED
from ..errors import InvalidError, StateError
from ..transport import api, effects
from ..transport.effects import Plan
from ..values import columns
from ..wire import features_pb2 as features


def require_same_columns(rows: object) -> None:
    """Rejects a list in which only some rows have a column, because a table has nulls for the others."""
    if not isinstance(rows, (Sequence, np.ndarray)) or len(rows) == 0 or not isinstance(rows[0], Mapping):
        return
    for number, row in enumerate(rows):
        if differing := (rows[0].keys() ^ row.keys()) - {CREATED_TIME, DELETED}:
            reason = f"only one of the rows 0 and {number} has column `{min(map(str, differing))}`"
            next_step = "with partial=True, push each set of columns separately, or pass None to set null"
            raise InvalidError(reason, next_step)


def require_support(view: str, table: pa.Table) -> Plan[None]:
    """Validates the columns with a push without rows. An older node would ignore the flag and store nulls."""
    probe = features.PushRequest(view=view, rows=columns.encode(table[:0]), partial=True)
    if not (yield from effects.call(api.PUSH, probe)).supports_partial:
        raise StateError(
            "partial updates need cluster version 4", "upgrade the cluster, or push complete rows"
        )
