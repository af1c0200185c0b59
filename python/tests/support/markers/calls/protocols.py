"""Requests of Arrow Flight, Feast and the Open Inference Protocol."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any

import pyarrow as pa

from ..marker import LABEL, PII, ROWS, SCHEMA
from ..project import SERVED, micros
from ..request import SENT, Request, Target, arrow_stream, payment
from ..wire import Fields, encoded
from .features import EVENT
from .models import deployment

_FLIGHT = "arrow.flight.protocol.FlightService"
_INFERENCE = "inference.GRPCInferenceService"
_PATH, _COMMAND = 1, 2
_UNSUPPORTED = "Covey does not support it"
_VERSIONED = "v2/models/{model}/versions/1"


def _command(source: str, key: str) -> Callable[[Target], Fields]:
    """The descriptor of a parallel read, a join or scoring."""
    options = {"as_of": "event_time"} if source in ("join", "score") else {}
    return lambda t: {"type": _COMMAND, "cmd": encoded(json.dumps({source: t[key], **options}).encode())}


def _path(t: Target) -> Fields:
    return {"type": _PATH, "path": [t["profiles"]]}


def _ticket(descriptor: Callable[[Target], Fields]) -> Callable[[Target], Any]:
    """The admin's ticket, which must grant nothing to other callers."""

    def plan(t: Target) -> Any:
        return t.root.call(f"{_FLIGHT}/GetFlightInfo", descriptor(t))["endpoint"][0]["ticket"]

    return lambda t: t.prepared(plan)


def _batches(descriptor: Fields, row: dict[str, Any]) -> list[Fields]:
    schema, batch = pa.ipc.MessageReader.open_stream(arrow_stream(**row))
    return [
        {"flight_descriptor": descriptor, "data_header": encoded(schema.metadata.to_pybytes())},
        {"data_header": encoded(batch.metadata.to_pybytes()), "data_body": encoded(batch.body.to_pybytes())},
    ]


def _exchange(source: str, key: str) -> Callable[[Target], list[Fields]]:
    def messages(t: Target) -> list[Fields]:
        descriptor = {"type": _COMMAND, "cmd": _ticket(_command(source, key))(t)["ticket"]}
        return _batches(descriptor, payment(t) | {"event_time": micros(SERVED)})

    return messages


def _feast(t: Target, **selection: object) -> Fields:
    return {"entities": {name: [value] for name, value in payment(t).items()}, **selection}


def _feast_rows(t: Target, field: str) -> Fields:
    row = {"card": "pushed", **SENT, "event_timestamp": SERVED.isoformat()}
    return {field: t["events"], "df": {name: [value] for name, value in row.items()}}


def _row(t: Target, key: str) -> dict[str, Any]:
    return payment(t) if key == "live" else {"card": t.project.card()}


def _infer_grpc(key: str) -> Callable[[Target], Fields]:
    def tensor(name: str, value: str | float) -> Fields:
        if isinstance(value, str):
            kind: Fields = {"datatype": "BYTES", "contents": {"bytes_contents": [encoded(value.encode())]}}
        else:
            kind = {"datatype": "FP64", "contents": {"fp64_contents": [value]}}
        return {"name": name, "shape": [1], **kind}

    return lambda t: {"model_name": t[key], "inputs": [tensor(*each) for each in _row(t, key).items()]}


def _infer_http(key: str) -> Callable[[Target], Fields]:
    def tensor(name: str, value: str | float) -> Fields:
        kind = "BYTES" if isinstance(value, str) else "FP64"
        return {"name": name, "shape": [1], "datatype": kind, "data": [value]}

    return lambda t: {"model": t[key], "inputs": [tensor(*each) for each in _row(t, key).items()]}


def _instances(key: str, method: str) -> Callable[[Target], Fields]:
    return lambda t: {"call": f"{t[key]}:{method}", "instances": [_row(t, key)]}


def _records(key: str) -> Callable[[Target], Fields]:
    return lambda t: {"model": t[key], "dataframe_records": [_row(t, key)]}


def _graded(field: str) -> Callable[[Target], Fields]:
    return lambda t: {field: t["graded"]}


def _spare(field: str) -> Callable[[Target], Fields]:
    return lambda t: {field: t.spare("Serving/ApplyDeployment", deployment)}


def _shared_memory(kind: str) -> list[Request]:
    rpc, path = f"{_INFERENCE}/{kind.title()}SharedMemory", f"v2/{kind}sharedmemory"
    region = {"region": "none"}
    return [
        Request(f"{rpc}Status"),
        Request(f"{rpc}Register", fails=_UNSUPPORTED),
        Request(f"{rpc}Unregister"),
        Request(f"GET {path}/status"),
        Request(f"POST {path}/unregister"),
        Request(f"GET {path}/region/{{region}}/status", region, fails=_UNSUPPORTED),
        Request(f"POST {path}/region/{{region}}/register", region, fails=_UNSUPPORTED),
        Request(f"POST {path}/region/{{region}}/unregister", region),
    ]


