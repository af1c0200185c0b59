"""The generated reference pages match the code."""

from __future__ import annotations

import re

import reference
from support.manual import Shell

import covey


def test_generated_pages_are_up_to_date() -> None:
    for path, content in reference.pages(covey.node.find_binary()).items():
        assert path.read_text() == content, f"{path.name} is stale: run `make reference`"


def test_exported_metrics_are_documented_with_their_types_and_labels(shell: Shell) -> None:
    shell.run("covey start --init metrics --api-listen 127.0.0.1:7400 --peer-listen 127.0.0.1:7401 &")
    shell.run("covey status")
    scraped = shell.run("curl -sf http://127.0.0.1:7400/metrics")
    documented = {each.name: (each.kind, set(each.labels)) for each in reference.metrics()}
    families = re.findall(r"^# TYPE (covey_\w+) (\w+)\n(.*)", scraped, re.MULTILINE)
    assert len(families) > 20
    for name, kind, sample in families:
        assert documented[name] == (kind, set(re.findall(r'(\w+)="', sample)) - {"le"}), name
