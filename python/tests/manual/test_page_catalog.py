"""The web UI's pages for runs, jobs, datasets, sources and lineage."""

from __future__ import annotations

import itertools
import json
import re
import shutil
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from support.browser import Browser, call_api, needs_chromium, poll
from support.launcher import cli, enable_auth, wait_until
from support.topics.broker import Broker, Topic
from support.topics.log import Partition, Record

import covey

pytestmark = needs_chromium

SERVICE = covey.FeatureService(name="risk", views=[covey.Selection("cards")], request={"amount": "float64"})
# A file name with characters that are special in URLs and in HTML, and content that is not text.
FILE, CONTENT = "a&b <i>#1.bin", bytes(range(256)) * 4


def payment(number: int) -> str:
    row = {
        "card": f"c{number}",
        "amount": number,
        "fraud": number % 3 == 0,
        "event_time": f"2026-01-02T00:{number % 60:02}:00Z",
    }
    return json.dumps(row)


@pytest.fixture(scope="module")
def lake(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("lake")


@pytest.fixture(scope="module")
def broker() -> Iterator[Broker]:
    with Broker() as broker:
        yield broker


@pytest.fixture(scope="module")
def node(lake: Path, broker: Broker, tmp_path_factory: pytest.TempPathFactory) -> Iterator[covey.Client]:
    """A node that has ingested a file with two invalid lines, and serves a model trained on it."""
    (lake / "daily").mkdir()
    lines = [*map(payment, range(60)), "<b>not json</b>", payment(5000)]
    (lake / "daily" / "a.jsonl").write_text("\n".join(lines) + "\n")
    options = ["--allow-source", str(lake), "--allow-source", f"kafka://{broker.address}"]
    with covey.start(tmp_path_factory.mktemp("page") / "node", timeout=60, options=options) as client:
        columns = [covey.Column("amount", "float64", max=1000), covey.Column("fraud", "bool")]
        client.apply(
            covey.Entity(name="card", join_keys={"card": "string"}),
            covey.FeatureView(name="payments", entity="card", columns=columns),
            covey.FeatureView(name="cards", entity="card", columns=[covey.Column("age", "float64")]),
            SERVICE,
            covey.Source(name="daily", view="payments", address=str(lake / "daily"), every="1s"),
        )
        client.push(
            "cards", {"card": [f"c{it}" for it in range(60)], "age": range(60)}, event_time="2026-01-01"
        )
        wait_until(lambda: client.source_status("daily")["rows"] == 60)
        spine = covey.Spine(view="payments", since="2026-01-01", until="2026-01-03")
        client.apply(covey.Dataset(name="risk", service="risk", spine=spine, label="fraud"))
        client.train(
            "risk", algorithm="logistic_regression", model="risk", alias="live", job="good", progress=False
        )
        client.apply(
            covey.Deployment(name="risk", model="risk", alias="live"),
            covey.Monitor(name="hourly", deployment="risk", window="1h"),
        )
        yield client


@pytest.fixture(scope="module")
def address(node: covey.Client) -> str:
    assert node.node
    return f"http://{node.node.endpoint}/"


@pytest.fixture(scope="module")
def browser(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Browser]:
    browser = Browser(tmp_path_factory.mktemp("browser"))
    yield browser
    browser.close()
    assert not browser.errors


def create_run(address: str, name: str, points: list[dict[str, Any]], **fields: object) -> str:
    run = str(call_api(address, "Tracking/CreateRun", {"name": name, **fields})["id"])
    for first in range(0, len(points), 1000):
        call_api(address, "Tracking/LogBatch", {"run": run, "points": points[first : first + 1000]})
    return run


def test_runs_are_searched_and_sorted_with_columns_in_the_url(browser: Browser, address: str) -> None:
    def names() -> list[str]:
        return [row["run"] for row in browser.rows("Runs")]

    def search(text: str) -> str:
        return browser.navigate(
            f"document.forms[0].filter.value = {json.dumps(text)}; document.forms[0].requestSubmit()"
        )

    call_api(address, "Tracking/CreateExperiment", {"name": "tuning"})
    # The best run is the oldest, so it is not on the first page.
    for number in range(102):
        points = [{"metric": "val auc", "value": 1 - number / 200}]
        create_run(
            address,
            f"r{number}",
            points,
            experiment="tuning",
            params={"depth": str(number % 2)},
            tags={"team": "risk"},
        )
    browser.open(f"{address}#/runs/tuning", "100 runs on this page")
    browser.follow("Next page")
    assert sorted(names()) == ["r0", "r1"]
    browser.follow("metricsval auc")
    assert names()[:2] == ["r0", "r1"]
    assert "2 matching runs" in search("metrics.`val auc` > 0.982 AND params.depth = '1'")
    browser.follow("metricsval auc")
    assert browser.map_elements("th[aria-sort]", "each.ariaSort") == ["ascending"]
    for column in ("params.depth", "tags.team"):
        browser.navigate(f"document.querySelector('.picker [value=\"{column}\"]').click()")
    browser.reload("2 matching runs")
    assert [list(row.items())[1:5] for row in browser.rows("Runs")] == [
        [("run", name), ("status", "running"), ("metrics\nval auc", value), ("tags\nteam", "risk")]
        for name, value in [("r3", "0.985"), ("r1", "0.995")]
    ]

    search("metrics.auc >> 1")
    with pytest.raises(AssertionError) as rejection:
        call_api(address, "Tracking/SearchRuns", {"filter": "metrics.auc >> 1"})
    (shown,) = browser.map_elements(".failure", "each.textContent")
    assert "character" in shown
    assert shown[-20:] in str(rejection.value).replace("`", "")
    assert "2 matching runs" in browser.navigate("history.back()")
    assert browser.run("document.forms[0].filter.value").startswith("metrics.`val auc`")


def test_a_long_history_keeps_its_newest_point_and_its_spikes(browser: Browser, address: str) -> None:
    # More points than the API returns in one page.
    values = [1.0] * 25_500
    values[12_345], values[25_250], values[-1] = 4.0, 3.0, 2.0
    points = [
        {"metric": "loss", "value": it, "step": step, "atMicros": 1000 * step}
        for step, it in enumerate(values)
    ]
    run = create_run(address, "long", points)
    browser.open(f"{address}#/runs/Default/{run}", "by step")
    (line,) = browser.map_elements(".line", "[...each.points].map(({ x, y }) => [x, y])")
    (left, base), (right, last) = line[0], line[-1]
    raised = [
        (25_499 * (x - left) / (right - left), 1 + (base - y) / (base - last)) for x, y in line if y < base
    ]
    assert [step for step, _ in raised] == pytest.approx([12_345, 25_250, 25_499], abs=5)
    assert [value for _, value in raised] == pytest.approx([4, 3, 2], abs=0.02)
    assert len(line) < 1300


def test_jobs_show_their_state_progress_and_error(browser: Browser, node: covey.Client, address: str) -> None:
    # The search runs until it is canceled.
    search = {"method": "random", "trials": 200, "ranges": {"learning_rate": "0.01..0.3"}}
    spec = {"dataset": "risk", "model": "slow", "algorithm": "gradient_boosting", "search": search}
    parameters = {"n_estimators": 5000, "min_child_samples": 1}
    call_api(address, "Training/SubmitJob", {"id": "slow", "spec": spec | {"parameters": parameters}})

    def trials() -> str | None:
        job = call_api(address, "Training/GetJob", {"id": "slow"})
        assert "reason" not in job
        progress = job.get("progress", {})
        return progress.get("total") if progress.get("stage") == "settings" else None

    total = poll(trials, "the search")
    browser.open(f"{address}#/jobs", "slow")
    progress = browser.table("Jobs")["slow"]["progress or error"]
    assert re.fullmatch(rf"hyperparameter search, \d+ of {total}", progress)
    assert browser.table("Jobs")["slow"]["state"] == "running"
    node.cancel_job("slow")
    rows = {
        "card": ["c1", "c2"],
        "amount": [1.0, 2.0],
        "fraud": [True, True],
        "event_time": ["2026-01-02"] * 2,
    }
    node.build_dataset("one_class", rows, service="risk", label="fraud", progress=False)
    with pytest.raises(covey.Error):
        node.train("one_class", algorithm="logistic_regression", model="bad", job="bad", progress=False)
    reason = call_api(address, "Training/GetJob", {"id": "bad"})["reason"].replace("`", "")
    browser.reload("bad")
    states = {name: row["state"] for name, row in browser.table("Jobs").items()}
    assert states == {"bad": "failed", "slow": "cancelled", "good": "succeeded"}
    browser.choose("state", "failed")
    assert [row["progress or error"] for row in browser.rows("Jobs")] == [reason]
    browser.open(address, "job/bad: failed")
    assert reason in browser.follow("job/bad: failed")


def test_a_dataset_shows_its_definition_and_stale_features(
    browser: Browser, node: covey.Client, address: str
) -> None:
    browser.open(f"{address}#/datasets", "risk")
    row = browser.table("Datasets")["risk"]
    assert (row["rows"], row["label"], row["definitions"]) == ("60", "fraud", "current")
    node.apply(replace(SERVICE, request={"amount": "float64", "hour": "int64"}))
    text = browser.follow("risk")
    assert "view payments\nfrom\n2026-01-01 00:00\nuntil\n2026-01-03 00:00" in text
    assert browser.map_elements(".chips", "each.innerText")[0] == "hour"
    browser.open(f"{address}#/datasets/risk/7", "Dataset not found")


def test_lineage_follows_the_data_and_links_to_each_page(browser: Browser, address: str) -> None:
    def boxes() -> dict[str, Any]:
        return dict(
            browser.map_elements(".vertex", "[each.ariaLabel, each.getBoundingClientRect().toJSON()]")
        )

    browser.open(f"{address}#/lineage/deployment/risk", "upstream and downstream")
    chain = [
        "source daily",
        "view payments",
        "dataset risk",
        "model risk",
        "alias risk@live",
        "deployment risk",
        "monitor hourly",
    ]
    assert set(boxes()) == {*chain, "entity card", "view cards", "service risk"}
    assert all(boxes()[upper]["bottom"] < boxes()[lower]["top"] for upper, lower in itertools.pairwise(chain))
    browser.choose("object", "")
    browser.choose("detail", "columns")
    assert {"column cards.age", "service risk@1", "model risk@1"} < set(boxes())
    for one, other in itertools.combinations(boxes().values(), 2):
        assert one["top"] != other["top"] or one["right"] < other["left"] or other["right"] < one["left"]
    pages = {
        "source daily": "Counters",
        "dataset risk@1": "Definition",
        "model risk@1": "Inputs",
        "monitor hourly": "Monitored by hourly",
    }
    for label, expected in pages.items():
        assert expected in browser.follow(label)
        browser.navigate("history.back()")


def test_a_source_shows_its_dead_letters_and_that_it_stopped(
    browser: Browser, node: covey.Client, address: str, lake: Path
) -> None:
    browser.open(f"{address}#/sources/daily", "Dead letters")
    assert (browser.tiles()["Rows"], browser.tiles()["Rejected"]) == ("60", "2")
    letters = {row["position"]: row for row in browser.rows("Dead letters")}
    assert letters["a.jsonl, line 61"]["content"] == "<b>not json</b>"
    assert "5000" in letters["a.jsonl, line 62"]["reason"]
    shutil.rmtree(lake / "daily")
    wait_until(lambda: node.source_status("daily")["state"] == "stopped")
    trouble = node.source_status("daily")["trouble"].replace("`", "")
    browser.open(address, "Needs attention")
    assert f"critical\nsource/daily: stopped\n{trouble}" in browser.reload("Needs attention")
    assert trouble in browser.follow("source/daily: stopped")


def test_a_topic_shows_the_error_and_lag_of_each_partition(
    browser: Browser, node: covey.Client, address: str, broker: Broker
) -> None:
    good, corrupt = Partition(), Partition()
    good.add([Record(payment(100).encode()), Record(b"\xff")])
    for number in (101, 102):
        corrupt.add([Record(payment(number).encode())])
    corrupt.batches[1].data = corrupt.batches[1].data.replace(b"102", b"999")
    broker.topics["live"] = Topic([good, corrupt])
    topic = f"kafka://{broker.address}/live"
    node.apply(covey.Source(name="live", view="payments", address=topic, every="1s", lag_max="1s"))
    expected = {"rows": 2, "refused": 1, "failed_parts": 1, "pending": 1}
    wait_until(lambda: expected.items() <= node.source_status("live").items())
    browser.open(f"{address}#/sources", "live")
    row = browser.table("Sources")["live"]
    assert (row["state"], row["lag"].split("\n")[1]) == ("degraded", "1 unread message")
    browser.follow("live")
    partitions = browser.table("Partitions")
    assert {name: (row["state"], row["next offset"], row["lag"]) for name, row in partitions.items()} == {
        "0": ("readable", "2", "0"),
        "1": ("failed", "1", "1"),
    }
    assert "CRC32C" in partitions["1"]["reason"]
    assert [row["position"] for row in browser.rows("Dead letters")] == ["partition 0, offset 1"]
    browser.open(address, "Needs attention")
    assert "1 unread message" in browser.reload("source/live: degraded")


def test_no_page_is_wider_than_a_phone(browser: Browser, address: str) -> None:
    browser.call(
        "Emulation.setDeviceMetricsOverride", width=375, height=700, deviceScaleFactor=1, mobile=False
    )
    browser.open(f"{address}#/cluster", "Groups")
    for route in [
        "",
        "sources/live",
        "jobs",
        "datasets/risk",
        "lineage?detail=columns",
        "runs/tuning",
        "drift/risk",
    ]:
        browser.navigate(f"location.hash = '#/{route}'")
        assert browser.run("document.documentElement.scrollWidth") <= 375, route
    browser.call("Emulation.clearDeviceMetricsOverride")


def test_artifacts_are_downloaded_with_and_without_a_token(
    browser: Browser, node: covey.Client, address: str, tmp_path: Path
) -> None:
    def download(directory: Path) -> bytes:
        browser.call("Page.setDownloadBehavior", behavior="allow", downloadPath=str(directory))
        browser.run("document.querySelector('a[download]').click()")
        return Path(poll(lambda: next(map(str, directory.glob("*.bin")), None), "a download")).read_bytes()

    run = create_run(address, "files", [])
    (tmp_path / FILE).write_bytes(CONTENT)
    cli(node, "run", "upload", run, str(tmp_path / FILE), "--to", f"plots/{FILE}")
    browser.open(f"{address}#/runs/Default/{run}", "Artifacts")
    browser.follow("plots/")
    assert browser.rows("Artifacts") == [{"file": FILE, "size": "1.0 KiB"}]
    assert download(tmp_path / "open") == CONTENT
    browser.sign_in(enable_auth(node)["root"], FILE)
    assert download(tmp_path / "secured") == CONTENT
