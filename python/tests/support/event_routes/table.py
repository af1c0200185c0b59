"""Every route into a stream, with its rules from "Sources and pushes" in docs/reference/expressions.md."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial

import pyarrow as pa

from support.event_routes import pushes, sources
from support.event_routes.stream import Stream


@dataclass(frozen=True)
class Rules:
    """What a route's rows mean for a stored event."""

    # Whether a column that the rows lack keeps its value.
    keeps_omitted: bool
    # Whether a value that `update` has set survives a row that changes another column.
    keeps_updates: bool
    # Whether it survives a row that only repeats an earlier one.
    skips_repeats: bool = True
    # Whether a change follows the event's last version, even if it was known before that.
    appends: bool = True
    # Whether the nodes read the rows in the background.
    is_source: bool = False
    # Whether a change is visible only from when the source shows it, instead of from when it was known.
    dates_changes: bool = False


PUSH = Rules(keeps_omitted=False, keeps_updates=False)
PARTIAL_PUSH = replace(PUSH, keeps_omitted=True)
# A dead letter is newer than the versions before it: see "Write decisions" in the ingestion design page.
REPLAY = replace(PUSH, skips_repeats=False)
MERGE = Rules(keeps_omitted=True, keeps_updates=True, appends=False)
FILES = Rules(keeps_omitted=True, keeps_updates=True, is_source=True)
TABLE = replace(FILES, dates_changes=True)
MESSAGES = replace(FILES, keeps_omitted=False)
CHANGE_EVENTS = replace(MESSAGES, dates_changes=True)


@dataclass(frozen=True)
class Route:
    """One way to send rows."""

    name: str
    send: Callable[[Stream, pa.Table], None]
    rules: Rules
    # The parts of the product that it uses, separated by spaces, as `inventory.entry_points` names them.
    covers: str
    needs_full_build: bool = False


def _full(name: str, send: Callable[[Stream, pa.Table], None], rules: Rules, covers: str) -> Route:
    return Route(name, send, rules, covers, needs_full_build=True)


# `long/spark_cluster.py` also sends this route's rows with Spark itself.
SPARK = Route("spark", pushes.spark_task, PUSH, "Features/Push")
ROUTES = [
    Route("events", pushes.events, MERGE, "Features/Push"),
    Route("events_file", pushes.events_file, MERGE, "Features/Push"),
    Route("update", pushes.update, MERGE, "Features/UpdateEvents"),
    Route("label", pushes.label, MERGE, "Features/UpdateEvents"),
    Route("score", pushes.score, MERGE, "Features/Push"),
    Route("predict", pushes.predict, PUSH, "Serving/Predict"),
    Route("push", pushes.push, PUSH, "Features/Push"),
    Route("partial_push", pushes.partial_push, PARTIAL_PUSH, "Features/Push"),
    Route("async_push", pushes.async_push, PUSH, "Features/Push"),
    Route("cli", pushes.cli, PUSH, "Features/Push"),
    Route("http", pushes.http, PUSH, "Features/Push"),
    Route("push_stream", pushes.push_stream, PUSH, "Features/PushStream"),
    Route("flight", pushes.do_put, PUSH, "FlightService/DoPut"),
    Route("feast_push", pushes.feast_push, PUSH, "/push"),
    Route("feast_write", pushes.feast_write, PUSH, "/write-to-online-store"),
    SPARK,
    Route("replay", pushes.replay, REPLAY, "Features/ReplayDeadLetters"),
    Route(
        "directory", sources.directory, FILES, "Sources/ApplySource Address::Directory StorageLocation::Local"
    ),
    _full("delta_append", partial(sources.lake, kind="delta", mode="append"), FILES, "TABLE_MODE_APPEND"),
    _full("delta_follow", partial(sources.lake, kind="delta", mode="follow"), TABLE, "lake::delta"),
    _full("iceberg_append", partial(sources.lake, kind="iceberg", mode="append"), FILES, "lake::iceberg"),
    _full("iceberg_follow", partial(sources.lake, kind="iceberg", mode="follow"), TABLE, "TABLE_MODE_FOLLOW"),
    _full("sqlite_follow", partial(sources.sqlite, mode="follow"), TABLE, "Address::Database"),
    _full("sqlite_cursor", partial(sources.sqlite, cursor="version"), TABLE, "DatabaseName::Sqlite"),
    _full("postgres_follow", partial(sources.postgres, mode="follow"), TABLE, "DatabaseName::Postgres"),
    _full("postgres_cursor", partial(sources.postgres, cursor="version"), TABLE, "DatabaseName::Postgres"),
    _full("kafka", sources.kafka, MESSAGES, "Address::Topic MESSAGE_FORMAT_JSON"),
    _full("debezium", sources.debezium, CHANGE_EVENTS, "ENVELOPE_DEBEZIUM"),
]

# The entry points that have no route, with the reason.
EXCEPTIONS = {
    "Features/CompareEvents": "writes nothing",
    "Training/SubmitJob": "only authorizes `to_view`; the client pushes the result",
    "Address::Http": "names a schema registry or a catalog, and is not valid as a source",
    "StorageLocation::Bucket": "only supplies the bytes of the same files and tables",
    "DatabaseName::Other": "has no driver in the tests, and shares the reader of the other databases",
    "MESSAGE_FORMAT_AVRO": "is decoded to the same rows as JSON",
    "MESSAGE_FORMAT_PROTOBUF": "is decoded to the same rows as JSON",
}
