"""The manual's YAML, its reference and the Python classes agree with the JSON Schema of the parser."""

from __future__ import annotations

import dataclasses
import json
import re
from typing import Any, get_args, get_type_hints

import pytest
import yaml
from jsonschema import Draft7Validator
from support.launcher import run
from support.manual import ROOT

import covey

REFERENCE = ROOT / "docs" / "reference"
SCHEMA = json.loads((REFERENCE / "yaml" / "schema.json").read_text())
KINDS = {case["then"]["title"]: case["then"] for case in SCHEMA["allOf"]}
PAGES = {"Share": "project", "RoleBinding": "role"}
# The pages to which a kind's page refers for some of its fields.
LINKED = {"Deployment": "deployments retrieval rollouts decisions", "Pipeline": "yaml/job"}

# Rewrites the path of a YAML field to that of the Python one.
PYTHON_PATHS = [
    (r"^Source\.from$", "Source.address"),
    (r"\.from$", ".since"),
    (r"\.views\.as$", ".views.role"),
    (r"\.aggregates\.(k|n|last)$", ".aggregates.count"),
    (r"\.aggregates\.period$", ".aggregates.window.length"),
    (r"\.aggregates\.periods$", ".aggregates.window.count"),
    (r"\.aggregates\.(time_zone|anchor|lag)$", r".aggregates.window.\1"),
    (r"\.(rollout\.limits|replicas\.target)\.", lambda it: f".{it[1].split('.')[0]}."),
    (r"\.(steps|cases|others|fallback)\.(model|alias|version)$", r".\1.member.\2"),
    (r"\.others\.member\.", ".others."),
    (r"\.sources\.nearest\.", ".sources."),
]
# Fields that Python writes as a mapping, a tuple or a string, and those that it lacks.
YAML_ONLY = re.compile(
    r"Entity\.join_keys\.(name|type)|FeatureService\.(request|transformations)\.(name|type|pii|expression)"
    r"|Deployment\.(outputs\.rules\.(code|when)|rollout\.(limits|steps\.(share|for))|replicas\.target)"
    r"|Deployment\.(average\.others\.weight|retrieval\.sources\.(list|nearest))"
    r"|FeatureView\.computed\.(name|expression)|Model\.(command|image|files)|Pipeline\.run(\..*)?"
    r"|FeatureView\.aggregates\.(series|per(\.column|\.values)?)"
)
PYTHON_ONLY = re.compile(r"FeatureService\.pii|.*\.member")


def yaml_fields(schema: Any, path: str) -> set[str]:
    """The paths of all fields below a schema."""
    found: set[str] = set()
    if isinstance(schema, bool):
        return found
    for name, field in schema.get("properties", {}).items():
        found |= {f"{path}.{name}"} | yaml_fields(field, f"{path}.{name}")
    for inner in (*schema.get("anyOf", []), *schema.get("oneOf", []), *filter(None, [schema.get("items")])):
        found |= yaml_fields(inner, path)
    return found - {f"{path}.kind"}


def python_fields(annotation: Any, path: str) -> set[str]:
    if not dataclasses.is_dataclass(annotation):
        return {field for inner in get_args(annotation) for field in python_fields(inner, path)}
    hints = get_type_hints(annotation)
    names = [field.name for field in dataclasses.fields(annotation)]
    return {field for it in names for field in (f"{path}.{it}", *python_fields(hints[it], f"{path}.{it}"))}


def errors(document: object) -> list[str]:
    return [f"{error.json_path}: {error.message}" for error in Draft7Validator(SCHEMA).iter_errors(document)]


def test_the_published_schema_is_that_of_the_binary() -> None:
    Draft7Validator.check_schema(SCHEMA)
    assert json.loads(run("schema").stdout) == SCHEMA, "run `make reference`"


def test_the_yaml_of_the_manual_and_the_examples_is_valid() -> None:
    texts = [path.read_text() for path in (ROOT / "examples").rglob("*.yaml")]
    for page in (ROOT / "README.md", *(ROOT / "docs").rglob("*.md")):
        texts += re.findall(r"^```yaml\n(.*?)^```", page.read_text(), re.MULTILINE | re.DOTALL)
    # Editors read YAML 1.2, which has no timestamps.
    loaded = [
        it for text in texts if re.search(r"^kind:", text, re.MULTILINE) for it in yaml.safe_load_all(text)
    ]
    documents = [it for it in json.loads(json.dumps(loaded, default=str)) if it and "apiVersion" not in it]
    assert {it["kind"] for it in documents} == KINDS.keys()
    assert [error for document in documents for error in errors(document)] == []


@pytest.mark.parametrize(
    ("fields", "problem"),
    [
        ("colums: []", "colums"),
        ("ttl: 3 hours", "3 hours"),
        ("description: 2024, owner: 12, tags: [1, true]", None),
        ("aggregates: [{column: x, function: median, window: 1h}]", "median"),
        ("aggregates: [{column: x, function: top_k, k: 3, window: lifetime}], description: ", None),
    ],
)
def test_the_schema_finds_mistakes_and_accepts_aliases_and_empty_fields(
    fields: str, problem: str | None
) -> None:
    view = f"{{kind: FeatureView, name: v, entity: e, columns: [{{name: x, type: int64}}], {fields}}}"
    found = errors(yaml.safe_load(view))
    assert problem in " ".join(found) if problem else found == []


@pytest.mark.parametrize("definition", get_args(covey.Definition), ids=lambda it: it.__name__)
def test_a_python_class_has_the_fields_of_its_kind(definition: type) -> None:
    kind, expected = definition.__name__, set()
    for field in yaml_fields(KINDS[kind], kind):
        if not YAML_ONLY.fullmatch(field):
            path = field
            for pattern, replacement in PYTHON_PATHS:
                path = re.sub(pattern, replacement, path)  # type: ignore[call-overload]
            expected.add(path)
    assert {it for it in python_fields(definition, kind) if not PYTHON_ONLY.fullmatch(it)} == expected


@pytest.mark.parametrize("kind", KINDS)
def test_the_reference_describes_every_field_and_no_other(kind: str) -> None:
    name = PAGES.get(kind, re.sub(r"\B([A-Z])", r"-\1", kind).lower())
    pages = [f"yaml/{name}", "yaml/README", *LINKED.get(kind, "").split()]
    texts = [(REFERENCE / f"{page}.md").read_text() for page in pages]
    words = {
        word
        for text in texts
        for code in re.findall(r"`([^`\n]+)`", text)
        for word in re.findall(r"\w+", code)
    }
    fields = yaml_fields(KINDS[kind], kind)
    assert sorted(it for it in fields if it.rpartition(".")[2] not in words) == []

    on_page = [other for other in KINDS if other == kind or PAGES.get(other, other.lower()) == name]
    known = {field for other in on_page for field in yaml_fields(KINDS[other], other)}
    tables = re.findall(
        r"^\| Field \|.*\n((?:\|.*\n)+)", texts[0].partition("## External model")[0], re.MULTILINE
    )
    listed = [
        it
        for table in tables
        for row in table.splitlines()
        for it in re.findall(r"`([\w.]+)`", row.split("|")[1])
    ]
    assert [it for it in listed if not any(field.endswith(f".{it}") for field in known)] == []
