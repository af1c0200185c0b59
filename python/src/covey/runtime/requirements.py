"""The lines of a pip requirements file: packages, bundled wheels and index options."""

from __future__ import annotations

import contextlib
import importlib.metadata
import io
import zipfile
from collections.abc import Sequence
from pathlib import Path
from urllib.parse import unquote, urlsplit

from packaging.requirements import InvalidRequirement, Requirement
from packaging.utils import InvalidWheelFilename, canonicalize_name, parse_wheel_filename

from ..errors import InvalidError

_INDEX_OPTIONS = ("--index-url", "--extra-index-url", "--find-links", "--trusted-host", "--no-index")
# What an installer adds to a package's metadata.
_INSTALLED = ("INSTALLER", "REQUESTED", "RECORD", "direct_url.json")


def check(line: str) -> None:
    """Rejects a line that `log_model` does not take."""
    is_option = line.replace("=", " ").partition(" ")[0] in _INDEX_OPTIONS
    if "\n" in line or not (is_option or package(line) or (line.endswith(".whl") and Path(line).is_file())):
        reason = f"requirements: `{line}` is not a requirement"
        next_step = "use `name`, `name==1.2`, `name @ URL`, the path of a wheel, or `--extra-index-url URL`"
        raise InvalidError(reason, next_step)


def package(line: str) -> Requirement | None:
    """The requirement in a line, unless that is an option or a path."""
    try:
        found = Requirement(line.partition(" --")[0])
    except InvalidRequirement:
        return None
    return None if found.name.endswith(".whl") else found


def merge(detected: Sequence[str], requested: Sequence[str]) -> list[str]:
    """Combines requirements. A requested one replaces the detected one for its package."""
    replaced = {_name(line) for line in requested} - {None}
    return [*(line for line in detected if _name(line) not in replaced), *requested]


def is_satisfied(line: str, directory: Path) -> bool:
    """Whether this interpreter needs nothing installed for a line. Its paths are relative to `directory`."""
    if line.startswith("-"):
        return True
    if (found := package(line)) is None:
        return line.endswith(".whl") and _has_same_files(directory / line)
    if found.marker and not found.marker.evaluate():
        return True
    try:
        version = importlib.metadata.version(found.name)
    except importlib.metadata.PackageNotFoundError:
        return False
    return not found.url and not found.extras and found.specifier.contains(version, prereleases=True)


def bundle(lines: Sequence[str]) -> tuple[list[str], dict[str, bytes]]:
    """Replaces the wheels on this machine with their file names, and returns their contents."""
    bundled: list[str] = []
    files: dict[str, bytes] = {}
    for line in lines:
        found = package(line)
        url = urlsplit(found.url or "") if found and not found.extras and not found.marker else None
        path = Path(unquote(url.path) if url and url.scheme == "file" else line)
        is_local = path.suffix == ".whl" and path.is_file()
        files |= {path.name: path.read_bytes()} if is_local else {}
        bundled.append(path.name if is_local else line)
    return bundled, files


def is_from_index(distribution: importlib.metadata.Distribution) -> bool:
    """Whether its name and version identify a package. One from Git or a file records that origin."""
    installer = (distribution.read_text("INSTALLER") or "").strip()
    return installer == "conda" or distribution.read_text("direct_url.json") is None


def to_wheel(distribution: importlib.metadata.Distribution) -> tuple[str, bytes] | None:
    """The file name and content of a wheel with an installed package, if it is pure Python."""
    tags = [line for line in (distribution.read_text("WHEEL") or "").splitlines() if line.startswith("Tag:")]
    if not tags or not all(tag.endswith("-none-any") for tag in tags):
        return None
    data = io.BytesIO()
    with zipfile.ZipFile(data, "w", zipfile.ZIP_DEFLATED) as wheel:
        for file in sorted(distribution.files or ()):
            is_metadata = file.parts[0].endswith(".dist-info")
            if (
                file.parts[0] != ".."
                and file.suffix != ".pyc"
                and not (is_metadata and file.name in _INSTALLED)
            ):
                wheel.writestr(zipfile.ZipInfo(file.as_posix()), file.read_binary())
            elif is_metadata and file.name == "RECORD":
                wheel.writestr(zipfile.ZipInfo(file.as_posix()), "")
    name = canonicalize_name(distribution.metadata["Name"]).replace("-", "_")
    return f"{name}-{distribution.version}-py3-none-any.whl", data.getvalue()


def _name(line: str) -> str | None:
    if found := package(line):
        return canonicalize_name(found.name)
    with contextlib.suppress(InvalidWheelFilename):
        return parse_wheel_filename(Path(line).name)[0]
    return None


def _has_same_files(path: Path) -> bool:
    """Whether a wheel is installed. Another package may have its name and version."""
    try:
        installed = importlib.metadata.distribution(_name(path.name) or path.name)
        with zipfile.ZipFile(path) as wheel:
            names = [it for it in wheel.namelist() if not it.endswith("/") and ".dist-info/" not in it]
            return all(Path(str(installed.locate_file(it))).read_bytes() == wheel.read(it) for it in names)
    except (importlib.metadata.PackageNotFoundError, OSError, zipfile.BadZipFile):
        return False
