"""The benchmark tables match the recorded results of one build."""

from __future__ import annotations

from argparse import Namespace
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from figures import results, tables
from figures.__main__ import RECORDED, record
from figures.results import Build, FiguresError, Result
from figures.suite import BENCHMARKS, ROOT, Benchmark

BUILD = Build("abc", "f" * 64, "Z80", 2)
RESULT = Result(BUILD, 1, None, {"x": 1.254, "y": 12345.6, "a.b": 0.09996})
STAMP = "commit abc, binary SHA-256 ffffffffffff, 2 cores of Z80.*\n"


def test_the_pages_match_the_recorded_results() -> None:
    assert not list(tables.outdated_pages(ROOT, results.load(RECORDED))), "run `make figures-tables`"


def test_the_tables_use_exactly_the_benchmarks_of_the_suite() -> None:
    text = "".join(tables.templates(ROOT).values())
    assert {name for name, _ in tables.REFERENCE.findall(text)} == BENCHMARKS.keys()


@pytest.mark.parametrize(
    ("cell", "expected"),
    [
        ("one:y", "12,346"),
        ("one:a.b", "0.100"),
        ("one:x+one:x / 100", "0.0251"),
        ("one:x <= 1.25", "1.25 | at most 1.25 | **No**"),
        ("one:x / 2 <= 1", "0.627 | at most 1 | Yes"),
        ("one:x >= 1", "1.25 | at least 1 | Yes"),
    ],
)
def test_recorded_rows_are_filled_and_others_are_left_out(cell: str, expected: str) -> None:
    table = tables.render(f"| A |\n| {{{cell}}} |\n| {{two:x}} |\n", {"one": RESULT})
    assert table == f"| A |\n| {expected} |\n\n*Build: {STAMP}"


def test_a_missing_value_is_an_error() -> None:
    with pytest.raises(FiguresError, match="`one` has no `z`"):
        tables.render("| {one:z} |\n", {"one": RESULT})


def test_a_table_without_a_result_shows_no_figures(tmp_path: Path) -> None:
    (tmp_path / "docs/benchmarks").mkdir(parents=True)
    (tmp_path / "docs/benchmarks/tables.txt").write_text("[t]\n| {one:x} |\n")
    page, layout = tmp_path / "README.md", "before\n<!-- table: t -->\n{}<!-- end -->\nafter\n"
    page.write_text(layout.format("| 7 |\n"))
    for recorded, table in (
        ({}, "*No result has been recorded.*\n"),
        ({"one": RESULT}, f"| 1.25 |\n\n*Build: {STAMP}"),
        ({}, "*No result has been recorded.*\n"),
    ):
        assert tables.outdated_pages(tmp_path, recorded) == {page: layout.format(table)}
        page.write_text(layout.format(table))
        assert not tables.outdated_pages(tmp_path, recorded)


@pytest.mark.parametrize("change", [{"commit": "d"}, {"binary_sha256": "0"}, {"cpu": "6502"}, {"cores": 4}])
def test_results_of_different_builds_are_rejected(tmp_path: Path, change: dict[str, Any]) -> None:
    RESULT.write(tmp_path / "one.json")
    assert results.load(tmp_path) == {"one": RESULT}
    replace(RESULT, build=replace(BUILD, **change)).write(tmp_path / "two.json")
    with pytest.raises(FiguresError, match="different builds"):
        results.load(tmp_path)


def test_a_run_resumes_after_a_failure_with_the_same_binary(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    binary = tmp_path / "binary"
    binary.write_text('{"a": {"b": 2}, "c": null, "d": NaN}')
    options = Namespace(
        binary=binary, names=["one", "two"], commit="abc", baseline=None, minutes=60, smoke=False
    )
    for failing, working, failed in (("one", "two", ["one"]), ("two", "one", [])):
        monkeypatch.setitem(BENCHMARKS, failing, Benchmark(0, "false"))
        monkeypatch.setitem(BENCHMARKS, working, Benchmark(0, "cat {binary}"))
        assert record(options, tmp_path) == failed
    assert [each.values for each in results.load(tmp_path).values()] == [{"a.b": 2}] * 2
    binary.write_text("{}")
    with pytest.raises(FiguresError, match="delete them"):
        record(options, tmp_path)


def test_an_untimed_result_of_another_build_is_replaced_only_by_name(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    binary = tmp_path / "binary"
    binary.write_text('{"a": 2}')
    RESULT.write(tmp_path / "one.json")
    monkeypatch.setattr(results, "UNTIMED", frozenset({"one"}))
    monkeypatch.setattr("figures.__main__.BENCHMARKS", {"one": Benchmark(0, "cat {binary}")})
    options = Namespace(binary=binary, names=[], commit="def", baseline=None, minutes=60, smoke=False)
    assert record(options, tmp_path) == []
    assert results.load(tmp_path) == {"one": RESULT}
    options.names = ["one"]
    assert record(options, tmp_path) == []
    assert results.load(tmp_path)["one"].values == {"a": 2}
