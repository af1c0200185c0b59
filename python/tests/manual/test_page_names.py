"""The web UI shows the user's names, folds generated objects, and reports a node that does not respond."""

from __future__ import annotations

import os
import signal
from collections.abc import Iterator
from urllib.parse import quote

import pytest
from support import awkward_names
from support.awkward_names import GENERATED, LONG, Deployed
from support.browser import Browser, call_api, needs_chromium, poll
from support.launcher import Node, running, wait_until

import covey

pytestmark = needs_chromium

GROUPS = ["payments by Card ID", "payments by Card ID and shop"]
NOTICE = "document.querySelector('#waiting:not([hidden]):has(.spinner)')?.textContent ?? ''"


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    with running(tmp_path_factory.mktemp("names") / "node") as node:
        yield node


@pytest.fixture(scope="module")
def deployed(node: Node) -> Iterator[Deployed]:
    with node.connect() as client:
        yield awkward_names.deploy(client)


@pytest.fixture(scope="module")
def browser(deployed: Deployed, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Browser]:  # noqa: ARG001 (it populates the node)
    browser = Browser(tmp_path_factory.mktemp("browser"))
    yield browser
    browser.close()
    assert not browser.errors


@pytest.fixture(scope="module")
def address(node: Node) -> str:
    return f"http://{node.endpoint}/#/"


def texts(browser: Browser, selector: str) -> list[str]:
    return browser.map_elements(f"#content {selector}", "each.textContent")


def wait_for_notice(browser: Browser, text: str) -> None:
    poll(lambda: text if text in browser.run(NOTICE) else None, text)


def test_no_page_shows_a_generated_name(browser: Browser, address: str) -> None:
    wait_until(lambda: call_api(address, "Monitoring/ListAlerts", {}).get("alerts"))
    for route, expected_text in {
        # The overview does not wait for the names, so the drift alert may get them with a refresh.
        "": "Distributions: visits__7d",
        "features": GROUPS[0],
        "streams": GROUPS[1],
        "streams/payments": LONG,
        "features/shops": "size__m2",
        "services": GROUPS[0],
        "services/payments_fraud": "visits__7d",
        "services/payments": "net__fee",
        "services/fraud_rules": "Card ID_count_10m",
        "datasets/payments_fraud": "net__fee",
        "models/payments_fraud/1": "shops_place[1]",
        "deployments/fraud": '("Card ID_count_10m" > 3)',
        "drift/fraud": "net__fee",
        f"drift/fraud/{quote('~net%5F%5Ffee')}": "net__fee",
        "lineage": "Graph",
        "lineage?detail=columns": "Graph",
        "search?q=fee": 'count_1d where "net__fee" > 0.5',
    }.items():
        browser.open(address + route, expected_text)
        assert not GENERATED.findall(browser.run("document.getElementById('content').textContent")), route


def test_a_service_lists_the_users_features(browser: Browser, address: str, deployed: Deployed) -> None:
    browser.open(f"{address}services", "3 generated services")
    assert {name: row["features"] for name, row in browser.table("Services").items()} == {
        "payments_fraud": str(len(deployed.data.features))
    }
    browser.follow("payments_fraud")
    rows = browser.table("Features")
    assert sorted(rows) == sorted(deployed.data.features)
    assert rows["visits__7d"]["name"].endswith("count(payment_id) over 7d by Card ID, shop")
    assert list(browser.rows("Preview")[0]).count("event_time") == 1
    assert {"amount", "Card ID_amount_mean_lifetime"} < set(texts(browser, "details td a"))
    assert "stored as\n~visits%5F%5F7d" in browser.follow("visits__7d")


def test_drift_has_the_same_names_as_in_python(browser: Browser, address: str, deployed: Deployed) -> None:
    browser.open(f"{address}drift/fraud", "Window status")
    assert set(browser.table("Features")) == set(deployed.endpoint.drift()["name"].drop_null().to_pylist())
    assert "Reference and current distribution" in browser.follow("prediction (input)")


def test_generated_objects_are_folded_under_their_owner(browser: Browser, address: str) -> None:
    browser.open(f"{address}features", "Entities")
    assert list(browser.table("Views")) == list(browser.table("Entities")) == ["payments", "shops"]
    assert texts(browser, ".folded a") == GROUPS
    assert "Card ID" in browser.follow(GROUPS[0])
    assert 'count_1d where "net__fee" > 0.5' in browser.table("Window aggregates")
    browser.open(f"{address}services/fraud_rules", "part of\nfraud")
    browser.open(f"{address}lineage", "Graph")
    objects = browser.map_elements(".vertex", "each.ariaLabel")
    assert sorted(it for it in objects if it.startswith(("entity", "view", "service"))) == [
        "service payments_fraud",
        "view payments",
        "view shops",
    ]
    browser.choose("detail", "versions")
    assert browser.map_elements(".graph", "each.scrollWidth <= each.clientWidth") == [True]
    browser.choose("detail", "columns")
    assert f"view {GROUPS[0]}" in browser.map_elements(".vertex", "each.ariaLabel")


def test_names_that_the_user_has_declared_are_kept(browser: Browser, address: str, node: Node) -> None:
    name = "own_by_key_0123456789"
    with node.connect() as client:
        client.apply(
            covey.Entity(name=name, join_keys={"key": "string"}),
            covey.FeatureView(name=name, entity=name, columns=[covey.Column("~a%20b", "float64")]),
            covey.FeatureService(
                name="own", views=[covey.Selection(name), covey.Selection("shops", ["place"])]
            ),
        )
        browser.open(f"{address}services/own", "Used by")
        assert list(browser.table("Features")) == [f"{name}__~a%20b", "shops__place"]


def test_a_page_reports_a_node_that_does_not_respond(browser: Browser, address: str, node: Node) -> None:
    browser.open(f"{address}models", "Registered models")
    assert not browser.run(NOTICE)
    os.kill(node.pid, signal.SIGSTOP)
    try:
        # The first attempt times out at once, and the retry waits.
        browser.run(
            "const { timeout } = AbortSignal; AbortSignal.timeout = () => timeout.call(AbortSignal, 1)"
        )
        browser.open(f"{address}jobs", "The node has not responded in time")
        browser.run("AbortSignal.timeout = timeout")
        wait_for_notice(browser, "The node is not responding")
    finally:
        os.kill(node.pid, signal.SIGCONT)
    browser.wait_for("gradient_boosting")
    assert not browser.run(NOTICE)


def test_the_first_page_waits_for_the_api(browser: Browser, address: str) -> None:
    browser.call("Network.enable")
    browser.call("Network.setBlockedURLs", urls=["*/covey.v1.*"])
    browser.open("about:blank", "")
    browser.open(f"{address}models", "The node is not responding")
    browser.call("Network.setBlockedURLs", urls=[])
    browser.wait_for("Registered models")
    assert "anonymous" in browser.run("document.getElementById('side').innerText")
