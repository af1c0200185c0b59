"""The web UI explains alerts, drift, live quality and comparisons with the numbers of the API."""

from __future__ import annotations

import itertools
from collections.abc import Iterator
from dataclasses import replace
from datetime import datetime, timezone
from typing import Any

import numpy as np
import pandas as pd
import pytest
from sklearn.metrics import log_loss
from support.browser import Browser, assert_displays, call_api, displays, needs_chromium
from support.launcher import cli, enable_auth, wait_until

import covey

pytestmark = needs_chromium

# The value has characters that are special in URLs and in HTML.
SEGMENT = "country=N&Z/<b>?"
ISLAND = SEGMENT.removeprefix("country=")
# The window in which only that segment drifts, and the one in which two inputs drift everywhere.
LOCAL, GLOBAL = "2026-02-02 00:00", "2026-02-03 00:00"
FRAUD = covey.Deployment(
    name="fraud", model="fraud", version=1, log_predictions=True, labels=covey.LabelPolicy(maturity="30d")
)
SEEDS = itertools.count()


def payments(count: int) -> pd.DataFrame:
    """Payments whose label depends on `amount`, but not on `idle`."""
    seed = next(SEEDS)
    random = np.random.default_rng(seed)
    amount = random.normal(size=count)
    return pd.DataFrame(
        {
            "id": [f"{seed}-{number}" for number in range(count)],
            "idle": random.normal(size=count),
            "amount": amount,
            "country": random.choice(["DE", "FR", ISLAND], count, p=[0.6, 0.3, 0.1]),
            "fraud": amount + random.normal(size=count) > 1,
        }
    )


def serve(client: covey.Client, name: str, rows: pd.DataFrame, at: object = None) -> list[float]:
    """Requests predictions and records their labels."""
    when = None if at is None else pd.Timestamp(str(at), tz="UTC").to_pydatetime()
    predictions = client.predict(name, rows, ids="id", as_of=when)["prediction"].to_pylist()
    client.drift(name, flush=True)
    client.label(name, rows["id"].tolist(), rows["fraud"].tolist())
    return list(predictions)


def train(client: covey.Client) -> None:
    """Trains version 1, a similar version 2, and version 3 on inverted labels."""
    types: dict[str, Any] = {"idle": "float64", "amount": "float64", "country": "string"}
    columns = [covey.Column(name, kind) for name, kind in {**types, "fraud": "bool"}.items()]
    client.apply(
        covey.Entity(name="payment", join_keys={"id": "string"}),
        covey.FeatureView(name="payments", entity="payment", columns=columns),
        covey.FeatureService(name="fraud", request=types),
    )
    rows = payments(3000).assign(event_time=pd.date_range("2026-01-01", periods=3000, freq="4min", tz="UTC"))
    client.push("payments", rows)
    spine = covey.Spine(view="payments", since="2026-01-01", until="2026-01-08")
    client.apply(covey.Dataset(name="fraud", service="fraud", spine=spine, label="fraud"))
    client.train("fraud", algorithm="logistic_regression", model="fraud", alias="live", progress=False)
    for name, examples in {"half": rows[:1500], "inverted": rows[:300].assign(fraud=~rows["fraud"])}.items():
        client.build_dataset(name, examples, service="fraud", label="fraud", progress=False)
        client.train(name, algorithm="logistic_regression", model="fraud", progress=False)


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[covey.Client]:
    """A node whose deployment `fraud` has served three days with version 1."""
    with covey.start(tmp_path_factory.mktemp("page") / "node", timeout=60) as client:
        train(client)
        monitor = covey.Monitor(
            name="daily", deployment="fraud", window="1d", segments=["country"], rows_min=100
        )
        client.apply(FRAUD, replace(monitor, watch=["amount"]))
        serve(client, "fraud", payments(1500), "2026-02-01")
        local = payments(1500)
        local.loc[local["country"] == ISLAND, "amount"] += 1
        serve(client, "fraud", local, LOCAL)
        shifted = payments(1500)
        serve(client, "fraud", shifted.assign(amount=shifted["amount"] + 1, idle=shifted["idle"] + 3), GLOBAL)
        wait_until(lambda: len(client.drift_alerts("fraud")) == 2)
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


