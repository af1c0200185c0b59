"""Every command of the manual is typed as it stands, or is named here with the reason why it is not."""

from __future__ import annotations

import re
import shutil

import environments
import lightgbm
import numpy as np
import pandas as pd
from manual import ROOT, Reader, block, commands
from test_guides import TESTED_PAGES

TOUR, WEB_UI = "docs/getting-started/three-node-cluster.md", "docs/operations/web-ui.md"
ROLLOUTS, VECTORS = "docs/guides/rollouts.md", "docs/guides/vector-search.md"
EXTERNAL_MODELS = "docs/guides/external-models.md"
OPERATIONS = [
    "docs/operations/backup-restore.md",
    "docs/operations/bootstrap.md",
    "docs/operations/disaster-recovery.md",
    "docs/operations/high-availability.md",
    "docs/operations/monitoring.md",
    "docs/operations/replica-verification.md",
    "docs/operations/scaling.md",
    "docs/operations/upgrades.md",
]
NOT_TYPED = {
    r"^(systemctl|sysctl) ": "it changes the machine",
    r"^docker |--image ": "it needs containers: `make containers` and `node/tests/clients`",
    r"^(for pod|helm|kubectl) ": "it needs Kubernetes: `test_deploy.py` does what can be done without",
    r"^(make|pip|export PATH=|covey bench)": "it builds or measures",
    r" \.\.\.|/etc/covey": "it is a part of a command",
    r"^covey (cert|login|auth|token create root)|10\.0\.0\.[12]": "`node/tests/access` types it",
    r"flight.delay": "it needs the cluster that `covey demo --keep` leaves after minutes",
}
TRITON = "tritonclient[grpc]==2.73.0"
ETA = """---
kind: FeatureService
name: eta
request: [{name: distance, type: float64}, {name: city, type: string}]
"""
# A model that multiplies its first input by its weight.
SERVER = """
import concurrent.futures, sys, grpc, numpy
from tritonclient.grpc import service_pb2 as messages, service_pb2_grpc as services

class Model(services.GRPCInferenceServiceServicer):
    def ModelReady(self, request, context):
        return messages.ModelReadyResponse(ready=True)

    def ModelInfer(self, request, context):
        answer = numpy.frombuffer(request.raw_input_contents[0]) * float(open("weights.bin").read())
        output = {"name": "eta", "datatype": "FP64", "shape": [len(answer)]}
        return messages.ModelInferResponse(outputs=[output], raw_output_contents=[answer.tobytes()])

server = grpc.server(concurrent.futures.ThreadPoolExecutor())
services.add_GRPCInferenceServiceServicer_to_server(Model(), server)
server.add_insecure_port(f"127.0.0.1:{sys.argv[1]}")
server.start()
server.wait_for_termination()
"""


def typed(page: str) -> list[str]:
    """The commands of a page that a test has to type."""
    return [each for each in commands(page) if not any(re.search(other, each) for other in NOT_TYPED)]


class Page:
    """The commands of one or more pages that have not run yet."""

    def __init__(self, reader: Reader, *pages: str) -> None:
        self.reader, self.left = reader, [command for page in pages for command in typed(page)]

    def take(self, prefix: str) -> str:
        """The next command that begins with this."""
        command = next(each for each in self.left if each.removeprefix("covey ").startswith(prefix))
        self.left.remove(command)
        return command

    def type(self, *prefixes: str) -> str:
        """Runs the next command matching each prefix. Returns the last command's output."""
        printed = [self.reader.type(self.take(prefix)) for prefix in prefixes]
        return printed[-1]


def start(reader: Reader, number: int, more: str) -> None:
    """Starts the node with this number, from 1 on."""
    api, peer = (f"127.0.0.1:74{number - 1}{port}" for port in (0, 1))
    reader.type(f"covey start --api-listen {api} --peer-listen {peer} {more} &")


def write_flights(reader: Reader) -> None:
    """The files of the tour: delays that last for hours, flights that follow them, and a model."""
    times = pd.date_range("2013-01-01", "2013-07-02", freq="2h", tz="UTC")
    delays = 20 * np.sin(np.arange(len(times)) / 9) + 10
    rows = pd.DataFrame({"origin": "JFK", "event_time": times, "dep_delay": delays})
    rows.to_csv(reader.folder / "rows.csv", index=False)
    late = delays + np.random.default_rng(1).normal(0, 5, len(times)) > 15
    flights = rows.assign(flight_id=rows.index.astype(str), late=late, event_time=times + pd.Timedelta("1h"))
    flights.drop(columns="dep_delay").to_csv(reader.folder / "outcomes.csv", index=False)
    inputs = pd.DataFrame({"origin_departures__dep_delay_mean_3h": delays})
    model = lightgbm.train({"objective": "binary", "verbose": -1}, lightgbm.Dataset(inputs, late), 5)
    model.save_model(reader.folder / "model.txt")
    reader.write("definitions.yaml", block(TOUR, "yaml", "kind: Entity"))


