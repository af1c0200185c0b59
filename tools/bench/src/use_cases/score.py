"""One call that scores a payment and records it for three entities, compared with a single-row push.

Also compares loading a stored stream that has three derived views with loading three separate views.
"""

from __future__ import annotations

import json
import os
import statistics
import time
import uuid
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from enum import Enum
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
LOAD_ROUNDS = 3
START = pd.Timestamp("2025-01-01", tz="UTC")
HISTORY = pd.Timedelta(days=30)
PUSH, PREDICT = "/covey.v1.Features/Push", "/covey.v1.Serving/Predict"

VIEW = """
{{kind: Entity, name: {name}, join_keys: [{{name: {name}_id, type: int64}}]}}
---
{{kind: FeatureView, name: by_{name}, entity: {name}, {options}
 columns: [{id_column} {{name: amount, type: float64}}],
 aggregates: [{{column: amount, function: count, window: 1h}},
  {{column: amount, function: mean, window: 7d}}]}}
---"""
STORED_STREAM = """
{kind: Entity, name: payment, join_keys: [{name: payment_id, type: int64}]}
---
{kind: FeatureView, name: payments, entity: payment, stream: payments, event_key: [payment_id], columns: [
 {name: card_id, type: int64}, {name: device_id, type: int64}, {name: merchant_id, type: int64},
 {name: amount, type: float64}]}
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


class Layout(Enum):
    """How the three views receive payments. The value has their YAML options."""

    SEPARATE = ""
    SEPARATE_WITH_IDS = "event_key: [payment_id],"
    STREAM = "stream: payments,"
    STORED_STREAM = "stream: payments, event_key: [payment_id],"

    @property
    def has_ids(self) -> bool:
        """Whether the views identify a payment by its `payment_id`."""
        return self in (Layout.SEPARATE_WITH_IDS, Layout.STORED_STREAM)

    def definitions(self) -> str:
        """The entities, the views and the service."""
        id_column = "{name: payment_id, type: int64}," if self.has_ids else ""
        views = "".join(VIEW.format(name=name, options=self.value, id_column=id_column) for name in ENTITIES)
        return (STORED_STREAM if self is Layout.STORED_STREAM else "") + views + SERVICE

    def pushes(self, history: pd.DataFrame) -> dict[str, pd.DataFrame]:
        """The tables that load these payments, by the view to push them to."""
        if self is Layout.STORED_STREAM:
            return {"payments": history}
        ids = ["payment_id"] if self.has_ids else []
        return {f"by_{name}": history[[f"{name}_id", *ids, "amount", "event_time"]] for name in ENTITIES}


def payments(rows: int, since: pd.Timestamp, length: pd.Timedelta, first_id: int = 0) -> pd.DataFrame:
    """Generated payments, evenly spaced in time."""
    random = np.random.default_rng(rows)
    table = pd.DataFrame(
        {f"{name}_id": random.integers(count, size=rows) for name, count in ENTITIES.items()}
    )
    times = pd.date_range(since, since + length, periods=rows).floor("us")
    ids = first_id + np.arange(rows)
    return table.assign(amount=random.lognormal(3, 1, rows), event_time=times, payment_id=ids)


def prepare(node: Node, history: pd.DataFrame, layout: Layout) -> None:
    """Loads the history, and deploys a model that is trained on part of it."""
    node.apply(layout.definitions())
    examples = history[::5].drop(columns="payment_id")
    noise = np.random.default_rng(0).lognormal(0, 1, len(examples))
    with covey.connect(node.api) as client:
        for view, rows in layout.pushes(history).items():
            client.push(view, rows)
        client.push("outcomes", examples.assign(fraud=examples.amount * noise > 150))
    node.apply(MODEL)
    if layout is not Layout.SEPARATE:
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
    rows = table(payment, *(name for name in payment if name not in ("event_time", "payment_id")))
    as_of = [payment["event_time"].value // 1_000]
    return serving.PredictRequest(deployment="plain", rows=rows, as_of_micros=as_of).SerializeToString()


def record_request(payment: dict[str, Any]) -> bytes:
    """A logged decision that also records the payment."""
    request = serving.PredictRequest(deployment="decisions", rows=table(payment), record="payments")
    request.request_id = uuid.uuid4().hex
    return request.SerializeToString()


def record_without_id_request(payment: dict[str, Any]) -> bytes:
    """The same for views without an event key."""
    return record_request({name: value for name, value in payment.items() if name != "payment_id"})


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


def check_rows(node: Node, expected: int) -> None:
    """Exits unless each of the three views has this many rows."""
    for name in ENTITIES:
        (row,) = json.loads(node.command("sql", f"select count(*) as stored from history.by_{name}"))
        if row["stored"] != expected:
            raise SystemExit(f"view `by_{name}` has {row['stored']} rows for {expected} payments")


def measure_scoring(binary: Path, work: Path, history: pd.DataFrame, calls: int) -> dict[str, float]:
    """Measures one sequential client on a node for each kind of stream, and on the baseline binary if any."""
    setups = {"score": (binary, Layout.STREAM), "score_stored": (binary, Layout.STORED_STREAM)}
    if baseline := os.environ.get("COVEY_BASELINE"):
        setups["score_baseline"] = (Path(baseline), Layout.SEPARATE)
    recorded = WARM_UP_CALLS + calls
    with ExitStack() as stack:
        operations: dict[str, Operation] = {}
        nodes = {name: stack.enter_context(Node(each, work / name)) for name, (each, _) in setups.items()}
        for name, (_, layout) in setups.items():
            log(f"{name}: loading {len(history)} payments")
            prepare(nodes[name], history, layout)
            channel = stack.enter_context(grpc.insecure_channel(nodes[name].api))
            if layout is Layout.STORED_STREAM:
                operations["score_and_record_stored"] = (channel.unary_unary(PREDICT), record_request)
            else:
                operations[f"{name}_push"] = (channel.unary_unary(PUSH), push_request)
                operations[f"{name}_predict"] = (channel.unary_unary(PREDICT), predict_request)
        operations["score_and_record"] = (operations["score_predict"][0], record_without_id_request)
        live = payments(recorded * len(operations), START + HISTORY, pd.Timedelta(days=1), len(history))
        results = latencies(operations, iter(live.to_dict("records")), calls)
        check_rows(nodes["score_stored"], len(history) + recorded)
        for name in ("score", "score_stored"):
            with covey.connect(nodes[name].api) as client:
                logged = len(client.prediction_log("decisions", flush=True))
            if logged != recorded:
                raise SystemExit(f"{name}: {logged} decisions were logged for {recorded} calls")
    for name in ("score_and_record", "score_and_record_stored"):
        results[f"{name}_ratio"] = results[f"{name}_p50_ms"] / results["score_push_p50_ms"]
    for kind in ("push", "predict") if baseline else ():
        before = results[f"score_baseline_{kind}_p50_ms"]
        results[f"score_{kind}_baseline_ratio"] = results[f"score_{kind}_p50_ms"] / before
    return results


def load_seconds(binary: Path, directory: Path, history: pd.DataFrame, layout: Layout) -> float:
    """The time until the three views of an empty node have these payments."""
    pushes = layout.pushes(history)
    with Node(binary, directory) as node, covey.connect(node.api) as client:
        node.apply(layout.definitions())
        node.wait_until_idle()
        started = time.perf_counter()
        for view, rows in pushes.items():
            client.push(view, rows)
        seconds = time.perf_counter() - started
        check_rows(node, len(history))
    return seconds


def measure_loading(binary: Path, work: Path, history: pd.DataFrame) -> dict[str, float]:
    """Compares one push to a stored stream with a push to each of three views, in alternating rounds."""
    setups = {
        "stream_load_stored": (binary, Layout.STORED_STREAM),
        "stream_load_separate": (binary, Layout.SEPARATE_WITH_IDS),
    }
    if baseline := os.environ.get("COVEY_BASELINE"):
        setups["stream_load_baseline"] = (Path(baseline), Layout.SEPARATE_WITH_IDS)
    seconds: dict[str, list[float]] = {name: [] for name in setups}
    for _ in range(LOAD_ROUNDS):
        for name, (each, layout) in setups.items():
            seconds[name].append(load_seconds(each, work / name, history, layout))
            log(f"{name}: loaded {len(history)} payments in {seconds[name][-1]:.2f} s")
    results = {f"{name}_seconds": statistics.median(each) for name, each in seconds.items()}
    ratio = results["stream_load_stored_seconds"] / results["stream_load_separate_seconds"]
    return {**results, "stream_load_ratio": ratio}


def measure(binary: Path, work: Path, scale: float) -> dict[str, float]:
    """Measures scoring, and then loading."""
    history = payments(max(2_000, int(HISTORY_ROWS * scale)), START, HISTORY)
    scoring = measure_scoring(binary, work, history, max(100, int(CALLS * scale)))
    return {**scoring, **measure_loading(binary, work, history)}
