"""The Cargo options of the development builds, and a check that these builds share their libraries."""

from __future__ import annotations

import json
import os
import subprocess
from collections.abc import Iterator

from .tiers import ROOT

_HEAVY = ("apache_avro", "covey_bench", "delta_kernel", "numkong", "rdkafka", "tract_onnx")


def options(build: str) -> list[str]:
    """The options of the `core` or `full` build, which the Makefile exports."""
    return os.environ[f"{build.upper()}_BUILD"].split()


def problems() -> Iterator[str]:
    """Describes each library that a later build would compile again, and each heavy one in the core build."""
    demo = _libraries("core", "--bins")
    quick = _libraries("core", "--tests")
    full = _libraries("full", "--tests")
    for target, earlier, later in (("test", demo, quick), ("test-all", quick, full)):
        for package, features in sorted(earlier - later):
            others = " or ".join(f"[{other}]" for name, other in later if name == package)
            yield (
                f"`make {target}` recompiles {package} with the features {others} instead of [{features}]: "
                "enable them in tools/workspace-hack/Cargo.toml"
            )
    for package, _ in sorted(quick):
        if package in _HEAVY:
            yield f"the core build compiles {package}: depend on it only through a feature of `covey`"


def _libraries(build: str, targets: str) -> set[tuple[str, str]]:
    """Each library other than `covey`, with its features."""
    # The unit graph is unstable, but `cargo tree` confuses a library's copy for build scripts with the other.
    command = ["cargo", "build", *options(build), targets, "--unit-graph", "-Zunstable-options"]
    graph = json.loads(subprocess.check_output(command, cwd=ROOT, env=os.environ | {"RUSTC_BOOTSTRAP": "1"}))
    return {
        (unit["target"]["name"], ", ".join(unit["features"]))
        for unit in graph["units"]
        if unit["target"]["crate_types"] != ["bin"] and unit["target"]["name"] != "covey"
    }
