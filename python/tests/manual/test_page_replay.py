"""The web UI shows a replay's result, and the approval that links to it."""

import pytest
from support import checkout
from support.browser import Browser, assert_displays, needs_chromium

import covey

pytestmark = needs_chromium
LIVE = checkout.live()


@pytest.fixture
def browser(tmp_path):
    browser = Browser(tmp_path / "browser")
    yield browser
    browser.close()
    assert browser.errors == []


def test_an_approval_leads_to_the_result_of_its_replay(client, browser):
    endpoint = checkout.deploy(client, "checkout")
    served = checkout.serve(endpoint, LIVE)
    endpoint.prediction_log()
    endpoint.label(LIVE)
    rules = {"RISK": covey.prediction > covey.threshold}
    cost = covey.when(covey.decision == "review", 5, 0)
    result = endpoint.replay(rules=rules, thresholds=[0.2, 0.4], cost=cost, segments="shop")
    spec = endpoint.deployment().spec
    client.protect_alias(spec.model, spec.alias)
    client.approve_deployment("checkout", "delete", replay=result)

    browser.open(f"http://{client.node.endpoint}/#/deployments/checkout", "Pending approval")
    browser.follow(result.job)
    changed = LIVE[((served.decision == "approve") & (served.prediction > 0.2)).to_numpy()]
    assert f"{len(changed)} of {len(LIVE)} decisions change" in browser.wait_for("Examples")
    first = browser.rows("Transitions")[0]
    assert (first["before"], first["after"]) == ("approve", "review")
    assert_displays(first, {"decisions": len(changed), "fraud": changed.fraud.sum(), "without a label": 0})
    assert {it["value"]: int(it["changed"]) for it in browser.rows("Segments")} == dict(
        changed.shop.value_counts()
    )
    assert [it["id"] for it in browser.rows("Examples")] == list(changed.payment[:20])
    reviews = (served.decision == "review") | ((served.decision == "approve") & (served.prediction > 0.4))
    assert_displays(browser.legend("Cost by threshold"), {"cost": 5 * reviews.sum()})
