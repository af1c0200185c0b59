"""The dataclasses declare the same objects as the YAML of the manual."""

from __future__ import annotations

import json
import re
import subprocess
from pathlib import Path

import pytest
from support.manual import ROOT, read

import covey
from covey.node import find_binary

KINDS = sorted((ROOT / "docs" / "reference" / "yaml").glob("*.md"))
PAGES = [*(str(page.relative_to(ROOT)) for page in KINDS), "docs/guides/vectors.md#vector-search"]

PAYMENTS: list[covey.Definition] = [
    covey.Namespace(name="payments", groups=4),
    covey.Entity(
        name="card", description="A payment card", namespace="payments", join_keys={"card_id": "string"}
    ),
    covey.Entity(name="payment", join_keys={"payment_id": "int64"}),
    covey.Entity(
        name="order",
        join_keys={"order_id": "int64"},
        events=covey.EventRoles(
            time="placed_at",
            arrived="received_at",
            known=[covey.Known("fraud", after="10d"), covey.Known("refund", at="refunded_at")],
        ),
    ),
    covey.FeatureView(
        name="card_payments",
        description="Card payments",
        entity="card",
        ttl="90d",
        columns=[covey.Column("amount", "float64", min=0)],
        aggregates=[
            covey.Aggregate("amount", "count", "1h"),
            covey.Aggregate("amount", "sum", "1d"),
            covey.Aggregate("amount", "mean", "30d"),
        ],
    ),
    covey.FeatureView(
        name="payment_outcomes",
        description="Labeled payments for training",
        entity="payment",
        columns=[
            covey.Column("card_id", "string"),
            covey.Column("paid_at", "timestamp"),
            covey.Column("amount", "float64", min=0, max=1_000_000),
            covey.Column("channel", "string", one_of=["online", "terminal", "atm"]),
            covey.Column("fraud", "bool", nullable=True),
        ],
    ),
    covey.Entity(name="item", join_keys={"item_id": "int64"}),
    covey.FeatureView(
        name="items",
        indexes=[covey.VectorIndex("embedding")],
        entity="item",
        columns=[covey.Column("embedding", "vector(384)"), covey.Column("categories", "list(string)")],
    ),
    covey.FeatureService(
        name="fraud",
        views=[covey.Selection("card_payments", ["amount_count_1h", "amount_sum_1d", "amount_mean_30d"])],
        request={"amount": "float64", "channel": "string"},
    ),
    covey.FeatureService(
        name="domain_risk",
        views=[covey.Selection("orders_by_domain", ["count_1d"])],
        request={"email": "string"},
        transformations={"domain": "lower(split_part(email, '@', 2))"},
    ),
    covey.FeatureService(
        name="card_risk",
        views=[
            covey.Selection("card_profile", ["account_id"]),
            covey.Selection(
                "account_stats", ["amount_sum_7d"], keys={"account_id": "card_profile__account_id"}
            ),
        ],
    ),
    covey.Pipeline(
        name="nightly_forecast",
        schedule=covey.Schedule("0 2 * * *"),
        predict=covey.Predict("demand", grid="demand", into="forecasts"),
    ),
    covey.Pipeline(
        name="recheck", schedule=covey.Schedule("0 3 * * *"), replay=covey.Replay("fraud", last="2d")
    ),
    covey.Pipeline(
        name="fraud_retrain",
        model="fraud",
        alias="champion",
        dataset="fraud",
        lookback="90d",
        algorithm="logistic_regression",
        parameters={"c": 0.5},
        holdout="7d",
        gate=covey.Gate("auc", 0.002, days_min=7),
        cooldown="14d",
        schedule=covey.Schedule("0 3 * * mon", "Europe/Berlin"),
    ),
    covey.Deployment(name="fraud", model="fraud", alias="champion", replicas=2, log_predictions=True),
    covey.Monitor(
        name="fraud_drift",
        deployment="fraud",
        window="1d",
        rows_min=500,
        new_category_share=0.05,
        watch=["card_payments__amount_mean_30d", "prediction"],
        pipeline="fraud_retrain",
    ),
    covey.Role(
        name="checkout",
        grants=[
            covey.Grant(["predict"], ["deployment"], ["fraud*"]),
            covey.Grant(["read"], ["service"]),
        ],
        limits=covey.Limits(requests_per_second=200, bytes_per_second=10_000_000, in_flight=20),
    ),
    covey.RoleBinding(name="checkout-team", role="checkout", subjects=["user:alice", "group:payments"]),
]

