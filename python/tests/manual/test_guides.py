"""Runs the quickstart and the guides, and compares their output with the documented one."""

from __future__ import annotations

import pandas as pd
import pytest
from support.guide_pages import (
    GUIDES,
    QUICKSTART,
    SECURED,
    STANDALONE,
    documented_output,
    files,
    run_page,
    run_step,
    start_node,
)
from support.manual import ROOT, Shell, block, commands


def test_the_quickstart_and_the_guides_run_as_written(shell: Shell) -> None:
    (shell.directory / "examples").symlink_to(ROOT / "examples")
    payments = pd.read_csv(ROOT / "examples" / "quickstart" / "payments.csv")
    shell.environment["COVEY_API_LISTEN"] = shell.localize("127.0.0.1:7400")
    shell.environment["COVEY_PEER_LISTEN"] = shell.localize("127.0.0.1:7401")
    shell.environment["COVEY_USER"] = "alice"
    shell.write("pipeline.yaml", block("docs/reference/yaml/pipeline.md", "yaml", "kind: Pipeline"))

    *setup, predict = commands(QUICKSTART)
    for command in setup:
        shell.run(command)
    assert shell.json(predict)[0]["prediction"] > 0.5

    output = {page: run_page(shell, page) for page in GUIDES}
    for name in ("train.md", "drift-monitoring.md", "serve.md#explanations"):
        assert "card_payments__amount_mean_7d" in output[f"docs/guides/{name}"], name
    assert len(pd.read_parquet(shell.directory / "january.parquet")) == len(payments)
    scores = pd.read_parquet(shell.directory / "scores.parquet")
    assert scores["prediction"][payments["fraud"]].mean() > 0.5
    assert scores["prediction"][~payments["fraud"]].mean() < 0.1
    assert len(shell.json("covey model versions imported")) == 1
    assert len(shell.json("covey model versions fraud")) == 3


@pytest.mark.parametrize("page", STANDALONE)
def test_a_standalone_guide_runs_as_written(shell: Shell, page: str) -> None:
    start_node(shell, STANDALONE[page])
    run_page(shell, page)


@pytest.mark.parametrize("page", SECURED)
def test_a_guide_for_a_secured_node_runs_as_written(shell: Shell, page: str) -> None:
    start_node(shell, SECURED[page])
    shell.environment["COVEY_TOKEN"] = shell.json("covey token create root --role admin")["token"]
    shell.run("covey auth enable")
    run_page(shell, page)


def test_the_one_time_ingestion_example_runs_as_written(shell: Shell) -> None:
    page = "docs/guides/ingest-files.md#loading-files"
    start_node(shell)
    for name, text in files(page).items():
        shell.write(name, text)
    for command, documented in documented_output(page, "text").items():
        run_step(shell, command, documented)
    assert shell.json("covey sql 'select amount from card_payments'") == [{"amount": 7}]
