"""Shed requests as clients and operators see them. The policy itself is tested in simulated time."""

import contextlib
import json
import threading
import time
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import pandas as pd
import pytest
from support.launcher import cli, wait_until
from support.zoo.runner import predict

import covey

CALLERS = 60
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


def post(client, deployment):
    request = urllib.request.Request(
        f"http://{client.node.endpoint}/v1/models/{deployment}:predict",
        json.dumps({"instances": ROWS.to_dict("records")}).encode(),
        {"Content-Type": "application/json", "Connect-Timeout-Ms": "1000"},
    )
    try:
        with urllib.request.urlopen(request, timeout=60) as reply:  # noqa: S310 (a local node)
            return reply.status, reply.headers, json.load(reply)["predictions"]
    except urllib.error.HTTPError as error:
        return error.code, error.headers, None


@contextlib.contextmanager
def flood(client, deployment):
    """Sends more requests than the model can serve within their deadlines, and collects the replies."""
    replies, stop = [], threading.Event()

    def call():
        while not stop.wait(0.1):
            replies.append(post(client, deployment))

    with ThreadPoolExecutor(CALLERS) as pool:
        callers = [pool.submit(call) for _ in range(CALLERS)]
        try:
            yield replies
        finally:
            stop.set()
    for caller in callers:
        caller.result()


def shed_count(client, deployment):
    with urllib.request.urlopen(f"http://{client.node.endpoint}/metrics") as reply:
        lines = reply.read().decode().splitlines()
    counters = [line for line in lines if line.startswith("covey_shed_requests_total{")]
    return sum(float(line.rpartition(" ")[2]) for line in counters if f'deployment="{deployment}"' in line)


def test_a_shed_request_says_when_to_retry_and_operators_see_it(client):
    client.apply(covey.Deployment(name="plain", model="double", alias="live"))
    predict(client, "plain", ROWS)
    with flood(client, "plain") as replies:
        wait_until(lambda: any("covey-overloaded" in headers for _, headers, _ in replies))
        served = sum(status == 200 for status, _, _ in replies)
        wait_until(lambda: sum(status == 200 for status, _, _ in replies) > served + 10)
        wait_until(lambda: "shed" in str(cli(client, "doctor")))
    shed = [(status, headers) for status, headers, _ in replies if "covey-overloaded" in headers]
    assert all(status == 503 and int(headers["retry-after"]) >= 1 for status, headers in shed)
    assert all(values == DOUBLED for status, _, values in replies if status == 200)
    wait_until(lambda: shed_count(client, "plain") == len(shed))
    wait_until(lambda: post(client, "plain")[2] == DOUBLED)


def test_a_shed_request_gets_the_fallback(client):
    fallback = covey.Fallback(value=-1.0)
    client.apply(covey.Deployment(name="guarded", model="double", alias="live", fallback=fallback))
    wait_until(lambda: not client.predict("guarded", ROWS).fallback)
    with flood(client, "guarded") as replies:
        wait_until(lambda: shed_count(client, "guarded") > CALLERS)
    assert {status for status, _, _ in replies} == {200}
    assert {tuple(values) for _, _, values in replies} == {tuple(DOUBLED), (-1.0,) * 5}
    assert all(values != DOUBLED for _, headers, values in replies if "covey-overloaded" in headers)
