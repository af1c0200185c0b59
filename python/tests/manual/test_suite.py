"""The tool that assigns tests to `make` targets."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest
from suite import coverage, durations, imports, schedule, tiers
from suite.tiers import Area, Quick, filterset

QUICK = Quick(3, 10, ["node::compat"], {"failover": ["node::cluster::fails_over"]})
AREAS = {
    "cluster": Area(["covey", "node::cluster"], ["storage/", "node/"], []),
    "compat": Area(["node::compat"], ["storage/"], []),
    "data": Area(["python::test_kafka"], ["data/"], []),
    "manual": Area([], ["docs/"], []),
}


def write(root: Path, files: dict[str, str]) -> None:
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)


@pytest.fixture
def tree(tmp_path: Path) -> Path:
    files = {
        "Cargo.toml": 'workspace.members = ["node"]',
        "Makefile": "spark-test:\n\tpytest tests/long/spark.py",
        "node/Cargo.toml": 'package.name = "covey"',
        "node/tests/main.rs": "mod cluster;\nmod compat;",
        "node/tests/cluster.rs": "#[test]\nfn fails_over() {}",
        "node/tests/compat.rs": "",
        "python/tests/data/test_kafka.py": "",
        "python/tests/long/spark.py": "def test_reads(): ...",
    }
    write(tmp_path, files)
    assert list(coverage.problems(tmp_path, QUICK, AREAS)) == []
    return tmp_path


@pytest.mark.parametrize(
    ("files", "problem"),
    [
        ({"python/tests/test_new.py": ""}, "python/tests/test_new.py has tests that no target runs"),
        ({"python/tests/long/new.py": "def test_it(): ..."}, "python/tests/long/new.py has tests"),
        ({"python/tests/data/kafka/test_new.py": ""}, "python/tests/data/kafka/test_new.py has tests"),
        ({"python/tests/new.py": "def test_it(): ..."}, "python/tests/new.py has tests that no target runs"),
        ({"python/tests/zoo/test_new.py": "def test_it(): ..."}, "python/tests/zoo/test_new.py has tests"),
        ({"node/tests/new.rs": ""}, "node::new is in 0 areas"),
        ({"node/tests/cluster/new.rs": "#[tokio::test]"}, "node/tests/cluster/new.rs is not compiled"),
        ({"node/tests/cluster.rs": "fn fails_over_twice() {}"}, "node::cluster::fails_over does not exist"),
        (
            {"Cargo.toml": 'workspace.members = ["node", "ml"]', "ml/Cargo.toml": 'package.name = "ml"'},
            "ml is in 0 areas",
        ),
    ],
)
def test_a_test_without_a_target_is_reported(tree: Path, files: dict[str, str], problem: str) -> None:
    write(tree, files)
    (found,) = coverage.problems(tree, QUICK, AREAS)
    assert found.startswith(problem)


def test_a_python_file_is_in_the_area_of_its_directory(tree: Path) -> None:
    config = """
        quick = { rust_test_seconds = 3, python_file_seconds = 10, excluded = [], main_paths = {} }
        areas.cluster = { suites = ["covey", "node::cluster"], paths = [], prerequisites = [] }
        areas.compat = { suites = ["node::compat"], paths = [], prerequisites = [] }
        areas.data = { suites = [], paths = [], prerequisites = [] }
    """
    write(tree, {tiers.CONFIG: config, "python/tests/data/test_rows.py": ""})
    quick, areas = tiers.load(tree)
    assert areas["data"].suites == ["python::test_kafka", "python::test_rows"]
    assert tiers.python_files(tree, ["covey", "python::test_rows"]) == ["tests/data/test_rows.py"]
    assert list(coverage.problems(tree, quick, areas)) == []

    write(tree, {"python/tests/cluster/test_rows.py": ""})
    (found,) = coverage.problems(tree, *tiers.load(tree))
    assert found == "python::test_rows is in 2 areas: give each file in python/tests its own name"


@pytest.mark.parametrize(
    ("file", "source", "module"),
    [
        ("tests/data/test_rows.py", "from test_kafka import topic, broker", "test_kafka"),
        ("tests/data/test_rows.py", "from . import test_kafka", "test_kafka"),
        ("tests/manual/test_docs.py", "from data.test_kafka import topic", "test_kafka"),
        ("tests/support/topics.py", "def topic():\n    import os, test_kafka as kafka", "test_kafka"),
        ("tests/support/jobs.py", "from long import spark", "spark"),
        ("benchmarks/sources.py", "import test_kafka", "test_kafka"),
    ],
)
def test_an_import_of_a_test_module_is_reported(tree: Path, file: str, source: str, module: str) -> None:
    write(tree, {f"python/{file}": "from support import topics\nTEXT = 'import test_kafka'"})
    assert list(imports.problems(tree)) == []
    write(tree, {f"python/{file}": source})
    (found,) = imports.problems(tree)
    assert found.startswith(f"python/{file} imports the test module {module}:")


def test_only_rust_code_blocks_are_doctests(tree: Path) -> None:
    write(tree, {"node/src/lib.rs": "//! ```text\n//! a\n//! ```\n"})
    assert coverage.crates_with_doctests(tree) == []
    write(tree, {"node/src/run.rs": "    /// ```\n    /// run();\n    /// ```\n"})
    assert coverage.crates_with_doctests(tree) == ["covey"]


def test_slow_tests_are_omitted_unless_they_are_a_main_path() -> None:
    recorded = {
        "node::cluster::fails_over": 40.0,
        "node::cluster::fails_over_twice": 3.1,
        "node::cluster::starts": 3.0,
        "python::test_kafka": 10.5,
        "python::test_rows": 9.0,
    }
    omitted = ["node::compat", "node::cluster::fails_over_twice", "python::test_kafka"]
    assert QUICK.omitted(recorded) == omitted


def test_a_filterset_matches_whole_path_segments() -> None:
    assert filterset(["python::test_kafka"]) == "none()"
    assert filterset(["node::cli", "covey-ml", "node::jobs::alias"]) == (
        "(package(=covey) & kind(test) & test(/^(cli|jobs::alias)(::|$)/))"
        " | (package(=covey-ml) & test(/^(.*)(::|$)/))"
    )


@pytest.mark.parametrize(
    ("changed", "turn", "expected"),
    [
        ([], 0, "compat cluster data manual"),
        ([], 4, "compat data manual cluster"),
        (["docs/a.md"], 0, "compat manual cluster data"),
        (["python/tests/data/test_kafka.py"], 2, "compat data manual cluster"),
        (["python/tests/manual/pages/a.txt"], 0, "compat manual cluster data"),
        (["node/tests/compat/record.rs"], 1, "compat data manual cluster"),
        (["docs/a.md", "Cargo.lock"], 0, "compat cluster data manual"),
    ],
)
def test_ci_runs_compatibility_then_touched_areas(changed: list[str], turn: int, expected: str) -> None:
    assert schedule.order(AREAS, changed, turn) == expected.split()


def test_durations_of_a_pytest_report_are_per_file(tmp_path: Path) -> None:
    write(tmp_path, {"tests/data/test_a.py": "def test_a(): ...\nclass TestB:\n    def test_b(self): ..."})
    subprocess.run([sys.executable, "-m", "pytest", "--junitxml=report.xml"], cwd=tmp_path, check=True)
    assert list(durations.measured([tmp_path / "report.xml"])) == ["python::test_a"]


@pytest.mark.parametrize(("body", "expected"), [("pass", False), ("assert False", True), ("(", True)])
def test_a_failed_run_is_recognized(tmp_path: Path, body: str, expected: bool) -> None:
    write(tmp_path, {"tests/data/test_a.py": f"def test_a(): {body}"})
    subprocess.run([sys.executable, "-m", "pytest", "--junitxml=report.xml"], cwd=tmp_path, check=False)
    assert durations.has_failures(tmp_path / "report.xml") == expected


def test_a_changed_support_module_selects_the_tests_that_import_it(tmp_path: Path) -> None:
    sources = {
        "support/topics/log.py": "",
        "support/topics/broker.py": "from .log import Log",
        "data/test_a.py": "from support.topics import log",
        "models/test_b.py": "from support.topics.broker import Broker",
        "models/test_c.py": "import support.topics.logs",
    }
    write(tmp_path / "python/tests", sources)
    selected = imports.with_importers(tmp_path, ["python/tests/support/topics/log.py"])
    expected = ["data/test_a.py", "models/test_b.py", "support/topics/log.py"]
    assert selected == [f"python/tests/{name}" for name in expected]


def test_short_durations_are_not_recorded(tmp_path: Path) -> None:
    durations.save({"covey-ml::fits": 12.34, "covey-ml::adds": 0.2}, tmp_path / "durations.tsv")
    assert durations.load(tmp_path / "durations.tsv") == {"covey-ml::fits": 12.3}
