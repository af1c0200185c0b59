"""Apache Spark support: a data source, point-in-time joins and scoring. Install it with `covey[spark]`.

The driver only plans. Executors exchange rows with the nodes directly, using the client's credentials.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from ..values.durations import Timestamp
from .cluster import Cluster
from .exchange import Exchange

if TYPE_CHECKING:
    from ..client import Client

__all__ = ["join", "register", "score"]


def register(spark: Any, client: Client, *, name: str = "covey", direct: bool = True) -> None:
    """Makes `spark.read.format("covey")` and `df.write.format("covey")` use the client's cluster.

    Args:
        spark: The Spark session.
        client: The client whose endpoints and credentials the executors use.
        name: The format name. Use different names for several clusters.
        direct: Whether to read from the nodes that store the rows, at their advertised addresses. Disable
            it if executors can reach only the client's endpoints.
    """
    from .source import data_source

    spark.dataSource.register(data_source(name, Cluster.of(client, direct=direct)))


def join(frame: Any, client: Client, service: str, *, as_of: str = "event_time") -> Any:
    """Appends a feature service's features to a DataFrame, with the same values as in a training set.

    All tasks read the snapshot that this call takes. The rows are repartitioned by entity.

    Args:
        frame: A Spark DataFrame with the service's join keys and request features.
        client: The client whose endpoints and credentials the executors use.
        service: The feature service name.
        as_of: The column with each row's timestamp.
    """
    from .source import apply_exchange, empty_table

    return apply_exchange(frame, Exchange.join(Cluster.of(client), service, empty_table(frame), as_of))


def score(
    frame: Any,
    client: Client,
    deployment: str,
    *,
    as_of: str | Timestamp | None = None,
    raw: bool | None = None,
) -> Any:
    """Appends `prediction`, `model_version` and `reason` to a DataFrame, like `Client.predict_all`.

    All tasks use the model version that is deployed now. The rows are not logged or monitored for drift.

    Args:
        frame: A Spark DataFrame with the model's join keys and request features, or its inputs.
        client: The client whose endpoints and credentials the executors use.
        deployment: The deployment name.
        as_of: The timestamp at which to read features, or a timestamp column's name. Defaults to the
            `event_time` column if present, otherwise to now.
        raw: Whether the rows contain the model's inputs directly. Defaults to true for a model without a
            feature service.
    """
    from .source import apply_exchange, empty_table

    exchange = Exchange.score(Cluster.of(client), deployment, empty_table(frame), as_of, raw=raw)
    return apply_exchange(frame, exchange)
