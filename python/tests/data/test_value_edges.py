"""Conventions after the first read of a file, and lines that only resemble totals or a header."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime, timezone
from pathlib import Path
from typing import Any

import openpyxl
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from support.file_inputs import DAY, HEADER, View, started
from support.launcher import cli
from support.topics.cluster import Covey

import covey
from covey import Column

AT = datetime(2026, 1, 1, tzinfo=timezone.utc)
DEFINITIONS = (
    covey.Entity(name="shop", join_keys={"shop": "int64"}),
    covey.FeatureView(name="sales", entity="shop", columns=[Column("sold", "float64")]),
    covey.FeatureView(name="scores", entity="shop", columns=[Column("prediction", "float64")]),
    covey.FeatureService(name="sales", views=[covey.Selection("sales")], request={"price": "float64"}),
)
# A LightGBM model with one split on the price.
TREE = (
    "tree\nversion=v4\nnum_class=1\nnum_tree_per_iteration=1\nlabel_index=0\nmax_feature_idx=0\n"
    "objective=regression\nfeature_names=price\nfeature_infos=[0:100]\ntree_sizes=300\n\n"
    "Tree=0\nnum_leaves=2\nnum_cat=0\nsplit_feature=0\nthreshold=20\ndecision_type=2\nleft_child=-1\n"
    "right_child=-2\nleaf_value=1 2\nis_linear=0\nshrinkage=1\n\n\nend of trees\n\n"
    "parameters:\n[boosting: gbdt]\nend of parameters\n\npandas_categorical:null\n"
)
MODEL = """\
{kind: Model, name: price, file: model.txt, service: sales, alias: champion}
---
{kind: Deployment, name: price, model: price, alias: champion}
"""


@pytest.fixture(scope="module")
def client(tmp_path_factory: pytest.TempPathFactory) -> Iterator[covey.Client]:
    directory = tmp_path_factory.mktemp("edges")
    (directory / "model.txt").write_text(TREE)
    (directory / "model.yaml").write_text(MODEL)
    with covey.start(directory / "node", timeout=60) as client:
        client.apply(*DEFINITIONS)
        cli(client, "apply", "-f", str(directory / "model.yaml"))
        yield client


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Covey]:
    with started(tmp_path_factory.mktemp("lines")) as node:
        yield node


def stored_times(client: covey.Client, file: Path, shop: int, *options: str) -> list[str]:
    """Writes a file's predictions to the view, and returns a shop's event times in UTC."""
    cli(client, "predict", "price", "--file", str(file), "--to-view", "scores", *options)
    rows = cli(client, "sql", f"select event_time from history.scores where shop = {shop}")
    return [row["event_time"][:16].replace("T", " ") for row in rows]


@pytest.mark.parametrize(
    ("shop", "times", "options", "expected"),
    [
        (1, "2010-07-01 12:00,", ["--timezone=America/Los_Angeles"], "2010-07-01 19:00"),
        (2, "02.07.10 12:00,", ["--timestamp-format=%d.%m.%y %H:%M"], "2010-07-02 12:00"),
        (3, "14791,", ["--timestamp-unit=event_time=d"], "2010-07-01 00:00"),
        (4, "02.07.2010,", ["--date-order=dmy", "--timezone=+02:00"], "2010-07-01 22:00"),
        (
            5,
            "2020-01-01,2010-07-03 12:00",
            ["--as-of=asked", "--timezone=asked=Asia/Tokyo", "--timezone=event_time=+01:00"],
            "2010-07-03 03:00",
        ),
    ],
)
def test_a_prediction_is_stored_at_the_time_that_it_was_scored_for(
    client: covey.Client, tmp_path: Path, shop: int, times: str, options: list[str], expected: str
) -> None:
    (tmp_path / "rows.csv").write_text(f"shop,price,event_time,asked\n{shop},5,{times}\n")
    assert stored_times(client, tmp_path / "rows.csv", shop, *options) == [expected]


def test_predictions_for_a_parquet_file_are_stored_by_its_conventions(
    client: covey.Client, tmp_path: Path
) -> None:
    file, noon = tmp_path / "rows.parquet", datetime.fromisoformat("2010-07-01 12:00")
    # Only the price, which the view lacks, shows that the dot groups digits.
    pq.write_table(pa.table({"shop": ["6.000"], "price": ["1.234,5"], "asked": [noon]}), file)
    options = ("--as-of=asked", "--timezone=America/Los_Angeles")
    assert stored_times(client, file, 6000, *options) == ["2010-07-01 19:00"]
    rows = pa.table({"shop": [7], "price": [5.0], "event_time": [noon]})
    pq.write_table(rows.replace_schema_metadata({"covey.timezone": "Asia/Tokyo"}), file)
    assert stored_times(client, file, 7) == ["2010-07-01 03:00"]


def build(client: covey.Client, name: str, shops: list[str]) -> None:
    spine = {"shop": shops, "price": [1.0] * len(shops), "event_time": [AT] * len(shops)}
    client.build_dataset(name, spine, service="sales", progress=False)


def rebuilt_shops(client: covey.Client, name: str) -> list[int]:
    client.rebuild_dataset(name, progress=False)
    return sorted(row["shop"] for row in client.dataset(name).to_pylist())


@pytest.mark.filterwarnings("ignore::UserWarning")
def test_an_erasure_reads_spine_keys_by_their_conventions(client: covey.Client) -> None:
    build(client, "grouped", ["1.000", "22", "3.000", "1.000.000"])
    client.erase({"shop": [1000]}, rewrite_datasets=True)
    assert rebuilt_shops(client, "grouped") == [22, 3000, 1_000_000]
    client.erase({"shop": [3000]}, rewrite_datasets=True)
    assert rebuilt_shops(client, "grouped") == [22, 1_000_000]


@pytest.mark.filterwarnings("ignore::UserWarning")
@pytest.mark.parametrize("route", ["python", "cli"])
def test_an_erasure_converts_a_key_for_each_entity_with_its_name(client: covey.Client, route: str) -> None:
    key, keys = f"{route}_id", ["007", "7", "08", "9"]
    numbered, named = f"{route}_numbered", f"{route}_named"
    for name, kind in ((numbered, "int64"), (named, "string")):
        client.apply(
            covey.Entity(name=name, join_keys={key: kind}),
            covey.FeatureView(name=name, entity=name, columns=[Column("n", "int64")]),
            covey.FeatureService(name=name, views=[covey.Selection(name)]),
        )
        client.push(name, {key: keys, "n": 1}, event_time=AT)
        client.build_dataset(name, {key: keys, "event_time": AT}, service=name, progress=False)

    def assert_erases(given: str, remaining: dict[str, list[Any]]) -> None:
        if route == "cli":
            cli(client, "feature", "erase", f"--entity={key}={given}", "--rewrite-datasets")
        else:
            client.erase({key: [given]}, rewrite_datasets=True)
        for name, expected in remaining.items():
            rows = client.features(name, {key: keys}).to_pylist()
            kind = type(expected[0])
            assert {kind(it) for it, row in zip(keys, rows, strict=True) if row[f"{name}__n"]} == set(
                expected
            )
            # A rebuild reads the uploaded spine.
            client.rebuild_dataset(name, progress=False)
            assert sorted(row[key] for row in client.dataset(name).to_pylist()) == expected

    assert_erases("8", {numbered: [7, 7, 9], named: ["007", "08", "7", "9"]})
    assert_erases("007", {numbered: [9], named: ["08", "7", "9"]})


def test_a_suppression_list_matches_uploaded_keys_by_their_declared_type(
    client: covey.Client, tmp_path: Path
) -> None:
    with covey.start(tmp_path / "other", timeout=60) as other:
        other.apply(*DEFINITIONS)
        other.erase({"shop": [77, 8000]})
        path = other.export_suppression_list(tmp_path / "erased.list")
    # The keys are only in the input of the job.
    rows = pa.table({"shop": ["0077", "8.000", "9.000.000"], "price": [1.0] * 3})
    pq.write_table(rows, tmp_path / "rows.parquet")
    cli(client, "predict", "price", f"--file={tmp_path}/rows.parquet", f"--to={tmp_path}/out.parquet")
    assert cli(client, "feature", "suppression", "import", str(path))["matched"] == 2


def write_lines(file: Path, lines: list[list[Any]]) -> None:
    if file.suffix == ".csv":
        cells = (["" if cell is None else str(cell) for cell in line] for line in lines)
        file.write_text("".join(",".join(line) + "\n" for line in cells))
        return
    book = openpyxl.Workbook()
    for line in lines:
        book.worksheets[0].append(line)
    book.save(file)


@pytest.mark.parametrize("route", ["push", "source"])
@pytest.mark.parametrize("name", ["a.csv", "a.xlsx"])
def test_a_line_with_its_keys_and_time_is_no_totals_line(node: Covey, route: str, name: str) -> None:
    view, day = View(node, note="string"), datetime.fromisoformat(DAY)
    lines: list[list[Any]] = [
        ["group", *HEADER, "note"],
        [None, "Shell", 1, day, "x"],
        [None, "Total", 2, day, None],
        ["Sum", "BP", 3, day, None],
        ["Total", None, 6, day, None],
        [None, "Total", 6, "3 days", None],
        [None, "Total", 6, None, None],
    ]
    write_lines(view.directory / name, lines)
    outcome = view.ingest(route, rows=3)
    assert node.rows(view.name, "card_id") == [("Shell",), ("Total",), ("BP",)]
    warning = "totals skipped: 3, line 5, 6, 7"
    if route == "source":
        node.wait(view.name, warning)
    else:
        assert warning in outcome.messages


@pytest.mark.parametrize("name", ["b.csv", "b.xlsx"])
@pytest.mark.parametrize("line", [["c2", 2, DAY], ["ERROR: permission denied for table x"]])
def test_a_single_line_that_is_no_header_is_an_error(node: Covey, name: str, line: list[Any]) -> None:
    view, reason = View(node, amount="int64"), "none of the expected columns"
    write_lines(view.directory / "a.csv", [list(HEADER), ["c1", 1, DAY]])
    write_lines(view.directory / name, [line])
    assert reason in view.push(view.directory / name, code=1).messages
    assert reason in view.push(view.directory, "--replace", "--strict", code=1).messages
    assert view.rows() == []
    node.source(view.name, str(view.directory))
    node.wait(view.name, reason)
