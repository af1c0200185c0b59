"""An open Flight exchange follows changes to the PII rules."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from support.card_payments import payments
from support.launcher import enable_auth

import covey
from covey.spark.cluster import Cluster
from covey.spark.exchange import Exchange


def test_a_column_that_becomes_pii_is_masked_in_the_next_batch_of_a_join(tmp_path: Path) -> None:
    view = covey.FeatureView(name="paid", entity="card", columns=[covey.Column("amount", "float64")])
    with covey.start(tmp_path / "node", timeout=60) as owner:
        assert owner.node
        owner.apply(
            covey.Entity(name="card", join_keys={"card": "string"}),
            view,
            covey.FeatureService(name="paid", views=[covey.Selection("paid")]),
        )
        owner.push("paid", payments(5))
        tokens = enable_auth(owner, ann="scientist")
        with (
            covey.connect(owner.node.endpoint, token=tokens["root"]) as root,
            covey.connect(owner.node.endpoint, token=tokens["ann"]) as ann,
        ):
            rows = payments(5, first=13).drop_columns("amount")
            join = Exchange.join(Cluster.of(ann), "paid", rows.slice(0, 0), "event_time")
            responses = join.run(rows.to_batches() * 2)
            assert next(responses)["paid__amount"].to_pylist() == payments(5)["amount"].to_pylist()
            root.apply(replace(view, columns=[covey.Column("amount", "float64", pii=True)]))
            assert [each["paid__amount"].to_pylist() for each in responses] == [[None] * 5]
