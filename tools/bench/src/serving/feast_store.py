"""Creates a Feast repository in the current directory and loads `rows.csv` into its online store.

The argument is the address of a Redis server. The first column of the file is the entity key.
"""

import sys
from datetime import timedelta
from pathlib import Path

import pandas as pd
from feast import Entity, FeatureStore, FeatureView, Field, FileSource, ValueType
from feast.types import Float64

SETTINGS = """project: bench
provider: local
registry:
  path: registry.db
  cache_mode: thread
  cache_ttl_seconds: 3600
online_store:
  type: redis
  connection_string: "{redis}"
entity_key_serialization_version: 3
"""


def main() -> None:
    """Declares an entity and the view `numbers` with the columns of the file, and stores the rows."""
    Path("feature_store.yaml").write_text(SETTINGS.format(redis=sys.argv[1]))
    rows = pd.read_csv("rows.csv").assign(event_timestamp=pd.Timestamp.now("UTC"))
    rows.to_parquet("rows.parquet")
    key, *names = [str(name) for name in rows if name != "event_timestamp"]
    kind = ValueType.INT64 if pd.api.types.is_integer_dtype(rows[key]) else ValueType.STRING
    entity = Entity(name=key, join_keys=[key], value_type=kind)
    numbers = FeatureView(
        name="numbers",
        entities=[entity],
        ttl=timedelta(0),
        schema=[Field(name=name, dtype=Float64) for name in names],
        source=FileSource(path="rows.parquet", timestamp_field="event_timestamp"),
    )
    store = FeatureStore(".")
    store.apply([entity, numbers])
    store.write_to_online_store("numbers", rows)


if __name__ == "__main__":
    main()
