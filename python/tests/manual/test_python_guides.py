"""Every guide shows Python first, and that code runs as written."""

from __future__ import annotations

import re
import runpy
from collections.abc import Iterator
from pathlib import Path
from typing import Any, get_args

import pandas as pd
import pytest
from support.manual import ROOT, block, blocks

import covey
from covey.catalog import documents

GUIDES = ROOT / "docs" / "guides"
# In order, each with something that it prints.
AFTER_QUICKSTART = {
    "training-sets": r"2357 rows x 7 columns\]\nTrue",
    "lineage-and-deletion": "card_payments__amount_mean_7d",
    "train": "auc",
    "serve": "by fraud version 1",
    "drift-monitoring": "fraud_drift",
    "model-quality": "log_loss",
    "explanations": "expected",
    "batch-prediction": "^$",
    "promote-models": r"\[3 rows",
    "retraining-pipelines": "kept",
    "autoscaling": "^$",
    "ensembles": "prediction",
    "decisions": "decline",
    "online-reads": r"26\.08.*outcomes__card_id",
    "backfill": r" 50 ",
    "change-features": "card_payments__amount_count_1d",
    "transformations": r"34\.5",
    "rollouts": "'stable': 1",
}
STANDALONE = [
    {
        "ingest-files": "accepted=2",
        "dead-letters": "at least 0",
        "sql-queries": r"12\.0",
        "vector-features": r"0\.6",
        "vector-search": r"\[3 rows",
    },
    {"streams": r"m1.*\[2 rows"},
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
        run("\n".join(code for _, code in blocks(f"docs/guides/{name}.md", "python")))
        printed = capsys.readouterr().out
        assert re.search(expected, printed, re.DOTALL), f"{name}\n{printed}"


def test_the_first_example_of_each_guide_is_in_python() -> None:
    first = {page.stem: re.findall(r"```(\w+)", page.read_text())[0] for page in GUIDES.glob("*.md")}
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
    for name in ("delta-and-iceberg", "iceberg", "ingest-kafka"):
        page = f"docs/guides/{name}.md"
        code = block(page, "python", "covey.Source").partition("covey.connect()")[0]
        objects = [each for each in run(code).values() if isinstance(each, get_args(covey.Definition))]
        Path("source.yaml").write_text(block(page, "yaml", "kind: Source"))
        plans = (documents.request(each, False, None) for each in (objects, ["source.yaml"]))
        python, yaml = map(node._connection.run, plans)  # noqa: SLF001
        assert python == yaml
