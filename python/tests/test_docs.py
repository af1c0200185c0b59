"""The first commands and the Python of the manual run as they stand, one after the other."""

from __future__ import annotations

import json
import os
import re
import runpy
import subprocess
import sys
from pathlib import Path
from typing import Any

from manual import ROOT, blocks, free_address

EXAMPLE = ROOT / "examples" / "quickstart"
_DEFAULT = "127.0.0.1:7400"
# Commands that create the test environment or run the tests.
_RUN_ALREADY = ("make ", "python3 -m venv ", "pip install ")


def _commands(page: str) -> list[str]:
    """The commands in order; Python snippets run in a separate interpreter."""
    commands = []
    for language, text in blocks(page, "console|python"):
        if language == "python":
            commands.append(f"python - <<'END'\n{text}END")
        else:
            commands += re.split(r"^\$ ", text, flags=re.MULTILINE)[1:]
    return commands


def _answers(text: str) -> list[dict[str, Any]]:
    """The JSON objects in a text."""
    responses, decoder, start = [], json.JSONDecoder(), text.find("{")
    while start >= 0:
        response, end = decoder.raw_decode(text, start)
        responses.append(response)
        start = text.find("{", end)
    return responses


def test_every_block_of_the_page_about_python_runs(tmp_path: Path) -> None:
    texts = [text for _, text in blocks("docs/reference/python.md", "python")]
    assert len(texts) > 5
    (tmp_path / "page.py").write_text("\n".join(texts))
    run = subprocess.run(
        [sys.executable, "page.py"], cwd=tmp_path, capture_output=True, text=True, check=False
    )
    assert run.returncode == 0, run.stderr
    assert "frauds" in run.stdout
    assert "risk" in run.stdout


def test_the_first_prediction_and_the_calls_without_a_client_run_as_they_stand(tmp_path: Path) -> None:
    commands = _commands("README.md") + _commands("docs/reference/api.md")
    here = [command for command in commands if not command.startswith(_RUN_ALREADY)]
    assert len(here) == len(commands) - 5, commands
    # Running the example again must not duplicate its rows.
    here += [command for command in here if command.startswith(("covey apply", "python - "))]
    for view in ("card_payments", "outcomes"):
        here.append(f"covey sql 'select count(*) as stored from history.{view}' --output json")
    (tmp_path / "examples").symlink_to(ROOT / "examples")
    address = free_address()
    script = "\n".join(["set -e", "trap 'kill $(jobs -p)' EXIT", *here]).replace(_DEFAULT, address)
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
    short, full, models, description, *counts = _answers(run.stdout)
    payments = len((EXAMPLE / "payments.csv").read_text().splitlines()) - 1
    assert counts == [{"stored": payments}] * 2
    for response in (short, full):
        assert response["predictions"][0] > 0.5, response
    assert models["models"][0]["aliases"] == {"champion": "1"}
    assert "/covey.v1.Serving/Predict" in description["paths"]


def test_every_make_target_of_the_manual_exists() -> None:
    targets = re.findall(r"^([a-z-]+):", (ROOT / "Makefile").read_text(), re.MULTILINE)
    pages = [ROOT / "README.md", *(ROOT / "docs").rglob("*.md")]
    named = {name for page in pages for name in re.findall(r"(?:`|\$ )make ([a-z-]+)", page.read_text())}
    assert {"demo", "test", "wheel"} <= named
    assert named <= set(targets), named


def test_the_payments_of_the_example_are_those_that_its_script_makes() -> None:
    created = runpy.run_path(str(EXAMPLE / "make_payments.py"))
    assert created["text"]() == (EXAMPLE / "payments.csv").read_text()
