"""Calls every client method of package 0.2.0 and checks the results. Usage: released_program.py ENDPOINT.

It stands for users' existing programs, so it must not be adapted to later versions of the package.
"""

from __future__ import annotations

import asyncio
import sys

import numpy as np
import pytest
from lightgbm import Dataset, train

import covey

PARCELS = list(range(200))
WEIGHTS = [float(parcel) for parcel in PARCELS]


def store_features(client: covey.Client) -> None:
    columns = [covey.Column("weight", "float64"), covey.Column("shape", "vector(2)")]
    client.apply(
        covey.Entity(name="parcel", join_keys={"parcel": "int64"}),
        covey.FeatureView(name="parcels", entity="parcel", columns=columns),
        covey.FeatureView(name="deliveries", entity="parcel", columns=[covey.Column("late", "bool")]),
        covey.FeatureService(name="delays", views=[covey.Selection("parcels", ["weight"])]),
    )
    rows = {"parcel": PARCELS, "weight": WEIGHTS, "shape": [[weight, 1.0] for weight in WEIGHTS]}
    accepted = [client.push("parcels", rows, event_time="2026-01-01").accepted for _ in range(2)]
    assert accepted == [200, 0], "a repeated push is deduplicated"
    features = client.features("delays", {"parcel": [7, 999]}, consistency="linearizable")
    assert features["parcels__weight"].to_pylist() == [7.0, None]
    nearest = client.nearest("parcels", "shape", vector=[7.2, 1.0], by="euclidean", count=2)
    assert nearest["parcel"].to_pylist() == [7, 8]
    with pytest.raises(covey.NotFoundError):
        client.features("missing", {"parcel": [7]})


def train_model(client: covey.Client) -> None:
    late = [weight >= 100 for weight in WEIGHTS]
    client.push("deliveries", {"parcel": PARCELS, "late": late}, event_time="2026-01-02")
    spine = covey.Spine(view="deliveries", since="2026-01-01", until="2026-02-01")
    client.apply(covey.Dataset(name="delays", service="delays", spine=spine, label="late"))
    assert sorted(client.dataset("delays").to_pandas()["parcels__weight"]) == WEIGHTS
    client.train("delays", algorithm="logistic_regression", model="delays", alias="champion", progress=False)
    assert client.report("delays", alias="champion").metrics["accuracy"] > 0.95


def serve_and_monitor(client: covey.Client) -> None:
    client.apply(
        covey.Deployment(name="delays", model="delays", alias="champion", log_predictions=True),
        covey.Monitor(name="delays", deployment="delays", window="1d"),
    )
    rows, ids = {"parcel": PARCELS}, [f"p{parcel}" for parcel in PARCELS]
    online = client.predict("delays", rows, ids=ids)["prediction"].to_pylist()
    assert online[0] < 0.5 < online[-1]
    assert max(client.drift("delays", flush=True)["rows"].to_pylist()) == 200
    assert client.label("delays", ["p0", "p199"], [False, True]).joined == 2
    assert client.predict_all("delays", rows, progress=False)["prediction"].to_pylist() == online


async def import_model(endpoint: str) -> None:
    inputs = np.array(WEIGHTS).reshape(-1, 1)
    model = train({"verbose": -1, "num_threads": 1}, Dataset(inputs, WEIGHTS), num_boost_round=3)
    async with await covey.connect_async(endpoint, timeout=60) as client:
        await client.log_model(model, name="imported", alias="champion")
        await client.apply(covey.Deployment(name="imported", model="imported", alias="champion"))
        served = await client.predict("imported", inputs)
    assert served["prediction"].to_pylist() == pytest.approx(model.predict(inputs))


if __name__ == "__main__":
    with covey.connect(sys.argv[1], timeout=60) as connected:
        store_features(connected)
        train_model(connected)
        serve_and_monitor(connected)
    asyncio.run(import_model(sys.argv[1]))
    sys.stdout.write(f"{covey.__file__}\n")
