"""Runs the commands of a guide, and compares their output with the documented one."""

from __future__ import annotations

import re

from support.launcher import start_in
from support.manual import ROOT, Shell, blocks, commands

QUICKSTART = "docs/getting-started/quickstart.md"
# These pages continue with the quickstart's node, in this order.
GUIDES = {
    name: f"docs/guides/{name}.md"
    for name in (
        "training-sets",
        "lineage-and-deletion",
        "train",
        "import-models",
        "serve",
        "drift-monitoring",
        "model-quality",
        "explanations",
        "batch-prediction",
        "promote-models",
        "retraining-pipelines",
        "autoscaling",
        "ensembles",
        "decisions",
        "online-reads",
        "score-and-record",
        "backfill",
        "change-features",
        "transformations",
    )
} | {name: f"docs/security/{name}.md" for name in ("audit-log", "data-erasure")}
# These pages start from an empty node, with these flags.
STANDALONE = {
    "docs/guides/expressions.md": "",
    "docs/guides/forecasting.md": "",
    "docs/guides/python-runtime.md": "--python-runtime $(command -v python)",
    "docs/guides/recommendations.md": "",
    "docs/guides/streams.md": "",
    "docs/guides/vector-features.md": "",
}
# These also need authentication.
SECURED = {"docs/guides/custom-jobs.md": "--allow-job-commands", "docs/security/pii.md": ""}
# Pages whose commands run here or in `test_docs.py`, `test_feast.py`, `test_rows.py` and `test_splits.py`.
TESTED_PAGES = {
    QUICKSTART,
    *GUIDES.values(),
    *STANDALONE,
    *SECURED,
    "docs/reference/api.md",
    "docs/integrations/feast.md",
    "docs/guides/dead-letters.md",
    "docs/guides/ingest-files.md",
    "docs/guides/large-datasets.md",
    "docs/guides/sql-queries.md",
    "docs/guides/write-back.md",
    "docs/operations/shard-splits.md",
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
    return dict(re.findall(pattern, (ROOT / page).read_text(), re.MULTILINE | re.DOTALL))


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
    for line in documented.splitlines():
        assert shape(line.removesuffix("...")) in shape(output), f"{command}\n{output}"
    return output


def run_page(shell: Shell, page: str) -> str:
    """Saves the page's files, runs its commands and returns their output."""
    for name, text in files(page).items():
        shell.write(name, text)
    documented = documented_output(page)
    return "".join(run_step(shell, command, documented.get(command, "")) for command in commands(page))
