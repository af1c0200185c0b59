"""The web UI's drift, latency and usage figures match the API on a two-node cluster with traffic.

Counters change between reads, so the UI is compared with the responses that it received. Its clock
is frozen until a test triggers a refresh.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime, timezone
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from support.browser import Browser, assert_displays, call_api, needs_chromium, poll
from support.launcher import connect_in, endpoint_in, start_in
from support.manual import Shell

import covey

pytestmark = needs_chromium

# Runs before the web UI loads: `responses` records each response, and `step` triggers the next refresh.
TEST_HOOKS = """{
  const originalFetch = fetch;
  let [now, timer] = [Number((location.host && sessionStorage.now) || Date.now()), null];
  Date.now = () => now;
  window.setTimeout = (run, milliseconds) => void (timer = { run, milliseconds });
  window.step = async () => {
    const { run, milliseconds } = timer;
    sessionStorage.now = now += milliseconds;
    await run();
    return milliseconds / 1e3;
  };
  window.responses = {};
  window.fetch = async (path, request) => {
    const response = await originalFetch(path, request);
    (responses[path] ??= []).push(await response.clone().json());
    return response;
  };
}"""

# For each day of February: the served version, the row count and the price shift.
DAYS = {1: (1, 300, 0.0), 2: (1, 400, 6.0), 3: (2, 500, 30.0)}


@dataclass(frozen=True)
class Scenario:
    """The web UI's URL and a client for each node."""

    address: str
    clients: Sequence[covey.Client]

    def predict(self, requests: int) -> None:
        """Queries the nodes round-robin, with two rows each time."""
        for number in range(requests):
            self.clients[number % len(self.clients)].predict("live", {"price": [1, 2], "weight": [3, 4]})


def sales(rows: int, shift: float) -> dict[str, Any]:
    """Generates rows in which cheaper items are more likely to sell."""
    random = np.random.default_rng(rows)
    price, weight = random.normal(50 + shift, 10, rows), random.normal(5, 1, rows)
    return {"price": price, "weight": weight, "sold": price < random.normal(50 + shift, 10, rows)}


def train(client: covey.Client) -> None:
    """Trains two model versions."""
    columns = [
        covey.Column("price", "float64"),
        covey.Column("weight", "float64"),
        covey.Column("sold", "bool"),
    ]
    spine = covey.Spine(view="sales", since="2026-01-01", until="2026-01-02")
    client.apply(
        covey.Entity(name="sale", join_keys={"sale": "int64"}),
        covey.FeatureView(name="sales", entity="sale", columns=columns),
        covey.FeatureService(name="sales", request={"price": "float64", "weight": "float64"}),
    )
    client.push("sales", {"sale": range(1000), **sales(1000, 0)}, event_time="2026-01-01T12:00:00Z")
    client.apply(covey.Dataset(name="sales", service="sales", spine=spine, label="sold"))
    for _ in range(2):
        client.train("sales", algorithm="logistic_regression", model="sales", progress=False)


def deploy(cluster: Scenario, name: str, version: int) -> None:
    """Waits until every node serves this version."""

    def ready() -> str | None:
        (result,) = call_api(cluster.address, "Serving/ListDeployments", {"name": name})["deployments"]
        replicas = [(each.get("state"), each.get("version")) for each in result.get("replicas", [])]
        return name if replicas == [("ready", str(version))] * 2 else None

    spec = covey.Deployment(name=name, model="sales", version=version, replicas=2, log_predictions=True)
    cluster.clients[0].apply(spec)
    poll(ready, f"version {version} of {name}")


def replay(cluster: Scenario) -> None:
    """Records several days of predictions and labels for the deployment `past`."""
    for day, (version, count, shift) in DAYS.items():
        client, rows = cluster.clients[day % 2], sales(count, shift)
        deploy(cluster, "past", version)
        client.apply(covey.Monitor(name="past", deployment="past", window="1d"))
        ids = [f"{day}-{number}" for number in range(count)]
        client.predict("past", rows, ids=ids, as_of=f"2026-02-0{day}T12:00:00Z")
        client.drift("past", flush=True)
        assert client.label("past", ids, rows["sold"]).joined == count


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Scenario]:
    with Shell(tmp_path_factory.mktemp("cluster")) as shell:
        start_in(shell, 1, "--init shown")
        start_in(shell, 2, "--join 127.0.0.1:7400")
        with connect_in(shell, 1) as one, connect_in(shell, 2) as other:
            cluster = Scenario(f"http://{endpoint_in(shell, 1)}/", [one, other])
            train(one)
            replay(cluster)
            deploy(cluster, "live", 1)
            cluster.predict(10)
            yield cluster


