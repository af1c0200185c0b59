"""Permitted work through Arrow Flight, the Open Inference Protocol, Feast and MLflow."""

from __future__ import annotations

import json
from collections.abc import Collection

import pyarrow as pa

from support.markers.wire import Fields, encoded

from .. import tasks
from ..actor import Actor
from ..data import CARDS, Rows, day, requests
from ..messages import stream
from ..roles import ALL, APPLICATIONS, ENGINEERS, NONE, SCIENTISTS, VIEWERS

INFERENCE = "inference.GRPCInferenceService"
_FLIGHT = "arrow.flight.protocol.FlightService"
_PATH, _COMMAND = 1, 2


def _batches(descriptor: Fields, rows: Rows) -> list[Fields]:
    schema, batch = pa.ipc.MessageReader.open_stream(stream(rows))
    return [
        {"flight_descriptor": descriptor, "data_header": encoded(schema.metadata.to_pybytes())},
        {"data_header": encoded(batch.metadata.to_pybytes()), "data_body": encoded(batch.body.to_pybytes())},
    ]


def read_flight(a: Actor, by: Collection[str], **command: str) -> None:
    """Reads, joins or scores. A member that gets no ticket tries the admin's."""
    descriptor = {"type": _COMMAND, "cmd": encoded(json.dumps(command).encode())}
    a.call(f"{_FLIGHT}/GetSchema", by, **descriptor)
    route = f"{_FLIGHT}/GetFlightInfo"
    for endpoint in (a.call(route, by, **descriptor) or a.root.call(route, descriptor)).get("endpoint", []):
        if "as_of" in command:
            rows = [row | {"event_time": day(20)} for row in requests()]
            ticket = {"type": _COMMAND, "cmd": endpoint["ticket"]["ticket"]}
            a.stream(f"{_FLIGHT}/DoExchange", by, _batches(ticket, rows))
        else:
            a.call(f"{_FLIGHT}/DoGet", by, **endpoint["ticket"])


def use_flight(a: Actor) -> None:
    a.call(f"{_FLIGHT}/ListFlights", VIEWERS)
    read_flight(a, SCIENTISTS, view="risk.cards")
    read_flight(a, SCIENTISTS, dataset=a["amounts"])
    read_flight(a, SCIENTISTS, job=a["scored"])
    read_flight(a, SCIENTISTS, predictions=a["live"])
    read_flight(a, APPLICATIONS, join=a["spend"], as_of="event_time")
    read_flight(a, APPLICATIONS, score=a["live"], as_of="event_time")
    rows = [row | {"event_time": day(3)} for row in requests()]
    a.stream(f"{_FLIGHT}/DoPut", ENGINEERS, _batches({"type": _PATH, "path": [a["events"]]}, rows))


def use_inference(a: Actor) -> None:
    name, shape = a["linear"], [len(CARDS)]
    keys = {"name": "card", "shape": shape, "datatype": "BYTES"}
    pages, ones = {"name": "pages", "shape": shape, "datatype": "FP64"}, [1.0] * len(CARDS)
    inputs = [
        {**keys, "contents": {"bytes_contents": [encoded(card.encode()) for card in CARDS]}},
        {**pages, "contents": {"fp64_contents": ones}},
    ]
    for method in ("ModelInfer", "ModelStreamInfer"):
        a.call(f"{INFERENCE}/{method}", APPLICATIONS, model_name=name, inputs=inputs)
    tensors = [{**keys, "data": CARDS}, {**pages, "data": ones}]
    a.call("POST v2/models/{model}/infer", APPLICATIONS, model=name, inputs=tensors)
    for method in ("predict", "explain"):
        a.call("POST v1/models/{call}", APPLICATIONS, call=f"{name}:{method}", instances=requests())
    a.call("POST deployments/{model}/invocations", APPLICATIONS, model=name, dataframe_records=requests())
    for method in ("ModelReady", "ModelMetadata", "ModelConfig", "ModelStatistics"):
        a.call(f"{INFERENCE}/{method}", VIEWERS, name=name)
    for method in ("ServerLive", "ServerReady", "ServerMetadata", "TraceSetting", "LogSettings"):
        a.call(f"{INFERENCE}/{method}", ALL)
    for kind in ("System", "Cuda"):
        # Registration is not supported.
        for method, by in [("Status", ALL), ("Register", NONE), ("Unregister", ALL)]:
            a.call(f"{INFERENCE}/{kind}SharedMemory{method}", by)
    if a.call(f"{INFERENCE}/RepositoryModelLoad", ENGINEERS, model_name=a["searched"]) is not None:
        tasks.wait_for_replica(a, a["searched"])
    a.call(f"{INFERENCE}/RepositoryModelUnload", ENGINEERS, model_name=a["searched"])


def use_feast_and_mlflow(a: Actor) -> None:
    a.call("POST get-online-features", APPLICATIONS, feature_service=a["stored"], entities={"card": CARDS})
    features = [f"risk.cards:{name}" for name in ("age", "email", "top", "rich")]
    a.call("POST get-online-features", SCIENTISTS, features=features, entities={"card": CARDS})
    a.call("GET api/2.0/mlflow/model-versions/get", VIEWERS, name=a["linear"], version=2)
    file = a.root.call("Registry/GetVersion", {"model": a["linear"], "number": 2})["spec"]["artifacts"][0]
    a.call("GET model-versions/get-artifact", SCIENTISTS, name=a["linear"], version=2, path=file["name"])
