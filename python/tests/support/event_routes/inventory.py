"""The entry points through which rows can reach a view, from the product's own definitions."""

from __future__ import annotations

import re
from pathlib import Path

_ROOT = Path(__file__).parents[4]
_BLOCK = re.MULTILINE | re.DOTALL
_ADDRESSES = {"Address", "StorageLocation", "DatabaseName"}
_SOURCE_OPTIONS = "TABLE_MODE|MESSAGE_FORMAT|ENVELOPE"


def entry_points() -> set[str]:
    """The RPCs and HTTP routes that need `write` on a view, and the kinds of sources."""
    return _rpcs() | _http_routes() | _addresses() | _table_formats() | _source_options()


def _rpcs() -> set[str]:
    return {
        f"{service}/{method}"
        for service, body in re.findall(r"^service (\w+) {(.*?)^}", _text("proto/proto", "*.proto"), _BLOCK)
        for method, options in re.findall(r"^  rpc (\w+)\([^;{]*{(.*?)^  }", body, _BLOCK)
        if re.search(r'action: "write",\s+kind: "view"', options)
    }


def _http_routes() -> set[str]:
    rows = re.findall(r'\brow\(\s*"([^"]+)",\s*&\[(.*?)\]', _text("proto/src/access", "*.rs"), _BLOCK)
    return {f"/{path}" for path, permissions in rows if re.search(r"\bWrite,\s+View\b", permissions)}


def _addresses() -> set[str]:
    enums = re.findall(r"^pub enum (\w+) {(.*?)^}", _text("data/files/src/locations", "*.rs"), _BLOCK)
    return {
        f"{name}::{variant}"
        for name, body in enums
        if name in _ADDRESSES
        for variant in re.findall(r"^    ([A-Z]\w*)", body, _BLOCK)
    }


def _table_formats() -> set[str]:
    crate = _ROOT / "data/lake/src"
    files = (it for it in crate.rglob("*.rs") if "impl TableLog for" in it.read_text())
    return {f"lake::{it.relative_to(crate).with_suffix('').parts[0]}" for it in files}


def _source_options() -> set[str]:
    return set(re.findall(rf"\b((?:{_SOURCE_OPTIONS})_\w+) = [1-9]", _text("proto/proto", "sources.proto")))


def _text(directory: str, pattern: str) -> str:
    return "\n".join(it.read_text() for it in (_ROOT / directory).rglob(pattern))