class Page(Browser):
    """The web UI with a frozen clock."""

    def __init__(self, directory: Path, address: str) -> None:
        super().__init__(directory)
        self._address = address
        self.call("Page.addScriptToEvaluateOnNewDocument", source=TEST_HOOKS)

    def load(self, section: str, expected_text: str) -> None:
        """Reloads the web UI, discarding earlier responses and chart history."""
        self.run("location.host && sessionStorage.clear()")
        self.open("about:blank", "")
        self.open(f"{self._address}#/{section}", expected_text)

    def step(self) -> float:
        """Triggers a refresh and returns the simulated elapsed seconds."""
        return float(self.run("step()"))

    def responses(self, method: str) -> list[Any]:
        """Responses that the web UI received, oldest first."""
        return list(self.run(f"responses['covey.v1.{method}']"))


@pytest.fixture(scope="module")
def page(cluster: Scenario, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Page]:
    page = Page(tmp_path_factory.mktemp("browser"), cluster.address)
    yield page
    page.close()
    assert not page.errors


def total(records: Sequence[Any], field: str) -> Any:
    """The sum of a field. The API writes counts as strings, and omits zeros."""
    values = [record.get(field, 0) for record in records]
    return sum(int(value) if isinstance(value, str) else value for value in values)


def counters(activity: Any, kind: str, name: str) -> list[Any]:
    """Each node's counters for a `call` or a `deployment`."""
    return [each for node in activity["nodes"] for each in node.get(f"{kind}s", []) if each[kind] == name]


def histogram(records: Sequence[Any]) -> Counter[float]:
    """Returns request counts by latency bucket upper bound."""
    result: Counter[float] = Counter()
    for record in records:
        for each in record.get("durations", {}).get("ranges", []):
            result[each["secondsMax"]] += int(each["requests"])
    return result


def latencies(requests: Counter[float]) -> dict[str, float]:
    """Estimates p50 and p99 by linear interpolation within buckets."""
    upper_bounds = sorted(requests.elements())

    def quantile(level: float) -> float:
        rank = level * len(upper_bounds)
        upper = upper_bounds[int(np.ceil(rank)) - 1]
        return float(np.interp(rank - upper_bounds.index(upper), [0, requests[upper]], [upper / 2, upper]))

    return {"p50": quantile(0.5), "p99": quantile(0.99)}


def minute(micros: str) -> str:
    return datetime.fromtimestamp(int(micros) / 1e6, timezone.utc).strftime("%Y-%m-%d %H:%M")


def test_heat_map_cells_match_their_drift_windows(page: Page, cluster: Scenario) -> None:
    reports = call_api(cluster.address, "Monitoring/ListDrift", {"deployment": "past"})["reports"]
    assert [(int(each["version"]), int(each["rows"])) for each in reports] == [
        day[:2] for day in DAYS.values()
    ]
    page.load("drift/past", "A dot marks")
    features = page.map_elements("text.name title", "each.textContent")
    cell = "['y', 'x', 'fill-opacity'].map((name) => Number(each.getAttribute(name)))"
    cells = page.map_elements("rect.heat", f"[...{cell}, each.nextSibling?.matches('.drifted') ?? false]")
    tops, lefts = (sorted({each[axis] for each in cells}) for axis in range(2))
    assert len(cells) == sum(len(report["scores"]) for report in reports)
    assert {has_dot for *_, has_dot in cells} == {True, False}
    for index, (top, left, opacity, has_dot) in enumerate(cells):
        feature, report = features[tops.index(top)], reports[lefts.index(left)]
        (score,) = (each for each in report["scores"] if each["feature"] == feature)
        assert opacity == pytest.approx(np.sqrt(np.clip(score["excessPsi"], 0, 1)), abs=0.001)
        assert has_dot == score.get("drifted", False)
        page.hover("rect.heat", index)
        text = page.wait_for(f"{feature}, {minute(report['windowStartMicros'])}: ")
        match = re.search(
            r"Shannon (?P<js>\S+), PSI (?P<psi>\S+), (?P<rows>\S+) rows of version (?P<version>\d)", text
        )
        assert match
        both = [{**report, **score}]
        assert_displays(match.groupdict(), {name: total(both, name) for name in match.groupdict()})