READS = [
    Request(f"{_FLIGHT}/ListFlights", shows=[SCHEMA]),
    Request(f"{_FLIGHT}/GetSchema", _path),
    Request(f"{_FLIGHT}/GetSchema", _command("dataset", "dataset"), shows=[SCHEMA]),
    Request(f"{_FLIGHT}/GetFlightInfo", _path),
    Request(f"{_FLIGHT}/GetFlightInfo", _command("view", "profiles")),
    Request(f"{_FLIGHT}/GetFlightInfo", _command("job", "batch"), shows=[SCHEMA]),
    Request(f"{_FLIGHT}/GetFlightInfo", _command("predictions", "live"), shows=[SCHEMA]),
    Request(f"{_FLIGHT}/GetFlightInfo", _command("join", "service"), shows=[SCHEMA]),
    Request(f"{_FLIGHT}/GetFlightInfo", _command("score", "graded"), predicts=True),
    Request(f"{_FLIGHT}/DoGet", _ticket(_path), shows=[ROWS, PII]),
    # The first endpoint has only one shard's rows.
    Request(f"{_FLIGHT}/DoGet", _ticket(_command("view", "payments"))),
    Request(f"{_FLIGHT}/DoGet", _ticket(_command("dataset", "dataset")), shows=[ROWS, PII]),
    Request(f"{_FLIGHT}/DoGet", _ticket(_command("job", "batch")), shows=[ROWS, PII]),
    Request(f"{_FLIGHT}/DoGet", _ticket(_command("predictions", "live")), shows=[ROWS, PII]),
    Request(f"{_FLIGHT}/DoGet", _ticket(_command("predictions", "graded")), shows=[ROWS]),
    Request(f"{_FLIGHT}/DoExchange", _exchange("join", "service"), shows=[ROWS, PII]),
    Request(f"{_FLIGHT}/DoExchange", _exchange("score", "live"), shows=[PII]),
    Request("POST get-online-features", lambda t: _feast(t, feature_service=t["service"]), shows=[ROWS, PII]),
    Request(
        "POST get-online-features",
        lambda t: _feast(t, features=[f"{t['profiles']}:{name}" for name in ("email", "top_salary", "memo")]),
        shows=[ROWS, PII],
    ),
    Request("POST materialize", fails=_UNSUPPORTED),
    Request("POST materialize-incremental", fails=_UNSUPPORTED),
    Request("POST search", fails=_UNSUPPORTED),
    Request("POST retrieve-online-documents", fails=_UNSUPPORTED),
    Request("GET health"),
    Request(f"{_INFERENCE}/ServerLive"),
    Request(f"{_INFERENCE}/ServerReady"),
    Request(f"{_INFERENCE}/ServerMetadata"),
    Request(f"{_INFERENCE}/ModelReady", _graded("name")),
    Request(f"{_INFERENCE}/ModelMetadata", _graded("name"), shows=[LABEL], predicts=True),
    Request(f"{_INFERENCE}/ModelConfig", _graded("name"), predicts=True),
    Request(f"{_INFERENCE}/ModelStatistics", shows=[SCHEMA]),
    Request(f"{_INFERENCE}/ModelStatistics", _graded("name")),
    Request(f"{_INFERENCE}/ModelInfer", _infer_grpc("live"), shows=[PII]),
    Request(f"{_INFERENCE}/ModelInfer", _infer_grpc("graded"), shows=[LABEL], predicts=True),
    Request(f"{_INFERENCE}/ModelStreamInfer", _infer_grpc("live"), shows=[PII]),
    Request(f"{_INFERENCE}/RepositoryIndex", shows=[SCHEMA]),
    Request(f"{_INFERENCE}/TraceSetting", _graded("model_name")),
    Request(f"{_INFERENCE}/LogSettings"),
    *_shared_memory("system"),
    *_shared_memory("cuda"),
    Request("GET v2"),
    Request("GET v2/health/live"),
    Request("GET v2/health/ready"),
    Request("GET v2/models", shows=[SCHEMA]),
    Request("GET v2/models/stats", shows=[SCHEMA]),
    Request("GET v2/models/{model}", _graded("model"), shows=[LABEL], predicts=True),
    Request("GET v2/models/{model}", _graded("model"), path=_VERSIONED, shows=[LABEL], predicts=True),
    Request("GET v2/models/{model}/ready", _graded("model")),
    Request("GET v2/models/{model}/config", _graded("model"), predicts=True),
    Request("GET v2/models/{model}/stats", _graded("model")),
    Request("GET v2/models/{model}/trace/setting", _graded("model")),
    Request("POST v2/models/{model}/infer", _infer_http("live"), shows=[PII]),
    Request("POST v2/models/{model}/infer", _infer_http("live"), path=f"{_VERSIONED}/infer", shows=[PII]),
    Request("POST v2/repository/index", shows=[SCHEMA]),
    Request("GET v2/trace/setting"),
    Request("GET v2/logging"),
    Request("GET v1/models", shows=[SCHEMA]),
    Request("GET v1/models/{call}", _graded("call")),
    Request("POST v1/models/{call}", _instances("live", "predict"), shows=[PII]),
    Request("POST v1/models/{call}", _instances("live", "explain")),
    Request("GET deployments/{model}/ping", _graded("model")),
    Request("POST deployments/{model}/invocations", _records("live"), shows=[PII]),
    Request("POST deployments/{model}/invocations", _records("graded"), shows=[LABEL], predicts=True),
    Request("GET v1/{*path}", {"path": "unknown"}, fails="there is no such path"),
    Request("GET v2/{*path}", {"path": "unknown"}, fails="there is no such path"),
]

WRITES = [
    Request(f"{_FLIGHT}/DoPut", lambda t: _batches({"type": _PATH, "path": [t["events"]]}, EVENT)),
    Request("POST push", lambda t: _feast_rows(t, "push_source_name")),
    Request("POST write-to-online-store", lambda t: _feast_rows(t, "feature_view_name")),
    Request(f"{_INFERENCE}/RepositoryModelLoad", _graded("model_name")),
    Request(f"{_INFERENCE}/RepositoryModelUnload", _spare("model_name")),
    Request("POST v2/repository/models/{model}/load", _graded("model")),
    Request("POST v2/repository/models/{model}/unload", _spare("model")),
]
