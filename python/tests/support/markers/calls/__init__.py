"""A request for every route.

`WRITES` run first, and change only spare objects or repeat what is stored. `READS` then find the planted
objects intact, and also see what the writes have left.
"""

from . import cluster, features, mlflow, models, monitoring, protocols

READS = [*cluster.READS, *features.READS, *models.READS, *monitoring.READS, *protocols.READS, *mlflow.READS]
WRITES = [
    *features.WRITES,
    *models.WRITES,
    *monitoring.WRITES,
    *cluster.WRITES,
    *protocols.WRITES,
    *mlflow.WRITES,
]
