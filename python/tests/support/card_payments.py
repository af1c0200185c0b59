"""Payment views and a model for the Flight and Spark tests."""

from __future__ import annotations

from collections import Counter
from datetime import datetime, timedelta, timezone

import pandas as pd
import pyarrow as pa
from sklearn.linear_model import LinearRegression

import covey
from covey.spark import reading
from covey.spark.cluster import Cluster, Flight

START = datetime(2026, 1, 1, tzinfo=timezone.utc)
SCHEMA = pa.schema(
    [("card", pa.string()), ("event_time", pa.timestamp("us", "UTC")), ("amount", pa.float64())]
)


def hour(number: int) -> datetime:
    return START + timedelta(hours=number)


def payments(count: int, first: int = 0) -> pa.Table:
    """One payment per hour, by 13 cards."""
    numbers = range(first, first + count)
    columns = [[f"c{it % 13}" for it in numbers], list(map(hour, numbers)), [it % 97 / 4 for it in numbers]]
    return pa.table(columns, schema=SCHEMA)


def declare(client: covey.Client, name: str) -> None:
    """Declares a view and a service with this name."""
    amount = covey.Column("amount", "float64", min=0)
    client.apply(
        covey.Entity(name="card", join_keys={"card": "string"}),
        covey.FeatureView(
            name=name, entity="card", columns=[amount], aggregates=[covey.Aggregate("amount", "sum", "7d")]
        ),
        covey.FeatureService(name=name, views=[covey.Selection(name)]),
    )


def deploy(client: covey.Client, name: str, factor: float) -> int:
    """Deploys a model that multiplies the last amount of the view `name`. Returns its version."""
    inputs = pd.DataFrame({f"{name}__amount": [0.0, 1.0, 2.0]})
    model = LinearRegression().fit(inputs, factor * inputs.iloc[:, 0])
    version = client.log_model(model, name=name, service=name, example=inputs).version
    client.apply(covey.Deployment(name=name, model=name, version=version, log_predictions=True))
    return version


def fetch(client: covey.Client, planned: Flight) -> pa.Table:
    """Reads all endpoints of a flight."""
    cluster, schema = Cluster.of(client), reading.spark_schema(planned.schema)
    batches = (batch for each in planned.endpoints for batch in reading.read(cluster, each, schema))
    return pa.Table.from_batches(batches, schema)


def read(client: covey.Client, **options: str) -> pa.Table:
    return fetch(client, reading.plan(Cluster.of(client), options))


def multiset(*tables: pa.Table) -> Counter[str]:
    """The rows without their order."""
    return Counter(repr(list(row.values())) for table in tables for row in table.to_pylist())
