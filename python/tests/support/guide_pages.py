"""Runs the commands of a guide, and compares their output with the documented one."""

from __future__ import annotations

import os
import re
import signal
import subprocess
from contextlib import suppress

from support.launcher import start_in
from support.manual import ROOT, Shell, blocks, commands, read

QUICKSTART = "docs/getting-started/quickstart.md"
# These start their own nodes in an empty directory.
PYTHON_TUTORIAL = "docs/getting-started/python-tutorial.md"
CLUSTER_TUTORIAL = "docs/getting-started/three-node-cluster.md"
SESSION_SECONDS = 600
# These pages and sections continue with the quickstart's node, in this order.
GUIDES = [
    "docs/guides/training-sets.md#building-from-a-spine",
    "docs/guides/change-features.md#lineage-and-deletion",
    "docs/guides/train.md",
    "docs/guides/import-models.md#fitted-models-and-model-files",
    "docs/guides/serve.md#deploying-a-model",
    "docs/guides/drift-monitoring.md",
    "docs/guides/model-quality.md",
    "docs/guides/serve.md#explanations",
    "docs/guides/batch-prediction.md",
    "docs/guides/promote-models.md",
    "docs/guides/retraining-pipelines.md",
    "docs/guides/serve.md#autoscaling",
    "docs/guides/serve.md#ensembles-and-fallbacks",
    "docs/guides/decisions.md#decisions-and-reason-codes",
    "docs/guides/read-features.md#online-reads",
    "docs/guides/decisions.md#scoring-and-recording-events",
    "docs/guides/backfill.md#backfill-history",
    "docs/guides/change-features.md#adding-a-feature",
    "docs/guides/read-features.md#on-demand-transformations",
    "docs/security/audit-log.md",
    "docs/security/data-erasure.md",
]
# These start from an empty node, with these flags.
STANDALONE = {
    "docs/guides/expressions.md#from-events-to-an-endpoint": "",
    "docs/guides/expressions.md#a-first-model-without-labels": "",
    "docs/guides/feature-cookbook.md": "",
    "docs/guides/forecasting.md": "",
    "docs/guides/import-models.md#python-runtime": "--python-runtime $(command -v python)",
    "docs/guides/recommendations.md": "",
    "docs/guides/replay.md": "",
    "docs/guides/streams.md": "",
    "docs/guides/vectors.md#vector-features": "",
}
# These also need authentication.
SECURED = {"docs/guides/custom-jobs.md": "--allow-job-commands", "docs/security/pii.md": ""}
# The commands of these run in `test_guides.py`, or in the tests of their subject.
TESTED_PAGES = {
    QUICKSTART,
    PYTHON_TUTORIAL,
    CLUSTER_TUTORIAL,
    "docs/getting-started/installation.md#example-data",
    *GUIDES,
    *STANDALONE,
    *SECURED,
    "docs/reference/api.md",
    "docs/integrations/feast.md",
    "docs/guides/ingest-files.md#dead-letters",
    "docs/guides/ingest-files.md#loading-files",
    "docs/guides/training-sets.md#large-training-sets-and-batch-results",
    "docs/guides/read-features.md#sql-queries",
    "docs/guides/databases.md#writing-to-a-database",
    "docs/operations/kubernetes.md#enable-authentication",
    "docs/operations/kubernetes.md#get-a-prediction",
    "docs/operations/scaling.md#shard-splits",
    "docs/security/owners.md",
    "docs/security/projects.md",
}


def start_node(shell: Shell, flags: str = "") -> None:
    """Starts an empty node, with the examples in the working directory."""
    (shell.directory / "examples").symlink_to(ROOT / "examples")
    start_in(shell, 1, f"--init guide {flags}", directory="covey-data")


def files(page: str) -> dict[str, str]:
    """The blocks that the page says to save: those that follow a file name and a colon."""
    pattern = r"`([\w-]+\.\w+)`:\n\n```\w+\n(.*?)^```"
    return dict(re.findall(pattern, read(page), re.MULTILINE | re.DOTALL))


def documented_output(page: str, language: str = "console") -> dict[str, str]:
    """The output that the page shows, by command."""
    result = {}
    for _, text in blocks(page, language):
        for step in re.split(r"^\$ ", re.sub(r"\s*\\\n\s*", " ", text), flags=re.MULTILINE)[1:]:
            command, _, output = step.partition("\n")
            result[command] = output
    return result


def shape(text: str) -> str:
    """The text without its alignment, and without words with digits, such as IDs and timestamps."""
    return " ".join(re.sub(r"\S*\d\S*", "#", text).split())


def run_step(shell: Shell, command: str, documented: str) -> str:
    """Runs a command, and checks that it prints the shape of each documented line."""
    output = shell.run(f"({command}) 2>&1", code=int(documented.startswith("error:")))
    check_output(command, output, documented)
    return output


def check_output(command: str, output: str, documented: str) -> None:
    for line in documented.splitlines():
        assert shape(line.removesuffix("...")) in shape(output), f"{command}\n{output}"


def run_session(shell: Shell, page: str) -> list[tuple[str, str]]:
    """Types a page into one shell, and waits for its nodes. Returns each command with its output."""
    for name, text in files(page).items():
        shell.write(name, text)
    steps = [
        step.partition("\n")[::2]
        for _, text in blocks(page, "console")
        for step in re.split(r"^\$ ", text, flags=re.MULTILINE)[1:]
    ]
    script = ["export COVEY_API_LISTEN=127.0.0.1:7400 COVEY_PEER_LISTEN=127.0.0.1:7401"]
    for number, (command, _) in enumerate(steps):
        script += [f"exec > step-{number}.txt 2>&1", command, f"echo $? > code-{number}.txt"]
        if log := re.search(r"2> (\S+) &$", command):
            script.append(f"until grep --quiet ' ready ' {log[1]} || ! kill -0 $!; do sleep 0.1; done")
    process = subprocess.Popen(
        ["bash", "-c", shell.localize("\n".join(script))],
        cwd=shell.directory,
        env=shell.environment | {"COVEY_CONTEXTS": str(shell.directory / "contexts.json")},
        stdin=subprocess.DEVNULL,
        start_new_session=True,
    )
    try:
        process.wait(SESSION_SECONDS)
    finally:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
    results = []
    for number, (command, documented) in enumerate(steps):
        output = (shell.directory / f"step-{number}.txt").read_text()
        code = int((shell.directory / f"code-{number}.txt").read_text())
        assert code == int("\nerror:" in f"\n{documented}"), f"{command}\n{output}"
        check_output(command, output, documented)
        results.append((command, output))
    return results


def run_page(shell: Shell, page: str) -> str:
    """Saves the page's files, runs its commands and returns their output."""
    for name, text in files(page).items():
        shell.write(name, text)
    documented = documented_output(page)
    return "".join(run_step(shell, command, documented.get(command, "")) for command in commands(page))
