"""A Feast repository with on-demand views. As a script, it prints Feast's own results for some requests."""

import json
import math
from typing import Any

import numpy as np
import pandas as pd
from feast import Entity, FeatureStore, FeatureView, Field, FileSource, RequestSource, ValueType
from feast.on_demand_feature_view import on_demand_feature_view
from feast.types import Bool, Float64, Int64, String

LIMIT = 50
HOME = ["de", "fr"]

shopper = Entity(name="shopper", join_keys=["shopper_id"], value_type=ValueType.INT64)
stats = FeatureView(
    name="shopper_stats",
    entities=[shopper],
    schema=[
        Field(name="shopper_id", dtype=Int64),
        Field(name="spent", dtype=Float64),
        Field(name="visits", dtype=Int64),
    ],
    source=FileSource(name="shopper_file", path="stats.parquet", timestamp_field="at"),
)
seller = stats.with_name("seller").with_join_key_map({"shopper_id": "seller_id"})
payment = RequestSource(
    name="payment", schema=[Field(name="amount", dtype=Float64), Field(name="country", dtype=String)]
)


def view(mode="pandas", *, singleton=False, **types: Any):
    schema = [Field(name=name, dtype=kind) for name, kind in types.items()]
    return on_demand_feature_view(sources=[stats, payment], schema=schema, mode=mode, singleton=singleton)


@view(ratio=Float64, is_abroad=Bool, tier=Int64, slot=Int64, size=Float64, label=String)
def in_pandas(inputs: pd.DataFrame) -> pd.DataFrame:
    """Uses series."""
    result = pd.DataFrame(index=inputs.index)
    usual = inputs["spent"].fillna(0).abs() + 1
    result["ratio"] = inputs.amount / usual
    result["is_abroad"] = ~inputs["country"].str.lower().isin(HOME)
    result["tier"] = np.where(inputs["amount"] > LIMIT, 2, (inputs["visits"] != 3).astype(int))
    result["slot"] = inputs["visits"] % 4 + (inputs["spent"] / 8).astype(int)
    result["size"] = np.log1p(inputs["amount"].clip(lower=0)) * result["tier"]
    result["label"] = inputs["country"].str.upper() + "!"
    return result


@view("python", total=Float64, square=Int64)
def in_lists(inputs: dict[str, Any]) -> dict[str, Any]:
    totals = [max(a, 0) + b for a, b in zip(inputs["amount"], inputs["spent"], strict=True)]
    return {"total": totals, "square": [(it + 99_999_998) ** 2 for it in inputs["visits"]]}


@view("python", singleton=True, risk=Float64, is_small=Bool)
def per_row(row: dict[str, Any]) -> dict[str, Any]:
    risk = math.sqrt(abs(row["amount"])) if row["country"] not in HOME else 0.0
    return {"risk": risk, "is_small": 0 < row["amount"] <= LIMIT and row["visits"] is not None}


@view(centered=Float64)
def across_rows(inputs: pd.DataFrame) -> pd.DataFrame:
    return pd.DataFrame({"centered": inputs["amount"] - inputs["amount"].mean()})


@view(years=Int64)
def with_clock(inputs: pd.DataFrame) -> pd.DataFrame:
    return pd.DataFrame({"years": pd.Timestamp.now().year - inputs["visits"]})


@view(third=Int64)
def rounded_quotient(inputs: pd.DataFrame) -> pd.DataFrame:
    return pd.DataFrame({"third": inputs["visits"] // 3})


@view(is_high=Bool)
def at_a_rare_zero(inputs: pd.DataFrame) -> pd.DataFrame:
    return pd.DataFrame({"is_high": inputs["amount"] / (inputs["spent"] * 3 - 2 * 500.5) > 1})


@view(is_large=Bool)
def through_infinity(inputs: pd.DataFrame) -> pd.DataFrame:
    return pd.DataFrame({"is_large": inputs["amount"] / inputs["spent"] > 3})


def main():
    stored = {"shopper_id": [1, 2, 3], "spent": [12.5, -80.0, 0.0], "visits": [3, -9, 14]}
    request = {"shopper_id": [1, 2, 3], "amount": [50.0, 50.5, -3.0], "country": ["DE", "fr", "us"]}
    views = [in_pandas, in_lists, per_row]
    store = FeatureStore(".")
    store.apply([shopper, stats, payment, *views])
    store.write_to_online_store("shopper_stats", pd.DataFrame(stored).assign(at=pd.Timestamp.now("UTC")))
    results = {}
    for each in views:
        names = [it.name for it in each.features]
        references = [f"{each.name}:{it}" for it in names]
        rows = [
            store.get_online_features(references, [it]) for it in pd.DataFrame(request).to_dict("records")
        ]
        results[each.name] = {name: [it.to_dict()[name][0] for it in rows] for name in names}
    print(json.dumps({"stored": stored, "request": request, "results": results}))  # noqa: T201 (its output)


if __name__ == "__main__":
    main()
