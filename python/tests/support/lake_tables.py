"""Writes Delta and Iceberg tables with the official libraries, and runs a mock S3 bucket."""

from __future__ import annotations

import urllib.request
from pathlib import Path

import pytest

from support import environments
from support.manual import Shell

LAKE = [
    "confluent-kafka==2.16.2",
    "deltalake==1.7.0",
    "flask-cors",
    "moto[s3]==5.2.7",
    "pyiceberg[sql-sqlite,pyarrow,pyiceberg-core]==0.12.0",
]
VIEW = """
kind: Entity
name: card
join_keys: [{name: card_id, type: string}]
---
kind: FeatureView
name: payments
entity: card
columns:
  - {name: amount, type: float64}
  - {name: shop, type: string, nullable: true}
  - {name: day, type: date, nullable: true}
aggregates: [{column: amount, function: count, window: 1d}]
---
kind: FeatureService
name: counts
views: [{view: payments, features: [amount_count_1d]}]
"""
STORE = "127.0.0.1:7490"


def python() -> Path:
    return environments.cached("lake", LAKE)


def lake(shell: Shell, arguments: str) -> None:
    shell.run(f"{python()} {Path(__file__).with_name('scripts') / 'lake.py'} {arguments}")


@pytest.fixture
def bucket(shell: Shell) -> str:
    """An empty mock S3 bucket, configured in the shell's environment."""
    endpoint = f"http://{shell.localize(STORE)}"
    shell.environment |= {"AWS_ENDPOINT_URL": endpoint, "AWS_ALLOW_HTTP": "true", "AWS_REGION": "us-east-1"}
    shell.environment |= {"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test"}
    shell.run(f"{python()} -m moto.server -H 127.0.0.1 -p {endpoint.rsplit(':', 1)[1]} &")
    shell.wait_for("cat node-0.log", "Running on")
    urllib.request.urlopen(urllib.request.Request(f"{endpoint}/lake", method="PUT"), timeout=30).close()  # noqa: S310
    return "s3://lake"
