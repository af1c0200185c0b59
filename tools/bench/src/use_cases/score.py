"""One call that scores a payment and records it for three entities, compared with a single-row push."""

from __future__ import annotations

import os
import statistics
import time
import uuid
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import grpc
import numpy as np
import pandas as pd
from node import Node, log

import covey
from covey.wire import common_pb2 as common
from covey.wire import features_pb2 as features
from covey.wire import serving_pb2 as serving

ENTITIES = {"card": 10_000, "device": 8_000, "merchant": 500}
HISTORY_ROWS, CALLS, WARM_UP_CALLS = 100_000, 3_000, 200
START = pd.Timestamp("2025-01-01", tz="UTC")
HISTORY = pd.Timedelta(days=30)
PUSH, PREDICT = "/covey.v1.Features/Push", "/covey.v1.Serving/Predict"

VIEW = """
{{kind: Entity, name: {name}, join_keys: [{{name: {name}_id, type: int64}}]}}
---
{{kind: FeatureView, name: by_{name}, entity: {name}, {stream} columns: [{{name: amount, type: float64}}],
 aggregates: [{{column: amount, function: count, window: 1h}},
  {{column: amount, function: mean, window: 7d}}]}}
---"""
SERVICE = """
{kind: FeatureView, name: outcomes, entity: card, columns: [{name: device_id, type: int64},
 {name: merchant_id, type: int64}, {name: amount, type: float64}, {name: fraud, type: bool}]}
---
{kind: FeatureService, name: fraud, request: [{name: amount, type: float64}], views: [
 {view: by_card, features: [amount_count_1h, amount_mean_7d]},
 {view: by_device, features: [amount_count_1h, amount_mean_7d]},
 {view: by_merchant, features: [amount_count_1h, amount_mean_7d]}]}
"""
MODEL = """
{kind: Dataset, name: fraud, service: fraud, label: fraud,
 spine: {view: outcomes, from: 2025-01-01, until: 2025-02-01}}
---
{kind: Training, id: fraud, dataset: fraud, algorithm: gradient_boosting, parameters: {n_estimators: 100},
 model: fraud, alias: champion}
---
{kind: Deployment, name: plain, model: fraud, alias: champion}
"""
DECISIONS = """
kind: Deployment
name: decisions
model: fraud
alias: champion
log_predictions: true
outputs:
  - name: reasons
    rules: [{code: SCORE, when: prediction > 0.5}, {code: VELOCITY, when: by_card__amount_count_1h > 3}]
  - {name: decision, expression: "case when length(reasons) > 0 then 'review' else 'approve' end"}
"""

# A method and a function that serializes its request for a payment.
Operation = tuple[Callable[[bytes], bytes], Callable[[dict[str, Any]], bytes]]


def payments(rows: int, since: pd.Timestamp, length: pd.Timedelta) -> pd.DataFrame:
    """Generated payments, evenly spaced in time."""
    random = np.random.default_rng(rows)
    table = pd.DataFrame(
        {f"{name}_id": random.integers(count, size=rows) for name, count in ENTITIES.items()}
    )
    times = pd.date_range(since, since + length, periods=rows).floor("us")
    return table.assign(amount=random.lognormal(3, 1, rows), event_time=times)


def prepare(node: Node, history: pd.DataFrame, *, has_streams: bool) -> None:
    """Loads the history, and deploys a model that is trained on part of it."""
    stream = "stream: payments," if has_streams else ""
    node.apply("".join(VIEW.format(name=name, stream=stream) for name in ENTITIES) + SERVICE)
    examples = history[::5]
    noise = np.random.default_rng(0).lognormal(0, 1, len(examples))
    with covey.connect(node.api) as client:
        for name in ENTITIES:
            client.push(f"by_{name}", history[[f"{name}_id", "amount", "event_time"]])
        client.push("outcomes", examples.assign(fraud=examples.amount * noise > 150))
    node.apply(MODEL)
    if has_streams:
        node.apply(DECISIONS)
    node.wait_until_idle()


