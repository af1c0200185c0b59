"""Every documented command runs as written, or is listed here with a reason for skipping it."""

from __future__ import annotations

import re
import shutil
from collections import Counter
from collections.abc import Iterable

import numpy as np
import pandas as pd
import pytest
from support import environments
from support.guide_pages import (
    QUICKSTART,
    TESTED_PAGES,
    documented_output,
    files,
    run_page,
    run_step,
    start_node,
)
from support.lake_tables import python as lake_python
from support.launcher import start_in
from support.manual import ROOT, Shell, block, commands
from support.scenarios.flight_tutorial import WEB_UI, write_flights
from support.topics.broker import Broker, Topic
from support.topics.log import Partition, Record

import covey

ROLLOUTS, VECTORS = "docs/guides/rollouts.md", "docs/guides/vectors.md#vector-search"
EXTERNAL_MODELS = "docs/guides/import-models.md#external-models"
DELTA, ICEBERG = (
    "docs/guides/delta-and-iceberg.md#follow-mode",
    "docs/guides/delta-and-iceberg.md#iceberg-tables",
)
KAFKA, EMBEDDINGS = "docs/guides/ingest-kafka.md", "docs/guides/vectors.md#text-embeddings"
OPERATIONS = [
    "docs/operations/backup.md",
    "docs/operations/restore.md",
    "docs/operations/deploy.md",
    "docs/operations/quorum-loss.md",
    "docs/operations/high-availability.md",
    "docs/operations/monitoring.md",
    "docs/operations/troubleshooting.md",
    "docs/operations/scaling.md#add-a-node",
    "docs/operations/scaling.md#remove-a-node",
    "docs/operations/scaling.md#replication-factor",
    "docs/operations/scaling.md#manual-placement",
    "docs/operations/sizing.md#group-size",
    "docs/operations/upgrades.md",
]
SKIPPED = {
    r"^(systemctl|sysctl) ": "it changes the machine",
    r"^covey backup schedule ": "`test_scheduled_backups.py` runs it",
    r"^covey recover groups|--catalog-only": "`test_recovery.py` runs it",
    r"^covey group skip": "`test_skip_entry.py` runs it",
    r"^covey reclaim|^covey restore .* --only ": "`test_partial_restore.py` runs it",
    r"^docker |--image ": "it needs containers: `make containers` and `node/tests/clients`",
    r"^(for pod|helm|kubectl) ": "it needs Kubernetes: see `make kubernetes-test`",
    r"^(make|pip|export PATH=|covey bench)": "it builds or measures",
    r" \.\.\.|/etc/covey": "it is a part of a command",
    r"^covey (cert|login|auth|token create root)|10\.0\.0\.[12]": "`node/tests/access` runs it",
    r"flight.delay": "it needs the cluster that `covey demo --keep` leaves after minutes",
}
TRITON = "tritonclient[grpc]==2.73.0"
ICEBERG_TABLE = """
import os, pyarrow
from pyiceberg.catalog.sql import SqlCatalog

catalog = SqlCatalog("lake", uri="sqlite:///catalog.db", warehouse=f"file://{os.getcwd()}/warehouse")
catalog.create_namespace("shop")
rows = {"card_id": ["c1", "c2"], "event_time": ["2026-01-05T10:00:00Z"] * 2, "amount": [5.0, 7.0]}
catalog.create_table("shop.payments", pyarrow.table(rows).schema).append(pyarrow.table(rows))
"""


def runnable_commands(page: str) -> list[str]:
    """Returns the page's commands that are not skipped."""
    return [each for each in commands(page) if not any(re.search(pattern, each) for pattern in SKIPPED)]


class PendingCommands:
    """The commands of one or more pages that have not run yet."""

    def __init__(self, shell: Shell, *pages: str) -> None:
        self.shell, self.remaining = shell, [command for page in pages for command in runnable_commands(page)]

    def take(self, prefix: str) -> str:
        """Removes and returns the next command with this prefix."""
        command = next(each for each in self.remaining if each.removeprefix("covey ").startswith(prefix))
        self.remaining.remove(command)
        return command

    def run(self, *prefixes: str) -> str:
        """Runs the next command matching each prefix. Returns the last command's output."""
        output = [self.shell.run(self.take(prefix)) for prefix in prefixes]
        return output[-1]


def test_every_page_with_commands_has_its_test() -> None:
    guides = {ROLLOUTS, VECTORS, EXTERNAL_MODELS, DELTA, ICEBERG, KAFKA, EMBEDDINGS}
    guides.add("docs/guides/databases.md#ingesting-from-a-database")  # In `test_sql_source.py`.
    tested_here = {*OPERATIONS, *guides, WEB_UI}
    assert [page for page in tested_here if not runnable_commands(page)] == []

    def located(pages: Iterable[str]) -> Counter[tuple[str, str]]:
        return Counter((page.partition("#")[0], each) for page in pages for each in runnable_commands(page))

    pages = [str(page.relative_to(ROOT)) for page in (ROOT / "docs").rglob("*.md")]
    assert located(pages) == located(TESTED_PAGES | tested_here)


def test_the_triton_example(shell: Shell) -> None:
    start_node(shell)
    for command in commands(QUICKSTART)[1:]:
        shell.run(command)
    snippet = block("docs/integrations/triton-kserve.md", "python", "triton")
    shell.write("infer.py", shell.localize(snippet) + "print(answer.as_numpy('prediction').shape)")
    assert shell.run(f"{environments.cached('triton', [TRITON])} infer.py") == "(2,)\n"


