"""Writes a container image to standard output, as `docker import` reads it: this Python with the libraries of `external_model.py`.

It consists of files of this machine, so that no registry is asked.
"""

import glob
import os
import sys
import sysconfig
import tarfile

import external_model  # noqa: F401  What it needs is in memory after this.

STANDARD, LIBRARIES = sysconfig.get_path("stdlib"), sysconfig.get_path("purelib")
LEFT_OUT = {"__pycache__", "dist-packages", "site-packages", "test", "tests"}


def mapped() -> set[str]:
    """The shared libraries that this process has in memory."""
    with open("/proc/self/maps") as maps:
        return {line.split()[-1] for line in maps if ".so" in line}


def of_system() -> set[str]:
    """Those of the system, and the links to them."""
    own = {path for path in mapped() if not path.startswith((STANDARD, LIBRARIES))}
    siblings = {path for directory in map(os.path.dirname, own) for path in glob.glob(f"{directory}/*.so*")}
    return own | {path for path in siblings if os.path.islink(path) and os.path.realpath(path) in own}


def installed() -> set[str]:
    """The names of the files and directories of the packages that are in use."""
    modules = {getattr(module, "__file__", None) or "" for module in sys.modules.values()}
    inside = {path for path in modules | mapped() if path.startswith(LIBRARIES)}
    return {os.path.relpath(path, LIBRARIES).split("/")[0] for path in inside}


def without_rest(entry: tarfile.TarInfo) -> tarfile.TarInfo | None:
    """Omits files that are not needed at runtime."""
    name = os.path.basename(entry.name)
    return None if name in LEFT_OUT or name.endswith(".a") else entry


def main() -> None:
    """Writes the image."""
    with tarfile.open(fileobj=sys.stdout.buffer, mode="w|") as image:
        # Programs name their loader by a path below one of these, which are links on most systems.
        for directory in ("/lib", "/lib64"):
            for loader in glob.glob(f"{os.path.realpath(directory)}/ld-*"):
                image.add(loader)
            if os.path.islink(directory):
                image.add(directory)
        for library in sorted(of_system()):
            image.add(library)
        image.add(os.path.realpath(sys.executable), "usr/bin/python3")
        image.add(STANDARD, filter=without_rest)
        for name in sorted(installed()):
            image.add(f"{LIBRARIES}/{name}", f"libraries/{name}", filter=without_rest)


if __name__ == "__main__":
    main()