def test_drift_status_alerts_and_quality_match_the_api(page: Page, cluster: Scenario) -> None:
    def fetch(method: str, field: str) -> list[Any]:
        return list(call_api(cluster.address, f"Monitoring/{method}", {"deployment": "past"}).get(field, []))

    scores = fetch("ListDrift", "reports")[-1]["scores"]
    page.load("drift", "most drifted feature")
    row = page.table("Deployments")["past"]
    assert (row["status"], row["drifted features"]) == (
        "drifted",
        f"{total(scores, 'drifted')} of {len(scores)}",
    )

    poll(lambda: "raised" if fetch("ListAlerts", "alerts") else None, "an alert")
    page.load("drift/past", "A dot marks")
    alerts = page.responses("Monitoring/ListAlerts")[-1]["alerts"]
    assert {window: (row["features"], row["version"]) for window, row in page.table("Alerts").items()} == {
        minute(each["windowStartMicros"]): (", ".join(each["features"]), f"sales@{each['version']}")
        for each in alerts
    }
    _, middle, last = fetch("GetPerformance", "windows")
    for metric, field in {"auc": "auc", "log_loss": "logLoss"}.items():
        page.load(f"drift/past?metric={metric}", "A dot marks")
        chart = f"{metric} by version"
        assert_displays(page.legend(chart), {"version 1": middle[field], "version 2": last[field]})
        page.hover(f".plot[aria-label='{chart}'] svg")
        assert_displays(page.legend(chart), {"version 1": middle[field]})
        assert page.legend(chart)["version 2"] == "\N{EN DASH}"


def test_a_deployment_has_the_latency_and_the_traffic_of_all_nodes(page: Page, cluster: Scenario) -> None:
    page.load("deployments/past", "Traffic by version")
    assert page.map_elements(".shares li", "[each.firstChild.textContent, each.lastChild.textContent]") == [
        ["version 2", "500"],
        ["version 1", "700"],
    ]
    assert page.map_elements(".shares .fill", "each.width.baseVal.value") == pytest.approx(
        [500 / 12, 700 / 12]
    )

    page.load("deployments/live", "Traffic by version")
    cluster.predict(30)
    seconds = page.step()
    before, now = (counters(each, "deployment", "live") for each in page.responses("Cluster/GetActivity"))
    assert len(now) == 2
    cumulative = {f"Latency, {name}": value for name, value in latencies(histogram(now)).items()}
    assert_displays(page.tiles(), {"Requests": total(before, "requests") + 30, "Failed": 0, **cumulative})
    page.wait_for("p99\n")
    assert_displays(page.legend("Requests per second"), {"requests": 30 / seconds})
    assert_displays(page.legend("Latency"), latencies(histogram(now) - histogram(before)))

    page.load("deployments", "trend")
    cluster.predict(20)
    seconds = page.step()
    before, now = (counters(each, "deployment", "live") for each in page.responses("Cluster/GetActivity"))
    rows, recent = page.table("Deployments"), latencies(histogram(now) - histogram(before))
    assert_displays(rows["live"], {"requests per second": 20 / seconds, **recent})
    assert_displays(rows["past"], {"requests per second": 0})


def test_live_charts_continue_across_pages_and_reloads(page: Page, cluster: Scenario) -> None:
    def heights() -> list[float]:
        line = ".plot[aria-label='Requests per second'] .line"
        return [y for each in page.map_elements(line, "[...each.points].map(({ y }) => y)") for y in each]

    page.load("models", "Registered models")
    for requests in (30, 0, 60):
        poll(lambda: page.run("sessionStorage.getItem('covey-activity')"), "a sample")
        page.run("window.sampled = sessionStorage.getItem('covey-activity')")
        cluster.predict(requests)
        seconds = page.step()
        poll(lambda: page.run("sessionStorage.getItem('covey-activity') !== sampled || null"), "a sample")
    page.navigate("location.hash = '#/deployments/live'")
    first, idle, last = before_reload = heights()
    assert idle - last == pytest.approx(2 * (idle - first), abs=0.2)
    page.reload("Traffic by version")
    assert heights() == before_reload
    assert_displays(page.legend("Requests per second"), {"requests": 60 / seconds})