def test_rollout_vector_external_model_and_web_ui_guides(shell: Shell) -> None:
    # The `python3` that the node finds has the model's dependencies.
    shell.environment["PATH"] = (
        f"{environments.cached('triton', [TRITON]).parent}:{shell.environment['PATH']}"
    )
    start_in(shell, 1, "--init manual --allow-external-models")
    write_flights(shell)
    import_command = "covey model import fraud --file model.txt --alias champion"
    shell.run(import_command)
    shell.write("fraud.yaml", block(ROLLOUTS, "yaml", "kind: Deployment"))
    shell.run("covey apply -f fraud.yaml")
    shell.wait_for("covey deploy show fraud", "ready")
    shell.run(import_command)
    shell.wait_for("covey rollout status fraud", "all nodes have loaded it")
    for command in runnable_commands(ROLLOUTS):
        shell.run(command)

    vectors = list(np.random.default_rng(1).random((50, 384), np.float32))
    items = {"item_id": range(50), "embedding": vectors, "categories": [["a"]] * 50}
    pd.DataFrame(items).assign(event_time=pd.Timestamp.now("UTC")).to_parquet(
        shell.directory / "items.parquet"
    )
    run_page(shell, VECTORS)
    for name, text in files(EXTERNAL_MODELS).items():
        shell.write(name, text)
    *setup, predict = runnable_commands(EXTERNAL_MODELS)
    for command in setup:
        shell.run(command)
    assert shell.json(predict)[0]["prediction"] == 15
    for command in runnable_commands(WEB_UI):
        assert "covey_" in shell.run(command)


def test_the_table_guides_run_as_written(shell: Shell) -> None:
    lake = shell.directory / "lake"
    lake.mkdir()
    start_node(shell, f"--allow-source {lake}")
    for name, text in files(DELTA).items():
        shell.write(name, text.replace("/var/lake", str(lake)))
    write, apply, query = commands(DELTA)
    shell.run(write.replace("python", str(lake_python())))
    shell.run(apply)
    shell.wait_for(query, documented_output(DELTA)[query])

    shell.write("view.yaml", files("docs/guides/ingest-files.md#loading-files")["view.yaml"])
    shell.write("create.py", ICEBERG_TABLE)
    shell.run(f"covey apply -f view.yaml && {lake_python()} create.py")
    run_page(shell, ICEBERG)
    assert len(shell.json("covey sql 'select * from card_payments'")) == 2


def test_the_kafka_guide_runs_as_written(shell: Shell) -> None:
    partition = Partition()
    partition.add([Record(b'{"card_id": "c1", "amount": 5}')] * 3)
    with Broker() as broker:
        broker.topics["payments"] = Topic([partition])
        start_node(shell, f"--allow-source kafka://{broker.address}")
        shell.write("view.yaml", files("docs/guides/ingest-files.md#loading-files")["view.yaml"])
        shell.write("topic.yaml", files(KAFKA)["topic.yaml"].replace("broker:9092", broker.address))
        apply, show = commands(KAFKA)
        shell.run(f"covey apply -f view.yaml && {apply}")
        shell.wait_for(f"{show} --output json", '"rows": 3')
        run_step(shell, show, documented_output(KAFKA)[show])


def test_the_text_embedding_guide_runs_as_written(shell: Shell) -> None:
    try:
        covey.OnnxEncoder("Xenova/all-MiniLM-L6-v2", pooling="mean", normalize=True, max_tokens=256)
    except covey.InvalidError as error:
        if "LocalEntryNotFoundError" in str(error):
            pytest.skip("the model is not cached, and Hugging Face is unreachable")
        raise
    start_node(shell, "--python-runtime $(command -v python)")
    assert "(3, 384)" in run_page(shell, EMBEDDINGS)


def test_operations_from_three_nodes_to_three_regions_and_back_to_one_node(shell: Shell) -> None:
    page = PendingCommands(shell, *OPERATIONS)
    page.run("init")
    shutil.rmtree(shell.directory / "var")
    shell.run("covey init --data-dir n1 --name fraud --groups 4")
    start_in(shell, 1, "--region eu --zone a")

    def join(number: int, region: str, zone: str) -> None:
        start_in(shell, number, f"--region {region} --zone {zone} --join 127.0.0.1:7400")
        shell.run(f"covey node wait n{number}")

    join(2, "eu", "b")
    join(3, "eu", "c")
    page.run("status", "verify", "verify --group", "upgrade status", "upgrade finalize")
    page.run("upgrade uploads", "upgrade uploads --release")
    page.run("namespace auto-split")
    page.run("node drain", "node wait", "node undrain", "status")
    page.run("openssl", "backup create", "backup verify")

    shell.write("added", "")
    shell.run(f"{page.take('node add')} >> added 2>&1 &")
    shell.wait_for("cat added", "covey start")
    join(4, "eu", "d")
    shell.wait_for("cat added", "node n4 is ready")
    for absent in {"n1", "n2", "n3"} - set(shell.json("covey group show g3")["voters"]):
        shell.run(f"covey group move g3 --from n4 --to {absent}")
    page.run("group list", "group show", "group move", "group transfer-leader")
    page.run("rebalance --dry-run", "rebalance", "node decommission", "node remove")

    for number, location in enumerate([("us", "a"), ("us", "b"), ("ap", "a")], 5):
        join(number, *location)
    page.run("replication-factor 5", "replication-factor 3")
    assert "region" in page.run("namespace create", "namespace set", "namespace show")

    shell.run(page.take("mirror follow"))
    status = page.take("mirror status")
    shell.wait_for(f"{status} --output json | tr -d ' ' || true", '"as_of":"20')
    shell.kill(-1)
    assert "complete" in page.run("mirror promote")
    page.run("mirror fence")

    shell.stop()
    page.run("restore")
    start_in(shell, 1, directory="/var/lib/covey")
    shell.wait_for("covey status", "fraud")
    shell.stop()
    page.run("recover", "cp ", "recover")
    assert not page.remaining
