"""Generates the parts of the reference that come from source files, and so need no build."""

from __future__ import annotations

from pathlib import Path

from . import error_codes, helm_values, limits, rpcs, yaml_fields


def pages() -> dict[Path, str]:
    """Returns the current contents of each page by path."""
    return error_codes.pages() | helm_values.pages() | limits.pages() | rpcs.pages() | yaml_fields.pages()