# The manual refers to these without declaring them.
REFERENCED: list[covey.Definition] = [
    covey.Entity(name="account", join_keys={"account_id": "string"}),
    covey.FeatureView(name="card_profile", entity="card", columns=[covey.Column("account_id", "string")]),
    covey.FeatureView(
        name="account_stats",
        entity="account",
        columns=[covey.Column("amount", "float64")],
        aggregates=[covey.Aggregate("amount", "sum", "7d")],
    ),
    covey.Entity(name="domain", join_keys={"domain": "string"}),
    covey.FeatureView(
        name="orders_by_domain",
        entity="domain",
        columns=[covey.Column("order_id", "int64")],
        aggregates=[covey.Aggregate("order_id", "count", "1d", name="count_1d")],
    ),
    covey.Entity(name="item_horizon", join_keys={"item_id": "int64", "horizon": "int64"}),
    covey.FeatureView(
        name="forecasts", entity="item_horizon", columns=[covey.Column("prediction", "float64")]
    ),
]


def documents() -> list[str]:
    """The objects of the manual that need neither rows nor files nor other models and views."""
    text = "\n".join(map(read, PAGES))
    blocks = re.findall(r"^```yaml\n(.*?)^```", text, re.MULTILINE | re.DOTALL)
    objects = [part for block in blocks for part in block.split("---\n") if part.startswith("kind:")]
    kinds = tuple(f"kind: {type(each).__name__}\n" for each in PAYMENTS)
    return [
        part for part in objects if part.startswith(kinds) and "steps:" not in part and " as: " not in part
    ]


def test_python_definitions_match_the_manuals_yaml(client: covey.Client, tmp_path: Path) -> None:
    assert client.node
    client.apply(*PAYMENTS, *REFERENCED)
    documented = documents()
    assert len(documented) == len(PAYMENTS)
    (tmp_path / "all.yaml").write_text("---\n".join(documented))
    command = [find_binary(), "apply", "-f", str(tmp_path), "--dry-run", "--output", "json"]
    command += ["--endpoint", f"http://{client.node.endpoint}"]
    output = json.loads(subprocess.run(command, capture_output=True, check=True).stdout)
    assert {each["name"]: each["change"] for each in output} == {each["name"]: "unchanged" for each in output}
    assert len(output) == len(PAYMENTS)


def test_several_models_become_one_message() -> None:
    champion = covey.Member("risk", alias="champion")
    deployment = covey.Deployment(
        name="fraud",
        model="fraud",
        version=3,
        steps=[covey.Step("risk", champion)],
        switch=covey.Switch("cards__country", [covey.Case("NZ", covey.Member("fraud_nz", version=2))]),
        fallback=covey.Fallback(0.5),
    )
    ensemble = deployment.wire().ensemble
    assert (ensemble.steps[0].member.model, ensemble.steps[0].member.alias) == ("risk", "champion")
    assert ensemble.switch.cases[0].value.string_value == "NZ"
    assert ensemble.fallback.value == 0.5


@pytest.mark.parametrize(
    ("convert", "expected"),
    [
        (lambda: covey.Entity(name="a", join_keys={"a": "text"}).wire(), "`text`"),
        (lambda: covey.Aggregate("a", "median", "1h").wire(), "`median`"),  # type: ignore[arg-type]
        (lambda: covey.Aggregate("a", "mean", "1 hour").wire(), "`1 hour`"),
        (lambda: covey.Column("a", "int64", one_of=["x"]).wire(), "`x`"),
        (lambda: covey.Spine(view="a", since="soon", until="2026-01-01").wire(), "`soon`"),
        (lambda: covey.Spine(view="a").wire(), "`since`"),
        (lambda: covey.Deployment(name="a", model="a").wire(), "`alias`"),
        (lambda: covey.Namespace(name="a", home="eu").wire(), "`survive`"),
    ],
)
def test_invalid_values_are_rejected_by_name(convert: object, expected: str) -> None:
    assert callable(convert)
    with pytest.raises(covey.InvalidError) as rejected:
        convert()
    assert expected in rejected.value.reason


def test_cpu_and_processor_are_the_same_scaling_target() -> None:
    assert covey.Scaling(max=3, cpu=0.5).wire().processor == 0.5
    assert covey.Scaling(max=3, processor=0.5).wire().processor == 0.5
    with pytest.raises(covey.InvalidError):
        covey.Scaling(max=3, cpu=0.5, processor=0.5).wire()