def assert_shows_distribution(
    browser: Browser, address: str, feature: str, window: str, segment: str
) -> None:
    start = pd.Timestamp(window, tz="UTC").value // 1000
    request = {"deployment": "fraud", "feature": feature, "segment": segment, "windowStartMicros": start}
    bins = call_api(address, "Monitoring/GetDriftDistribution", request)["bins"]
    text = browser.wait_for("reference\ncurrent")
    assert text.split("\n")[4] == feature
    assert f"{f'Segment {segment}' if segment else 'All rows'} in the window from {window}" in text
    rows = browser.table("Bins")
    assert list(rows) == [each["label"] for each in bins]
    for column, field in {"reference": "referenceShare", "current": "share"}.items():
        shares = np.array([each.get(field, 0.0) for each in bins])
        assert all(
            displays(row[column], float(share)) for row, share in zip(rows.values(), shares, strict=True)
        )
        heights = np.array(browser.map_elements(f"rect.{column}", "each.height.baseVal.value"))
        assert heights == pytest.approx(shares * heights.max() / shares.max(), abs=1.5)


def test_an_alert_links_to_the_distributions_of_its_feature_and_segment(
    browser: Browser, address: str
) -> None:
    # Notifications link to this page.
    browser.open(f"{address}#/drift/fraud", "A dot marks")
    assert browser.table("Alerts")[LOCAL]["segments"] == f"{SEGMENT}: prediction, amount"
    browser.follow("amount", ".card:last-child tr:last-child td:nth-child(3)")
    assert_shows_distribution(browser, address, "amount", LOCAL, SEGMENT)
    browser.reload("Bins")
    browser.choose("feature", "country")
    assert_shows_distribution(browser, address, "country", LOCAL, SEGMENT)
    browser.choose("segment", "")
    assert_shows_distribution(browser, address, "country", LOCAL, "")

    assert f"drift in the window from {GLOBAL}" in browser.open(address, "Firing alerts")
    browser.follow("idle", ".problems")
    assert_shows_distribution(browser, address, "idle", GLOBAL, "")
    assert "`amuont`" not in browser.open(f"{address}#/drift/fraud/amuont", "amuont is neither")


def test_a_heat_map_cell_opens_its_distributions(browser: Browser, address: str) -> None:
    browser.open(f"{address}#/drift/fraud", "A dot marks")
    position = browser.hover("a[href^='#/drift/fraud/idle?'] rect.heat")
    for event in ("mousePressed", "mouseMoved", "mouseReleased"):
        browser.call("Input.dispatchMouseEvent", type=event, button="left", clickCount=1, **position)
    assert_shows_distribution(browser, address, "idle", "2026-02-01 00:00", "")


def test_the_drift_page_explains_a_window(browser: Browser, address: str) -> None:
    text = browser.open(f"{address}#/drift/fraud", "A dot marks")
    _, local, report = call_api(address, "Monitoring/ListDrift", {"deployment": "fraud"})["reports"]
    assert "the prediction and 2 of 3 inputs drifted. The monitor watches amount." in text
    assert f"training data, {int(report['referenceRows']):,} rows" in text
    rows, scores = browser.table("Features"), {each["feature"]: each for each in report["scores"]}
    # `idle` has drifted more, but the model ignores it.
    assert list(rows) == ["prediction", "amount", "idle", "country"]
    assert scores["idle"]["excessPsi"] > scores["amount"]["excessPsi"]
    assert_displays(
        rows["amount"], {"effect": scores["amount"]["effect"], "excess PSI": scores["amount"]["excessPsi"]}
    )
    assert (rows["amount"]["result"], rows["amount"]["p-value"]) == (
        "drifted the distribution changed",
        "< 0.0001",
    )
    assert rows["country"]["result"] == "no drift"
    assert displays(rows["country"]["p-value"], float(scores["country"]["pValue"]))

    assert "1 segment drifted. Across all rows, 0 of 3 inputs drifted." in browser.follow(LOCAL)
    segments = browser.table("Segments")
    assert [(name, row["status"]) for name, row in segments.items()] == [
        (SEGMENT, "drifted"),
        ("country=DE", "stable"),
        ("country=FR", "stable"),
    ]
    assert all(displays(segments[each["segment"]]["rows"], int(each["rows"])) for each in local["segments"])
    assert "The prediction and 1 of 3 inputs drifted." in browser.follow(SEGMENT)
    assert browser.map_elements("#content b b, #content td b", "each.outerHTML") == []


