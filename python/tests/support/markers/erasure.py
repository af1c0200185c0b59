"""Compares the erased person's remaining markers with the erasure report."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from covey.governance.erasure import ErasureReport

from .content import markers_in
from .marker import PERSON, PII, ROWS, Marker
from .project import Project
from .request import Request
from .sweep import Sighting
from .wire import Session

# Parts of the report's lines, with the keys of the objects that they name.
MODEL = "model `{0[live]}@1`"
DRIFT = "drift distributions, reports and alerts of deployment `{0[live]}`"
RUN = "run artifacts of experiment `{0[experiment]}`"


def is_erased(marker: Marker, project: Project) -> bool:
    return marker.project == project.index and marker.label.startswith(PERSON)


def is_row_only(marker: Marker) -> bool:
    """Whether no model reads the value, so that no line of the report can explain it."""
    return marker.level is ROWS or (marker.level, marker.label) == (PII, f"{PERSON}note")


def unreported(
    sightings: Iterable[Sighting], report: ErasureReport, root: Session, project: Project
) -> dict[tuple[Request, str], list[str]]:
    """The person's markers in places that the report does not name."""
    reported, owners = "\n".join([*report.left, *report.unsearched]), _file_owners(root, project)
    found: defaultdict[tuple[Request, str], list[str]] = defaultdict(list)
    for each in sightings:
        request = each.attempt.request
        line = owners.get(each.file, "") if each.file else request.remains.format(project)
        is_explained = bool(line) and line in reported and not is_row_only(each.marker)
        if is_erased(each.marker, project) and not is_explained:
            place = f"file {each.file[:12]}" if each.file else "the response"
            found[request, "shows the erased person"].append(f"{each.marker} in {place}")
    return found


def _file_owners(root: Session, project: Project) -> dict[str, str]:
    """The report line for each file of a model or run, by its SHA-256."""
    owners = {project.ids["run_file"]["sha256"]: RUN.format(project)}
    for version in root.call("Registry/ListVersions")["versions"]:
        for file in version["spec"].get("artifacts", []):
            owners[file["sha256"]] = f"model `{version['model']}@{version['number']}`"
    return owners


def files_with_note(directory: Path, project: Project) -> list[Path]:
    """The files of a node that have the person's note, which no model reads."""
    note, found = Marker(project.index, PII, f"{PERSON}note"), []
    for path in directory.rglob("*"):
        # A compaction may replace it.
        with suppress(FileNotFoundError):
            if path.is_file() and note in markers_in([path.read_bytes()]):
                found.append(path)
    return found