def table(payment: dict[str, Any], *names: str) -> common.Table:
    """One row with these columns, or with all."""

    def value(name: str) -> common.Value:
        if name == "event_time":
            return common.Value(timestamp_micros=payment[name].value // 1_000)
        return (
            common.Value(float64_value=payment[name])
            if name == "amount"
            else common.Value(int64_value=payment[name])
        )

    return common.Table(
        columns=[common.TableColumn(name=name, values=[value(name)]) for name in names or payment]
    )


def push_request(payment: dict[str, Any]) -> bytes:
    """A push of one row to one view."""
    rows = table(payment, "card_id", "amount", "event_time")
    return features.PushRequest(view="by_card", rows=rows, request_id=uuid.uuid4().bytes).SerializeToString()


def predict_request(payment: dict[str, Any]) -> bytes:
    """A prediction without outputs or logging."""
    rows = table(payment, *(name for name in payment if name != "event_time"))
    as_of = [payment["event_time"].value // 1_000]
    return serving.PredictRequest(deployment="plain", rows=rows, as_of_micros=as_of).SerializeToString()


def record_request(payment: dict[str, Any]) -> bytes:
    """A logged decision that also records the payment."""
    request = serving.PredictRequest(deployment="decisions", rows=table(payment), record="payments")
    request.request_id = uuid.uuid4().hex
    return request.SerializeToString()


def latencies(
    operations: dict[str, Operation], events: Iterator[dict[str, Any]], calls: int
) -> dict[str, float]:
    """The p50 of each operation. They alternate in random order, so that all see the same disk and caches."""
    seconds: dict[str, list[float]] = {name: [] for name in operations}
    random = np.random.default_rng(0)
    for _ in range(WARM_UP_CALLS + calls):
        for name in random.permutation(list(operations)).tolist():
            method, serialize = operations[name]
            request = serialize(next(events))
            started = time.perf_counter()
            method(request)
            seconds[name].append(time.perf_counter() - started)
    return {f"{name}_p50_ms": 1e3 * statistics.median(each[WARM_UP_CALLS:]) for name, each in seconds.items()}


def measure(binary: Path, work: Path, scale: float) -> dict[str, float]:
    """Measures one sequential client on a single node, and on the baseline binary if there is one."""
    calls, history = (
        max(100, int(CALLS * scale)),
        payments(max(2_000, int(HISTORY_ROWS * scale)), START, HISTORY),
    )
    binaries = {"score": binary}
    if baseline := os.environ.get("COVEY_BASELINE"):
        binaries["score_baseline"] = Path(baseline)
    with ExitStack() as stack:
        operations: dict[str, Operation] = {}
        nodes = {name: stack.enter_context(Node(each, work / name)) for name, each in binaries.items()}
        for name, node in nodes.items():
            log(f"{name}: loading {len(history)} payments")
            prepare(node, history, has_streams=name == "score")
            channel = stack.enter_context(grpc.insecure_channel(node.api))
            operations[f"{name}_push"] = (channel.unary_unary(PUSH), push_request)
            operations[f"{name}_predict"] = (channel.unary_unary(PREDICT), predict_request)
        operations["score_and_record"] = (operations["score_predict"][0], record_request)
        live = payments((WARM_UP_CALLS + calls) * len(operations), START + HISTORY, pd.Timedelta(days=1))
        results = latencies(operations, iter(live.to_dict("records")), calls)
        with covey.connect(nodes["score"].api) as client:
            logged = len(client.prediction_log("decisions", flush=True))
    if logged != WARM_UP_CALLS + calls:
        raise SystemExit(f"{logged} decisions were logged for {WARM_UP_CALLS + calls} calls")
    results["score_and_record_ratio"] = results["score_and_record_p50_ms"] / results["score_push_p50_ms"]
    for kind in ("push", "predict") if baseline else ():
        before = results[f"score_baseline_{kind}_p50_ms"]
        results[f"score_{kind}_baseline_ratio"] = results[f"score_{kind}_p50_ms"] / before
    return results
