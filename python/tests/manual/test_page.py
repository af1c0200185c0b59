"""The web UI in a real browser: it matches the API and escapes strings."""

from __future__ import annotations

import hashlib
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.browser import Browser, call_api, needs_chromium, poll

import covey

pytestmark = needs_chromium

# A name that would run a script if the web UI did not escape it.
MARKUP = "<img src=x onerror=alert(1)>"


@pytest.fixture(scope="module")
def browser(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Browser]:
    browser = Browser(tmp_path_factory.mktemp("browser"))
    yield browser
    browser.close()


@pytest.fixture(scope="module")
def address(client: covey.Client) -> str:
    """The web UI's URL."""
    assert client.node
    return f"http://{client.node.endpoint}/"


def test_the_web_ui_matches_the_api(browser: Browser, address: str) -> None:
    status = call_api(address, "Cluster/GetStatus", {})
    text = browser.open(address, "Needs attention")
    assert text.startswith(status["name"])
    assert f"of {status['membersWanted']}" in text
    replicas = call_api(address, "Cluster/ListGroups", {"allNodes": True})["replicas"]
    groups = browser.open(f"{address}#/cluster", "Groups")
    assert all(f"g{replica.get('group', 0)}" in groups for replica in replicas)
    browser.run("document.dispatchEvent(new KeyboardEvent('keydown', { key: '8', bubbles: true }))")
    assert browser.wait_for("CPU time").startswith("Usage")
    assert not browser.errors


def test_a_view_has_its_newest_row_and_its_distributions(
    browser: Browser, client: covey.Client, address: str
) -> None:
    columns = [covey.Column("amount", "float64"), covey.Column("kind", "string")]
    client.apply(
        covey.Entity(name="shown", join_keys={"shown": "string"}),
        covey.FeatureView(name="shown", entity="shown", columns=columns),
    )
    rows = {"shown": ["a", "b", "c"], "amount": [1.0, 2.0, 9.5], "kind": ["x", "x", "y"]}
    client.push("shown", rows, event_time="2026-01-01T12:00:00Z")
    profile = call_api(address, "Features/ProfileView", {"view": "shown"})
    assert (profile["entities"], profile["complete"]) == ("3", True)
    text = browser.open(f"{address}#/features/shown", "Dead letters")
    assert "9.5" in text
    assert "66.7 %" in text
    assert browser.map_elements(".bins rect", "each.textContent") == ["1: 1", "2: 1", "9.5: 1"]


def test_model_deployment_and_run_metrics_match_the_api(
    browser: Browser, client: covey.Client, address: str
) -> None:
    def displayed(selector: str) -> dict[str, str]:
        pair = "(each) => [each.children[0].textContent, each.children[1].textContent]"
        return dict(browser.run(f"[...document.querySelectorAll('{selector}')].map({pair})"))

    def assert_equal(cells: dict[str, str], numbers: dict[str, float]) -> None:
        assert numbers
        result = {name: float(cells[name].replace(",", "")) for name in numbers}
        assert result == pytest.approx(numbers, rel=0.006, abs=1e-4)

    columns = [covey.Column("price", "float64"), covey.Column("sold", "bool")]
    client.apply(
        covey.Entity(name="counted", join_keys={"counted": "int64"}),
        covey.FeatureView(name="counted", entity="counted", columns=columns),
        covey.FeatureService(name="counted", request={"price": "float64"}),
    )
    prices = [float(number % 50) for number in range(400)]
    sold = [number * 7 % 60 > price for number, price in enumerate(prices)]
    rows = {"counted": range(400), "price": prices, "sold": sold}
    client.push("counted", rows, event_time="2026-01-01T12:00:00Z")
    spine = covey.Spine(view="counted", since="2026-01-01", until="2026-01-02")
    client.apply(covey.Dataset(name="counted", service="counted", spine=spine, label="sold"))
    client.train("counted", algorithm="gradient_boosting", model="counted", progress=False)
    client.apply(covey.Deployment(name="counted", model="counted", version=1))
    for _ in range(7):
        client.predict("counted", {"price": prices[:3]})

    browser.open(f"{address}#/models/counted/1", "Metrics")
    report = call_api(address, "Registry/GetReport", {"model": "counted", "number": 1})
    assert_equal(displayed("dl div"), report["metrics"])

    browser.open(f"{address}#/deployments/counted", "Traffic by version")
    deployments = call_api(address, "Cluster/GetActivity", {})["nodes"][0]["deployments"]
    counted = next(each for each in deployments if each["deployment"] == "counted")
    assert_equal(displayed(".tile"), {"Requests": int(counted["requests"]), "Failed": 0})
    assert browser.run("document.querySelector('.shares small').textContent") == "21"

    metrics = {"loss": 0.123_45, "rows": 12_345.0}
    run = call_api(address, "Tracking/CreateRun", {"name": "counted"})["id"]
    points = [{"metric": name, "value": value} for name, value in metrics.items()]
    call_api(address, "Tracking/LogBatch", {"run": run, "points": points})
    browser.open(f"{address}#/runs/Default/{run}", "last values")
    assert_equal(displayed("tbody tr"), metrics)
    assert not browser.errors


def test_user_strings_are_escaped(browser: Browser, address: str) -> None:
    call_api(address, "Registry/CreateModel", {"name": "page", "description": MARKUP})
    run = call_api(address, "Tracking/CreateRun", {"name": MARKUP, "params": {"given": MARKUP}})
    browser.open(f"{address}#/models/page", MARKUP)
    assert browser.open(f"{address}#/runs/Default/{run['id']}", "Parameters").count(MARKUP) > 2
    assert browser.run("document.querySelectorAll('#content img').length") == 0
    assert not browser.errors


def test_a_secured_web_ui_requires_a_token_and_keeps_it_for_the_tab(browser: Browser, tmp_path: Path) -> None:
    with covey.start(tmp_path / "node") as client:
        assert client.node
        address = f"http://{client.node.endpoint}/"
        for section, command in {"features": "covey apply", "deployments": "covey deploy"}.items():
            browser.open(f"{address}#/{section}", command)
        secret = hashlib.sha256(b"page").digest()
        digest = hashlib.sha256(secret).hexdigest()
        expiry = {"expiresAtMicros": str(int((time.time() + 3600) * 1e6))}
        call_api(
            address, "Access/CreateToken", {"name": "root", "role": "admin", "secretSha256": digest, **expiry}
        )
        call_api(address, "Access/SetAccessSettings", {"authentication": True})
        assert "covey token create" in browser.open(address, "Sign in")
        field, button = "document.getElementById('token')", "document.querySelector('#content button')"
        browser.run(f"{field}.value = 'covey_made-up'; {button}.click()")
        poll(lambda: browser.run("document.querySelector('.login .error')?.textContent"), "the rejection")
        browser.run(f"{field}.value = 'covey_{secret.hex()}'; {button}.click()")
        browser.wait_for("Needs attention")
        assert browser.run("localStorage.length") == 0
        assert browser.open(f"{address}#/audit", "access").startswith("Audit")