def test_the_overview_lists_every_firing_alert(browser: Browser, address: str) -> None:
    def firing() -> list[tuple[str, Any]]:
        rules = call_api(address, "Alerting/ListAlertRules", {})["rules"]
        return [(each["rule"]["name"], alert) for each in rules for alert in each.get("raised", [])]

    common = {"severity": "SEVERITY_WARNING", "repeatMicros": 3_600_000_000}
    rules: list[dict[str, object]] = [
        {"name": "drifting", "watch": "drift", "severity": "SEVERITY_CRITICAL"},
        *({"name": f"stale-{number}", "watch": "freshness", "limit": 60} for number in range(6)),
    ]
    for rule in rules:
        call_api(address, "Alerting/ApplyAlertRule", {"rule": common | rule})
    wait_until(lambda: len(firing()) == len(rules))
    browser.open(address, "Rule stale-5")
    shown = browser.map_elements(".card:has(.problems) li", "each.innerText")[: len(rules)]
    for (name, alert), text in zip(firing(), shown, strict=True):
        assert f"{alert['subject']}: " in text
        assert alert["what"].replace("`", "") in text
        assert f"Rule {name}," in text
    assert shown[0].startswith("critical")
    assert "Monitor daily" not in browser.wait_for("Firing alerts")
    browser.follow("amount", ".problems .note:nth-of-type(3)")
    assert_shows_distribution(browser, address, "amount", GLOBAL, firing()[0][1]["details"]["segment"])


def test_quality_has_a_line_and_a_band_per_version(
    browser: Browser, node: covey.Client, address: str
) -> None:
    node.apply(replace(FRAUD, version=2))
    wait_until(lambda: node.predict("fraud", payments(1)).version == 2)
    today = datetime.now(timezone.utc).date()
    serve(node, "fraud", payments(300), today - pd.Timedelta(days=1))
    rows = payments(600)
    rows["prediction"] = serve(node, "fraud", rows, today)

    browser.open(f"{address}#/drift/fraud", "immature")
    shapes = "['.line', '.band', '.hollow'].map((it) => each.querySelectorAll(it).length)"
    assert browser.map_elements(".series", shapes) == [[1, 1, 0], [1, 1, 2]]
    browser.choose("metric", "log_loss")
    browser.choose("segment", "country=FR")
    french = rows[rows["country"] == "FR"]
    expected = float(log_loss(french["fraud"], french["prediction"]))
    browser.reload("immature")
    assert_displays(browser.legend("log_loss by version"), {"version 2": expected})
    row = browser.table("Quality")["fraud@2"]
    assert_displays(row, {"log_loss": expected, "labels": len(french)})
    window = call_api(address, "Monitoring/GetPerformance", {"deployment": "fraud"})["windows"][-1]
    (segment,) = (each for each in window["breakdowns"][0]["segments"] if each["value"] == "FR")
    (metric,) = (each for each in segment["quality"]["metrics"] if each["name"] == "log_loss")
    assert all(map(displays, row["95% interval"].split(" to "), (metric["lower"], metric["upper"])))
    assert row["newest window"] == f"{today} 00:00 immature"


def test_a_long_history_starts_with_its_newest_windows(
    browser: Browser, node: covey.Client, address: str
) -> None:
    def windows() -> list[str]:
        return [text[:10] for text in browser.map_elements("select[name=window] option", "each.text")]

    node.apply(covey.Deployment(name="long", model="fraud", version=1))
    days = pd.date_range("2026-03-01", periods=65, tz="UTC")
    node.predict("long", payments(65).assign(at=days), as_of="at")
    node.drift("long", flush=True)
    newest_first = list(days.strftime("%Y-%m-%d"))[::-1]
    browser.open(f"{address}#/drift/long", "too few rows")
    assert windows() == newest_first[:60]
    browser.follow("Older windows")
    assert windows() == newest_first[59:]
    # The window of an old alert is not among the newest.
    browser.open(f"{address}#/drift/long/amount?window={days[0].value // 1000}", "from 2026-03-01 00:00")


def assert_shows_comparison(browser: Browser, row: dict[str, str], comparison: Any, limit: str) -> None:
    bounds, label = row["improvement"].split("\n")
    assert label == f"limit {limit}"
    assert all(map(displays, bounds.split(" to "), (comparison["lower"], comparison["upper"])))
    ((lower, upper),) = browser.map_elements(".bounds", "[each.x1.baseVal.value, each.x2.baseVal.value]")
    (line,) = browser.map_elements(".limit", "each.x1.baseVal.value")
    assert ("pass" if lower > line else "fail" if upper < line else "insufficient") == comparison["outcome"]


