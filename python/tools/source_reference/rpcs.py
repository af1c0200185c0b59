"""Lists the RPCs with their comments, and the permissions that their options declare."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

from .markup import REFERENCE, ROOT, comment_text, filled, table

_SERVICE = re.compile(r"((?:^//.*\n)*)^service (\w+) \{\n(.*?\n)*?}", re.MULTILINE)
_METHOD = re.compile(r"((?:^  //.*\n)*)^  rpc (\w+)([^{]*)\{\n((?: {4}.*\n)*)", re.MULTILINE)
_EXTENTS = {
    "CLUSTER": "every {kind} in the cluster",
    "PROJECT": "every {kind} in the project",
    "SOME": "at least one {kind}",
    "BY_SERVICE": "the {kind}s involved",
}
# These kinds have one object.
_SINGLE = {"cluster": "the cluster", "access": "`access`", "audit": "`audit`"}
_TRAITS = {
    "PUBLIC": "No authentication",
    "AUTHENTICATED": "Any authenticated caller",
    "DELEGATES": "Those of the calls that it makes",
    "ERASURE": "Or instead: `erase` on every entity in the project",
}


def _permission(option: str) -> str:
    fields = dict(re.findall(r'(\w+): "?([\w.]+)', option))
    kind, extent = fields["kind"], fields.get("extent", "CLUSTER")
    objects = _SINGLE.get(kind) or _EXTENTS[extent].format(kind=kind)
    if "name" in fields:
        named = f"the {kind} in `{fields['name']}`"
        objects = f"{named}, or without one on {objects}" if "extent" in fields else named
    elif "each" in fields:
        objects = f"each {kind} in `{fields['each']}`"
    condition = f", if `{fields['when']}` is set" if "when" in fields else ""
    checker = " (checked by the service)" if extent == "BY_SERVICE" else ""
    return f"`{fields['action']}` on {objects}{condition}{checker}"


def _requirements(body: str) -> Iterator[str]:
    yield from map(_permission, re.findall(r"\(permission\) = \{(.*?)\}", body))
    for method in re.findall(r'\(permissions_of\) = "covey\.v1\.(.*)"', body):
        yield f"Those of `{method}`"
    yield from (text for trait, text in _TRAITS.items() if f"(traits) = {trait};" in body)
    yield from map(comment_text, re.findall(r"(?:^ *//.*\n)+", body, re.MULTILINE))


def _sections(source: str) -> Iterator[tuple[str, str]]:
    for service in _SERVICE.finditer(source):
        rows = [
            (
                f"`{name}`" + (" (streaming)" if "(stream " in signature else ""),
                comment_text(comment),
                "<br>".join(_requirements(body)),
            )
            for comment, name, signature, body in _METHOD.findall(service[0])
        ]
        if len(rows) != service[0].count("\n  rpc "):
            raise ValueError(f"cannot parse every method of {service[2]}")
        parts = [
            f"## {service[2]}",
            comment_text(service[1]),
            table(["Method", "Description", "Needs"], rows),
        ]
        yield service[2], "\n\n".join(filter(None, parts))


def pages() -> dict[Path, str]:
    """Returns the RPC page."""
    files = (ROOT / "proto" / "proto" / "covey" / "v1").glob("*.proto")
    sections = sorted(section for file in files for section in _sections(file.read_text()))
    return filled(REFERENCE / "rpcs.md", "\n\n".join(text for _, text in sections))
