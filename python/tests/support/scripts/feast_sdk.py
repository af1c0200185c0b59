"""Typical workflows with the unmodified Feast SDK. The tests run this in Feast's own environment.

    python feast_sdk.py ENDPOINT

Prints the results as JSON, and fails if Feast raises an unexpected error.
"""

from __future__ import annotations

import json
import sys
import tempfile
from collections.abc import Callable
from datetime import datetime, timedelta, timezone
from pathlib import Path
from typing import Any

import pandas as pd
from feast import Entity, FeatureService, FeatureStore, FeatureView, Field, FileSource, RepoConfig, ValueType
from feast.repo_operations import parse_repo
from feast.types import Array, Bool, Float32, Int32, Int64, String, UnixTimestamp

from covey.feast.__main__ import to_yaml
from covey.feast.translation import translate_repository

# Older than the TTL: Feast also returns expired values.
AT = datetime(2026, 3, 1, 12, 30, 15, 250_000, tzinfo=timezone.utc)
DRIVER = Entity(name="driver", join_keys=["driver_id"], value_type=ValueType.INT64)
ZONE = Entity(name="zone", join_keys=["zone_id"], value_type=ValueType.STRING)
TYPES = {
    "trips": Int32,
    "rating": Float32,
    "active": Bool,
    "city": String,
    "hired": UnixTimestamp,
    "places": Array(Float32),
}


def rows() -> pd.DataFrame:
    """Three rows for two drivers. Each driver's latest row wins."""
    return pd.DataFrame(
        {
            "driver_id": [1001, 1002, 1001],
            "event_timestamp": [AT - timedelta(hours=1), AT, AT],
            "created": [AT, AT, AT],
            "trips": [1, 7, 3],
            "rating": [1.5, None, 4.25],
            "active": [False, True, True],
            "city": ["Kyiv", "Łódź", "Kyiv"],
            "hired": [AT, AT, AT],
            "places": [[0.5, 1.5], [2.5], [0.25]],
        }
    )


def store(directory: Path, online_store: dict[str, Any]) -> FeatureStore:
    """A feature store with its registry in this directory, and rows in a file."""
    config = RepoConfig(
        project="rides",
        provider="local",
        registry=str(directory / "registry.db"),
        online_store=online_store,
        entity_key_serialization_version=3,
    )
    return FeatureStore(config=config)


def definitions(directory: Path) -> list[Any]:
    """A view with every type, one about two entities, and a service."""
    frame = rows()
    frame.to_parquet(directory / "drivers.parquet")
    drivers = FileSource(
        path=str(directory / "drivers.parquet"),
        timestamp_field="event_timestamp",
        created_timestamp_column="created",
    )
    schema = [Field(name=name, dtype=kind) for name, kind in TYPES.items()]
    stats = FeatureView(
        name="driver_stats", entities=[DRIVER], schema=schema, source=drivers, ttl=timedelta(hours=2)
    )
    fares = FeatureView(
        name="fares",
        entities=[DRIVER, ZONE],
        schema=[Field(name="fare", dtype=Int64)],
        source=drivers,
        ttl=None,
    )
    return [
        DRIVER,
        ZONE,
        stats,
        fares,
        FeatureService(name="driver_scores", features=[stats[["rating", "trips"]]]),
    ]


def read(feature_store: FeatureStore, features: Any, drivers: list[int]) -> dict[str, Any]:
    """The response to a request, with its event times if Feast gives them."""
    response = feature_store.get_online_features(features, [{"driver_id": driver} for driver in drivers])
    result: dict[str, Any] = response.to_dict(include_event_timestamps=True)
    return result


def plugin(endpoint: str, directory: Path) -> dict[str, Any]:
    """Applies, materializes, writes and reads through the online store of the package."""
    feature_store = store(directory, {"type": "covey.feast.CoveyOnlineStore", "endpoint": endpoint})
    feature_store.apply(definitions(directory))
    feature_store.apply(definitions(directory))
    for _ in range(2):
        feature_store.materialize(
            AT - timedelta(days=1), AT + timedelta(days=1), feature_views=["driver_stats"]
        )
    fares = pd.DataFrame(
        {
            "driver_id": [1001, 1001],
            "zone_id": ["a", "b"],
            "fare": [10, 20],
            "event_timestamp": AT,
            "created": AT,
        }
    )
    feature_store.write_to_online_store("fares", df=fares)
    pairs = [
        {"driver_id": 1001, "zone_id": "b"},
        {"driver_id": 1001, "zone_id": "a"},
        {"driver_id": 7, "zone_id": "a"},
    ]
    return {
        "all": read(feature_store, [f"driver_stats:{name}" for name in TYPES], [1002, 1001, 1003]),
        "service": read(feature_store, feature_store.get_feature_service("driver_scores"), [1001]),
        "pairs": feature_store.get_online_features(["fares:fare"], pairs).to_dict(),
    }


def remote(endpoint: str, directory: Path) -> dict[str, Any]:
    """Writes and reads through Feast's remote online store. The views must already exist."""
    feature_store = store(directory, {"type": "remote", "path": f"http://{endpoint}"})
    feature_store.apply(definitions(directory))
    newer = rows().tail(1).assign(trips=5, event_timestamp=AT + timedelta(minutes=1))
    for _ in range(2):
        feature_store.write_to_online_store("driver_stats", df=newer)
    return {
        "read": read(feature_store, ["driver_stats:trips", "driver_stats:city"], [1001, 1003]),
        "materialize": capture_error(lambda: feature_store.materialize(AT, AT + timedelta(days=1))),
        "unknown": capture_error(lambda: read(feature_store, ["made_up:trips"], [1001])),
    }


def local_time(endpoint: str, directory: Path) -> dict[str, Any]:
    """Writes and reads a row with the naive local time of UTC+14."""
    feature_store = store(directory, {"type": "covey.feast.CoveyOnlineStore", "endpoint": endpoint})
    now = datetime.now(timezone(timedelta(hours=14))).replace(tzinfo=None)
    row = (
        rows()
        .tail(1)
        .assign(driver_id=1014, trips=14, event_timestamp=now, created=now + timedelta(seconds=1))
    )
    feature_store.write_to_online_store("driver_stats", df=row)
    return read(feature_store, ["driver_stats:trips"], [1014])


def imported(endpoint: str, directory: Path) -> str:
    """The definitions that `covey feast import` writes for a view that the online store created."""
    feature_store = store(directory, {"type": "covey.feast.CoveyOnlineStore", "endpoint": endpoint})
    contents = parse_repo(directory)
    contents.feature_views.append(feature_store.get_feature_view("driver_stats"))
    return to_yaml(translate_repository(contents, feature_store.config))


def capture_error(action: Callable[[], object]) -> dict[str, str]:
    """The exception that Feast raises."""
    try:
        action()
    except Exception as error:
        return {"class": type(error).__name__, "message": str(error)}
    raise SystemExit("expected an exception")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temp_dir:
        results = {
            each.__name__: each(sys.argv[1], Path(temp_dir))
            for each in (plugin, remote, local_time, imported)
        }
    sys.stdout.write(json.dumps(results, default=str))
