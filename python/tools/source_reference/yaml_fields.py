"""Updates the field tables of the YAML reference from the JSON Schema.

A table follows a comment such as `<!-- fields: FeatureView.columns -->`. The schema gives its fields, their
types and allowed values, and which are required. The page gives the descriptions, the defaults that the
cluster applies, and the narrower name of a string type, such as `path`.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from .markup import REFERENCE, table

Schema = dict[str, Any]

_TABLE = re.compile(r"(<!-- fields: ([\w.]+) -->\n\n)\|.*\n\|.*\n((?:\|.*\n)*)")
# The index page describes these for all kinds.
_COMMON = {"kind", "name", "id", "description", "owner", "tags"}
_STRINGS = {"string", "list of strings", "string or list of strings"}


def _variants(schema: Schema | bool) -> Iterator[Schema]:
    """The alternatives of a schema, except null."""
    if isinstance(schema, bool):
        yield {"type": "any"}
    elif alternatives := schema.get("anyOf") or schema.get("oneOf"):
        for each in alternatives:
            yield from _variants(each)
    elif schema.get("type") != "null":
        yield schema


def _objects(schema: Schema | bool) -> list[Schema]:
    """The maps that a field can be, or have as list items."""
    items = [item for it in _variants(schema) if "items" in it for item in _variants(it["items"])]
    return [it for it in (*_variants(schema), *items) if "properties" in it]


def _field(schema: Schema, path: str) -> Schema:
    for name in filter(None, path.split(".")):
        found = [it["properties"][name] for it in _objects(schema) if name in it["properties"]]
        if not found:
            raise ValueError(f"the schema has no field `{path}`")
        schema = found[0] if isinstance(found[0], dict) else {"type": "any"}
    return schema


def _forms(schema: Schema) -> list[str]:
    if "enum" in schema or "const" in schema:
        return [f"`{it}`" for it in schema.get("enum", [schema.get("const")]) if it is not None]
    if "properties" in schema:
        return [f"`{{{', '.join(schema['properties'])}}}`"]
    if "items" in schema:
        items = _type(schema["items"])
        return [
            {"any": "list", "string": "list of strings", "integer": "list of integers"}.get(
                items, f"list of {items}"
            )
        ]
    if "ms|s|m" in schema.get("pattern", ""):
        return ["duration", "`lifetime`"] if "lifetime" in schema["pattern"] else ["duration"]
    name = schema["type"] if isinstance(schema["type"], str) else schema["type"][0]
    return [{"object": "map"}.get(name, name)]


def _type(schema: Schema | bool) -> str:
    *others, last = dict.fromkeys(form for variant in _variants(schema) for form in _forms(variant))
    return f"{', '.join(others)} or {last}" if others else last


def _paths(row: str) -> list[str]:
    return re.findall(r"`([\w.]+)`", row.split("|")[1].replace("[]", ""))


def _row(root: Schema, row: str) -> list[str]:
    names, written, default, description = (it.strip() for it in row.strip().strip("|").split("|", 3))
    fields = [_field(root, path) for path in _paths(row)]
    types = " or ".join(dict.fromkeys(map(_type, fields)))
    if written and types in _STRINGS | {"any"}:
        types = written
    if any(_paths(row)[0] in it.get("required", []) for it in _objects(root)):
        default = "required"
    elif isinstance(fields[0].get("default"), bool):
        default = f"`{json.dumps(fields[0]['default'])}`"
    return [names, types, default, description]


def updated(text: str, kinds: dict[str, Schema]) -> str:
    """The page with its tables updated. The first table of a map gets the fields that all of them lack."""
    listed: dict[str, set[str]] = {}
    for _, path, rows in _TABLE.findall(text):
        names = listed.setdefault(path, set() if "." in path else set(_COMMON))
        names.update(it.partition(".")[0] for row in rows.splitlines() for it in _paths(row))

    def replace(match: re.Match[str]) -> str:
        kind, _, path = match[2].partition(".")
        root = _field(kinds[kind], path)
        missing = [name for it in _objects(root) for name in it["properties"] if name not in listed[match[2]]]
        listed[match[2]].update(missing)
        added = [
            f"| `{it}` | | | {' '.join(_field(root, it).get('description', '').split())} |" for it in missing
        ]
        rows = [_row(root, row) for row in (*match[3].splitlines(), *added)]
        return f"{match[1]}{table(['Field', 'Type', 'Default', 'Description'], rows)}\n"

    return _TABLE.sub(replace, text)


def pages() -> dict[Path, str]:
    """Returns the page of each kind."""
    schema = json.loads((REFERENCE / "yaml" / "schema.json").read_text())
    kinds = {case["then"]["title"]: case["then"] for case in schema["allOf"]}
    return {page: updated(page.read_text(), kinds) for page in sorted((REFERENCE / "yaml").glob("*.md"))}
