"""Downloads the versions of a stream's events, with the caller's permissions."""

from __future__ import annotations

import pyarrow as pa

from ..errors import InvalidError, UnsupportedError
from ..expressions.names import stored_name
from ..transport import api, effects
from ..transport.effects import Plan
from ..values import columns
from ..wire import features_pb2 as features
from .budget import Budget
from .history import History
from .options import Options

BYTES_MAX = 512 << 20


class _OutOfTimeError(Exception):
    """Ends a download."""


def read_history(stream: str, options: Options, budget: Budget) -> Plan[History | None]:
    """The versions that the examples' windows can include; `None` if the time ran out first."""
    stored_names = {it: stored_name(it) for it in options.columns()}
    pages: list[pa.Table] = []
    deadline, rows, size = budget.deadline(1), 0, 0

    def add(reply: features.ReadRowsReply) -> None:
        nonlocal rows, size
        page = columns.decode(reply.rows)
        if "deleted" not in page.column_names:
            raise UnsupportedError("the node cannot return the versions of events", "upgrade the cluster")
        pages.append(page)
        rows, size = rows + len(page), size + page.nbytes
        if size > BYTES_MAX:
            raise InvalidError(
                f"the events of `{stream}` exceed the {BYTES_MAX >> 20} MiB that a search reads",
                'pass `since` with a `max_window` such as "30d", or `exclude` some columns',
            )
        budget.report("reading events", rows, 0)
        if budget.has_passed(deadline):
            raise _OutOfTimeError

    request = features.ReadRowsRequest(
        view=stream,
        versions=True,
        arrow=True,
        columns=stored_names.values(),
        from_micros=options.earliest(),
        until_micros=options.until,
    )
    budget.report("reading events", 0, 0)
    try:
        yield from effects.watch(api.READ_ROWS, request, add)
    except _OutOfTimeError:
        return None
    return History(pa.concat_tables(pages), stored_names, options.until)
