"""The notebook of the flights example runs cell by cell, on a part of its data."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pandas as pd

EXAMPLE = Path(__file__).parents[3] / "examples" / "flights"
# Runs after the cells. Prints the relative delay rate of high-risk flights and the maximum PSI.
SUMMARY = """
risks = february.groupby(february["risk"] > february["risk"].median())["late"].mean()
print(risks[True] / risks[False], drift["psi"].max())
"""


def test_the_notebook_runs_and_predicts_late_flights(tmp_path: Path) -> None:
    (tmp_path / "data").mkdir()
    flights = pd.read_parquet(EXAMPLE / "data" / "flights.parquet")
    in_sample = (flights["origin"] == "EWR") & (flights["month"] <= 2) & (flights["day"] <= 12)
    flights[in_sample].to_parquet(tmp_path / "data" / "flights.parquet")
    cells = json.loads((EXAMPLE / "flights.ipynb").read_text())["cells"]
    code = ["".join(cell["source"]) for cell in cells if cell["cell_type"] == "code"]
    (tmp_path / "notebook.py").write_text("\n\n".join([*code, SUMMARY]))
    run = subprocess.run(
        [sys.executable, "notebook.py"], cwd=tmp_path, capture_output=True, text=True, check=False
    )
    assert run.returncode == 0, run.stderr
    ratio, max_psi = map(float, run.stdout.split()[-2:])
    assert ratio > 1.2
    assert max_psi > 0.25
