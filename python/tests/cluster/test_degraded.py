"""Real nodes that lose their quorum: restarts, staleness, readiness and nodes that must not serve."""

from __future__ import annotations

import json
import socket
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, as_completed
from contextlib import closing, suppress
from dataclasses import replace
from http.client import HTTPConnection
from pathlib import Path
from typing import Any, NamedTuple

import pyarrow as pa
import pytest
from pyarrow import flight
from support.launcher import Cluster, Node, cli, enable_auth, eventually, run, wait_until
from support.lifecycle.checks import Invariant, require
from support.scenarios.risk_model import CAPS, LIVE, SERVICE, deploy_first_version

import covey

pytestmark = pytest.mark.long

READY, LIST_MODELS = "/v2/health/ready", "/covey.v1.Registry/ListModels"
INSTANCES = {"instances": [{"id": 1, "amount": 500.0}]}


class Reply(NamedTuple):
    status: int
    headers: dict[str, str]
    text: str


def send(node: Node, path: str, body: Any = None, headers: dict[str, str] | None = None) -> Reply:
    """Sends an HTTP request. The status is 0 if the node is not listening."""
    method, content = ("GET", None) if body is None else ("POST", json.dumps(body))
    with closing(HTTPConnection(node.endpoint, timeout=60)) as connection:
        try:
            connection.request(method, path, content, {"content-type": "application/json", **(headers or {})})
            response = connection.getresponse()
        except ConnectionError as error:
            return Reply(0, {}, str(error))
        names = {name.lower(): value for name, value in response.getheaders()}
        return Reply(response.status, names, response.read().decode())


def wait_for(node: Node, path: str, expected: tuple[int, str], body: Any = None, token: str = "") -> Reply:
    """Waits for a response with this status and substring."""

    def check() -> Reply:
        reply = send(node, path, body, {"authorization": f"Bearer {token}"} if token else None)
        require(Invariant.OUTCOME, reply.status == expected[0] and expected[1] in reply.text, str(reply))
        return reply

    return eventually(check)


class Proxy:
    """Forwards connections to a node's peer port until it is cut."""

    def __init__(self, node: Node) -> None:
        self._target = int(node.peer_address.rsplit(":", 1)[1])
        self._sockets = [socket.create_server(("127.0.0.1", 0))]
        self.address = f"127.0.0.1:{self._sockets[0].getsockname()[1]}"
        self._acceptor = threading.Thread(target=self._accept, daemon=True)
        self._acceptor.start()

    def is_used(self) -> bool:
        return len(self._sockets) > 1

    def cut(self) -> None:
        self._sockets[0].shutdown(socket.SHUT_RDWR)
        self._acceptor.join()
        for each in self._sockets:
            with closing(each), suppress(OSError):
                each.shutdown(socket.SHUT_RDWR)

    def _accept(self) -> None:
        while True:
            try:
                client, _ = self._sockets[0].accept()
            except OSError:
                return
            try:
                server = socket.create_connection(("127.0.0.1", self._target))
            except OSError:
                client.close()
                continue
            self._sockets += [client, server]
            for pair in (client, server), (server, client):
                threading.Thread(target=self._copy, args=pair, daemon=True).start()

    @staticmethod
    def _copy(source: socket.socket, destination: socket.socket) -> None:
        with suppress(OSError):
            while data := source.recv(1 << 16):
                destination.sendall(data)


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    with Cluster(tmp_path, nodes=3, replication_factor=3) as cluster:
        cluster.wait_until_replicated()
        yield cluster


def check_flight(survivor: Node, token: str, expected: list[float]) -> None:
    """Without a quorum, joins and scoring work if they allow stale state, and other calls are rejected."""
    headers = [(b"authorization", f"Bearer {token}".encode())]
    strict = flight.FlightCallOptions(headers=headers, timeout=20)
    options = flight.FlightCallOptions(headers=[*headers, (b"covey-allow-stale", b"true")], timeout=20)
    rows = pa.table({"id": [1], "amount": [500.0], "at": pa.array([1767225600], pa.timestamp("s", "UTC"))})
    with flight.connect(f"grpc://{survivor.endpoint}") as node:

        def plan(**command: str) -> Any:
            return node.get_flight_info(flight.FlightDescriptor.for_command(json.dumps(command)), options)

        def exchange(info: Any, table: pa.Table) -> pa.Table:
            descriptor = flight.FlightDescriptor.for_command(info.endpoints[0].ticket.ticket)
            writer, reader = node.do_exchange(descriptor, options)
            with writer:
                writer.begin(table.schema)
                writer.write_table(table)
                writer.done_writing()
                return reader.read_all()

        scores = exchange(plan(score="risk"), rows.drop_columns("at"))
        assert scores["prediction"].to_pylist() == pytest.approx(expected)
        joined = exchange(plan(join=SERVICE.name, as_of="at"), rows)
        assert CAPS.cap[1] in joined.to_pylist()[0].values()
        for command in '{"view": "cards"}', '{"score": "risk"}':
            with pytest.raises(flight.FlightUnavailableError, match="needs a quorum"):
                node.get_flight_info(flight.FlightDescriptor.for_command(command), strict)
        info = node.get_flight_info(flight.FlightDescriptor.for_path("cards"), options)
        with pytest.raises(flight.FlightUnavailableError, match="needs a quorum"):
            node.do_get(info.endpoints[0].ticket, strict).read_all()