def test_a_rollout_shows_missing_labels_and_then_its_verdict(
    browser: Browser, node: covey.Client, address: str
) -> None:
    def comparisons() -> Any:
        (found,) = call_api(address, "Serving/ListDeployments", {"name": "canary"})["deployments"]
        rollout = found["rollout"]
        return (rollout if "candidate" in rollout else rollout["history"][-1])["evidence"].get("comparisons")

    rollout = covey.Rollout([(0, "0s")], quality={"auc": 0.02}, requests_min=1, labels_min=300, days_min=7)
    canary = covey.Deployment(name="canary", model="fraud", version=1, log_predictions=True, rollout=rollout)
    node.apply(canary)
    node.apply(replace(canary, version=3))

    def is_mirroring() -> bool:
        node.predict("canary", payments(1))
        return bool((node.rollout("canary")["evidence"] or {}).get("asked"))

    wait_until(is_mirroring)
    serve(node, "canary", payments(100))
    wait_until(lambda: [each.get("labels") for each in comparisons() or []] == ["100"])
    browser.open(f"{address}#/deployments/canary", "version 3, so far")
    row = browser.table("Quality limits")["auc"]
    assert (row["outcome"], row["labels"]) == ("insufficient evidence", "100\nabout 200 more needed")
    assert row["coverage"] == "1 day\nabout 6 more days needed"

    serve(node, "canary", payments(300))
    wait_until(lambda: not node.rollout("canary")["candidate"])
    # The limit that is shown is the one that applied.
    node.apply(replace(canary, rollout=replace(rollout, quality={"auc": 0.9})))
    browser.reload("version 3, when its rollout ended")
    row = browser.table("Quality limits")["auc"]
    assert row["outcome"] == "fail"
    assert_shows_comparison(browser, row, comparisons()[0], "-0.02")


def test_a_pipeline_run_shows_its_gate(browser: Browser, node: covey.Client, address: str) -> None:
    settings: dict[str, Any] = {"algorithm": "logistic_regression", "holdout": "1d", "cooldown": "1h"}
    gate = covey.Gate("auc", 0.001)
    node.apply(
        covey.Pipeline(name="retrain", model="fraud", alias="live", dataset="fraud", gate=gate, **settings)
    )
    node.start_pipeline("retrain", as_of="2026-01-09")
    comparison = node.wait_for_pipeline("retrain")["comparison"]
    browser.open(f"{address}#/pipelines", "insufficient evidence")
    browser.follow("retrain")
    row = browser.table("Runs")["run 1"]
    assert (row["stage"], row["gate"]) == ("kept\nversion 4 against 1", "insufficient evidence")
    assert row["labels"] == f"{comparison['labels']}\nabout {comparison['labels_needed']:,} more needed"
    assert_shows_comparison(browser, row, comparison, "+0.001")


def test_a_broken_input_is_named(node: covey.Client, browser: Browser, address: str) -> None:
    node.apply(replace(FRAUD, name="stuck"), covey.Monitor("stuck", "stuck", "1d"))
    serve(node, "stuck", payments(500).assign(amount=0.5), LOCAL)
    browser.open(f"{address}#/drift/stuck", "Check the data pipeline of amount.")
    browser.wait_for("from 7 training windows")
    assert "nearly all rows have one value" in browser.table("Features")["amount"]["result"]
    assert browser.table("Alerts")[LOCAL]["broken inputs"] == "amount"


def test_pages_show_what_a_limited_role_may_read(browser: Browser, node: covey.Client, address: str) -> None:
    grants = [covey.Grant(actions=["describe"], kinds=["deployment"])]
    node.apply(
        covey.Role(name="deployments", grants=grants),
        covey.Role(name="status", grants=[covey.Grant(actions=["describe"], kinds=["cluster"])]),
    )
    tokens = {
        role: cli(node, "token", "create", role, "--role", role)["token"]
        for role in ("deployments", "status")
    }
    enable_auth(node)
    browser.open(f"{address}#/deployments/canary", "")
    assert "Requests per second" not in browser.sign_in(tokens["deployments"], "Quality limits")
    assert "Window status" in browser.open(f"{address}#/drift/fraud", "A dot marks")
    browser.open(f"{address}#/jobs", "Permission denied")
    browser.open(address, "")
    text = browser.sign_in(tokens["status"], "Rule stale-0")
    assert "Your role does not allow reading: drift alerts, monitors, sources, jobs." in text
