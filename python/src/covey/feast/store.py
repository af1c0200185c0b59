"""The online store: Feast writes its rows to Covey and reads them there, with their types and event times."""

from __future__ import annotations

import warnings
from collections.abc import Callable, Sequence
from datetime import datetime, timezone
from typing import Any, Literal

import pyarrow as pa
from feast.infra.online_stores.online_store import OnlineStore
from feast.repo_config import FeastConfigBaseModel

from ..catalog.declared import CREATED_TIME, EVENT_TIME
from ..catalog.projects import require_support
from ..client import Client
from ..transport.access import access
from ..values.columns import TIMESTAMP
from . import declaring, values
from .declaring import covey_name
from .http_client import HttpClient

# Rows per request, which is a node's limit for reads.
_ROWS_MAX = 10_000

# Entity key, values by feature, event time and creation time.
Row = tuple[Any, dict[str, Any], datetime, datetime | None]
ReadResult = tuple[datetime | None, dict[str, Any] | None]


class CoveyOnlineStoreConfig(FeastConfigBaseModel):  # type: ignore[misc] # Feast has no types here
    """The `online_store` settings in `feature_store.yaml`.

    As with `covey.connect`, omitted settings come from the CLI's environment variables and `covey login`.
    """

    type: Literal["covey.feast.CoveyOnlineStore"] = "covey.feast.CoveyOnlineStore"
    # A node as `host:port`, or several for failover.
    endpoint: str | list[str] | None = None
    context: str | None = None
    # The Covey project, which need not have the name of the Feast project.
    project: str | None = None
    token: str | None = None
    ca: str | None = None
    cert: str | None = None
    key: str | None = None
    timeout: float | str | None = None


class CoveyOnlineStore(OnlineStore):  # type: ignore[misc] # Feast has no types here
    """A Feast online store backed by Covey."""

    def __init__(self) -> None:
        self._client: Client | None = None
        self._http_client: HttpClient | None = None

    def _clients(self, config: Any) -> tuple[Client, HttpClient]:
        """Returns the connections, opening them on first use."""
        if self._client is None or self._http_client is None:
            provided = config.online_store.model_dump(exclude={"type"})
            settings = access(provided.pop("endpoint"), **provided)
            client = Client(settings)
            client._connection.run(require_support())  # noqa: SLF001 (internal)
            self._client, self._http_client = client, HttpClient(settings)
        return self._client, self._http_client

    def online_write_batch(
        self, config: Any, table: Any, data: list[Row], progress: Callable[[int], Any] | None
    ) -> None:
        """Writes rows. Existing rows are skipped, so a batch is safe to retry."""
        client, _ = self._clients(config)
        if data:
            client.push(table.name, _rows(table, data))
        if progress:
            progress(len(data))

    def online_read(
        self,
        config: Any,
        table: Any,
        entity_keys: list[Any],
        requested_features: list[str] | None = None,
    ) -> list[ReadResult]:
        """Reads the features of many entities in one request."""
        _, http_client = self._clients(config)
        kinds = {field.name: field.dtype.to_value_type() for field in table.features}
        requested = [name for name in requested_features or kinds if name in kinds]
        results: list[ReadResult] = []
        for start in range(0, len(entity_keys), _ROWS_MAX):
            entities = _entities(table, entity_keys[start : start + _ROWS_MAX])
            response = http_client.features(entities, [f"{table.name}:{name}" for name in requested])
            results += _parse_response(
                response, {f"{table.name}__{name}": (name, kinds[name]) for name in requested}
            )
        return results

    def update(
        self,
        config: Any,
        tables_to_delete: Sequence[Any],
        tables_to_keep: Sequence[Any],
        entities_to_delete: Sequence[Any],  # noqa: ARG002 (Feast API)
        entities_to_keep: Sequence[Any],  # noqa: ARG002 (Feast API)
        partial: bool,  # noqa: ARG002 (Feast API)
    ) -> None:
        """Declares the views in Covey, with their entities."""
        client, _ = self._clients(config)
        client._connection.run(declaring.declare(config.project, tables_to_keep))  # noqa: SLF001 (internal)
        _warn_retained(tables_to_delete)

    def teardown(self, config: Any, tables: Sequence[Any], entities: Sequence[Any]) -> None:  # noqa: ARG002
        """Deletes nothing, and warns that the data is kept."""
        _warn_retained(tables)

    async def close(self) -> None:
        """Closes the connections."""
        if self._client and self._http_client:
            self._client.close()
            self._http_client.close()
        self._client = self._http_client = None


def _warn_retained(tables: Sequence[Any]) -> None:
    if tables:
        names = ", ".join(f"`{table.name}`" for table in tables)
        message = f"Covey keeps the views {names} and their rows; `covey feature erase` removes entities"
        warnings.warn(message, stacklevel=3)


def _rows(table: Any, data: list[Row]) -> pa.Table:
    """Converts Feast rows to a table for Covey."""
    columns = {}
    for field in table.entity_columns:
        keys = (dict(zip(row[0].join_keys, row[0].entity_values, strict=True)) for row in data)
        columns[covey_name(field.name)] = values.column(
            field.dtype.to_value_type(), [key[field.name] for key in keys]
        )
    provided = {name for row in data for name in row[1]}
    for field in table.features:
        if field.name in provided:
            kind = field.dtype.to_value_type()
            columns[field.name] = values.column(kind, [row[1].get(field.name) for row in data])
    columns[EVENT_TIME] = _timestamps([row[2] for row in data])
    columns[CREATED_TIME] = _timestamps([row[3] for row in data])
    return pa.table(columns)


def _timestamps(times: list[datetime | None]) -> pa.Array:
    """Converts timestamps, treating naive ones as UTC."""
    aware = [at.replace(tzinfo=timezone.utc) if at and at.tzinfo is None else at for at in times]
    return pa.array(aware, TIMESTAMP)


def _entities(table: Any, entity_keys: list[Any]) -> dict[str, list[Any]]:
    """Returns the join keys as columns, regardless of their order within each entity key."""
    kinds = {field.name: field.dtype.to_value_type() for field in table.entity_columns}
    columns: dict[str, list[Any]] = {name: [] for name in kinds}
    for key in entity_keys:
        for name, each in zip(key.join_keys, key.entity_values, strict=True):
            columns[name].append(each)
    return {
        covey_name(name): values.column(kinds[name], column).to_pylist() for name, column in columns.items()
    }


def _parse_response(response: dict[str, Any], requested: dict[str, tuple[str, Any]]) -> list[ReadResult]:
    """Returns each entity's event time and features, or neither if it has no row."""
    names = response["metadata"]["feature_names"]
    vectors = [
        (*requested[name], vector)
        for name, vector in zip(names, response["results"], strict=True)
        if name in requested
    ]
    results: list[ReadResult] = []
    for row in range(len(vectors[0][2]["values"]) if vectors else 0):
        if all(vector["statuses"][row] == "NOT_FOUND" for _, _, vector in vectors):
            results.append((None, None))
            continue
        event_time = datetime.fromisoformat(vectors[0][2]["event_timestamps"][row].replace("Z", "+00:00"))
        results.append(
            (event_time, {name: values.value(kind, vector["values"][row]) for name, kind, vector in vectors})
        )
    return results
