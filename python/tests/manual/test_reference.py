"""The generated reference pages match the code."""

from __future__ import annotations

import re

import pytest
import reference
import source_reference
from source_reference import constants, limits, yaml_fields
from support.manual import Shell, read

import covey


def test_generated_pages_are_up_to_date() -> None:
    for path, content in reference.pages(covey.node.find_binary()).items():
        assert path.read_text() == content, f"{path.name} is stale: run `make reference`"


def test_pages_from_source_files_are_up_to_date() -> None:
    for path, content in source_reference.pages().items():
        assert path.read_text() == content, f"{path.name} is stale: run `make reference-sources`"


@pytest.mark.parametrize(
    ("cell", "names", "expected"),
    [
        ("64 MiB", "a::GIB", "1 GiB"),
        ("1,024 MiB", "a::GIB", "1,024 MiB"),
        ("At least 30 s", "a::DAY", "At least 1 day"),
        ("1/4 of 100, or 7", "_ _ a::COUNT", "1/4 of 4,096, or 7"),
        ("2^12", "a::COUNT", "2^12"),
    ],
)
def test_a_limit_follows_its_constant(cell: str, names: str, expected: str) -> None:
    values = {"a::GIB": 1 << 30, "a::DAY": 86_400_000_000, "a::COUNT": 4_096}
    row = "| Limit 2 | {} <!-- " + names + " --> |"
    assert limits.updated(row.format(cell), values.__getitem__) == row.format(expected)


@pytest.mark.parametrize("name", ["caller::NO_SUCH_LIMIT", "POLL_INTERVAL"])
def test_a_missing_or_ambiguous_constant_is_rejected(name: str) -> None:
    with pytest.raises(ValueError, match="must name one constant"):
        constants.value(name)


def test_a_field_table_follows_the_schema() -> None:
    fields = {"size": {"type": "integer"}, "mode": {"enum": ["a", "b", None], "description": "New."}}
    kinds = {"Kind": {"properties": fields, "required": ["size"]}}
    header = "<!-- fields: Kind -->\n\n| Field | Type | Default | Description |\n| --- | --- | --- | --- |\n"
    rows = "| `size` | integer | required | Kept |\n| `mode` | `a` or `b` |  | New. |\n"
    assert yaml_fields.updated(f"{header}| `size` | string | 1 | Kept |\n", kinds) == header + rows
    with pytest.raises(ValueError, match="no field `gone`"):
        yaml_fields.updated(f"{header}| `gone` | string | 1 | Stale |\n", kinds)


def test_the_python_reference_lists_every_public_name() -> None:
    listed = re.findall(r"^::: covey\.(\w+)$", read("docs/reference/python-api.md"), re.MULTILINE)
    assert sorted(listed) == sorted(covey.__all__)


def test_exported_metrics_are_documented_with_their_types_and_labels(shell: Shell) -> None:
    shell.run("covey start --init metrics --api-listen 127.0.0.1:7400 --peer-listen 127.0.0.1:7401 &")
    shell.run("covey status")
    scraped = shell.run("curl -sf http://127.0.0.1:7400/metrics")
    documented = {each.name: (each.kind, set(each.labels)) for each in reference.metrics()}
    families = re.findall(r"^# TYPE (covey_\w+) (\w+)\n(.*)", scraped, re.MULTILINE)
    assert len(families) > 20
    for name, kind, sample in families:
        assert documented[name] == (kind, set(re.findall(r'(\w+)="', sample)) - {"le"}), name
