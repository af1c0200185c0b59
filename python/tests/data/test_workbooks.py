"""Workbooks that XlsxWriter, openpyxl, pandas and Polars write, read by a push and by a source."""

from __future__ import annotations

import re
from collections.abc import Iterator
from datetime import date, datetime
from pathlib import Path
from typing import Any

import openpyxl
import pandas as pd
import polars as pl
import pytest
import xlsxwriter
from openpyxl.worksheet.formula import ArrayFormula
from support.file_inputs import DAY, HEADER, View, started
from support.topics.cluster import Covey

ROUTES = pytest.mark.parametrize("route", ["push", "source"])


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Covey]:
    with started(tmp_path_factory.mktemp("workbooks")) as node:
        yield node


def with_xlsxwriter(view: View, columns: list[str], rows: int, **options: bool) -> tuple[Any, Any]:
    """A workbook and its sheet, whose columns from D on are left to the caller."""
    book = xlsxwriter.Workbook(view.directory / "book.xlsx", options)
    sheet = book.add_worksheet()
    sheet.write_row(0, 0, HEADER + columns)
    for number in range(1, rows + 1):
        sheet.write_row(number, 0, ["c1", number, DAY])
    return book, sheet


def with_openpyxl(columns: list[str], rows: list[list[Any]]) -> tuple[Any, Any]:
    book = openpyxl.Workbook()
    book.active.append(HEADER + columns)
    for number, row in enumerate(rows, 1):
        book.active.append(["c1", number, DAY, *row])
    return book, book.active


@pytest.mark.parametrize("writer", ["xlsxwriter", "openpyxl", "polars", "streaming", "zip64"])
def test_typed_cells_keep_their_values(node: Covey, writer: str) -> None:
    view = View(node, note="string", amount="float64", paid="bool", day="date", at="timestamp")
    notes = [" a & <b> ", 'two\nlines, "quoted"', "ü😀", "007"]
    amounts, day = [0.1, -1e-7, 1234.5, 2.5e15], date(1900, 3, 1)
    at = datetime(2025, 12, 31, 23, 59, 59, 250_000)
    rows = [["c1", n, DAY, notes[n], amounts[n], n % 2 == 0, day, at] for n in range(4)]
    columns, path = [*HEADER, "note", "amount", "paid", "day", "at"], view.directory / "book.xlsx"
    if writer == "polars":
        pl.DataFrame(rows, schema=columns, orient="row").write_excel(path)
    elif writer in ("streaming", "zip64"):
        option = "constant_memory" if writer == "streaming" else "use_zip64"
        options = {option: True, "date_1904": False, "default_date_format": "dd/mm/yy"}
        with xlsxwriter.Workbook(path, options) as book:
            sheet = book.add_worksheet()
            for number, row in enumerate([columns, *rows]):
                sheet.write_row(number, 0, row)
    else:
        engine: Any = writer
        pd.DataFrame(rows, columns=columns).to_excel(path, engine=engine, index=False)
    view.ingest("push", rows=4)
    expected = [(notes[n], amounts[n], n % 2 == 0, "1900-03-01", "2025-12-31 23:59:59.25") for n in range(4)]
    assert [(*row[:4], row[4].rstrip("0")) for row in view.rows()] == expected


def test_built_in_thai_formats_are_dates(node: Covey) -> None:
    view, formats = View(node, day="date"), [*range(71, 79), 80, 81]
    book, sheet = with_openpyxl(["day"], [[45_000]] * len(formats))
    for (cell,), number in zip(sheet[f"D2:D{len(formats) + 1}"], formats, strict=True):
        cell.number_format = "0"
        cell._style.numFmtId = number  # noqa: SLF001 (openpyxl has no codes for these IDs)
    book.save(view.directory / "book.xlsx")
    view.ingest("push", rows=len(formats))
    assert view.values() == ["2023-03-15"] * len(formats)


def test_escaped_characters_and_rich_text_are_read(node: Covey) -> None:
    view = View(node, note="string")
    book, sheet = with_xlsxwriter(view, ["note"], 3)
    sheet.write_column("D2", ["a\rb\x01", "_x000D_"])
    sheet.write_rich_string("D4", "plain ", book.add_format({"bold": True}), "bold")
    book.close()
    view.ingest("push", rows=3)
    assert view.values() == ["a\rb\x01", "_x000D_", "plain bold"]


