"""Runs the quickstart and the guides that build on it, in order, against one node."""

from __future__ import annotations

import pandas as pd
from manual import ROOT, Reader, block, commands

QUICKSTART = "docs/getting-started/quickstart.md"
GUIDES = {
    name: f"docs/guides/{name}.md"
    for name in (
        "training-sets",
        "train",
        "import-models",
        "serve",
        "drift-monitoring",
        "explanations",
        "batch-prediction",
        "promote-models",
        "retraining-pipelines",
    )
}
# Pages whose commands run here or in `test_docs.py`, `test_feast.py` and `test_rows.py`.
TESTED_PAGES = {
    QUICKSTART,
    *GUIDES.values(),
    "docs/reference/api.md",
    "docs/integrations/feast.md",
    "docs/guides/ingest-files.md",
    "docs/guides/sql-queries.md",
}


def test_the_quickstart_and_the_guides_run_as_written(reader: Reader) -> None:
    (reader.folder / "examples").symlink_to(ROOT / "examples")
    payments = pd.read_csv(ROOT / "examples" / "quickstart" / "payments.csv")
    reader.environment["COVEY_API_LISTEN"] = reader.here("127.0.0.1:7400")
    reader.environment["COVEY_PEER_LISTEN"] = reader.here("127.0.0.1:7401")
    reader.write("monitor.yaml", block(GUIDES["drift-monitoring"], "yaml", "kind: Monitor"))
    reader.write("pipeline.yaml", block("docs/reference/yaml/pipeline.md", "yaml", "kind: Pipeline"))

    *setup, predict = commands(QUICKSTART)
    for command in setup:
        reader.type(command)
    assert reader.json(predict)[0]["prediction"] > 0.5

    output = {name: "".join(map(reader.type, commands(page))) for name, page in GUIDES.items()}
    for name in ("train", "drift-monitoring", "explanations"):
        assert "card_payments__amount_mean_7d" in output[name], name
    assert len(pd.read_parquet(reader.folder / "january.parquet")) == len(payments)
    scores = pd.read_parquet(reader.folder / "scores.parquet")
    assert scores["prediction"][payments["fraud"]].mean() > 0.5
    assert scores["prediction"][~payments["fraud"]].mean() < 0.1
    assert len(reader.json("covey model versions imported")) == 1
    assert len(reader.json("covey model versions fraud")) == 3
