"""Shed predictions as clients and operators see them. The policy itself is tested in simulated time."""

import time

import pandas as pd
import pytest
from support.floods import CALLERS, flood, post, served, shed, shed_count
from support.launcher import cli, wait_until
from support.zoo.runner import predict

import covey

ROWS = pd.DataFrame({"x": [1.0, 2.0, 3.0, 4.0, 5.0]})
DOUBLED = [2.0, 4.0, 6.0, 8.0, 10.0]


@pytest.fixture(scope="module")
def client(tmp_path_factory):
    def double(rows):
        time.sleep(0.02 * len(rows))  # The model's cost: it serves ten requests a second.
        return rows["x"].to_numpy() * 2

    directory = tmp_path_factory.mktemp("overload") / "node"
    with covey.start(directory, timeout=60, python_runtime=True) as client:
        client.log_model(double, name="double", alias="live", example=ROWS)
        yield client


def kserve(deployment):
    return f"/v1/models/{deployment}:predict", {"instances": ROWS.to_dict("records")}


def native(deployment):
    column = {"name": "x", "values": [{"float64Value": it} for it in ROWS["x"]]}
    return "/covey.v1.Serving/Predict", {"deployment": deployment, "raw": True, "rows": {"columns": [column]}}


@pytest.mark.parametrize(("route", "status"), [(kserve, 503), (native, 429)])
def test_a_shed_request_says_when_to_retry_and_operators_see_it(client, route, status):
    name = f"plain_{route.__name__}"
    path, body = route(name)
    client.apply(covey.Deployment(name=name, model="double", alias="live"))
    predict(client, name, ROWS)
    with flood(client, path, lambda _: body) as replies:
        wait_until(lambda: shed(replies))
        before = len(served(replies))
        wait_until(lambda: len(served(replies)) > before + 10)
        wait_until(lambda: any("shed" in it and name in it for it in findings(client)))
    assert all(it.status == status and int(it.headers["retry-after"]) >= 1 for it in shed(replies))
    assert all(it.body["predictions"] == DOUBLED for it in served(replies))
    wait_until(lambda: shed_count(client, f'deployment="{name}"') == len(shed(replies)))
    wait_until(lambda: post(client, path, body).status == 200)
    cli(client, "deploy", "remove", name)
    wait_until(lambda: not any(name in it for it in findings(client)))


def findings(client):
    return [str(it) for it in cli(client, "doctor")]


@pytest.mark.parametrize("route", [kserve, native])
def test_a_shed_request_gets_the_fallback(client, route):
    name = f"guarded_{route.__name__}"
    path, body = route(name)
    fallback = covey.Fallback(value=-1.0)
    client.apply(covey.Deployment(name=name, model="double", alias="live", fallback=fallback))
    wait_until(lambda: not client.predict(name, ROWS).fallback)
    with flood(client, path, lambda _: body) as replies:
        wait_until(lambda: shed_count(client, f'deployment="{name}"') > CALLERS)
    assert {it.status for it in replies} == {200}
    assert {tuple(it.body["predictions"]) for it in replies} == {tuple(DOUBLED), (-1.0,) * 5}
    assert all(it.body["predictions"] != DOUBLED for it in shed(replies))