@ROUTES
@pytest.mark.parametrize("writer", ["xlsxwriter", "openpyxl", "polars"])
def test_uncalculated_formulas_reject_their_rows(node: Covey, writer: str, route: str) -> None:
    view = View(node, amount="float64")
    path, keys = view.directory / "book.xlsx", {"card_id": "c1", "payment_id": [1, 2], "event_time": DAY}
    if writer == "polars":
        pl.DataFrame(keys).write_excel(path, formulas={"amount": "=[@payment_id]*7.5"})
    else:
        engine: Any = writer
        pd.DataFrame(keys | {"amount": ["=B2*7.5", "=B3*7.5"]}).to_excel(path, engine=engine, index=False)
    assert "column `amount`: the formula has no stored result" in view.ingest(route, 0, refused=2).messages
    assert view.rows() == []


@ROUTES
def test_supplied_results_are_read_and_an_unselected_formula_is_ignored(node: Covey, route: str) -> None:
    view = View(node, amount="float64", paid="bool", note="string", fee="int64")
    book, sheet = with_xlsxwriter(view, ["amount", "paid", "note", "fee", "other"], 2)
    for row, amount in [(1, 7.5), (2, 0.0)]:
        for column, value in enumerate([amount, False, "north"], 3):
            sheet.write_formula(row, column, "=A1", None, value)
        sheet.write_row(row, 6, [0, "=1+1"])
    book.close()
    assert "formula" not in view.ingest(route, rows=2).messages
    assert view.rows() == [(7.5, False, "north", 0), (0, False, "north", 0)]


@ROUTES
def test_a_zero_among_supplied_results_is_read_with_a_warning(node: Covey, route: str) -> None:
    view = View(node, amount="int64")
    book, sheet = with_xlsxwriter(view, ["amount"], 2)
    for row in (1, 2):
        sheet.write_formula(row, 3, f"=B{row + 1}-1", None, row - 1)
    book.close()
    warning = "column `amount`: formulas read as their stored 0, which may be uncalculated: 1, line 2"
    assert warning in view.ingest(route, rows=2).messages
    assert view.values() == [0, 1]


def test_zeros_are_results_in_a_workbook_that_requests_no_calculation(node: Covey) -> None:
    view = View(node, amount="int64")
    book, sheet = with_xlsxwriter(view, ["amount"], 1)
    sheet.write_formula("D2", "=B2-1", None, 0)
    book.calc_on_load = False
    book.close()
    assert "formula" not in view.ingest("push", rows=1).messages
    assert view.values() == [0]


@pytest.mark.parametrize("writer", ["xlsxwriter", "openpyxl"])
def test_all_cells_of_an_uncalculated_array_formula_reject_their_rows(node: Covey, writer: str) -> None:
    view = View(node, amount="int64")
    if writer == "xlsxwriter":
        book, sheet = with_xlsxwriter(view, ["amount"], 4)
        sheet.write_array_formula("D2:D4", "{=B2:B4*2}")
        sheet.write("D5", 0)
        book.close()
    else:
        book, sheet = with_openpyxl(["amount"], [[], [], [], [0]])
        sheet["D2"] = ArrayFormula("D2:D4", "=B2:B4*2")
        book.save(view.directory / "book.xlsx")
    assert "formula" in view.ingest("push", rows=1, refused=3).messages
    assert view.values() == [0]


@ROUTES
def test_merged_cells_fill_their_rows_and_are_reported(node: Covey, route: str) -> None:
    view = View(node, region="string", city="string")
    rows: list[list[Any]] = [["north", "a"], [None, "b"], [None, "c"], [None, "d"], ["both"], []]
    book, sheet = with_openpyxl(["region", "city"], rows)
    for cells in ("D2:D4", "D6:E7"):
        sheet.merge_cells(cells)
    book.save(view.directory / "book.xlsx")
    messages = view.ingest(route, rows=6).messages
    north = [("north", city) for city in "abc"]
    assert view.rows() == [*north, (None, "d"), ("both", None), ("both", None)]
    assert "column `region`: merged cells given the value of their first row: 3, line 3, 4, 7" in messages
    assert "column `city`: cells merged with a column to their left read as empty: 2, line 6, 7" in messages