def test_a_survivor_restarts_and_serves_with_its_staleness(cluster: Cluster) -> None:
    survivor, client = cluster.nodes[0], cluster.client
    deploy_first_version(client)
    strict = replace(LIVE, name="strict", replicas=3, max_staleness="2s")
    with pytest.raises(covey.InvalidError, match=r"max_staleness is invalid: 1000 ms .*staleness none"):
        client.apply(replace(strict, max_staleness="1s"))
    client.apply(strict, replace(strict, name="safe", fallback=covey.Fallback(value=0.125)))
    for name in "risk", "strict", "safe":
        cluster.cli("deploy", name, "--replicas=3")
    cluster.cli("deploy", "risk", "--max-staleness=2s")
    cluster.cli("deploy", "risk", "--max-staleness=none")
    token = enable_auth(survivor.endpoint, admin="admin")["admin"]
    admin = {"authorization": f"Bearer {token}"}
    healthy = wait_for(survivor, "/v1/models/strict:predict", (200, "predictions"), INSTANCES, token)

    for node in cluster.nodes[1:]:
        node.kill()
    lost_at = time.monotonic()
    wait_for(survivor, READY, (200, "no_quorum"))
    survivor.stop()
    survivor.start()
    wait_for(survivor, READY, (200, "no_quorum"))

    outage_ms = 1_000 * (time.monotonic() - lost_at)
    reply = wait_for(survivor, "/v1/models/risk:predict", (200, "predictions"), INSTANCES, token)
    assert json.loads(reply.text)["predictions"] == json.loads(healthy.text)["predictions"]
    assert reply.headers["covey-degraded"] == "no_quorum"
    assert int(reply.headers["covey-staleness-ms"]) >= outage_ms
    assert send(survivor, "/v1/models/risk:predict", INSTANCES).status == 401
    assert "covey-fallback" not in reply.headers
    for value in "true", "True", "1":
        probe = send(survivor, f"{READY}?writes={value}")
        body = json.loads(probe.text)
        assert (probe.status, body["live"], body["ready"]) == (400, True, False)
    check_flight(survivor, token, json.loads(healthy.text)["predictions"])

    wait_for(survivor, "/v1/models/strict:predict", (503, "max_staleness"), INSTANCES, token)
    fallback = wait_for(survivor, "/v1/models/safe:predict", (200, "predictions"), INSTANCES, token)
    assert json.loads(fallback.text)["predictions"] == [0.125]
    assert fallback.headers["covey-fallback"] == "true"
    row = ["--row", "id=1", "amount=5", f"--token={token}"]
    printed = run("predict", "safe", *row, "--output=json", on=survivor.endpoint)
    assert json.loads(printed.stdout)[0]["is_fallback"] is True
    assert "fallback prediction from a constant" in printed.stderr

    assert send(survivor, LIST_MODELS, {}, {**admin, "connect-timeout-ms": "200"}).status == 504
    models = send(survivor, LIST_MODELS, {}, {**admin, "covey-allow-stale": "true"})
    assert "risk" in models.text
    assert int(models.headers["covey-staleness-ms"]) >= outage_ms

    def predicts(consistency: str) -> bool:
        options = ["--timeout=1s", f"--consistency={consistency}"]
        return run("predict", "risk", *row, *options, on=survivor.endpoint, code=None).returncode == 0

    eventually(lambda: require(Invariant.OUTCOME, predicts("local"), "no local prediction"))
    assert not predicts("linearizable")
    assert not predicts("at-least=1:1000000,2:1000000")

    cluster.nodes[1].start()
    wait_for(survivor, f"{READY}?writes=true", (200, ""))
    wait_for(survivor, "/v1/models/strict:predict", (200, "predictions"), INSTANCES, token)


def test_predictions_that_wait_for_a_quorum_leave_room_for_the_others(cluster: Cluster) -> None:
    survivor, path = cluster.nodes[0], "/v1/models/risk:predict"
    deploy_first_version(cluster.client)
    cluster.client.apply(replace(LIVE, replicas=3, queue_limit=2))
    wait_until(lambda: cli(survivor.endpoint, "deploy", "list")[0]["ready"] == 3)
    healthy = wait_for(survivor, path, (200, "predictions"), INSTANCES)
    for node in cluster.nodes[1:]:
        node.kill()
    wait_for(survivor, READY, (200, "no_quorum"))

    values = {"id": {"int64Value": 1}, "amount": {"float64Value": 500}}
    rows = {"columns": [{"name": name, "values": [value]} for name, value in values.items()]}
    body = {"deployment": "risk", "rows": rows, "consistency": {"linearizable": {}}}
    with ThreadPoolExecutor(3) as pool:
        waiting = [pool.submit(send, survivor, "/covey.v1.Serving/Predict", body) for _ in range(3)]
        excess = next(as_completed(waiting)).result()
        plain = send(survivor, path, INSTANCES)
        still_waiting = sum(not it.done() for it in waiting)
        survivor.kill()
    assert (excess.status, still_waiting) == (429, 2), excess
    assert plain.status == 200, plain
    assert json.loads(plain.text)["predictions"] == json.loads(healthy.text)["predictions"]


def test_isolated_and_fenced_nodes_are_not_ready(cluster: Cluster) -> None:
    first, second, third = cluster.nodes
    proxy = Proxy(third)
    third.stop()
    third.start(f"--peer-advertise={proxy.address}")
    wait_for(third, f"{READY}?writes=true", (200, ""))
    eventually(lambda: require(Invariant.OUTCOME, proxy.is_used(), "no peer has connected"))
    cluster.cli("group", "transfer-leader", "g0", f"--to={cluster.name(first)}")
    proxy.cut()
    assert wait_for(third, READY, (400, "isolated")).headers["covey-degraded"] == "isolated"
    assert send(first, READY).status == 200

    third.kill()
    cluster.cli("mirror", "fence")
    wait_for(first, READY, (200, "fenced"))
    second.kill()
    first.stop()
    first.start()
    wait_for(first, LIST_MODELS, (503, "fenced"), {})
    assert send(first, READY).status == 400
