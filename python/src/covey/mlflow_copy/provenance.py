"""The tags that record what a copy has brought, so that a rerun leaves additions made in Covey alone."""

from __future__ import annotations

import zlib
from collections.abc import Callable, Iterable, Mapping

# The original ID or version number, and the server or registered model that it belongs to.
COPY_OF = "covey.copy_of"
ORIGIN = "covey.copy_origin"
# Marks a run that has been copied in full.
COMPLETE = "covey.copy_is_complete"
# Asks the node for an ID. The node does not store this tag.
REQUESTED_ID = "covey.copy_id"
# A model's highest version number so far. MLflow's API does not show the numbers of deleted versions.
LAST_NUMBER = "covey.copy_last_number"
# Inventories of the names that came from the source.
TAGS = "covey.copy_tags"
FILES = "covey.copy_files"
ALIASES = "covey.copy_aliases"
# The number of checksums that fit in a tag. Further names are never removed.
_INVENTORY_MAX = 500


def inventory(names: Iterable[str]) -> str:
    """Encodes names as a tag value."""
    return " ".join(sorted(map(_checksum, names))[:_INVENTORY_MAX]) or "none"


def removed(present: Iterable[str], wanted: Iterable[str], recorded: str | None) -> list[str]:
    """The names of a copy that are in its inventory, and that the source no longer has."""
    copied = (recorded or "").split()
    return [name for name in sorted(set(present) - set(wanted)) if _checksum(name) in copied]


def user_tags(tags: Mapping[str, str]) -> dict[str, str]:
    """Omits the tags that Covey maintains, because the source may be a Covey cluster too."""
    return {
        key: text or "" for key, text in tags.items() if not key.startswith(("covey.copy_", "covey.warning"))
    }


def update_tags(
    present: Mapping[str, str],
    wanted: Mapping[str, str],
    put: Callable[[str, str], object],
    delete: Callable[[str], object],
) -> None:
    """Sets the tags that differ, and deletes those that the source has deleted."""
    for key in removed(present, wanted, present.get(TAGS)):
        delete(key)
    for key, text in {TAGS: inventory(user_tags(wanted)), **wanted}.items():
        if present.get(key) != text:
            put(key, text)


def _checksum(name: str) -> str:
    return f"{zlib.crc32(name.encode()):08x}"