def test_the_merged_index_of_a_pandas_frame_gives_every_row_its_key_and_time(node: Covey) -> None:
    view = View(node, card_id_copy="string")
    cards, times = ["c1", "c1", "c2", "c2"], pd.to_datetime([DAY] * 3 + ["2026-01-03"])
    frame = pd.DataFrame(
        {"card_id": cards, "event_time": times, "payment_id": range(4), "card_id_copy": cards}
    )
    frame.set_index(["card_id", "event_time", "payment_id"]).to_excel(view.directory / "book.xlsx")
    view.ingest("push", rows=4)
    expected = [(card, str(time)) for card, time in zip(cards, times, strict=True)]
    assert node.rows(view.name, "card_id, event_time") == expected


def test_merged_titles_and_records_add_no_rows(node: Covey) -> None:
    view = View(node, amount="int64")
    with xlsxwriter.Workbook(view.directory / "book.xlsx") as book:
        sheet = book.add_worksheet()
        sheet.merge_range("A1:D1", "amount")
        for column, cells in enumerate(zip([*HEADER, "amount"], ["c1", 1, DAY, 5], strict=True)):
            sheet.merge_range(1, column, 2, column, cells[0])
            sheet.merge_range(3, column, 5, column, cells[1])
        # A spreadsheet does not show this.
        sheet.write("D5", 9)
    view.ingest("push", rows=1)
    assert view.values() == [5]


@ROUTES
def test_a_string_column_gets_the_leading_zeros_of_a_number_format(node: Covey, route: str) -> None:
    view = View(node, code="string", amount="int64")
    cells = [(2134, "00000"), (90210, "00000"), (12345678, "000-00-0000"), (2134, "#,##0"), (21.5, "00000")]
    book, sheet = with_xlsxwriter(view, ["code", "amount"], len(cells))
    for row, (number, code) in enumerate(cells, 1):
        sheet.write_row(row, 3, [number, int(number)], book.add_format({"num_format": code}))
    book.close()
    messages = view.ingest(route, rows=4, refused=1).messages
    assert view.rows() == [("02134", 2134), ("90210", 90210), ("012-34-5678", 12345678), ("2134", 2134)]
    assert "column `code`: `21.5` has a number format with leading zeros" in messages


def test_a_replayed_row_keeps_its_leading_zeros(node: Covey) -> None:
    view = View(node, code="string", amount="int64")
    book, sheet = with_openpyxl(["code", "amount", "fixed"], [[2134, "many", 3]])
    sheet["D2"].number_format = "00000"
    book.save(view.directory / "book.xlsx")
    view.ingest("source", rows=0, refused=1)
    node.source(view.name, str(view.directory), rename={"fixed": "amount"})
    node.shell.run(f"covey feature dead-letters {view.name} --replay")
    assert set(view.rows()) == {("02134", 3)}


def test_cells_in_the_last_row_and_column_cost_no_memory(node: Covey) -> None:
    view = View(node, amount="int64")
    book, sheet = with_xlsxwriter(view, ["amount"], 1)
    sheet.write_row(1_048_575, 0, ["c1", 2, DAY, 7])
    sheet.write(1_048_575, 16_383, "far")
    book.close()
    view.ingest("source", rows=2)
    assert view.values() == [None, 7]


def peak_mebibytes(node: Covey) -> int:
    status = Path(f"/proc/{node.shell.pid(0)}/status").read_text()
    return int(re.findall(r"VmHWM:\s+(\d+)", status)[0]) // 1024


def test_a_row_that_repeats_a_long_string_is_rejected_before_it_is_expanded(node: Covey) -> None:
    views, before = [View(node, note="string") for _ in range(3)], peak_mebibytes(node)
    for view in views:
        book, sheet = with_xlsxwriter(view, ["note"], 1)
        sheet.write_row(2, 0, ["x" * 32_767] * 16_384)
        book.close()
    reason = "row 3 has more than 16777216 bytes"
    for view in views:
        node.source(view.name, str(view.directory))
    for view in views:
        node.wait(view.name, reason)
    assert peak_mebibytes(node) - before < 128
    assert reason in views[0].push(views[0].directory / "book.xlsx", code=1).messages
    assert views[0].rows() == []


def test_shared_strings_beyond_the_budget_fail_their_file_before_they_are_loaded(node: Covey) -> None:
    view, before = View(node, note="string"), peak_mebibytes(node)
    book, sheet = with_xlsxwriter(view, ["note"], 2_200)
    sheet.write_column("D2", [str(number).ljust(32_000, "x") for number in range(2_200)])
    book.close()
    node.source(view.name, str(view.directory))
    node.wait(view.name, "reading this workbook", failed_parts=1)
    assert peak_mebibytes(node) - before < 32
