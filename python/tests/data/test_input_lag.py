"""Reads and predictions report how far their views are behind their inputs, and can be limited by that."""

import math
from dataclasses import replace
from datetime import datetime, timezone

import lightgbm
import numpy as np
import pytest
from support.launcher import Cluster, run, wait_for, wait_until

import covey

CARD = covey.Entity(name="card", join_keys={"card": "int64"})
VIEWS = [
    covey.FeatureView(name=it, entity="card", columns=[covey.Column("cents", "float64")])
    for it in ("paid", "pushed")
]
SERVICES = [covey.FeatureService(name=it.name, views=[covey.Selection(it.name)]) for it in VIEWS]
ROW = {"card": [1]}


def test_a_failed_source_makes_the_lag_unknown_until_it_is_fixed(tmp_path):
    with Cluster(tmp_path) as cluster:
        client = cluster.client
        (cluster.files / "a.csv").write_text("card,cents,event_time\n1,7,2026-01-01T00:00:00Z\n")
        client.apply(CARD, *VIEWS, *SERVICES, covey.Source("files", "paid", str(cluster.files), every="1s"))
        cents = np.arange(100.0).reshape(-1, 1)
        model = lightgbm.train({"verbose": -1}, lightgbm.Dataset(cents, cents[:, 0]), 2)
        model.save_model(tmp_path / "model.txt")
        client.apply(
            covey.Model("risk", file=str(tmp_path / "model.txt"), service="paid", inputs=["paid__cents"])
        )
        strict = covey.Deployment("strict", "risk", version=1, max_input_lag="30s")
        safe = replace(strict, name="safe", fallback=covey.Fallback(value=-1.0))
        client.apply(strict, safe, replace(strict, name="plain", max_input_lag=None))

        def lag(service):
            return client.features(service, ROW, max_input_lag="any").input_lag

        wait_until(lambda: lag("paid") == 0)
        assert client.features("paid", ROW).input_lag is None
        assert client.features("paid", ROW, max_input_lag="5s")["paid__cents"].to_pylist() == [7]
        healthy = wait_for(lambda: client.predict("safe", ROW), lambda it: not it.fallback)
        assert healthy["prediction"].to_pylist() == pytest.approx(model.predict([[7.0]]))
        assert (healthy.input_lag, client.predict("plain", ROW).input_lag) == (0, None)

        broken = cluster.files / "b.parquet"
        broken.write_text("not Parquet")
        wait_until(lambda: lag("paid") == math.inf)
        assert lag("pushed") == 0
        wait_until(lambda: client.predict("safe", ROW)["prediction"].to_pylist() == [-1])
        assert not client.predict("plain", ROW).fallback
        with covey.connect(cluster.nodes[0].endpoint, timeout=1) as impatient:
            with pytest.raises(covey.UnavailableError, match=r"`max_input_lag` is 30 s: a source of `paid`"):
                impatient.predict("strict", ROW)
            with pytest.raises(covey.UnavailableError, match="input lag of its features is unknown"):
                impatient.features("paid", ROW, max_input_lag="1h")
        get = ("feature", "get", "paid", "--entity=card=1", "--max-input-lag=any")
        assert "input lag: unknown" in run(*get, on=cluster.nodes[0].endpoint).stderr

        broken.unlink()
        wait_until(lambda: not client.predict("safe", ROW).fallback)
        with pytest.raises(covey.InvalidError, match="1000 ms is less than 5s"):
            client.features("paid", ROW, max_input_lag="1s")
        with pytest.raises(covey.InvalidError, match="1000 ms is less than 5s"):
            client.apply(replace(strict, max_input_lag="1s"))


def test_a_view_that_was_just_filled_from_its_stream_has_no_lag(client):
    events = {
        "id": [1, 2, 3],
        "shop": [5, 5, 6],
        "cents": [1.0, 2.0, 3.0],
        "at": [datetime(2026, 1, 1, tzinfo=timezone.utc)] * 3,
    }
    stream = client.events("sales", events, id="id", time="at")
    data = stream.training_set([stream.by("shop").count("1d")], label="cents")
    assert client.features(data.spec.service, {"shop": [5]}, max_input_lag="any").input_lag == 0
