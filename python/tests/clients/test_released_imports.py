"""Every module path of a released package still works. `tools/released_names.py` records them."""

from __future__ import annotations

import importlib
import importlib.util
import pickle
import subprocess
import sys
from pathlib import Path

import pyarrow as pa
import pytest
from support.releases import RECORDED, WITHOUT_PACKAGE

import covey
from covey.features import store

LISTS = Path(__file__).with_name("released")
# Oldest first. A module must have the names that it had in its latest release.
RELEASES = ("338050b", "b8b6233", "764dcd1")
# The modules that cannot be imported without an optional library.
LIBRARIES = {"covey.feast": "feast", "covey.spark.source": "pyspark"}
# The top-level modules that `import covey` did not load in any release.
LAZY = {
    "covey.feast",
    "covey.from_mlflow",
    "covey.mlflow_loader",
    "covey.pool",
    "covey.read_only_files",
    "covey.spark",
}


def released_names() -> dict[str, set[str]]:
    lines = (line for release in RELEASES for line in (LISTS / f"{release}.txt").read_text().splitlines())
    return {module: set(names) for module, *names in map(str.split, lines)}


RELEASED = released_names()


def run_python(*arguments: str) -> str:
    command = [sys.executable, "-W", "error::ImportWarning", *arguments]
    return subprocess.run(command, input="", stdout=subprocess.PIPE, text=True, check=True).stdout


def test_every_release_is_recorded() -> None:
    assert {path.name for path in RECORDED.iterdir()} - WITHOUT_PACKAGE == set(RELEASES)


@pytest.mark.parametrize("name", sorted(RELEASED))
def test_a_released_module_has_its_released_names(name: str) -> None:
    for prefix, library in LIBRARIES.items():
        if name.startswith(prefix):
            pytest.importorskip(library)
    module = importlib.import_module(name)
    assert {it for it in RELEASED[name] if not hasattr(module, it)} == set()
    assert module is sys.modules[module.__name__]
    assert module.__spec__
    assert module.__spec__.name == module.__name__


@pytest.mark.parametrize("release", RELEASES)
def test_definitions_remain_in_the_modules_that_their_pickles_name(release: str) -> None:
    for module, *names in map(str.split, (LISTS / f"{release}.txt").read_text().splitlines()):
        if module.startswith("covey.definitions"):
            for name in set(names) & set(covey.__all__):
                assert getattr(importlib.import_module(module), name) is getattr(covey, name)


def test_moved_functions_work_under_their_released_names() -> None:
    from covey.importing.mlflow_models import method
    from covey.importing.outputs import describe_vector
    from covey.importing.predictor import to_array
    from covey.runtime.environment import merge
    from covey.runtime.options import parse_requirement
    from covey.runtime.pickling import pins
    from covey.tables import cast_table

    assert cast_table(pa.table({"a": [1]}), {"a": pa.float64()})["a"].type == pa.float64()
    assert to_array([1, 2], 2).tolist() == [[1], [2]]
    assert merge(["a==1", "b"], ["A==2"]) == ["b", "A==2"]
    assert parse_requirement("a>=1").name == "a"
    assert pins(["pyarrow"]) == [f"pyarrow=={pa.__version__}"]
    assert callable(method)
    assert callable(describe_vector)


def test_released_modules_are_attributes_of_the_package() -> None:
    names = sorted(name for name in RELEASED.keys() - LAZY if name.count(".") == 1)
    names += [name for name in RELEASED if name.startswith("covey.definitions.")]
    run_python("-c", f"import covey; {', '.join(names)}")
    assert not hasattr(covey, "absent")
    assert importlib.util.find_spec("covey.absent") is None


def test_lazy_modules_are_not_imported_with_the_package() -> None:
    loaded = run_python("-c", "import sys, covey; print(*sys.modules)").split()
    own = {name.rpartition(".")[2] for name in loaded if name.startswith("covey.")}
    assert not own & {name.removeprefix("covey.") for name in LAZY}


def test_an_old_pickle_loads_the_current_class() -> None:
    reference = b"ccovey.store\nPushed\n."
    assert pickle.loads(reference) is store.Pushed  # noqa: S301 (a constant)
    assert run_python("-c", f"import pickle; print(pickle.loads({reference!r}).__name__)") == "Pushed\n"


def test_a_moved_module_runs_as_a_script() -> None:
    # Standard input stays open, because its end would stop the child.
    script = "import sys; sys.stdout.write('started')"
    command = [sys.executable, "-W", "ignore", "-m", "covey.keeper", sys.executable, "-c", script]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.wait() == 0
        assert process.communicate()[0] == b"started"
