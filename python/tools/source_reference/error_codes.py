"""Lists the stable error codes, from `Failure::code` and the doc comments of the variants that it matches."""

from __future__ import annotations

import re
from collections import defaultdict
from pathlib import Path

from .markup import REFERENCE, ROOT, comment_text, filled, table

_VARIANT = re.compile(
    r"((?:^    ///.*\n)+)(?:^    #\[(?:.*\]|.*\n(?: {8}.*\n)+    \)\])\n)*    (\w+)", re.MULTILINE
)
_ARM = re.compile(r'^ +((?:Self|Rejection)::.*?) =>[\s{]+\(Code::(\w+), "(\w+)"\)', re.MULTILINE)


def _item(source: str, start: str, indentation: str = "") -> str:
    return source[source.index(start) :].partition(f"\n{indentation}}}\n")[0]


def _comments(source: str, enum: str) -> dict[str, str]:
    return {name: comment_text(text) for text, name in _VARIANT.findall(_item(source, f"pub enum {enum} {{"))}


def pages() -> dict[Path, str]:
    """Returns the errors page."""
    source = (ROOT / "node" / "runtime" / "src" / "error.rs").read_text()
    state = "".join(file.read_text() for file in (ROOT / "state" / "src").rglob("*.rs"))
    comments = {"Self": _comments(source, "Failure"), "Rejection": _comments(state, "Rejection")}
    causes: dict[tuple[str, str], dict[str, None]] = defaultdict(dict)
    for pattern, status, code in _ARM.findall(_item(source, "pub fn code(&self)", "    ")):
        for enum, variant in re.findall(r"(Self|Rejection)::(\w+)", pattern):
            causes[code, re.sub(r"\B([A-Z])", r"_\1", status).upper()][comments[enum][variant]] = None
    rows = [(f"`{code}`", f"`{status}`", "<br>".join(it)) for (code, status), it in sorted(causes.items())]
    return filled(REFERENCE / "errors.md", table(["Code", "gRPC status", "Causes"], rows))