def test_the_overview_counts_the_requests_of_clients_and_not_its_own(page: Page, cluster: Scenario) -> None:
    page.load("", "Needs attention")
    page.step()
    cluster.predict(24)
    seconds = page.step()
    before, now = (
        counters(each, "call", "covey.v1.Serving/Predict")
        for each in page.responses("Cluster/GetActivity")[-2:]
    )
    recent = latencies(histogram(now) - histogram(before))
    numbers = {"Reachable nodes": 2, "Requests per second": 24 / seconds, "Latency, p99": recent["p99"]}
    assert_displays(page.tiles(), numbers)
    assert_displays(page.legend("Latency"), recent)
    assert_displays(page.table("Deployments")["live"], {"requests per second": 24 / seconds})
    # The UI makes some calls only every few refreshes.
    while len(page.responses("Training/ListJobs")) < 3:
        page.step()
        assert_displays(page.tiles(), {"Requests per second": 0})


def test_usage_is_the_sum_over_all_nodes(page: Page) -> None:
    page.load("usage", "Callers")
    (activity,) = page.responses("Cluster/GetActivity")
    nodes = activity["nodes"]
    sums = {
        "CPU time": total(nodes, "processorSeconds"),
        "Memory": total(nodes, "memoryBytes"),
        "Storage": total(page.responses("Cluster/ListGroups")[-1]["replicas"], "bytes"),
        "Requests": total([call for node in nodes for call in node["calls"]], "requests"),
    }
    assert_displays(page.tiles(), sums)
    for node, row in zip(nodes, page.table("Nodes").values(), strict=True):
        uptime, cpu_time = node["runningSeconds"], node["processorSeconds"]
        times = {"uptime": uptime, "CPU time": cpu_time, "CPU usage": cpu_time / uptime}
        assert_displays(row, {**times, "memory": int(node["memoryBytes"])})
    for name in ("past", "live"):
        records = counters(activity, "deployment", name)
        versions = [version for record in records for version in record.get("versions", [])]
        work = {"rows": total(versions, "rows"), "inference time": total(versions, "computedSeconds")}
        assert_displays(page.table("Models")[name], {"requests": total(records, "requests"), **work})


def test_usage_lists_calls_by_total_time_and_their_callers(page: Page, cluster: Scenario) -> None:
    with pytest.raises(covey.Error):
        cluster.clients[1].predict("live", {"price": ["cheap"], "weight": [1]})
    page.load("usage", "Callers")
    (activity,) = page.responses("Cluster/GetActivity")
    names = {call["call"] for node in activity["nodes"] for call in node["calls"]}
    calls = {name.removeprefix("covey.v1."): counters(activity, "call", name) for name in names}
    seconds = {name: total([each["durations"] for each in calls[name]], "seconds") for name in calls}
    rows = page.table("Calls")
    assert [seconds[name] for name in rows] == sorted(seconds.values(), reverse=True)[:15]
    for name, row in rows.items():
        counts = {
            "requests": total(calls[name], "requests"),
            "rejected or failed": total(calls[name], "failed"),
        }
        assert_displays(row, {**counts, **latencies(histogram(calls[name])), "total time": seconds[name]})
    records = page.responses("Audit/ListNewestAudit")[-1]["records"]
    callers = {
        by: total([each for each in records if each["by"] == by], "times")
        for by in {each["by"] for each in records}
    }
    assert_displays({name: row["requests"] for name, row in page.table("Callers").items()}, callers)


def test_sizes_near_rounding_boundaries_have_no_exponent(page: Page) -> None:
    page.load("usage", "Callers")
    sizes = {1023: "1023 bytes", 1536: "1.5 KiB", 102_300: "100 KiB", 1010 * 2**20: "1010 MiB"}
    formatted = page.run(f"import('./page/words.js').then(({{ bytes }}) => {list(sizes)}.map(bytes))")
    assert formatted == list(sizes.values())
