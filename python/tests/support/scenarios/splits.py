"""A cluster with one data group of card payments, which the tests split."""

from __future__ import annotations

import pandas as pd

import covey
from support.launcher import connect_in, start_cluster_in
from support.manual import Shell

IDS = list(range(200))
START = pd.Timestamp.now("UTC").floor("s") - pd.Timedelta("1d")
DEFINITIONS = (
    covey.Entity(name="card", join_keys={"id": "int64"}),
    covey.FeatureView(
        name="payments",
        entity="card",
        columns=[covey.Column("amount", "float64")],
        aggregates=[covey.Aggregate("amount", "sum", "7d")],
    ),
    covey.FeatureService(name="totals", views=[covey.Selection("payments")]),
)


def populate(shell: Shell, nodes: int) -> None:
    """Starts nodes with one data group, in which every card has one payment."""
    start_cluster_in(shell, nodes, "--groups 1")
    with connect_in(shell, 1) as client:
        client.apply(*DEFINITIONS)
        pay(client, 1)


def pay(client: covey.Client, number: int) -> None:
    """Adds 1 to every card's sum. A duplicated write would add more."""
    rows = pd.DataFrame({"id": IDS, "amount": 1.0, "event_time": START + pd.Timedelta(seconds=number)})
    client.push("payments", rows, count_again=True)
