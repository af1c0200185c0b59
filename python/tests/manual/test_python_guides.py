"""Every guide shows Python first, and that code runs as written."""

from __future__ import annotations

import re
import runpy
from collections.abc import Iterator
from pathlib import Path
from typing import Any, get_args

import pandas as pd
import pytest
from support.guide_pages import TESTED_PAGES
from support.manual import ROOT, block, blocks, read

import covey
from covey.catalog import documents

GUIDES = ROOT / "docs" / "guides"
# In order, each with something that it prints.
AFTER_QUICKSTART = {
    "training-sets.md#building-from-a-spine": r"2357 rows x 7 columns\]\nTrue",
    "change-features.md#lineage-and-deletion": "card_payments__amount_mean_7d",
    "train.md": "auc",
    "serve.md#deploying-a-model": "by fraud version 1",
    "drift-monitoring.md": "fraud_drift",
    "model-quality.md": "log_loss",
    "serve.md#explanations": "expected",
    "batch-prediction.md": "^$",
    "promote-models.md": r"\[3 rows",
    "retraining-pipelines.md": "kept",
    "serve.md#autoscaling": "^$",
    "serve.md#ensembles-and-fallbacks": "prediction",
    "decisions.md#decisions-and-reason-codes": "decline",
    "read-features.md#online-reads": r"26\.08.*outcomes__card_id",
    "backfill.md#backfill-history": r" 50 ",
    "change-features.md#adding-a-feature": "card_payments__amount_count_1d",
    "read-features.md#on-demand-transformations": r"34\.5",
    "rollouts.md": "'stable': 1",
}
STANDALONE = [
    {
        "ingest-files.md#loading-files": "accepted=2",
        "ingest-files.md#dead-letters": "at least 0",
        "read-features.md#sql-queries": r"12\.0",
        "vectors.md#vector-features": r"0\.6",
        "vectors.md#vector-search": r"\[3 rows",
    },
    {"streams.md": r"m1.*\[2 rows"},
]


@pytest.fixture
def node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[covey.Client]:
    """An empty node that `covey.connect()` reaches, with the examples in the working directory."""
    (tmp_path / "examples").symlink_to(ROOT / "examples")
    monkeypatch.chdir(tmp_path)
    with covey.start(timeout=60) as client:
        assert client.node
        monkeypatch.setenv("COVEY_ENDPOINT", client.node.endpoint)
        yield client


def run(code: str) -> dict[str, Any]:
    Path("guide.py").write_text(code)
    return runpy.run_path("guide.py")


def check(guides: dict[str, str], capsys: pytest.CaptureFixture[str]) -> None:
    for name, expected in guides.items():
        run("\n".join(code for _, code in blocks(f"docs/guides/{name}", "python")))
        printed = capsys.readouterr().out
        assert re.search(expected, printed, re.DOTALL), f"{name}\n{printed}"


def test_the_first_example_of_each_guide_is_in_python() -> None:
    pages = [f"docs/guides/{page.name}" for page in GUIDES.glob("*.md")]
    sections = [page for page in TESTED_PAGES if page.startswith("docs/guides/")]
    first = {page: re.findall(r"```(\w+)", read(page))[0] for page in (*pages, *sections)}
    assert [name for name, language in first.items() if language != "python"] == []


def test_the_guides_after_the_quickstart_run(node: covey.Client, capsys: pytest.CaptureFixture[str]) -> None:
    payments = pd.read_csv("examples/quickstart/payments.csv")
    node.apply("examples/quickstart")
    node.push("card_payments", payments[["card_id", "event_time", "amount"]])
    node.push("outcomes", payments)
    spine = covey.Spine("outcomes", since="2026-01-01", until="2026-01-22")
    node.apply(covey.Dataset("fraud", "fraud", spine, label="fraud"))
    node.train("fraud", algorithm="gradient_boosting", model="fraud", alias="champion", holdout_fraction=0.2)
    node.apply(covey.Deployment("fraud", "fraud", alias="champion"))
    check(AFTER_QUICKSTART, capsys)
    assert len(pd.read_parquet("scores.parquet")) == len(payments)


@pytest.mark.usefixtures("node")
@pytest.mark.parametrize("guides", STANDALONE, ids=lambda guides: next(iter(guides)))
def test_the_standalone_guides_run(guides: dict[str, str], capsys: pytest.CaptureFixture[str]) -> None:
    check(guides, capsys)


def test_the_sources_equal_their_yaml(node: covey.Client) -> None:
    """`test_manual.py` has the brokers and tables that applying them needs."""
    for name in (
        "delta-and-iceberg.md#follow-mode",
        "delta-and-iceberg.md#iceberg-tables",
        "ingest-kafka.md",
    ):
        page = f"docs/guides/{name}"
        code = block(page, "python", "covey.Source").partition("covey.connect()")[0]
        objects = [each for each in run(code).values() if isinstance(each, get_args(covey.Definition))]
        Path("source.yaml").write_text(block(page, "yaml", "kind: Source"))
        plans = (documents.request(each, False, None) for each in (objects, ["source.yaml"]))
        python, yaml = map(node._connection.run, plans)  # noqa: SLF001
        assert python == yaml
