"""Derives the names of columns and objects. Each is a function of the user's names, so processes agree."""

from __future__ import annotations

import difflib
import hashlib
import re
from collections.abc import Collection
from urllib.parse import quote, unquote

from ..errors import ColumnNotFoundError, InvalidError

# Leaves space for suffixes, such as those of a pipeline's jobs, within the server's 63 bytes.
NAME_LENGTH_MAX = 40
_COLUMN_BYTES_MAX = 180
_ESCAPE = "~"
# Names that have another meaning in pushes, feature vectors, outputs or the prediction log.
_RESERVED = re.compile(
    r"^(|\*|event_time|created_time|deleted|prediction|reasons|is_fallback)\Z"
    r"|^(~|covey\.)|__|(\[[\d:]+\]|#\w+)\Z|[\x00-\x1f\x7f-\x9f]"
)
_OBJECT = re.compile(r"[a-z]([_-]?[a-z0-9])*")


def digest(*parts: object) -> str:
    """A short hash that is the same in every process."""
    return hashlib.sha256(repr(parts).encode()).hexdigest()[:10]


def shortened(name: str) -> str:
    """The name, or if it is too long for a column, its start and a hash."""
    if len(name.encode()) <= _COLUMN_BYTES_MAX:
        return name
    return f"{name.encode()[: _COLUMN_BYTES_MAX // 2].decode(errors='ignore').rstrip('_')}_{digest(name)}"


def stored_name(name: str) -> str:
    """A column's name in definitions. It is the user's, unless that is reserved or too long."""
    if _RESERVED.search(name):
        name = _ESCAPE + quote(name, safe=" ").replace("__", "%5F%5F")
    return shortened(name)


def user_name(stored: str) -> str:
    """Reverses `stored_name`, unless the name was shortened."""
    return unquote(stored.removeprefix(_ESCAPE)) if stored.startswith(_ESCAPE) else stored


def object_name(text: str) -> str:
    """A valid object name. Different texts yield different names."""
    if _OBJECT.fullmatch(text) and len(text) <= NAME_LENGTH_MAX:
        return text
    suffix, words = digest(text), "_".join(re.findall(r"[a-z0-9]+", text.lower()))
    return f"{words[: NAME_LENGTH_MAX - len(suffix) - 1].rstrip('_')}_{suffix}"


def checked_name(name: object) -> str:
    """Rejects a `name` argument from which no object names can be derived."""
    if not isinstance(name, str) or object_name(name) != name:
        next_step = f"use up to {NAME_LENGTH_MAX} lowercase letters, digits and single underscores"
        raise InvalidError(f"`name` is {name!r:.80}, which is not a valid name", next_step)
    return name


def find_column(argument: str, column: object, columns: Collection[str]) -> str:
    """The name of one of the columns. As in pandas, a label need not be a string."""
    if (name := str(column)) in columns:
        return name
    similar = "".join(f"did you mean `{it}`? " for it in difflib.get_close_matches(name, list(columns), 1))
    raise ColumnNotFoundError(
        f"{argument}: there is no column `{name}`", f"{similar}the columns are: {', '.join(columns):.1000}"
    )


def quoted(name: str) -> str:
    """A name as an SQL identifier."""
    return '"' + name.replace('"', '""') + '"'