def test_every_page_with_commands_has_its_test() -> None:
    pages = {str(page.relative_to(ROOT)) for page in (ROOT / "docs").rglob("*.md")}
    with_commands = {page for page in pages - TESTED_PAGES if typed(page)}
    assert with_commands == {TOUR, *OPERATIONS, ROLLOUTS, VECTORS, EXTERNAL_MODELS, WEB_UI}


def test_the_tour_and_a_client_of_triton_after_it(reader: Reader) -> None:
    write_flights(reader)
    printed = {each: reader.type(each, code=int("--survive" in each)) for each in typed(TOUR)}
    assert "`eu`" in printed["covey namespace set default --home eu --survive zone"]
    assert "dep_delay_mean_3h" in printed["covey predict boosted --row origin=JFK --explain"]
    assert pd.read_parquet(reader.folder / "scores.parquet")["prediction"].between(0, 1).all()
    snippet = block("docs/integrations/triton-kserve.md", "python", "triton")
    reader.write("ask.py", reader.here(snippet) + "print(answer.as_numpy('prediction').shape)")
    assert reader.type(f"{environments.kept('triton', [TRITON])} ask.py") == "(2,)\n"


def test_rollouts_by_hand_vectors_programs_as_models_and_a_token_for_the_page(reader: Reader) -> None:
    # The `python3` that the node finds has the model's dependencies.
    reader.environment["PATH"] = (
        f"{environments.kept('triton', [TRITON]).parent}:{reader.environment['PATH']}"
    )
    start(reader, 1, "--data-dir n1 --init manual --allow-external-models")
    write_flights(reader)
    importing = "covey model import fraud --file model.txt --alias champion"
    reader.type(importing)
    reader.write("fraud.yaml", block(ROLLOUTS, "yaml", "kind: Deployment"))
    reader.type("covey apply -f fraud.yaml")
    reader.until("covey deploy show fraud", "ready")
    reader.type(importing)
    reader.until("covey rollout status fraud", "all nodes have loaded it")
    for command in typed(ROLLOUTS):
        reader.type(command)

    page = Page(reader, VECTORS, EXTERNAL_MODELS)
    reader.write("items.yaml", block(VECTORS, "yaml", "vector(384)") + ETA)
    reader.type("covey apply -f items.yaml")
    vectors = list(np.random.default_rng(1).random((50, 384), np.float32))
    items = {"item_id": range(50), "embedding": vectors, "categories": [["a"]] * 50}
    pd.DataFrame(items).assign(event_time=pd.Timestamp.now("UTC")).to_parquet(reader.folder / "items.parquet")
    assert len(page.type("feature push", "feature nearest").splitlines()) > 20
    reader.write("server.py", SERVER)
    reader.write("weights.bin", "3")
    page.type("model import")
    reader.type("covey deploy eta --model eta --alias champion")
    assert reader.json("covey predict eta --row distance=5 city=Bern")[0]["prediction"] == 15
    assert not page.left
    for command in typed(WEB_UI):
        assert "covey_" in reader.type(command)


def test_operations_from_three_nodes_to_three_regions_and_back_to_one_node(reader: Reader) -> None:
    page = Page(reader, *OPERATIONS)
    page.type("init")
    shutil.rmtree(reader.folder / "var")
    reader.type("covey init --data-dir n1 --name fraud --groups 4")
    start(reader, 1, "--data-dir n1 --region eu --zone a")

    def join(number: int, region: str, zone: str) -> None:
        start(reader, number, f"--data-dir n{number} --region {region} --zone {zone} --join 127.0.0.1:7400")
        reader.type(f"covey node wait n{number}")

    join(2, "eu", "b")
    join(3, "eu", "c")
    page.type("status", "verify", "verify --group", "upgrade status", "upgrade finalize")
    page.type("node drain", "node wait", "node undrain", "status")
    page.type("openssl", "backup create", "backup verify")

    reader.write("added", "")
    reader.type(f"{page.take('node add')} >> added 2>&1 &")
    reader.until("cat added", "covey start")
    join(4, "eu", "d")
    reader.until("cat added", "node n4 takes part")
    for absent in {"n1", "n2", "n3"} - set(reader.json("covey group show g3")["voters"]):
        reader.type(f"covey group move g3 --from n4 --to {absent}")
    page.type("group list", "group show", "group move", "group transfer-leader")
    page.type("rebalance --dry-run", "rebalance", "node decommission", "node remove")

    for number, location in enumerate([("us", "a"), ("us", "b"), ("ap", "a")], 5):
        join(number, *location)
    page.type("replication-factor 5", "replication-factor 3")
    assert "region" in page.type("namespace create", "namespace set", "namespace show")

    reader.type(page.take("mirror follow"))
    status = page.take("mirror status")
    reader.until(f"{status} --output json | tr -d ' ' || true", '"as_of":"20')
    reader.kill(-1)
    assert "complete" in page.type("mirror promote")
    page.type("mirror fence")

    reader.stop()
    page.type("restore")
    start(reader, 1, "--data-dir /var/lib/covey")
    reader.until("covey status", "fraud")
    reader.stop()
    page.type("recover", "cp ", "recover")
    assert not page.left
