"""Runs the README, API and Python examples as written, in order."""

from __future__ import annotations

import json
import os
import re
import runpy
import subprocess
import sys
from pathlib import Path
from typing import Any

from support.launcher import free_address
from support.manual import ROOT, blocks

EXAMPLE = ROOT / "examples" / "quickstart"
_DEFAULT = "127.0.0.1:7400"
# Commands that create the test environment or run the tests.
_SETUP_COMMANDS = ("make ", "python3 -m venv ", "pip install ")


def _commands(page: str) -> list[str]:
    """The commands in order; Python snippets run in a separate interpreter."""
    commands = []
    for language, text in blocks(page, "console|python"):
        if language == "python":
            commands.append(f"python - <<'END'\n{text}END")
        else:
            commands += re.split(r"^\$ ", text, flags=re.MULTILINE)[1:]
    return commands


def _json_objects(text: str) -> list[dict[str, Any]]:
    """The JSON objects in a text."""
    responses, decoder, start = [], json.JSONDecoder(), text.find("{")
    while start >= 0:
        response, end = decoder.raw_decode(text, start)
        responses.append(response)
        start = text.find("{", end)
    return responses


def test_python_reference_examples_run(tmp_path: Path) -> None:
    snippets = [text for _, text in blocks("docs/reference/python.md", "python")]
    assert len(snippets) > 5
    (tmp_path / "page.py").write_text("\n".join(snippets))
    run = subprocess.run(
        [sys.executable, "page.py"], cwd=tmp_path, capture_output=True, text=True, check=False
    )
    assert run.returncode == 0, run.stderr
    assert "frauds" in run.stdout
    assert "risk" in run.stdout


def test_readme_and_api_examples_run(tmp_path: Path) -> None:
    commands = _commands("README.md") + _commands("docs/reference/api.md")
    runnable = [command for command in commands if not command.startswith(_SETUP_COMMANDS)]
    assert len(runnable) == len(commands) - 5, commands
    # Running the example again must not duplicate its rows.
    runnable += [command for command in runnable if command.startswith("python - ")]
    for view in ("payments", "payments_by_card_id"):
        runnable.append(f"covey sql 'select count(*) as stored from history.{view}' --output json")
    (tmp_path / "examples").symlink_to(ROOT / "examples")
    address = free_address()
    script = "\n".join(["set -e", "trap 'kill $(jobs -p)' EXIT", *runnable]).replace(_DEFAULT, address)
    environment = os.environ | {
        "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
        "COVEY_API_LISTEN": address,
        "COVEY_PEER_LISTEN": free_address(),
        "COVEY_ENDPOINT": f"http://{address}",
    }
    run = subprocess.run(
        ["bash", "-c", script], cwd=tmp_path, env=environment, capture_output=True, text=True, check=False
    )
    assert run.returncode == 0, run.stderr
    short, full, models, description, *counts = _json_objects(run.stdout)
    payments = len((EXAMPLE / "payments.csv").read_text().splitlines()) - 1
    assert counts == [{"stored": payments}] * 2
    for response in (short, full):
        assert response["predictions"][0] > 0.5, response
    assert models["models"][0]["aliases"] == {"fraud": "1"}
    assert "/covey.v1.Serving/Predict" in description["paths"]


def test_every_make_target_of_the_manual_exists() -> None:
    rules = subprocess.check_output(["make", "--print-data-base", "help"], cwd=ROOT, text=True)
    targets = re.findall(r"^([a-z-]+):", rules, re.MULTILINE)
    pages = [ROOT / "README.md", *(ROOT / "docs").rglob("*.md")]
    text = "".join(page.read_text() for page in pages).replace("make test-AREA", "")
    documented = set(re.findall(r"(?:`|\$ )make ([a-z-]+)", text))
    assert {"demo", "test", "wheel"} <= documented
    assert documented <= set(targets), documented


def test_example_payments_match_their_generator() -> None:
    script = runpy.run_path(str(EXAMPLE / "make_payments.py"))
    assert script["text"]() == (EXAMPLE / "payments.csv").read_text()
